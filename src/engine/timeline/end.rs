//! Follows the registrations of each address, and finds out how an instance ended that may be
//! missing.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_model::{Address, Cause, ClientId, EventKind, HybridTime, Millis, ServiceKey};

use crate::timeline::Timeline;

/// An instance: its service and its address.
pub type InstanceKey = (Arc<ServiceKey>, Address);

/// The last known end of an instance. It may have been registered again since the nodes were asked.
#[derive(Clone, Debug, PartialEq)]
pub struct InstanceEnd {
    /// When the instance ended, in milliseconds since 1970.
    pub at: Millis,
    /// Why.
    pub why: InstanceEndReason,
}

/// Why an instance ended.
#[derive(Clone, Debug, PartialEq)]
pub enum InstanceEndReason {
    /// Its registration ended.
    Ended(Cause),
    /// The node of its client, with this main address, restarted, and the client did not come back.
    Forgotten(CompactString),
    /// Nobody recorded the end of the registration.
    Unknown,
}

/// The clients that register one address, each with the time of its registration and with its node.
type Registrations = BTreeMap<ClientId, (HybridTime, Option<CompactString>)>;

impl Timeline {
    /// The last known end of each instance. It explains the instance's absence if it is not
    /// registered now.
    pub fn ends(&self) -> &BTreeMap<InstanceKey, InstanceEnd> {
        &self.ends
    }

    /// Replays the registrations of each address to find out how each instance ended. Also notes on
    /// each event which other client's registration it hides or reveals, because lists show only
    /// the newest.
    pub(super) fn follow_registrations(&mut self) {
        let mut all: BTreeMap<InstanceKey, Registrations> = BTreeMap::new();
        // Registrations that have ended: their time, and whether their own node said so. A node
        // that lags behind may record them again later.
        let mut ended: BTreeMap<(InstanceKey, ClientId), (HybridTime, bool)> = BTreeMap::new();
        for moment in &mut self.moments {
            if let EventKind::Started = moment.kind {
                let home = &moment.seen[0].0;
                for (place, registrations) in &mut all {
                    let forgotten = registrations
                        .extract_if(.., |_, (_, of)| of.as_ref() == Some(home))
                        .count();
                    if forgotten > 0 && registrations.is_empty() {
                        let end = InstanceEnd {
                            at: moment.clock(),
                            why: InstanceEndReason::Forgotten(home.clone()),
                        };
                        self.ends.insert(place.clone(), end);
                    }
                }
            }
            let (Some(service), Some(address)) = (&moment.service, &moment.address) else {
                continue;
            };
            let place = (service.clone(), address.clone());
            let (client, published, why) = match &moment.kind {
                EventKind::Registered {
                    client, published, ..
                }
                | EventKind::Changed {
                    client, published, ..
                } => (client, *published, InstanceEndReason::Unknown),
                EventKind::Ended {
                    client,
                    cause,
                    published,
                    ..
                } => (client, *published, InstanceEndReason::Ended(cause.clone())),
                _ => continue,
            };
            let key = (place.clone(), client.clone());
            let is_replica = moment.kind.cause().is_some_and(Cause::is_replicated);
            // After a long pause, a node hears of an end whose cause the others have forgotten.
            let has_no_cause = moment
                .kind
                .cause()
                .is_some_and(|cause| *cause.origin().0 == Cause::Unknown);
            let is_late = |(last, is_final): &(HybridTime, bool)| {
                published <= *last
                    && (*is_final || has_no_cause || why == InstanceEndReason::Unknown)
            };
            if is_replica && ended.get(&key).is_some_and(is_late) {
                continue;
            }
            if let InstanceEndReason::Ended(cause) = &why {
                // A node that lags behind may also end an older registration.
                let last = ended.entry(key).or_default();
                *last = (published, !cause.origin().0.is_replicated()).max(*last);
            }
            let published = (why == InstanceEndReason::Unknown).then_some(published);
            let registrations = all.entry(place.clone()).or_default();
            registrations.remove(client);
            moment.other = registrations
                .iter()
                .max_by_key(|(_, (since, _))| *since)
                .map(|(other, _)| other.clone());
            if let Some(published) = published {
                registrations.insert(client.clone(), (published, moment.home.clone()));
            }
            if published.is_some() || moment.other.is_none() {
                self.ends.insert(
                    place,
                    InstanceEnd {
                        at: moment.clock(),
                        why,
                    },
                );
            }
        }
    }
}
