//! Hashes of publications, and their sums by bucket.
//!
//! Nodes of all versions must compute the same hashes, see the test vectors.

use roster_model::{Fingerprint, PublicationId, PublicationState, Published};
use roster_wire::peer::{Bucket, DIGEST_BUCKETS};

/// The hash of a publication's client and service, which is the same on all nodes. The record index
/// uses it, and its low byte is the publication's digest bucket.
pub(super) fn hash_id(id: &PublicationId) -> u64 {
    begin(id).finish()
}

/// The digest bucket of a publication. It depends only on the id, so all nodes agree on it.
pub(super) fn bucket(id: &PublicationId) -> u8 {
    hash_id(id) as u8
}

/// Hashes the id, version and instances of a publication, so that anti-entropy can compare a
/// replica with the owner's state. Never zero, because records use zero for "not computed".
pub(super) fn fingerprint(state: &PublicationState) -> u64 {
    let mut hash = begin(&state.id);
    hash.number(state.version.time.0);
    hash.number(state.version.heard.0);
    hash.bytes(&state.version.node.0.to_le_bytes());
    if let Some(publication) = &state.publication {
        hash.number(publication.published.0);
        hash.number(u64::from(publication.beating));
        hash.number(u64::from(matches!(
            publication.content,
            Published::Batch(_)
        )));
        for instance in publication.content.instances() {
            hash.instance(instance);
        }
        if let Some(suspected_at) = publication.suspected_at {
            hash.number(suspected_at.millis());
        }
    }
    hash.finish().max(1)
}

/// A hasher that has consumed the id of a publication.
fn begin(id: &PublicationId) -> Fingerprint {
    let mut hash = Fingerprint::default();
    hash.text(id.client.as_str());
    hash.service(&id.service);
    hash
}

/// The digest of one owner: for each bucket, the number of its publications and the sum of their
/// hashes. A sum can be updated with each change, so a digest never needs a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DigestTable(Box<[Bucket]>);

impl Default for DigestTable {
    fn default() -> Self {
        Self(vec![Bucket::default(); DIGEST_BUCKETS].into())
    }
}

impl DigestTable {
    /// Includes the hash of a publication in a bucket.
    pub(super) fn add(&mut self, bucket: u8, hash: u64) {
        let bucket = &mut self.0[usize::from(bucket)];
        bucket.count += 1;
        bucket.sum = bucket.sum.wrapping_add(hash);
    }

    /// Removes a hash that [`Self::add`] has included.
    pub(super) fn subtract(&mut self, bucket: u8, hash: u64) {
        let bucket = &mut self.0[usize::from(bucket)];
        bucket.count -= 1;
        bucket.sum = bucket.sum.wrapping_sub(hash);
    }

    /// The count and the sum of each bucket, as they are sent to members.
    pub(super) fn buckets(&self) -> &[Bucket] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use roster_model::{
        Attributes, ClientId, HybridTime, Incarnation, Instance, NodeId, Publication, ServiceKey,
        SteadyTime, SuspicionTime, Version,
    };

    use super::*;

    fn state() -> PublicationState {
        let labels = [("zone".into(), "a".into())];
        let instance = Instance {
            ip: "10.0.0.1".into(),
            port: 80,
            metadata: labels.into_iter().collect(),
            ..Instance::default()
        };
        PublicationState {
            id: PublicationId {
                client: ClientId::address("10.0.0.1", 80),
                service: Arc::new(ServiceKey::new("", "", "orders").expect("legal")),
            },
            version: Version {
                time: SteadyTime(HybridTime::at(7).0),
                heard: HybridTime::at(7),
                node: NodeId(1),
            },
            owner: Incarnation {
                node: NodeId(1),
                since: 5,
            },
            lease: None,
            attributes: Attributes::default(),
            publication: Some(Publication {
                published: HybridTime::at(6),
                rank: SteadyTime(0),
                beating: true,
                suspected_at: None,
                content: Published::One(instance),
            }),
            ended: None,
            successor: None,
        }
    }

    /// Computed once by another implementation: `xxhash.xxh3_64_intdigest` of the Python package
    /// xxhash 4.1.0, over the bytes as they are written down above. Nodes of different versions
    /// must agree on them.
    #[test]
    fn numbers_are_the_same_for_ever() {
        assert_eq!(bucket(&state().id), 166);
        assert_eq!(fingerprint(&state()), 17_985_252_651_597_772_701);
    }

    #[test]
    fn every_part_counts() {
        fn publication(state: &mut PublicationState) -> &mut Publication {
            state.publication.as_mut().expect("there is one")
        }
        let changes: [fn(&mut PublicationState); 8] = [
            |state| publication(state).suspected_at = Some(SuspicionTime::at(7)),
            |state| state.version.time = SteadyTime(8),
            |state| state.version.node = NodeId(2),
            |state| state.publication = None,
            |state| publication(state).beating = false,
            |state| publication(state).published = HybridTime::at(7),
            |state| publication(state).content.instances_mut()[0].healthy = false,
            |state| publication(state).content.instances_mut()[0].metadata = Default::default(),
        ];
        for (at, change) in changes.into_iter().enumerate() {
            let mut changed = state();
            change(&mut changed);
            assert_ne!(fingerprint(&changed), fingerprint(&state()), "change {at}");
        }
    }

    #[test]
    fn a_table_forgets_what_is_taken_out() {
        let mut table = DigestTable::default();
        table.add(3, 17);
        table.add(3, u64::MAX);
        table.subtract(3, 17);
        table.subtract(3, u64::MAX);
        assert_eq!(table, DigestTable::default());
    }
}
