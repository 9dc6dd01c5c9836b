//! Property 12: for each instance that is no longer listed, the records of the nodes show its
//! removal and the cause.

use std::collections::BTreeSet;

use roster_engine::timeline::{InstanceEnd, InstanceEndReason, NodeEvents, Timeline};
use roster_model::{Cause, Event, EventKind, HybridTime};

use crate::{properties::Views, world::World};

/// Merges the records of all hosts, as `roster explain` does.
fn merge_records(world: &World) -> Timeline {
    // An emptied disk may have had the only record of an end.
    let witnesses = world
        .hosts
        .iter()
        .flat_map(|host| host.wiped.iter().cloned().chain([host.witness()]));

    // The records of a host that is down can only be read after its next start. A start on an empty
    // disk may have an earlier time than the records of before.
    let start = Event {
        at: HybridTime(u64::MAX),
        ahead: 0,
        service: None,
        address: None,
        kind: EventKind::Started,
    };
    let down = world
        .hosts
        .iter()
        .filter(|host| host.process.is_none() || !host.wiped.is_empty());
    let starts = down.map(|host| NodeEvents {
        events: vec![start.clone()],
        ..host.witness()
    });
    Timeline::new(witnesses.chain(starts).collect(), [])
}

pub fn check(world: &mut World, views: &Views) {
    let mut shown = BTreeSet::new();
    for (_, services) in views.serving() {
        for (service, entries) in services.iter().enumerate() {
            shown.extend(
                entries
                    .iter()
                    .map(|entry| (service as u8, entry.address.0.clone(), entry.address.1)),
            );
        }
    }

    let story = merge_records(world);
    for (place, end) in story.ends() {
        let (service, address) = place;
        if !crate::SERVICES.contains(&service.name.as_str()) || is_explained(end) {
            continue;
        }
        let number = crate::service_number(service);
        if shown.contains(&(number, address.ip.clone(), address.port)) {
            continue;
        }

        let records = story
            .moments
            .iter()
            .filter(|moment| moment.address.as_ref() == Some(&place.1));
        let records: Vec<String> = records
            .map(|moment| format!("{} {}", moment.at.millis(), story.describe(moment)))
            .collect();
        world.fail(
            "explained",
            format!("{place:?} is gone: {end:?}. This was recorded: {records:#?}"),
        );
        return;
    }
}

fn is_explained(end: &InstanceEnd) -> bool {
    match &end.why {
        InstanceEndReason::Ended(cause) => !matches!(
            cause.original(),
            Cause::Reported(..) | Cause::Unknown | Cause::Loaded
        ),
        InstanceEndReason::Forgotten(_) => true,
        InstanceEndReason::Unknown => false,
    }
}
