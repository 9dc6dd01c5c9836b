//! The raft group: one replicated log for persistent instances and for everything that operators
//! set.
//!
//! Owns the log, the vote, the applied state on disk and the list of members. This is the only
//! module that uses openraft and sled. Messages between members and records on disk are defined in
//! `proto/raft.proto`.
//!
//! Promises:
//! - An acknowledged change survives a power cut of all nodes.
//! - If the store fails, this node stops voting and follows the leader in memory
//!   (`read_replica.rs`).
//! - A node that cannot vouch for its data refuses to answer from it (`diagnosis.rs`).
//!
//! Start with `propose.rs`: it shows how a change is made. `outbox.rs` sends it to the leader, and
//! `state_machine.rs` applies it. `bootstrap.rs` shows how a node becomes a member, and
//! `version.rs` how releases work together.

mod applied;
mod backup;
mod blocking;
mod bootstrap;
mod checkpoint;
mod client_pool;
mod codec;
mod compaction;
mod consensus;
mod cross_check;
mod diagnosis;
mod disk_stall;
mod error;
mod eviction;
mod expiry;
mod fast_election;
mod formation;
mod group;
mod health;
mod problem;
mod quarantine;
mod read_batch;
mod read_replica;

mod identity;
mod key_usage;
mod lifecycle;
mod membership;
mod metrics;
mod network;
mod offline;
mod outbox;
mod outsiders;
mod proposal_ids;
mod propose;
mod recovery;
mod service;
mod state_machine;
mod status;
pub mod store;
#[cfg(test)]
mod tests;
pub mod types;
mod version;

pub use backup::{Backup, BackupContents};
pub use codec::{decode_entry, encode_entry};
pub use consensus::{Consensus, MemberChange};
pub use diagnosis::GroupExit;
pub use error::GroupError;
pub use group::{Bootstrap, Group, PROPOSALS, RaftSettings};
pub use identity::MemberIdentityError;
pub use key_usage::{KeyCheckError, KeyUsage, check_keys};
pub use metrics::publish_metrics;
pub use offline::{recover, restore};
pub use outbox::UNCOMMITTED_BYTES;
pub use problem::GroupProblem;
pub use quarantine::prepare_rejoin;
pub use status::{KnownMember, MemberStatus, Status};
pub use version::{VersionFileError, check_version};
