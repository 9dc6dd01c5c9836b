//! How a node takes part in the Raft group, and the kinds of problems that it can have.

use serde::{Deserialize, Serialize};
use strum::{Display, IntoStaticStr, VariantArray};

/// How a node takes part in the Raft group.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Display,
    IntoStaticStr,
    VariantArray,
    Serialize,
    Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum RaftPart {
    /// Raft does not run yet, or is about to start anew.
    #[default]
    Waiting,
    /// Raft runs.
    Member,
    /// Raft has stopped until the next restart, because the store has failed or its data is wrong.
    Broken,
    /// The group has removed the node.
    Removed,
}

/// The kind of a problem that a node has found by itself. Causes come before their consequences.
/// The API, the metrics and `roster doctor` name it in kebab case, such as `no-quorum`.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Display,
    IntoStaticStr,
    VariantArray,
    Serialize,
    Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ProblemKind {
    /// The data differs from that of the quorum.
    Diverged,
    /// The data differs from that of other members, and no quorum decides who is right.
    StatesDiffer,
    /// The data directory is that of a member at another address.
    WrongAddress,
    /// The node yields to another group.
    SeparateCluster,
    /// Nodes of another group are in contact with the node, which keeps serving.
    ForeignNodes,
    /// The only member has another address than the stored one.
    AddressChanged,
    /// There is no leader, and voters have lost their data.
    LostDisks,
    /// A non-voter runs, but was evicted and cannot join again.
    Evicted,
    /// The disk of the store has little room left.
    DiskNearlyFull,
    /// Too few voters take part to elect a leader.
    NoQuorum,
    /// The store is not encrypted with the primary key.
    OldKey,
    /// The node keeps data that it has set aside.
    Quarantine,
    /// A kind that only a later release knows.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ProblemKind {
    /// The kinds that this release can find, causes first.
    pub fn known() -> impl Iterator<Item = Self> {
        let all = Self::VARIANTS.iter().copied();
        all.filter(|kind| *kind != Self::Unknown)
    }

    /// The name in kebab case.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
