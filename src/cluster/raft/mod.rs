//! The raft group: one replicated log for persistent instances and for everything that operators
//! set.
//!
//! Owns the log, the vote, the applied state on disk and the list of members. The crate
//! `roster-store` keeps them on disk. Messages between members and records on disk are defined in
//! `proto/raft.proto`.
//!
//! Promises:
//! - An acknowledged change survives a power cut of all nodes.
//! - If the store fails, this node stops voting and follows the leader in memory.
//! - A node that cannot vouch for its data refuses to answer from it.
//!
//! `group.rs` has what all parts share, and `lifecycle.rs` starts and stops Raft. Start with
//! `requests/propose.rs`, which shows how a change is made.
//!
//! - `requests/`: proposals and strong reads.
//! - `state/`: compacts the log, and raises the cluster version.
//! - `members/`: founds the group, joins it, and changes its members.
//! - `elections/`: replaces a leader that does not serve, and gives elections their time.
//! - `integrity/`: catches up after a start, checks the data, and copies it when Raft cannot.
//! - `transport/`: the gRPC service between the members.
//! - `monitoring/`: status, health and metrics.
//! - `backups/`: backup, restore and recovery.

mod backups;
mod consensus;
mod elections;
mod error;
mod group;
mod integrity;
mod lifecycle;
mod members;
mod monitoring;
mod requests;
mod state;
#[cfg(test)]
mod tests;
mod transport;

pub use backups::{
    backup::{Backup, BackupContents},
    offline::{recover, restore},
};
pub use consensus::{Consensus, MemberChange};
pub use error::GroupError;
pub use group::{Bootstrap, Group, PROPOSALS, RaftSettings};
pub use integrity::{diagnosis::GroupExit, problem::GroupProblem, quarantine::prepare_rejoin};
pub use members::identity::MemberIdentityError;
pub use monitoring::{
    key_usage::{KeyCheckError, KeyUsage, check_keys},
    metrics::publish_metrics,
    status::{KnownMember, MemberStatus, Status},
};
pub use requests::outbox::UNCOMMITTED_BYTES;
pub use state::version::{VersionFileError, check_version};
