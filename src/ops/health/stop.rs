//! Decides whether a node can be stopped safely.

use compact_str::CompactString;
use roster_schema::{ClusterHealth, HealthState, NodeHealth};
use thiserror::Error;

use super::assess::{is_quorum, spare_voters};

/// Why a node must not be stopped now.
#[derive(Debug, PartialEq, Eq, Error)]
pub enum StopBlocker {
    /// The address is not that of a member.
    #[error("it is not a member; `roster status` shows the addresses")]
    NotAMember,
    /// Even if all other voters are healthy, they are no quorum.
    #[error("a cluster with fewer than three voters has no quorum without it")]
    TooFewVoters,
    /// A node does not start unless it can bind all its ports.
    #[error("it could not start again, because it cannot open port {0}; `roster doctor` says why")]
    PortBlocked(u16),
    /// Persistent data cannot be changed.
    #[error("the cluster is read-only; `roster doctor` says why")]
    ReadOnly,
    /// The other voters are no quorum. The texts say what is wrong with them.
    #[error("the other voters would have no quorum: {}", .0.join(", "))]
    NoQuorum(Vec<String>),
    /// Another node loads its instances, or hands them over.
    #[error("{0} is {1}")]
    Restarting(CompactString, HealthState),
    /// The clients of the node would have nowhere to go.
    #[error("no other node is ready for its clients")]
    LastReadyNode,
}

impl StopBlocker {
    /// Whether waiting is useless unless somebody changes the members.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::NotAMember | Self::TooFewVoters)
    }
}

/// Checks that the cluster keeps its quorum and its clients without the member at `address`.
///
/// Heartbeats show a death only after seconds. So only the `confirmed` voters count: those that
/// have just answered, with all changes applied.
pub fn check_stop(
    health: &ClusterHealth,
    address: &str,
    confirmed: &[CompactString],
) -> Result<(), StopBlocker> {
    let node = health.node(address).ok_or(StopBlocker::NotAMember)?;
    if let Some(port) = node.blocked_ports.first() {
        return Err(StopBlocker::PortBlocked(*port));
    }

    // A node with a failed store has no vote to lose, and only a restart gives it one.
    if health.is_voter(address) && node.state != HealthState::StoreFailed {
        check_remaining_voters(health, address, confirmed)?;
    }

    let mut others = health.nodes.iter().filter(|other| other.address != address);
    for other in others.clone() {
        if matches!(other.state, HealthState::Starting | HealthState::Stopping) {
            return Err(StopBlocker::Restarting(other.address.clone(), other.state));
        }
    }
    if node.ready && !others.any(|other| other.ready) {
        return Err(StopBlocker::LastReadyNode);
    }
    Ok(())
}

fn check_remaining_voters(
    health: &ClusterHealth,
    address: &str,
    confirmed: &[CompactString],
) -> Result<(), StopBlocker> {
    if health.verdict.is_read_only() {
        return Err(StopBlocker::ReadOnly);
    }
    if !is_quorum(health, |other| other.address != address) {
        return Err(StopBlocker::TooFewVoters);
    }

    let remains =
        |other: &NodeHealth| other.address != address && fault(other, confirmed).is_none();
    if spare_voters(health, remains).is_some() {
        return Ok(());
    }

    let mut faults = Vec::new();
    for other in &health.nodes {
        if other.address != address && health.is_voter(&other.address) {
            faults.extend(fault(other, confirmed));
        }
    }
    if faults.is_empty() {
        faults.push("they do not all reach each other".to_owned());
    }
    Err(StopBlocker::NoQuorum(faults))
}

/// Why the cluster cannot rely on a voter. `None` if it can.
fn fault(voter: &NodeHealth, confirmed: &[CompactString]) -> Option<String> {
    let NodeHealth { address, state, .. } = voter;
    if !matches!(state, HealthState::Healthy | HealthState::Unknown) {
        Some(format!("{address} is {state}"))
    } else if !confirmed.contains(address) {
        Some(format!(
            "{address} has not confirmed that it has all changes"
        ))
    } else {
        None
    }
}
