//! Replicas of publications that other nodes own. They enter the same registry as local ones.

use std::collections::BTreeSet;

use roster_model::{
    Cause, ClientId, Instance, Now, PublicationId, PublicationState, ServiceKey, Tick, Version,
    limits,
};

use crate::{
    distro::Distro,
    node::Node,
    registry::{ClientNo, Publisher, Registrant, Requested, ServiceNo, SharedPublisher},
};

impl Node {
    /// Applies a state that has won the merge, from another node or from the journal: updates or
    /// removes the replica in the registry, and records its version.
    ///
    /// It also stops the local heartbeat timer, because the owner now expects the heartbeats, and
    /// corrects local ranks that are too low. If a client made the change, it ends the overrides of
    /// the removed instances.
    pub(super) fn apply_replica(&mut self, now: Now, state: &PublicationState) {
        let PublicationId { client, service } = &state.id;
        self.correct_ranks(now, state);
        if let Some((service_no, client_no)) = self.registry.numbers(service, client) {
            // From now on the owner of the publication expects the heartbeats.
            self.beats.forget(service_no, client_no);
        }

        // A change gets a later revision than the time at which it happened, on every node.
        let changed_at = state.version.heard;
        if !self.clock.lock().is_skewed(now, changed_at) {
            self.registry.advance(now.tick, changed_at);
        }

        // Keep the old publication, to see below which overridden instances the client removed.
        let overridden = self.publication_losing_overrides(state);
        let requester = state.ended.as_ref().and_then(Cause::requester);
        let requested = Requested {
            source: requester.map(|requester| requester.address),
            at: state.version.time,
            is_local: false,
        };
        if let Some(publication) = &state.publication
            && self.registry.may_have_ending_overrides(service)
        {
            let instances = publication.content.instances();
            let registrant = Registrant::of(client, &state.attributes, publication);
            self.resolve_ending_overrides(now, service, registrant, instances, requested);
        }

        let cause = self.replica_cause(state);
        let location = match &state.publication {
            Some(publication) => Some(self.change(now, cause, |registry| {
                registry.connect(client, state.attributes.clone());
                registry.replicate(client, service, publication.clone())
            })),
            None => {
                self.remove_replica(now, &state.id, cause);
                None
            }
        };
        self.distro
            .record_replica(now.tick, state, location, &self.registry, &mut self.members);
        if let Some(location) = location
            && !self.cluster().is_alive(state.owner)
            && let Some(cause) = self.distro.lease_cause(location)
        {
            self.lease_began(now.tick, location, &cause);
        }

        if let Some(overridden) = overridden {
            let cause = Cause::Reported(state.owner.node, None);
            self.change(now, cause, |registry| {
                registry.end_overrides(service, &overridden, requested);
            });
        }
    }

    /// The publication that `state` is about to replace, if that may end some of its overrides. An
    /// operator's override ends when the client removes the instance, but not when the instance is
    /// lost.
    fn publication_losing_overrides(&self, state: &PublicationState) -> Option<SharedPublisher> {
        let PublicationId { client, service } = &state.id;
        let is_by_client = state.publication.is_some()
            || matches!(
                state.ended,
                Some(Cause::Client | Cause::Request(_) | Cause::Origin(_))
            );
        if !is_by_client {
            return None;
        }
        self.registry.publication_with_overrides(service, client)
    }

    /// The cause that the flight recorder shows for a state from another node or the journal.
    fn replica_cause(&self, state: &PublicationState) -> Cause {
        let owner = state.owner.node;
        if self.loading.is_some() {
            Cause::Loaded
        } else if state.publication.is_none() {
            // A removal names its successor for as long as that exists.
            if state.ended == Some(Cause::Replaced) && state.successor.is_none() {
                return Cause::SuccessorEnded(None);
            }
            Cause::Reported(owner, self.removal_cause(state).map(Box::new))
        } else if owner == self.cluster().this.node {
            // A publication of this node's previous incarnation is not a new event.
            Cause::Loaded
        } else {
            Cause::Reported(owner, None)
        }
    }

    /// Why the publication of `state` has ended. A sender that was cut off from the owner knows only
    /// that its lease is over, while this node may know how the connection ended.
    fn removal_cause(&self, state: &PublicationState) -> Option<Cause> {
        if let Some(Cause::LeaseOver(_)) = state.ended
            && let Some(location) = self.registry.numbers(&state.id.service, &state.id.client)
            && let Some(known @ Cause::ReconnectLeaseOver(_)) = self.distro.lease_cause(location)
        {
            return Some(known);
        }
        state.ended.clone()
    }

    /// Raises the ranks of local gRPC publications that `state` would hide although their clients
    /// connected later, and replicates them. Ranks are too low if they come from a steady clock
    /// that this node has since given up, because the other nodes restarted without it.
    fn correct_ranks(&mut self, now: Now, state: &PublicationState) {
        let key = &state.id.service;
        let Some(theirs) = &state.publication else {
            return;
        };
        let Some(service) = self.registry.find(key) else {
            return;
        };

        let instances = theirs.content.instances();
        for own in self
            .registry
            .overlapping(service, &state.id.client, instances)
        {
            // At a shared address, lists show the publication with the highest rank. That should be
            // the one whose client connected last.
            let connected_at = self.steady_time(own.client.since);
            let has_connection = !own.client.id.is_address();
            let is_hidden = own.publication.rank <= theirs.rank;
            let connected_later = connected_at > theirs.rank + limits::STEADY_SKEW_MILLIS;
            let has_only_moved = self.kept_ranks.contains(&(service, own.client.number));
            let is_wrongly_hidden =
                has_connection && is_hidden && connected_later && !has_only_moved;
            if !is_wrongly_hidden {
                continue;
            }

            // Only the owner may change a publication.
            if let Some(client) = self.registry.client_no(&own.client.id)
                && self.distro.owns((service, client))
            {
                let mut publication = own.publication.clone();
                publication.rerank(connected_at);
                // The client wrote nothing, so this counts like a heartbeat: the version keeps its
                // write time. `replicate` stores the publication as it is.
                self.change(now, Cause::Heard, |registry| {
                    registry.replicate(&own.client.id, key, publication)
                });
            }
        }
    }

    /// Removes a replica from the registry, and also its client if that has no other publications
    /// or subscriptions.
    pub(super) fn remove_replica(&mut self, now: Now, id: &PublicationId, cause: Cause) {
        let Some(client) = self.registry.client_no(&id.client) else {
            return;
        };
        let service = self.registry.find(&id.service);
        let cause = service
            .and_then(|service| self.successor_end((service, client), &cause))
            .unwrap_or(cause);
        self.change(now, cause, |registry| {
            if let Some(service) = service {
                registry.deregister(service, client);
            }
            registry.disconnect_idle(client);
        });
    }

    /// The cause to record instead of `cause`, if that only says that a leftover publication was
    /// cleaned up, and this node has seen how its successor ended.
    fn successor_end(
        &self,
        (service, client): (ServiceNo, ClientNo),
        cause: &Cause,
    ) -> Option<Cause> {
        let (_, noted) = self.successor_ends.get(&(service, client))?;
        let is_cleanup = match cause.original() {
            Cause::Replaced | Cause::SuccessorEnded(None) => true,
            original => original.is_lease_over() && !cause.is_of_predecessor(),
        };
        let publisher = self.registry.publisher(service, client)?;
        // A program that is back with a smaller batch has still lost its other addresses.
        let is_back = Distro::find_successor(service, &publisher, &self.registry)
            .and_then(|successor| self.registry.client_no(&successor))
            .and_then(|successor| self.registry.publisher(service, successor))
            .is_some_and(|successor| has_all_addresses(&successor, &publisher));
        (is_cleanup && !is_back).then(|| noted.clone())
    }

    /// Remembers `cause` for the older publications of the program that published `removed`. They
    /// may stay until their leases expire, but that is not why the instances are gone.
    fn note_successor_end(
        &mut self,
        now: Tick,
        service: ServiceNo,
        removed: &Publisher,
        cause: &Cause,
    ) {
        let client = &removed.client;
        for other in self
            .registry
            .overlapping(service, &client.id, removed.instances())
        {
            if other.is_predecessor_of(removed) {
                let id = PublicationId {
                    client: other.client.id.clone(),
                    service: self.registry.service(service).key.clone(),
                };
                let is_reachable = self
                    .distro
                    .owner(&id)
                    .is_some_and(|owner| !self.members.is_out_of_contact(owner));
                self.successor_ends.insert(
                    (service, other.client.number),
                    (is_reachable.then_some(now), cause.clone()),
                );
            }
        }
    }

    /// Forgets the noted causes of the older publications that `overwritten` had fully replaced.
    /// Their program was back, so an address that it drops now is not lost for those causes.
    fn forget_successor_ends(&mut self, service: ServiceNo, overwritten: &Publisher) {
        if self.successor_ends.is_empty() {
            return;
        }
        let client = &overwritten.client;
        for other in self
            .registry
            .overlapping(service, &client.id, overwritten.instances())
        {
            if other.is_predecessor_of(overwritten) && has_all_addresses(overwritten, &other) {
                self.successor_ends.remove(&(service, other.client.number));
            }
        }
    }

    /// Applies the rules for moving clients to the publications that the last change removed or
    /// overwrote: names their successors, and ends their predecessors if a local client made the
    /// change (`by_client`).
    pub(super) fn hand_over_ended_publications(
        &mut self,
        now: Now,
        publishers: Vec<(ServiceNo, SharedPublisher)>,
        cause: &Cause,
        by_client: bool,
    ) {
        for (service, ended) in publishers {
            let current = self.registry.publisher(service, ended.client.number);
            // A lease or a suspicion overwrites a publication too, but is no sign of life.
            let published = current.as_ref().map(|own| own.publication.published);
            if published != Some(ended.publication.published) {
                self.successor_ends.remove(&(service, ended.client.number));
            }

            let mut predecessor_cause = Cause::Replaced;
            if current.is_none() {
                self.kept_ranks.remove(&(service, ended.client.number));
                predecessor_cause = Cause::after_successor(cause);
                self.note_successor_end(now.tick, service, &ended, &predecessor_cause);
            } else {
                self.forget_successor_ends(service, &ended);
            }

            self.address_reuse.forget(service, &ended, &self.registry);
            self.distro.name_successor(
                now.tick,
                service,
                &ended,
                &self.registry,
                &mut self.members,
            );
            if by_client {
                self.end_predecessors(now, service, &ended, &predecessor_cause);
            }
        }
    }

    /// Removes the ownerless publications that share an address with `ended`, and that its client
    /// made over earlier connections. Otherwise their instances would reappear in lists. The
    /// removals are also scheduled for all members.
    pub(super) fn end_predecessors(
        &mut self,
        now: Now,
        service: ServiceNo,
        ended: &Publisher,
        cause: &Cause,
    ) {
        for id in self.distro.end_replaced(
            now.tick,
            service,
            ended,
            cause,
            &self.registry,
            &mut self.members,
        ) {
            self.remove_replica(now, &id, cause.clone());
        }
    }

    /// Starts the heartbeat timeout of a publication that this node took over without hearing its
    /// client. Does nothing if it needs no heartbeats.
    pub(super) fn expect_heartbeats(&mut self, now: Tick, location: (ServiceNo, ClientNo)) {
        if !self.registry.beats(location.0, location.1) {
            return;
        }
        self.distro.note_silence(location, now, &self.members);
        self.beats
            .watch(now, location.0, location.1, &self.registry);
        if self.distro.total_silence(now, location) > self.distro.leases.restart_window() {
            self.beats.check_at(now, location);
        }
    }

    /// Takes over the publication of an HTTP client whose request this node handles, and starts its
    /// heartbeat timeout. If this node already owns the publication, only ends its recorded
    /// silence, if any.
    pub(super) fn claim(&mut self, now: Now, client: &ClientId, service: &ServiceKey) {
        let Some(location) = self.registry.numbers(service, client) else {
            return;
        };
        let clock = &mut self.clock;
        let node = self.members.cluster().this.node;
        let next =
            |before: Version| before.after_heartbeat(clock.lock().issue(now, before.heard), node);
        if self.distro.note_heard(location) && self.distro.owns(location) {
            // The members know of the silence, and only a new version ends it there.
            self.distro
                .record_write(now.tick, location, &self.registry, &mut self.members, next);
        } else if self
            .distro
            .claim(now.tick, location, &self.registry, &mut self.members, next)
            && self.registry.beats(location.0, location.1)
        {
            self.beats
                .watch(now.tick, location.0, location.1, &self.registry);
        }
    }
}

/// Whether `publisher` has an instance at each address of `other`.
fn has_all_addresses(publisher: &Publisher, other: &Publisher) -> bool {
    let addresses = BTreeSet::from_iter(publisher.instances().iter().map(Instance::address));
    let mut wanted = other.instances().iter();
    wanted.all(|instance| addresses.contains(&instance.address()))
}
