//! Tests of the whole Raft group, and of the commands for a stopped node.

mod formation;
mod offline;
pub(crate) mod sim;
