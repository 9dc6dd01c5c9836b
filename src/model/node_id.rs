//! Identifies a node, and each of its starts.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{Millis, SteadyTime};

/// 128 random bits that a node draws at its first start and keeps on disk. An address could not
/// identify a node, because it can change and be reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u128);

impl NodeId {
    /// 32 of the bits, which are enough to tell the nodes of one cluster apart.
    pub fn short(self) -> u32 {
        self.0 as u32
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:032x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// The text is no node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a node id is 32 hexadecimal digits")]
pub struct NodeIdError;

impl FromStr for NodeId {
    type Err = NodeIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !digits {
            return Err(NodeIdError);
        }
        u128::from_str_radix(text, 16)
            .map(Self)
            .map_err(|_| NodeIdError)
    }
}

/// One run of a node, from its start until it stops. A restarted node has forgotten what it
/// published before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    /// The node.
    pub node: NodeId,
    /// Hybrid time of the start. It grows with each incarnation of the node.
    pub since: Millis,
}

impl Incarnation {
    /// Marks [`Incarnation::detached`] in `since`. No clock gets that far.
    const DETACHED: u64 = 1 << 63;

    /// A placeholder owner for publications that `node` has given up, because their client may have
    /// moved to another node after `since`. It equals no real incarnation, so it never counts as
    /// alive.
    pub fn detached(node: NodeId, since: SteadyTime) -> Self {
        Self {
            node,
            since: Self::DETACHED | since.0,
        }
    }

    /// Whether this is the placeholder owner of publications that a node has given up
    /// ([`Incarnation::detached`]).
    pub fn is_detached(self) -> bool {
        self.since & Self::DETACHED != 0
    }

    /// From when the client may have been at another node, if this is [`Incarnation::detached`].
    pub fn detached_since(self) -> Option<SteadyTime> {
        self.is_detached()
            .then_some(SteadyTime(self.since & !Self::DETACHED))
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}@{}", self.node, self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_reads_as_it_is_written() {
        let id = NodeId(0x17);
        assert_eq!(id.to_string().parse(), Ok(id));
        for illegal in [
            "",
            "17",
            "+0000000000000000000000000000017",
            "g0000000000000000000000000000017",
        ] {
            assert_eq!(illegal.parse::<NodeId>(), Err(NodeIdError), "{illegal}");
        }
    }
}
