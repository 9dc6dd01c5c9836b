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
//! Start with `requests/propose.rs`, which shows how a change is made, and with `supervisor/`, which
//! decides what a node does. Each part uses only the parts above it in this list:
//!
//! - `directory/`: the small files beside the store.
//! - `problem.rs`, `error.rs`, `settings.rs`: plain types.
//! - `supervisor/`: all decisions, without I/O.
//! - `transport/`: requests to other members.
//! - `node/`: the supervisor under its lock, and the running openraft.
//! - `requests/`: proposals and strong reads.
//! - `members/`: changes of the members, and of the cluster version.
//! - `replica/`: copies the data when Raft cannot.
//! - `monitoring/`: status, health and metrics.
//! - `backups/`: backup, restore and recovery.
//! - `driver/`: starts and stops openraft, and performs the actions of the supervisor.
//! - `consensus.rs`, `group.rs`: the interface for the server.
//! - `service/`: answers the requests of other members.

mod backups;
mod consensus;
mod directory;
mod driver;
mod error;
mod group;
mod members;
mod monitoring;
mod node;
mod problem;
mod replica;
mod requests;
mod service;
mod settings;
mod supervisor;
#[cfg(test)]
mod tests;
mod transport;

pub use backups::{
    backup::{Backup, BackupContents},
    offline::{recover, restore},
};
pub use consensus::{Consensus, MemberChange};
pub use directory::{
    identity::MemberIdentityError,
    key_usage::{KeyCheckError, KeyUsage, check_keys},
    quarantine::prepare_rejoin,
    version::{VersionFileError, check_version},
};
pub use error::GroupError;
pub use group::Group;
pub use monitoring::{
    metrics::publish_metrics,
    status::{KnownMember, MemberStatus, Status},
};
pub use problem::GroupProblem;
pub use requests::{outbox::UNCOMMITTED_BYTES, propose::PROPOSALS};
pub use settings::{Bootstrap, RaftSettings};
pub use supervisor::GroupExit;
