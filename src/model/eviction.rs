//! The record of non-voters that the leader has removed because they did not answer.

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{NodeId, limits::CLUSTER_SIZE};

/// How many evictions are remembered. An older one counts as a removal by an operator.
const REMEMBERED: usize = 2 * CLUSTER_SIZE;

/// A non-voter that may join again with its data, unlike a member that an operator has removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictedMember {
    /// Its member id.
    pub id: u64,
    /// Its main address.
    pub address: CompactString,
    /// The id of its data directory.
    pub disk: NodeId,
}

/// Changes the record of evicted members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EvictionOperation {
    /// Adds a member.
    Record(EvictedMember),
    /// Drops the members with this address, because an operator removes them for good.
    Forget(CompactString),
}

impl EvictionOperation {
    /// Applies this to `evicted`, which has the newest eviction first.
    pub fn apply_to(self, evicted: &mut Vec<EvictedMember>) {
        match self {
            Self::Record(member) => {
                evicted.retain(|earlier| earlier.id != member.id);
                evicted.insert(0, member);
                evicted.truncate(REMEMBERED);
            }
            Self::Forget(address) => evicted.retain(|member| member.address != address),
        }
    }
}
