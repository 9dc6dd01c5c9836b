//! Describes what people and tools changed: who it was, and the values before and after.

use roster_model::{EventKind, InstanceDiff, Language, Maintenance, Override, Requester, phrase};

use crate::timeline::sentence::time;

/// Names a requester as the subject of a sentence: the user, or the address if nobody had to log
/// in. "Somebody" for `None`.
pub(super) fn person(language: Language, by: Option<&Requester>) -> String {
    match by {
        Some(Requester {
            user: Some(user), ..
        }) => phrase!(language, "person-by-name", user),
        Some(Requester { address, .. }) => phrase!(language, "person-by-address", address),
        None => phrase!(language, "person-unknown"),
    }
}

/// Describes an override, a drain, a maintenance or a change of settings. None for other events.
pub fn describe_operation(language: Language, kind: &EventKind) -> Option<String> {
    let who = person(language, kind.requester());
    Some(match kind {
        // An override that ended without a request.
        EventKind::Set {
            value: None,
            by: None,
            ..
        } => {
            phrase!(language, "override-ended")
        }
        EventKind::Set { changes, .. } if *changes != InstanceDiff::default() => {
            let changes = describe_effect(language, changes);
            phrase!(language, "override-changed", who, changes)
        }
        EventKind::Set {
            value: Some(value), ..
        } => {
            let value = describe_override(language, value);
            phrase!(language, "override-set", who, value)
        }
        EventKind::Set { value: None, .. } => {
            phrase!(language, "override-removed", who)
        }
        EventKind::Inherited(value) => {
            let value = describe_override(language, value);
            phrase!(language, "override-inherited", value)
        }
        EventKind::Drained { at: Some(_), .. } => phrase!(language, "drain-started", who),
        EventKind::Drained { at: None, by: None } => phrase!(language, "drain-ended"),
        EventKind::Drained { at: None, .. } => phrase!(language, "drain-cancelled", who),
        EventKind::Maintenance(maintenance) => describe_maintenance(language, maintenance),
        EventKind::MaintenanceEnded(None) => phrase!(language, "maintenance-expired"),
        EventKind::MaintenanceEnded(_) => phrase!(language, "maintenance-ended", who),
        EventKind::Configured(_) => {
            phrase!(language, "service-settings-changed", who)
        }
        _ => return None,
    })
}

/// Says who has put the host of an instance into maintenance, until when, and why.
pub(super) fn describe_maintenance(language: Language, maintenance: &Maintenance) -> String {
    let who = person(language, Some(&maintenance.by));
    let until = time(maintenance.until);
    let reason = &maintenance.reason;
    phrase!(language, "maintenance-started", who, until, reason)
}

/// Describes what an override changed, as the predicate of a sentence: "changed the weight from 1
/// to 2 and disabled it".
fn describe_effect(
    language: Language,
    InstanceDiff {
        weight,
        enabled,
        metadata,
    }: &InstanceDiff,
) -> String {
    let weight = weight.map(|(before, now)| phrase!(language, "changed-weight", before, now));
    let enabled = enabled.map(|enabled| enabled_word(language, enabled));
    let enabled = enabled.map(|enabled| phrase!(language, "changed-enabled", enabled));
    let keys = metadata.join(", ");
    let metadata = (!keys.is_empty()).then(|| phrase!(language, "changed-metadata", keys));
    [weight, enabled, metadata]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(&phrase!(language, "change-separator"))
}

/// The word "enabled" or "disabled" in a language.
pub(super) fn enabled_word(language: Language, enabled: bool) -> String {
    if enabled {
        phrase!(language, "enabled")
    } else {
        phrase!(language, "disabled")
    }
}

/// Lists the values of an override, such as "weight 2 and disabled".
fn describe_override(language: Language, value: &Override) -> String {
    let mut parts = Vec::new();
    if let Some(weight) = value.weight {
        parts.push(phrase!(language, "weight", weight));
    }
    if let Some(enabled) = value.enabled {
        parts.push(enabled_word(language, enabled));
    }

    let keys: Vec<_> = value.metadata.iter().map(|(key, _)| key).collect();
    let keys = keys.join(", ");
    if !keys.is_empty() {
        parts.push(phrase!(language, "metadata", keys));
    }
    parts.join(&phrase!(language, "override-separator"))
}
