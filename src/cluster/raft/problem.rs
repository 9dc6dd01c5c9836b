//! What can be wrong with a member, and what its operator can do. The log, rejections, metrics and
//! `roster doctor` all use this.

use std::{fmt, path::PathBuf};

use compact_str::CompactString;
use roster_engine::serving::Fence;
use roster_model::{Language, ProblemKind, phrase};

/// A problem that a node has found by itself. Lists have the main addresses of nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupProblem {
    /// The data of this node differs from that of the majority. It has left Raft.
    Diverged,
    /// The data of these members differs from that of this node, and no majority decides who is
    /// right.
    StatesDiffer(Vec<CompactString>),
    /// The data directory is that of a member at another address, so it was moved or copied. This
    /// node takes part neither in Raft nor in Distro.
    WrongAddress {
        /// The address in the membership.
        stored: CompactString,
        /// The address of this run.
        current: CompactString,
    },
    /// These nodes belong to another group, and this node yields to it.
    SeparateCluster(Vec<CompactString>),
    /// These nodes belong to another group. This node keeps serving.
    ForeignNodes(Vec<CompactString>),
    /// The only member has another address than the stored one. It serves, but no node can join.
    AddressChanged {
        /// The address in the membership.
        stored: CompactString,
        /// The address of this run.
        current: CompactString,
    },
    /// There is no leader, and these voters answer with a new data directory.
    LostDisks(Vec<CompactString>),
    /// These non-voters run, but are evicted. This node may be one of them.
    Evicted(Vec<CompactString>),
    /// The disk of the store has only so many free bytes.
    DiskNearlyFull(u64),
    /// There is no leader, because these voters do not take part.
    NoQuorum(Vec<CompactString>),
    /// The store could not be rewritten with the primary key, and has its former key or none.
    OldKey,
    /// This directory has data that was set aside.
    Quarantine(PathBuf),
}

impl GroupProblem {
    /// The kind of the problem, for metrics and other programs.
    pub fn kind(&self) -> ProblemKind {
        match self {
            Self::Diverged => ProblemKind::Diverged,
            Self::StatesDiffer(_) => ProblemKind::StatesDiffer,
            Self::WrongAddress { .. } => ProblemKind::WrongAddress,
            Self::SeparateCluster(_) => ProblemKind::SeparateCluster,
            Self::ForeignNodes(_) => ProblemKind::ForeignNodes,
            Self::AddressChanged { .. } => ProblemKind::AddressChanged,
            Self::LostDisks(_) => ProblemKind::LostDisks,
            Self::Evicted(_) => ProblemKind::Evicted,
            Self::DiskNearlyFull(_) => ProblemKind::DiskNearlyFull,
            Self::NoQuorum(_) => ProblemKind::NoQuorum,
            Self::OldKey => ProblemKind::OldKey,
            Self::Quarantine(_) => ProblemKind::Quarantine,
        }
    }

    /// The fence that the problem sets, if the node must not answer from its persistent data.
    pub fn fence(&self) -> Option<Fence> {
        match self {
            Self::Diverged => Some(Fence::Diverged),
            Self::StatesDiffer(_) => Some(Fence::StatesDiffer),
            Self::WrongAddress { .. } => Some(Fence::WrongAddress),
            Self::SeparateCluster(_) => Some(Fence::OtherGroup),
            Self::ForeignNodes(_)
            | Self::AddressChanged { .. }
            | Self::LostDisks(_)
            | Self::Evicted(_)
            | Self::DiskNearlyFull(_)
            | Self::NoQuorum(_)
            | Self::OldKey
            | Self::Quarantine(_) => None,
        }
    }

    /// Whether the node must not answer from its persistent data.
    pub fn stops_serving(&self) -> bool {
        self.fence().is_some()
    }

    /// Tells an operator in `language` what is wrong, without the advice.
    pub fn description(&self, language: Language) -> String {
        match self {
            Self::Diverged => phrase!(language, "diverged-from-majority"),
            Self::StatesDiffer(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(language, "diverged-from-peers", nodes)
            }
            Self::SeparateCluster(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(language, "yielding-to-foreign-cluster", nodes)
            }
            Self::AddressChanged { stored, current } | Self::WrongAddress { stored, current } => {
                phrase!(language, "address-changed", stored, current)
            }
            Self::ForeignNodes(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(language, "foreign-nodes", nodes)
            }
            Self::LostDisks(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(language, "no-quorum-data-lost", nodes)
            }
            Self::Evicted(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(language, "running-nodes-evicted", nodes)
            }
            Self::DiskNearlyFull(bytes) => {
                let free = bytes >> 20;
                phrase!(language, "disk-nearly-full", free)
            }
            Self::NoQuorum(nodes) => {
                let nodes = nodes.join(", ");
                phrase!(language, "no-quorum-members-absent", nodes)
            }
            Self::OldKey => phrase!(language, "key-rotation-failed"),
            Self::Quarantine(path) => {
                let path = path.display();
                phrase!(language, "data-quarantined", path)
            }
        }
    }

    /// Tells an operator in `language` how to solve the problem. The advice never destroys data.
    pub fn advice(&self, language: Language) -> String {
        match self {
            Self::Diverged => phrase!(language, "back-up-and-rejoin"),
            Self::StatesDiffer(_) => phrase!(language, "resolve-divergence"),
            Self::ForeignNodes(_) | Self::SeparateCluster(_) => {
                phrase!(language, "choose-surviving-cluster")
            }
            Self::AddressChanged { stored, current } => {
                phrase!(language, "fix-changed-address", stored, current)
            }
            Self::WrongAddress { stored, current } => {
                phrase!(language, "fix-moved-or-copied-directory", stored, current)
            }
            Self::LostDisks(_) => phrase!(language, "start-members-with-data"),
            Self::Evicted(_) => phrase!(language, "open-cluster-port"),
            Self::DiskNearlyFull(_) => phrase!(language, "free-disk-space"),
            Self::NoQuorum(_) => phrase!(language, "start-absent-members"),
            Self::OldKey => phrase!(language, "retry-key-rotation"),
            Self::Quarantine(_) => phrase!(language, "archive-quarantined-data"),
        }
    }
}

impl fmt::Display for GroupProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{}. {}",
            self.description(Language::English),
            self.advice(Language::English)
        )
    }
}
