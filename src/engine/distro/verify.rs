//! Anti-entropy. Compares replicas with their owner: first one digest, then the buckets that
//! differ, then their contents.

use std::collections::BTreeSet;

use roster_model::{HybridTime, Incarnation, PublicationId, Tick, Version, limits};
use roster_wire::peer::{BucketContents, Digest, Message};

use crate::{
    distro::{Distro, progress::Progress},
    membership::Member,
};

impl Distro {
    /// Compares a member's digest of its own publications with the replicas here. Returns the
    /// answer, which names the buckets that differ. If none does, the member counts as in sync.
    pub(crate) fn compare_digest(
        &mut self,
        now: Tick,
        member: &mut Member,
        owner: Incarnation,
        digest: &Digest,
    ) -> Message {
        let local_buckets = self.records.buckets(owner);
        let mut differ = Vec::new();
        for (index, (local, received)) in local_buckets.iter().zip(&*digest.buckets).enumerate() {
            if local != received {
                differ.push(index as u8);
            }
        }

        if differ.is_empty() {
            member.mark_replicas_verified(now);
        } else {
            self.counts.differences += 1;
        }
        Message::Compared {
            number: digest.number,
            differ,
        }
    }

    /// Lists id, version and hash of this node's publications in the next batch of buckets that
    /// differ at a member. `at` must be later than all versions so far, so that the member can tell
    /// a removed publication from a newer one.
    pub(super) fn next_contents(&self, progress: &mut Progress, at: HybridTime) -> Message {
        let mut buckets = Vec::new();
        let mut scanned = 0;
        while scanned < limits::CONTENTS {
            let Some(bucket) = progress.differ.pop_first() else {
                break;
            };

            let mut states = Vec::new();
            for number in self.records.in_bucket(self.this, bucket) {
                let record = self.records.get(number);
                let hash = record.hash().unwrap_or_default();
                states.push((record.id.clone(), record.version(), hash));
            }
            scanned += 1 + self.records.bucket_len(bucket);
            buckets.push(BucketContents { bucket, states });
        }
        Message::Contents { at, buckets }
    }

    /// Compares the contents of an owner's buckets, as of its time `at`, with the replicas here.
    /// Returns the publications to request, each with the local version. Where the local version is
    /// newer, it is sent to the owner instead.
    pub(crate) fn find_wanted(
        &mut self,
        now: Tick,
        member: &mut Member,
        owner: Incarnation,
        at: HybridTime,
        buckets: &[BucketContents],
    ) -> Vec<(PublicationId, Option<Version>)> {
        let mut wanted = Vec::new();
        let mut scanned = 0;
        for BucketContents { bucket, states } in buckets {
            // Bound the work. The next digest finds the remaining buckets again.
            if scanned > limits::CONTENTS {
                break;
            }

            // The owner's publications that are missing or different here.
            for (id, version, hash) in states {
                let Some(number) = self.records.find(id) else {
                    wanted.push((id.clone(), None));
                    continue;
                };
                let record = self.records.get(number);
                if record.version() > *version {
                    // The member is behind, so send it the local state.
                    member.progress.schedule_sync(now, number);
                } else if record.version() < *version
                    || record.hash() != Some(*hash)
                    || record.owner() != owner
                {
                    wanted.push((id.clone(), Some(record.version())));
                }
            }

            // The replicas that the owner did not list, unless they are newer than its list.
            let mut received = BTreeSet::new();
            for (id, ..) in states {
                received.insert(id);
            }
            scanned += received.len() + self.records.bucket_len(*bucket);
            for number in self.records.in_bucket(owner, *bucket) {
                let record = self.records.get(number);
                // Do not just remove a replica that the owner lacks. Ask for it: the answer names
                // its new owner or its successor.
                if record.version().heard <= at && !received.contains(&record.id) {
                    wanted.push((record.id.clone(), Some(record.version())));
                }
            }
        }

        self.counts.repaired += wanted.len() as u64;
        if wanted.is_empty() {
            self.counts.repaired_nothing += 1;
        }
        wanted
    }
}
