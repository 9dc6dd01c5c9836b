//! What the Raft group has found out about this node: the facts for its serving policy, its
//! problems, and whether the process must end.
//!
//! Each fact has one writer. `recovery.rs` writes the state of the data, and `lifecycle.rs` that of
//! the store. A problem belongs to a [`Check`], and only a later result of that check ends it.

use std::{collections::BTreeMap, fmt, sync::Arc};

use parking_lot::Mutex;
use roster_engine::{
    node::Input,
    serving::{DataState, Fence, RaftFacts},
};
use roster_model::{BinaryTooOld, StoreState};
use roster_runtime::Runtime;
use roster_store::StoreError;
use tokio::sync::SetOnce;

use crate::raft::GroupProblem;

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

/// A check that finds at most one problem at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Check {
    /// Whether the node may act as the member whose directory it has. A problem here ends Raft.
    Identity,
    /// Whether the state of the node is that of the other members.
    States,
    /// Whether nodes of another group are in contact with this one.
    OtherGroups,
    /// Whether voters without their data prevent a quorum.
    Quorum,
}

/// The findings about this node. Needs neither the disk nor the thread of Raft.
pub(crate) struct Diagnosis {
    runtime: Arc<Runtime>,
    /// Locked before `facts`.
    problems: Mutex<BTreeMap<Check, GroupProblem>>,
    /// Locked until the engine has a change, so that it gets them in order.
    facts: Mutex<RaftFacts>,
    exit: SetOnce<GroupExit>,
}

impl Diagnosis {
    /// Makes the engine wait for its persistent data from now on.
    pub(crate) fn new(runtime: Arc<Runtime>) -> Self {
        let diagnosis = Self {
            runtime,
            problems: Mutex::default(),
            facts: Mutex::default(),
            exit: SetOnce::new(),
        };
        diagnosis.set_data(DataState::CatchingUp);
        diagnosis
    }

    pub(crate) fn facts(&self) -> RaftFacts {
        self.facts.lock().clone()
    }

    /// The problems that the checks have found. Causes come before their consequences.
    pub(crate) fn problems(&self) -> Vec<GroupProblem> {
        self.problems.lock().values().cloned().collect()
    }

    pub(crate) fn set_data(&self, data: DataState) {
        self.update(|facts| facts.data = data);
    }

    pub(crate) fn set_store(&self, store: StoreState) {
        self.update(|facts| facts.store = store);
    }

    pub(crate) fn set_stuck(&self, is_stuck: bool) {
        self.update(|facts| facts.is_stuck = is_stuck);
    }

    pub(crate) fn set_awaits_leader(&self, awaits_leader: bool) {
        self.update(|facts| facts.awaits_leader = awaits_leader);
    }

    pub(crate) fn set_restored(&self, is_restored: bool) {
        self.update(|facts| facts.is_restored = is_restored);
    }

    /// Sets a fence that belongs to no [`GroupProblem`]. `why` is for the operator.
    pub(crate) fn set_fence(&self, fence: Fence, why: impl fmt::Display) {
        self.update(|facts| {
            facts.fences.insert(fence, why.to_string().into());
        });
    }

    pub(crate) fn clear_fence(&self, fence: Fence) {
        self.update(|facts| {
            facts.fences.remove(&fence);
        });
    }

    /// Replaces the last result of a check. The fence of its last problem ends, and that of the new
    /// one begins.
    pub(crate) fn report(&self, check: Check, problem: Option<GroupProblem>) {
        let mut problems = self.problems.lock();
        if problems.get(&check) == problem.as_ref() {
            return;
        }

        let previous = problems.remove(&check);
        self.update(|facts| {
            if let Some(fence) = previous.as_ref().and_then(GroupProblem::fence) {
                facts.fences.remove(&fence);
            }
            if let Some(problem) = &problem
                && let Some(fence) = problem.fence()
            {
                tracing::error!("this node does not serve persistent data: {problem}");
                facts.fences.insert(fence, problem.to_string().into());
            }
        });
        problems.extend(problem.map(|problem| (check, problem)));
    }

    /// Asks the server to end the process. Only the first reason is kept.
    pub(crate) fn request_exit(&self, exit: GroupExit) {
        let _ = self.exit.set(exit);
    }

    /// Why the process must end, once that is known.
    pub(crate) fn exit(&self) -> &SetOnce<GroupExit> {
        &self.exit
    }

    /// Changes the facts, and gives them to the engine if that makes a difference.
    fn update(&self, change: impl FnOnce(&mut RaftFacts)) {
        let mut facts = self.facts.lock();
        let before = facts.clone();
        change(&mut facts);

        if *facts != before {
            let reply = self.runtime.handle(Input::Raft(facts.clone()));
            debug_assert!(reply.is_ok(), "the node never rejects `Input::Raft`");
        }
    }
}
