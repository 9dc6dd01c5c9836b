//! The health report in a node's heartbeat.

use roster_model::{HealthReport, LeaderContact, StoreState};

use crate::{
    peer::{
        MessageError,
        error::{at_most, checked_text},
    },
    proto::peer::{self as proto, health_report::Leader},
};

/// More ports than a node has.
const MAX_BLOCKED_PORTS: usize = 16;

pub(super) fn encode_report(report: &HealthReport) -> proto::HealthReport {
    let store = match report.store {
        StoreState::Writable => proto::StoreState::Writable,
        StoreState::Stalled => proto::StoreState::Stalled,
        StoreState::Failed => proto::StoreState::Failed,
        StoreState::FailedAtStart => proto::StoreState::FailedAtStart,
    };
    let leader = match &report.leader {
        LeaderContact::None => None,
        LeaderContact::Leads => Some(Leader::HasQuorum(true)),
        LeaderContact::LostQuorum => Some(Leader::HasQuorum(false)),
        LeaderContact::Follows(address) => Some(Leader::Follows(address.to_string())),
    };

    proto::HealthReport {
        store: store.into(),
        leader,
        applied: report.applied,
        has_joined: report.has_joined,
        is_recovered: report.is_recovered,
        is_ready: report.is_ready,
        is_untrusted: report.is_untrusted,
        is_lagging: report.is_lagging,
        is_cut_off: report.is_cut_off,
        is_read_replica: report.is_read_replica,
        is_starved: report.is_starved,
        blocked_ports: report
            .blocked_ports
            .iter()
            .copied()
            .map(u32::from)
            .collect(),
    }
}

/// Reads the report of a heartbeat. `None` if there is none, or if only a later release knows the
/// state of its store: the heartbeat must count all the same.
pub(super) fn decode_report(
    report: Option<&proto::HealthReport>,
) -> Result<Option<HealthReport>, MessageError> {
    let Some(report) = report else {
        return Ok(None);
    };

    let store = match report.store() {
        proto::StoreState::Writable => StoreState::Writable,
        proto::StoreState::Stalled => StoreState::Stalled,
        proto::StoreState::Failed => StoreState::Failed,
        proto::StoreState::FailedAtStart => StoreState::FailedAtStart,
        proto::StoreState::Unspecified => return Ok(None),
    };
    let leader = match &report.leader {
        None => LeaderContact::None,
        Some(Leader::HasQuorum(true)) => LeaderContact::Leads,
        Some(Leader::HasQuorum(false)) => LeaderContact::LostQuorum,
        Some(Leader::Follows(address)) => {
            LeaderContact::Follows(checked_text("an address", address)?)
        }
    };

    at_most(MAX_BLOCKED_PORTS, "ports", report.blocked_ports.len())?;
    let mut blocked_ports = Vec::new();
    for port in &report.blocked_ports {
        blocked_ports.push(u16::try_from(*port).map_err(|_| MessageError::Range("a port"))?);
    }

    Ok(Some(HealthReport {
        store,
        leader,
        applied: report.applied,
        has_joined: report.has_joined,
        is_recovered: report.is_recovered,
        is_ready: report.is_ready,
        is_untrusted: report.is_untrusted,
        is_lagging: report.is_lagging,
        is_cut_off: report.is_cut_off,
        is_read_replica: report.is_read_replica,
        is_starved: report.is_starved,
        blocked_ports,
    }))
}
