//! The members of the cluster (Nacos `ServerMemberManager`).
//!
//! [`Member`] has the liveness and the replication progress of one other member. [`Cluster`] is the
//! view for readers.
//!
//! Four named states say whether a member is there, and all other questions are derived from them.
//! `Contact` is what this node receives from the member. `StreamState` is whether this node can
//! send to it. `Phase` is what the member says of itself: loading, serving or leaving.
//! `MemberState` is the verdict: up, suspect or down.
//!
//! A member is suspect when it is silent, or does not receive this node's messages. It is down when
//! it is silent here and for a majority of the voters, or when neither this node nor a reachable
//! member has reached it for `ALONE_MILLIS`. A pause of this node does not count as silence.

mod cluster;
mod failure_detector;
mod gossip;
mod registration_wait;

pub use cluster::{Cluster, Peer};
pub(crate) use failure_detector::{ALONE_MILLIS, Contact, Members, Transition};
pub use failure_detector::{Member, MemberSettings};
