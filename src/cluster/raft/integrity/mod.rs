//! Whether this node can vouch for its data, and what it does if it cannot.
//!
//! `diagnosis.rs` collects the findings of the other files for the serving policy.

pub(super) mod cross_check;
pub(super) mod diagnosis;
pub(super) mod disk_stall;
pub(super) mod problem;
pub(super) mod quarantine;
pub(super) mod read_replica;
pub(super) mod recovery;
