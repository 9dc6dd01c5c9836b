//! Replicas of publications that other nodes own. They enter the same registry as local ones.

use roster_model::{Cause, ClientId, Now, PublicationId, PublicationState, ServiceKey, Tick, Version, limits};

use crate::{
    node::Node,
    registry::{ClientNo, Publisher, ServiceNo, SharedPublisher},
};

impl Node {
    /// Takes a newer state of a publication from another node.
    pub(super) fn learn(&mut self, now: Now, state: &PublicationState) {
        let PublicationId { client, service } = &state.id;
        self.correct_ranks(now, state);
        if let Some((service, client)) = self.registry.numbers(service, client) {
            // Its owner expects its heartbeats.
            self.beats.forget(service, client);
        }
        // What this node kept of its earlier life is nothing new either.
        let is_kept = state.publication.is_some() && state.owner.node == self.cluster().this.node;
        let cause = match self.loading.is_some() || is_kept {
            true => Cause::Loaded,
            false => {
                Cause::Told(state.owner.node, state.ended.clone().filter(|_| state.publication.is_none()).map(Box::new))
            }
        };
        // A change gets a later revision than the time at which it happened, on every node.
        if !self.clock.lock().is_skewed(now, state.version.heard) {
            self.registry.advance(now.tick, state.version.heard);
        }
        let is_by_client = state.publication.is_some()
            || matches!(state.ended, Some(Cause::Client | Cause::Request(_) | Cause::Origin(_)));
        let overridden = self.registry.overridden(service, client).filter(|_| is_by_client);
        let location = match &state.publication {
            Some(publication) => Some(self.change(now, cause, |registry| {
                registry.connect(client, state.attributes.clone());
                registry.replicate(client, service, publication.clone())
            })),
            None => {
                self.remove_copy(now, &state.id, cause);
                None
            }
        };
        self.distro.learned(now.tick, state, location, (&self.registry, &mut self.members));
        if let Some(before) = overridden {
            let (cause, at) = (Cause::Told(state.owner.node, None), Some(state.version.time));
            self.change(now, cause, |registry| registry.end_overrides(service, &before, at));
        }
    }

    /// Keeps `state` from hiding the instances of later connections to this node. Their ranks are too low if they come from a
    /// steady clock that this node has given up since: the others restarted without it, and began a clock of their own.
    fn correct_ranks(&mut self, now: Now, state: &PublicationState) {
        let key = &state.id.service;
        let Some((service, theirs)) = self.registry.find(key).zip(state.publication.as_ref()) else { return };
        for own in self.registry.overlapping(service, &state.id.client, theirs.content.instances()) {
            let rank = self.steady_time(own.client.since);
            let is_misranked = own.publication.rank <= theirs.rank && theirs.rank + limits::STEADY_SKEW_MILLIS < rank;
            let is_connected = |client| !own.client.id.is_address() && self.distro.owns((service, client));
            if is_misranked && self.registry.client_no(&own.client.id).is_some_and(is_connected) {
                let mut publication = own.publication.clone();
                publication.rerank(rank);
                self.change(now, Cause::Heard, |registry| registry.replicate(&own.client.id, key, publication));
            }
        }
    }

    /// Removes a copy, and its client if that has nothing else.
    pub(super) fn remove_copy(&mut self, now: Now, id: &PublicationId, cause: Cause) {
        let Some(client) = self.registry.client_no(&id.client) else { return };
        let service = self.registry.find(&id.service);
        self.change(now, cause, |registry| {
            service.map(|service| registry.deregister(service, client));
            registry.disconnect_idle(client);
        });
    }

    /// Follows the publications that the last change removed or overwrote. `by_client`: whether a client of this node did that.
    pub(super) fn follow_ended(&mut self, now: Now, all: Vec<(ServiceNo, SharedPublisher)>, by_client: bool) {
        for (service, ended) in all {
            self.distro.name_successor(now.tick, (service, &ended), &self.registry, &mut self.members);
            if by_client {
                self.end_predecessors(now, service, &ended);
            }
        }
    }

    /// Removes what the client of `ended` published over an earlier connection.
    pub(super) fn end_predecessors(&mut self, now: Now, service: ServiceNo, ended: &Publisher) {
        for id in self.distro.end_replaced(now.tick, (service, ended), &self.registry, &mut self.members) {
            self.remove_copy(now, &id, Cause::Replaced);
        }
    }

    /// Expects the heartbeats of a publication that this node took over.
    pub(super) fn watch(&mut self, now: Tick, (service, client): (ServiceNo, ClientNo)) {
        if self.registry.beats(service, client) {
            self.beats.watch(now, service, client, &self.registry);
        }
    }

    /// This node owns a publication of a client known by its address from now on, because the client was heard here.
    pub(super) fn claim(&mut self, now: Now, client: &ClientId, service: &ServiceKey) {
        let Some(location) = self.registry.numbers(service, client) else { return };
        let (clock, node) = (&mut self.clock, self.members.cluster().this.node);
        let next = |before: Version| before.heard(clock.lock().give(now, before.heard), node);
        if self.distro.claim(now.tick, location, (&self.registry, &mut self.members), next) {
            self.watch(now.tick, location);
        }
    }
}
