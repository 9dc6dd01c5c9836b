//! Anti-entropy. Compares replicas with their owner: first one digest, then the buckets that differ, then their contents.

use std::collections::BTreeSet;

use roster_model::{HybridTime, Incarnation, PublicationId, Tick, Version, limits};
use roster_wire::peer::{BucketContents, Digest, Message};

use crate::{
    distro::{Distro, progress::Progress, record::RecordNo},
    membership::Member,
};

impl Distro {
    /// Compares a member's digest of all that it owns with the copies here.
    pub(crate) fn compare(&mut self, now: Tick, member: &mut Member, owner: Incarnation, digest: &Digest) -> Message {
        let pairs = self.records.buckets(owner).iter().zip(&*digest.buckets).enumerate();
        let differ: Vec<u8> = pairs.filter(|(_, (held, told))| held != told).map(|(bucket, _)| bucket as u8).collect();
        if differ.is_empty() {
            member.verify(now);
        } else {
            self.counts.differences += 1;
        }
        Message::Compared { number: digest.number, differ }
    }

    /// What is in the next buckets that differ at a member: one at least. `at`: a time later than all versions so far.
    pub(super) fn next_contents(&self, progress: &mut Progress, at: HybridTime) -> Message {
        let (mut buckets, mut looked_at) = (Vec::new(), 0);
        while looked_at < limits::CONTENTS {
            let Some(bucket) = progress.differ.pop_first() else { break };
            let entry = |number: RecordNo| {
                let record = self.records.get(number);
                (record.id.clone(), record.version(), record.hash().unwrap_or_default())
            };
            let states: Vec<_> = self.records.in_bucket(self.this, bucket).into_iter().map(entry).collect();
            looked_at += 1 + self.records.bucket_len(bucket);
            buckets.push(BucketContents { bucket, states });
        }
        Message::Contents { at, buckets }
    }

    /// Compares the contents of an owner's buckets, as they were at its time `at`, with the copies here. Returns what to ask
    /// the owner for, each with the version here. What it has in an older version is sent to it.
    pub(crate) fn differences(
        &mut self,
        now: Tick,
        member: &mut Member,
        owner: Incarnation,
        at: HybridTime,
        buckets: &[BucketContents],
    ) -> Vec<(PublicationId, Option<Version>)> {
        let (mut wanted, mut looked_at) = (Vec::new(), 0);
        for BucketContents { bucket, states } in buckets {
            // The rest differs in the next digest too.
            if looked_at > limits::CONTENTS {
                break;
            }
            for (id, version, hash) in states {
                let Some(number) = self.records.find(id) else {
                    wanted.push((id.clone(), None));
                    continue;
                };
                let record = self.records.get(number);
                if record.version() > *version {
                    member.progress.mark(now, number);
                } else if (record.version(), record.hash(), record.owner()) != (*version, Some(*hash), owner) {
                    wanted.push((id.clone(), Some(record.version())));
                }
            }
            let told: BTreeSet<&PublicationId> = states.iter().map(|(id, ..)| id).collect();
            looked_at += told.len() + self.records.bucket_len(*bucket);
            for number in self.records.in_bucket(owner, *bucket) {
                let record = self.records.get(number);
                // That it is missing does not say why. The owner of before knows who has it now, or what took its place.
                if record.version().heard <= at && !told.contains(&record.id) {
                    wanted.push((record.id.clone(), Some(record.version())));
                }
            }
        }
        let repaired = wanted.len() as u64;
        self.counts.repaired += repaired;
        self.counts.repaired_nothing += u64::from(repaired == 0);
        wanted
    }
}
