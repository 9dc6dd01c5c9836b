//! The inputs with which the Raft group tells an engine of its state.

use roster_engine::{
    node::Input,
    serving::{DataState, Fence, RaftFacts},
};

/// The input for a node without a fence, whose persistent data is in this state.
pub fn data_state(data: DataState) -> Input {
    Input::Raft(RaftFacts {
        data,
        ..RaftFacts::default()
    })
}

/// The input for a node that had caught up, and now has this fence.
pub fn fenced(fence: Fence) -> Input {
    Input::Raft(RaftFacts {
        fences: [(fence, "a test has fenced it".into())].into(),
        ..RaftFacts::default()
    })
}
