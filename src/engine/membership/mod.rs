//! The members of the cluster (Nacos `ServerMemberManager`).
//!
//! [`Member`] is all that this node knows of one other member: whether it is heard, what it has of the publications here, and
//! what is on its way to it. [`Cluster`] is what readers see of all members.
//!
//! A member that was silent for a while is suspect, and so is one that does not hear this node. It is down when most members
//! miss it, or when this node alone missed it for [`ALONE_MILLIS`]. If this node itself did not run for a while, nobody counts
//! as silent. This module sends nothing.

mod cluster;
mod failure_detector;
#[cfg(test)]
mod failure_detector_test;
mod progress;
mod responsible_node;

pub use cluster::{Cluster, Peer};
pub use failure_detector::{ALONE_MILLIS, Member, MemberSettings, Members, Transition};
pub use progress::{Progress, RecordNo};
pub use responsible_node::responsible;
