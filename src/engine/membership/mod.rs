//! The members of the cluster (Nacos `ServerMemberManager`).
//!
//! [`Member`] has the liveness and the replication progress of one other member. [`Cluster`] is the view for readers.
//!
//! A member is suspect when it is silent, or does not hear this node. It is down when a majority misses it, or when this node
//! alone missed it for `ALONE_MILLIS`. A pause of this node does not count as silence. This module sends nothing.

mod cluster;
mod failure_detector;
#[cfg(test)]
mod failure_detector_test;
mod gossip;

pub use cluster::{Cluster, Peer};
#[cfg(test)]
pub(crate) use failure_detector::ALONE_MILLIS;
pub use failure_detector::{Member, MemberSettings};
pub(crate) use failure_detector::{Members, Transition};
