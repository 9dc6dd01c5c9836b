//! Finds the reason for which an instance ended, as a candidate for the common cause of losses.

use std::collections::BTreeSet;

use compact_str::{CompactString, format_compact};
use roster_model::{Cause, CloseReason, Millis};

use crate::losses::{CommonCause, Departure, ServiceLoss};

/// Applications crash and stop on their own all day. So a symptom points at one cause only if this
/// many applications have it, each at most [`SAME_SYMPTOM`] after the previous one.
pub(super) const MIN_APPLICATIONS_WITH_SYMPTOM: usize = 5;
/// Clients that fail together are noticed within this time, because their heartbeats are not in
/// step.
pub(super) const SAME_SYMPTOM: Millis = 10_000;

/// Why instances ended, without the details that differ between the victims of one event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EndReason {
    /// The machine-readable name of the cause.
    name: &'static str,
    /// The node, the origin or the requester that the cause names. Empty if it names none.
    source: CompactString,
}

/// How an instance became unhealthy, if that explains its loss.
pub(super) fn failure_kind(departure: &Departure) -> Option<&'static str> {
    let cause = departure.failure()?.cause();
    Some(cause.map_or("health-check", |cause| cause.original().name()))
}

/// The reason for which an instance ended. `None` if it is still registered, or was only removed
/// after its failure.
pub(super) fn end_reason(departure: &Departure) -> Option<CommonCause> {
    if departure.failure().is_some() {
        return None;
    }
    let cause = departure.cause.as_ref()?.original();
    let source = match cause {
        Cause::Closed(reason) | Cause::ReconnectLeaseOver(reason) => {
            return Some(closed_connection(*reason));
        }
        Cause::LeaseOver(node) | Cause::Reported(node, _) => format_compact!("{}", node.0),
        Cause::Origin(origin) => origin.as_str().into(),
        Cause::Request(by) | Cause::Committed(Some(by)) => {
            format_compact!("{} {}", by.address, by.user.as_deref().unwrap_or_default())
        }
        _ => CompactString::default(),
    };

    let name = cause.name();
    Some(CommonCause::Symptom(EndReason { name, source }))
}

/// The reason for which the instances of a closed connection ended.
fn closed_connection(reason: CloseReason) -> CommonCause {
    // These pairs differ only in what the node did next, or in how it noticed the end.
    let reason = match reason {
        CloseReason::Reauthorization => CloseReason::PermissionsChanged,
        CloseReason::ProxiedTransportBroke => CloseReason::TransportBroke,
        CloseReason::StreamEnded => CloseReason::TransportEnded,
        other => other,
    };
    let end_reason = EndReason {
        name: reason.name(),
        source: CompactString::default(),
    };

    match reason {
        CloseReason::TransportBroke
        | CloseReason::TransportEnded
        | CloseReason::Silent
        | CloseReason::Stalled
        | CloseReason::TooSlow => CommonCause::Symptom(end_reason),
        _ => CommonCause::Trigger(end_reason),
    }
}

/// The number of applications that these services belong to.
pub(super) fn count_applications(services: &[&ServiceLoss]) -> usize {
    let applications = services.iter().map(|service| service.application());
    applications.collect::<BTreeSet<_>>().len()
}
