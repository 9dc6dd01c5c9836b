//! Communication between nodes, on the cluster port. The protocol logic of Distro is in
//! `engine/distro/`.
//!
//! Follow the registration of a persistent instance at a follower. [`raft::Consensus::propose`]
//! validates it, gives it an id, and sends it to the leader in a batch, over a connection on which
//! both nodes have authenticated each other. The leader appends it to the log and replicates it.
//! When a quorum has it on disk, each node applies it and passes the change to its registry. The
//! follower answers once its own registry has the instance.
//!
//! An ephemeral instance takes a shorter way. [`peer::Peers::deliver`] queues the engine's Distro
//! message on the stream to a member, where `peer/service.rs` passes it to that member's engine.
//!
//! - `peer/` is the transport: an authenticated handshake, one stream to each member, and forwarded
//!   writes. Start in `peer/peers.rs`.
//! - `raft/` runs openraft on the store of `roster-store`. Start at the trait `Consensus` in
//!   `raft/consensus.rs`, then read `raft/requests/propose.rs`. `raft/supervisor/` decides
//!   what a node does in the group.

pub mod peer;
pub mod raft;

roster_model::catalog!("cluster");
