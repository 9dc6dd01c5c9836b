//! Communication between nodes, on the cluster port. The protocol logic of Distro is in `engine/distro/`.
//!
//! - `peer/` is the transport: an authenticated handshake, one stream to each member, and forwarded writes. Start in
//!   `peer/peers.rs`.
//! - `raft/` runs openraft on sled. Start at the trait `Consensus` in `raft/consensus.rs`, then read `raft/propose.rs`.
//!   `raft/state_machine.rs` applies committed entries with `engine/state_machine/`, and `raft/bootstrap.rs` forms the group.

pub mod peer;
pub mod raft;
