//! Tests of the whole Raft group, and of the commands for a stopped node.

mod offline;
mod sim;
