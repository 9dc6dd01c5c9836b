//! Follows the registrations of each address, and finds out how an instance ended that may be
//! missing.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_model::{Address, Cause, ClientId, EventKind, HybridTime, Millis, ServiceKey};

use crate::timeline::{Timeline, TimelineEvent};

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

/// One client's registration of an address.
struct Registration {
    published: HybridTime,
    /// The main address of the client's node, if it is known.
    home: Option<CompactString>,
}

/// The latest registration of an address that has ended for one client.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct EndedRegistration {
    published: HybridTime,
    /// Whether the client's own node recorded the end.
    is_final: bool,
}

/// The registrations at one point of a timeline.
#[derive(Default)]
struct RegistrationReplay {
    current: BTreeMap<InstanceKey, BTreeMap<ClientId, Registration>>,
    /// A node that lags behind may record these registrations again later.
    ended_registrations: BTreeMap<(InstanceKey, ClientId), EndedRegistration>,
    instance_ends: BTreeMap<InstanceKey, InstanceEnd>,
    /// When the registration was made whose end `instance_ends` has.
    explained_by: BTreeMap<InstanceKey, HybridTime>,
}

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
        let mut replay = RegistrationReplay::default();
        for moment in &mut self.moments {
            if let EventKind::Started = moment.kind {
                let (node, _) = &moment.seen[0];
                replay.restart_node(node, moment.clock());
            }
            replay.apply(moment);
        }
        self.ends = replay.instance_ends;
    }
}

impl RegistrationReplay {
    /// Ends the registrations of the clients of a node that has restarted.
    fn restart_node(&mut self, node: &CompactString, at: Millis) {
        for (instance, registrations) in &mut self.current {
            let was_registered = !registrations.is_empty();
            registrations.retain(|_, registration| registration.home.as_ref() != Some(node));
            if was_registered && registrations.is_empty() {
                let why = InstanceEndReason::Forgotten(node.clone());
                self.instance_ends
                    .insert(instance.clone(), InstanceEnd { at, why });
            }
        }
    }

    /// Applies an event that begins, changes or ends a registration, and ignores all others.
    fn apply(&mut self, moment: &mut TimelineEvent) {
        let (Some(service), Some(address)) = (&moment.service, &moment.address) else {
            return;
        };
        let Some((client, published)) = registration_of(&moment.kind) else {
            return;
        };
        let instance = (service.clone(), address.clone());
        let key = (instance.clone(), client.clone());

        // A node that lags behind may record a registration that has already ended.
        if let Some(ended) = self.ended_registrations.get(&key)
            && ended.supersedes(&moment.kind, published)
        {
            return;
        }

        // Lists show only the newest registration of an address. So the event hides or reveals the
        // newest one of the other clients. This client's is put back below, unless it has ended.
        let registrations = self.current.entry(instance.clone()).or_default();
        let was_registered = registrations.remove(client).is_some();
        moment.other = registrations
            .iter()
            .max_by_key(|(_, registration)| registration.published)
            .map(|(other, _)| other.clone());

        let at = moment.clock();
        if let EventKind::Ended { cause, .. } = &moment.kind {
            // Only the client's own node knows for certain that the registration is over.
            let is_final = !cause.original().is_replicated() && !cause.is_of_predecessor();
            let ended = EndedRegistration {
                published,
                is_final,
            };
            // Keep the latest, because a node that lags behind may also end an older registration.
            let latest = self.ended_registrations.entry(key).or_default();
            *latest = ended.max(*latest);

            // A node that missed the end of the newest registration must not hide its cause.
            let is_cleanup = match cause.original() {
                Cause::Replaced | Cause::SuccessorEnded(None) => true,
                original => original.is_lease_over() && !was_registered,
            };
            let is_explained = self
                .explained_by
                .get(&instance)
                .is_some_and(|newest| *newest > published);
            if registrations.is_empty() && !(is_cleanup && is_explained) {
                let explained = if cause.is_of_predecessor() && !is_cleanup {
                    // The cause is that of a newer registration.
                    published.next()
                } else {
                    published
                };
                self.explained_by.insert(instance.clone(), explained);
                let why = InstanceEndReason::Ended(cause.clone());
                self.instance_ends.insert(instance, InstanceEnd { at, why });
            }
        } else {
            let home = moment.home.clone();
            registrations.insert(client.clone(), Registration { published, home });
            self.explained_by.remove(&instance);
            // A placeholder, in case the instance is missing now and no later event says why.
            let why = InstanceEndReason::Unknown;
            self.instance_ends.insert(instance, InstanceEnd { at, why });
        }
    }
}

/// The client and the time of the registration that an event begins, changes or ends. `None` for
/// all other events.
fn registration_of(event: &EventKind) -> Option<(&ClientId, HybridTime)> {
    match event {
        EventKind::Registered {
            client, published, ..
        }
        | EventKind::Changed {
            client, published, ..
        }
        | EventKind::Ended {
            client, published, ..
        } => Some((client, *published)),
        _ => None,
    }
}

impl EndedRegistration {
    /// Whether an event about the registration from the time `published` is only a late record at a
    /// replica, and adds nothing to this end.
    fn supersedes(&self, event: &EventKind, published: HybridTime) -> bool {
        let Some(cause) = event.cause() else {
            return false;
        };
        if !cause.is_replicated() || published > self.published {
            return false;
        }

        // After a long pause, a node hears of an end whose cause the others have forgotten.
        let has_cause = *cause.original() != Cause::Unknown;
        let explains_end = has_cause && matches!(event, EventKind::Ended { .. });
        self.is_final || !explains_end
    }
}
