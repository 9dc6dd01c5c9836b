//! Communication between nodes.
//!
//! `peer/` is the authenticated transport, and carries the messages of Distro. `raft/` runs openraft on sled.

pub mod peer;
pub mod raft;
