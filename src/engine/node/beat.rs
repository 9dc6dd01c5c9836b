//! Heartbeats of instances that were registered over HTTP, and their expiry (Nacos `InstanceOperatorClientImpl.handleBeat`).

use roster_model::{Cause, ClientId, Fingerprint, Instance, Millis, Now, PublicationState, Published, ServiceKey};

use crate::{
    health::Silence,
    node::{Beat, Node, NodeError, Reply},
};

/// How long a heartbeat may be on its way, in milliseconds.
const LATE: Millis = 200;

/// Identifies what a client publishes for a service.
fn left_key(client: &ClientId, service: &ServiceKey) -> u64 {
    let mut hash = Fingerprint::default();
    hash.service(service);
    hash.text(client.as_str());
    hash.finish()
}

impl Node {
    /// Takes a heartbeat. One that describes its `instance` registers it if it is not known.
    pub(super) fn beat(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        instance: Option<Box<Instance>>,
    ) -> Result<Reply, NodeError> {
        let numbers = self.registry.numbers(service, client);
        let published = numbers.and_then(|(service, client)| self.registry.publisher(service, client));
        let known = published.as_ref().and_then(|publisher| publisher.instances().first());
        let Some(((service_no, client_no), known)) = numbers.zip(known) else {
            return match instance {
                Some(instance)
                    if self.just_left.due(left_key(client, service)).is_some_and(|until| now.tick < until) =>
                {
                    Ok(Reply::Beat(Beat::Alive { interval: self.beat_interval(&instance) }))
                }
                instance => self.beat_of_unknown(now, client, service, instance),
            };
        };
        let (healthy, interval) = (known.healthy, self.beat_interval(known));
        let beating = self.beats.beat(now.tick, service_no, client_no);
        if !healthy {
            self.change(now, Cause::Heard, |registry| registry.set_healthy(service_no, client_no, true));
            if beating {
                self.beats.watch(now.tick, service_no, client_no, &self.registry);
            }
        }
        if self.beats.may_be_stale(service_no, client_no) {
            // Only the client knows what it registered last.
            return self.beat_of_unknown(now, client, service, instance);
        }
        Ok(Reply::Beat(Beat::Alive { interval }))
    }

    /// Heartbeats make no versions. So a node that does not hear a client may have the newest version. If this node had a later
    /// heartbeat, it keeps its own state and gives it a newer version. Returns whether it did.
    pub(super) fn overrule(&mut self, now: Now, state: &PublicationState) -> bool {
        let (theirs, this) = (state.version, self.cluster().this.node);
        if !state.id.client.is_address() || self.distro.version(&state.id).is_none_or(|own| own.time != theirs.time) {
            return false;
        }
        let Some(location) = self.registry.numbers(&state.id.service, &state.id.client) else { return false };
        let Some(silence) = self.beats.silence(now.tick, location, &self.registry) else { return false };
        let is_later = self.time(now).saturating_sub(silence) > theirs.heard.millis();
        if is_later {
            let next = |_| theirs.heard(self.clock.lock().give(now, theirs.heard), this);
            self.distro.changed(now.tick, location, (&self.registry, &mut self.members), next);
        }
        is_later
    }

    /// Somebody deregistered an instance over HTTP. Old clients may send another heartbeat at that moment, which would register it
    /// again. A client that goes on beating registers it with its next heartbeat.
    pub(super) fn remember_left(&mut self, now: Now, client: &ClientId, service: &ServiceKey) {
        let key = left_key(client, service);
        // Two for one: the memory shrinks again, and nobody waits for the end of a long list.
        for _ in 0..2 {
            self.just_left.pop_due(now.tick);
        }
        self.just_left.remove(key);
        self.just_left.add(key, (), now.tick + LATE);
    }

    fn beat_of_unknown(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        instance: Option<Box<Instance>>,
    ) -> Result<Reply, NodeError> {
        let Some(instance) = instance else { return Ok(Reply::Beat(Beat::Unknown)) };
        let interval = self.beat_interval(&instance);
        self.register(now, client, service, Published::One(*instance), true)?;
        Ok(Reply::Beat(Beat::Alive { interval }))
    }

    /// How often an instance must beat: as often as it says itself, or as operators set it for all.
    fn beat_interval(&self, instance: &Instance) -> Millis {
        instance.own_beat_interval().unwrap_or_else(|| self.reader.switches().client_beat())
    }

    /// Marks silent instances as unhealthy, and removes those that are silent for longer.
    pub(super) fn expire_silent(&mut self, now: Now) {
        let (preservation, registry) = (&mut self.preservation, &self.registry);
        let may_go = |service| preservation.allows(now.tick, service, registry.direct_instances(service), 1);
        for (service, client, silence, outcome) in self.beats.poll(now.tick, registry, may_go) {
            self.change(now, Cause::Silence(silence), |registry| match outcome {
                Silence::Held(lease) => registry.trace_hold((service, client), lease, Cause::Silence(silence)),
                Silence::Unhealthy => registry.set_healthy(service, client, false),
                Silence::Removed => {
                    registry.deregister(service, client);
                    registry.disconnect_idle(client);
                }
            });
        }
    }
}
