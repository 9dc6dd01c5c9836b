//! Overrides of ephemeral instances end with a deregistration.
//!
//! A deregistration needs no quorum. So each node that hears of it ends the override in its own
//! registry at once, and then has it removed from the Raft group
//! (`cluster/raft/requests/expiry.rs`). After any other end of a registration the same process may
//! come back, so the override stays, and the next registration *inherits* it.

use std::collections::{BTreeMap, BTreeSet};

use roster_model::{
    Address, Amendment, ClientId, CommittedChange, CommittedKey, EventKind, Instance, ServiceKey,
    SteadyTime, limits,
};

use crate::registry::{
    ClientNo, Publisher, Registry, ServiceNo, SharedPublisher, address, service::instances_of,
};

impl Registry {
    /// A client's publication for a service, but only if one of its instances has an override or a
    /// drain. The node takes it before a write, so that it can afterwards end the overrides of the
    /// instances that the write removed.
    pub(crate) fn publication_with_overrides(
        &self,
        service: &ServiceKey,
        client: &ClientId,
    ) -> Option<SharedPublisher> {
        if self.services_with_settings.is_empty() {
            return None;
        }
        let (service, client) = self.numbers(service, client)?;
        let view = self.service(service).lock();
        let publisher = view.publications.get(&client)?;
        publisher
            .instances()
            .iter()
            .any(|instance| view.override_of(instance).is_some())
            .then(|| publisher.clone())
    }

    /// Ends the overrides of the instances in `before` that their client no longer publishes, and
    /// notes them for removal from the Raft group.
    ///
    /// An override stays if another client already had the address when it was set, or if it was
    /// set after `deregistered_at`. That is the time of a deregistration at another node, and
    /// `None` for a local one.
    pub(crate) fn end_overrides(
        &mut self,
        service: &ServiceKey,
        before: &Publisher,
        deregistered_at: Option<SteadyTime>,
    ) {
        let Some(view) = self.find(service).map(|number| self.service(number).view()) else {
            return;
        };
        let Some(record) = &view.record else { return };

        let mut addresses = BTreeSet::new();
        addresses.extend(before.instances().iter().map(address));
        for address in addresses {
            let Some(entry) = record.overrides.get(&address) else {
                continue;
            };
            let Some(value) = &entry.value else { continue };

            let is_used = Self::is_override_used(view.at(address.parts()), before, value.at);
            let was_set_later = deregistered_at.is_some_and(|at| value.at > at);

            if !is_used && !was_set_later {
                let key = CommittedKey::Override(service.clone(), address);
                // Remove it on this node at once, as if Raft had already committed the removal.
                self.apply_committed(CommittedChange::Gone(key.clone()));
                self.ended_overrides.insert(key, value.at);
            }
        }
    }

    /// Whether one of the `publishers` of an address keeps its override alive: the client of
    /// `before` itself, or one that was already there at `set_at`.
    fn is_override_used<'a>(
        publishers: impl Iterator<Item = (&'a Publisher, &'a Instance)>,
        before: &Publisher,
        set_at: SteadyTime,
    ) -> bool {
        publishers.enumerate().any(|(checked, (publisher, _))| {
            let is_same_client = publisher.client.id == before.client.id;
            let was_there_when_set = publisher.publication.rank <= set_at;
            // If very many clients share the address, keep the override without checking the rest.
            is_same_client || was_there_when_set || checked == limits::OVERLAPPING
        })
    }

    /// The overrides that a deregistration has ended on this node, but whose removal Raft has not
    /// committed yet. Each comes with the time at which it was set.
    pub(crate) fn ended_overrides(&self) -> &BTreeMap<CommittedKey, SteadyTime> {
        &self.ended_overrides
    }

    /// Timestamps changes of overrides before this node proposes them. Each also names the override
    /// that has already ended on this node, if any, so that the state machine does not build on its
    /// values.
    pub(crate) fn stamp_amendments(
        &self,
        now: SteadyTime,
        service: &ServiceKey,
        amendments: &mut [(Address, Amendment)],
    ) {
        for (address, amendment) in amendments {
            amendment.ended = self
                .ended_overrides
                .get(&CommittedKey::Override(service.clone(), address.clone()))
                .copied();
            amendment.at = amendment.ended.map_or(now, |ended| now.max(ended.next()));
        }
    }

    /// Records an event for each override that a new registration inherits from an earlier one.
    /// `before` is what the same process published until now; those addresses inherit nothing.
    pub(super) fn trace_inherited(
        &mut self,
        service: ServiceNo,
        client: ClientNo,
        before: Option<&Publisher>,
    ) {
        if !self.services_with_settings.contains(&service) {
            return;
        }
        let Some(publisher) = self.publisher(service, client) else {
            return;
        };

        let at = self.next_revision();
        let published_at = publisher.publication.published;
        let service = &self.services[service.slot()];
        let mut view = service.lock();
        let Some(record) = view.record_with_overrides_mut() else {
            return;
        };

        let mut previous_addresses = BTreeSet::new();
        previous_addresses.extend(instances_of(before).iter().map(Instance::address));
        for instance in publisher.instances() {
            if previous_addresses.contains(&instance.address()) {
                continue;
            }

            // `inherited_by` keeps a repeated registration from causing a second event.
            let address = address(instance);
            if let Some(entry) = record.overrides.get_mut(&address)
                && let Some(value) = &entry.value
                && entry.inherited_by != Some(published_at)
            {
                entry.inherited_by = Some(published_at);
                let inherited = EventKind::Inherited(value.clone());
                self.trace.event(at, &service.key, Some(address), inherited);
            }
        }
    }
}
