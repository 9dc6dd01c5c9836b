//! The standing of a node, which follows from what it has found out about itself.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_engine::serving::{DataState, Fence, RaftFacts};
use roster_model::{BinaryTooOld, StoreState};
use roster_store::{
    StoreError,
    types::{RaftMember, StoredMembership},
};

use crate::raft::{
    GroupProblem,
    error::{NotRunning, RaftFailure},
};

/// Why the process of a node must end.
#[derive(Clone, Debug)]
pub enum GroupExit {
    /// The group has removed the node.
    Removed,
    /// The data directory was rolled back. The node must restart, and then joins as a new member,
    /// see [`prepare_rejoin`](crate::raft::prepare_rejoin).
    RolledBack,
    /// The database never returned from a call.
    StuckStore(StoreError),
    /// The cluster is too new for this binary, so the data of the node would only get older.
    BinaryTooOld(BinaryTooOld),
    /// The node would found a cluster that anybody can join with a secret from the documentation.
    PublishedSecret,
}

/// What a node is to its group. Requests, the serving policy, `status` and `doctor` all read this.
#[derive(Clone, Debug, Default)]
pub(crate) struct Standing {
    /// Why the node takes no part in Raft. `None` while it does.
    pub(crate) not_running: Option<NotRunning>,
    /// The facts for the serving policy.
    pub(crate) serving: RaftFacts,
    /// Causes come before their consequences.
    pub(crate) problems: Vec<GroupProblem>,
    pub(crate) exit: Option<GroupExit>,

    /// The members for Distro. `None` while only the settings name them.
    pub(crate) members: Option<Arc<StoredMembership>>,
    /// The main addresses of nodes that belong to other groups, and must stay out of Distro.
    pub(crate) foreign: Vec<CompactString>,

    /// Whether the node fetches committed entries from another member although Raft runs.
    pub(crate) reads_ahead: bool,
    /// Whether the store is missing entries that the node has shown for a while.
    pub(crate) is_store_behind: bool,
    /// Whether the node is seconds behind another member.
    pub(crate) is_lagging: bool,
}

/// What a node has found out about itself.
#[derive(Default)]
pub(super) struct Findings {
    // Each of these ends Raft until the next start of the process.
    pub(super) is_stopping: bool,
    pub(super) is_removed: bool,
    /// Why the node must set its data aside, and join as a new member.
    pub(super) rolled_back: Option<&'static str>,
    pub(super) is_diverged: bool,
    /// The member to which the directory belongs, if that has another address than this node.
    pub(super) misplaced: Option<RaftMember>,
    pub(super) failure: Option<RaftFailure>,

    pub(super) data: DataState,
    pub(super) store: StoreState,
    /// Whether the node has had no usable data since the `failure`.
    pub(super) is_unreadable: bool,
    pub(super) is_rollback_recorded: bool,
    pub(super) is_restored: bool,
    pub(super) is_stuck: bool,

    /// The members whose state differs, if they outnumber those whose state agrees.
    pub(super) differing: Vec<CompactString>,
    /// The nodes of other groups, and whether this node yields to them.
    pub(super) foreign: Vec<CompactString>,
    pub(super) yields: bool,
    /// The voters that answer with a new directory, if there is no quorum.
    pub(super) lost_disks: Vec<CompactString>,

    pub(super) too_old: Option<BinaryTooOld>,
    /// Whether the node would found a group with a secret from the documentation.
    pub(super) would_publish_secret: bool,
}

impl Findings {
    /// Why the node has left Raft for good, if it has. `address` is the one that it advertises.
    pub(super) fn exclusion(&self, address: &str) -> Option<NotRunning> {
        if self.is_removed {
            Some(NotRunning::Removed)
        } else if let Some(failure) = &self.failure {
            Some(NotRunning::Failed(failure.to_string()))
        } else if self.rolled_back.is_some() {
            Some(NotRunning::Stopping)
        } else if let Some(problem) = self.identity_problem(address) {
            Some(NotRunning::Fenced(problem))
        } else {
            self.is_stopping.then_some(NotRunning::Stopping)
        }
    }

    fn identity_problem(&self, address: &str) -> Option<GroupProblem> {
        if self.is_diverged {
            return Some(GroupProblem::Diverged);
        }
        Some(GroupProblem::WrongAddress {
            stored: self.misplaced.as_ref()?.address.clone(),
            current: address.into(),
        })
    }

    pub(super) fn problems(&self, address: &str) -> Vec<GroupProblem> {
        let mut problems = Vec::from_iter(self.identity_problem(address));

        // Once a quorum has decided who is right, the differences no longer matter.
        if !self.differing.is_empty() && !self.is_diverged {
            problems.push(GroupProblem::StatesDiffer(self.differing.clone()));
        }
        if self.yields {
            problems.push(GroupProblem::SeparateCluster(self.foreign.clone()));
        } else if !self.foreign.is_empty() {
            problems.push(GroupProblem::ForeignNodes(self.foreign.clone()));
        }
        if !self.lost_disks.is_empty() {
            problems.push(GroupProblem::LostDisks(self.lost_disks.clone()));
        }
        problems
    }

    /// The fences, each with a text for the operator.
    pub(super) fn fences(&self, address: &str) -> BTreeMap<Fence, Arc<str>> {
        let mut fences = BTreeMap::new();
        for problem in self.problems(address) {
            if let Some(fence) = problem.fence() {
                fences.insert(fence, problem.to_string().into());
            }
        }

        if self.is_removed {
            fences.insert(Fence::Removed, "the group removed this node".into());
        }
        if let Some(why) = self.rolled_back {
            fences.insert(Fence::RolledBack, why.into());
        }
        if self.is_unreadable
            && let Some(failure) = &self.failure
        {
            fences.insert(Fence::Unreadable, failure.to_string().into());
        }
        fences
    }

    pub(super) fn exit(&self) -> Option<GroupExit> {
        match &self.failure {
            _ if self.is_removed => Some(GroupExit::Removed),
            _ if self.is_rollback_recorded => Some(GroupExit::RolledBack),
            _ if self.would_publish_secret => Some(GroupExit::PublishedSecret),
            Some(RaftFailure::Store(error @ StoreError::Stuck { .. })) => {
                Some(GroupExit::StuckStore(error.clone()))
            }
            Some(RaftFailure::BinaryTooOld(error)) => Some(GroupExit::BinaryTooOld(*error)),
            _ => self.too_old.map(GroupExit::BinaryTooOld),
        }
    }
}
