//! Heartbeats of instances that were registered over HTTP, and their expiry (Nacos
//! `InstanceOperatorClientImpl.handleBeat`).

use roster_model::{
    Cause, ClientId, Fingerprint, Instance, Millis, Now, Published, ServiceKey, Tick,
};

use super::publish::Heartbeats;
use crate::{
    health::Silence,
    node::{Beat, Node, NodeError, Reply},
};

/// How long a heartbeat may be on its way, in milliseconds.
const LATE: Millis = 200;

/// The key of a publication among the recent deregistrations. A hash is enough there, and saves
/// memory.
fn deregistration_key(client: &ClientId, service: &ServiceKey) -> u64 {
    let mut hash = Fingerprint::default();
    hash.service(service);
    hash.text(client.as_str());
    hash.finish()
}

impl Node {
    /// Handles a heartbeat: restarts the timeout and makes the instance healthy. If the instance is
    /// unknown or may be stale, it is registered from `instance`, or the client is told to register
    /// again. A heartbeat just after a deregistration does neither. Fails only if the registration
    /// is rejected.
    pub(super) fn beat(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        instance: Option<Box<Instance>>,
    ) -> Result<Reply, NodeError> {
        let numbers = self.registry.numbers(service, client);
        let publisher = numbers
            .and_then(|(service_no, client_no)| self.registry.publisher(service_no, client_no));
        let registered = publisher
            .as_ref()
            .and_then(|publisher| publisher.instances().first());
        let (Some((service_no, client_no)), Some(registered)) = (numbers, registered) else {
            return self.beat_of_unregistered(now, client, service, instance);
        };
        let healthy = registered.healthy;
        let interval = self.beat_interval(registered);
        let has_metadata = !registered.metadata.is_empty();

        let expects_heartbeats = self.beats.beat(now.tick, service_no, client_no);
        if !healthy {
            self.change(now, Cause::Heard, |registry| {
                registry.set_healthy(service_no, client_no, true);
            });
            // A healthy instance has an earlier deadline, so its timer must be set again.
            if expects_heartbeats {
                self.beats
                    .watch(now.tick, service_no, client_no, &self.registry);
            }
        }

        if self.beats.may_be_stale(service_no, client_no) {
            // Only the client knows what it registered last. A heartbeat that lacks the metadata
            // does not say that, so the client is told to register again.
            let instance = instance.filter(|beat| !has_metadata || !beat.metadata.is_empty());
            return self.register_from_beat(now, client, service, instance);
        }
        Ok(Reply::Beat(Beat::Alive { interval }))
    }

    /// Handles a heartbeat for a service that this client does not publish.
    fn beat_of_unregistered(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        instance: Option<Box<Instance>>,
    ) -> Result<Reply, NodeError> {
        // A heartbeat that crossed the deregistration must not bring the instance back. Neither
        // must its response: Java 1.4.8 registers an unknown instance even after deregistering it.
        if self.was_just_deregistered(now, client, service) {
            let interval = match &instance {
                Some(instance) => self.beat_interval(instance),
                None => self.reader.switches().client_beat(),
            };
            return Ok(Reply::Beat(Beat::Alive { interval }));
        }

        // Hyperf registers over gRPC, and then beats over HTTP with only its address. A second
        // publication would hide the first one, and outlive the connection.
        let has_metadata = instance
            .as_ref()
            .is_some_and(|beat| !beat.metadata.is_empty());
        if !has_metadata
            && let Some(interval) = self.interval_of_connected(client, service, instance.as_deref())
        {
            return Ok(Reply::Beat(Beat::Alive { interval }));
        }
        self.register_from_beat(now, client, service, instance)
    }

    /// The interval between heartbeats of the instance that a gRPC client publishes at the address
    /// of a heartbeat. `None` if there is no such instance. A light heartbeat has no `described`
    /// instance, and stands for the default cluster.
    fn interval_of_connected(
        &self,
        client: &ClientId,
        service: &ServiceKey,
        described: Option<&Instance>,
    ) -> Option<Millis> {
        let service = self.registry.find(service)?;
        let (ip, port) = client.host_port();
        let in_default_cluster = Instance {
            ip: ip.into(),
            port,
            ..Instance::default()
        };
        let beating = described.unwrap_or(&in_default_cluster);

        let publishers = self
            .registry
            .overlapping(service, client, std::slice::from_ref(beating));
        let registered = publishers
            .iter()
            .filter(|publisher| !publisher.client.id.is_address())
            .flat_map(|publisher| publisher.instances())
            .find(|instance| instance.address() == beating.address())?;
        Some(self.beat_interval(registered))
    }

    /// Whether the client deregistered from the service within the last [`LATE`] milliseconds.
    fn was_just_deregistered(&self, now: Now, client: &ClientId, service: &ServiceKey) -> bool {
        let key = deregistration_key(client, service);
        self.recent_deregistrations
            .due(key)
            .is_some_and(|until| now.tick < until)
    }

    /// Remembers a deregistration over HTTP for a moment. A heartbeat that was already on its way
    /// would otherwise register the instance again.
    pub(super) fn remember_deregistration(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
    ) {
        let key = deregistration_key(client, service);
        // Drop up to two expired entries for each new one. So the table shrinks without a timer,
        // and each call is short.
        for _ in 0..2 {
            self.recent_deregistrations.pop_due(now.tick);
        }
        self.recent_deregistrations.remove(key);
        self.recent_deregistrations.add(key, (), now.tick + LATE);
    }

    /// Registers the `instance` that a heartbeat describes. Without a description, tells the client
    /// to register again.
    fn register_from_beat(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        instance: Option<Box<Instance>>,
    ) -> Result<Reply, NodeError> {
        let Some(instance) = instance else {
            return Ok(Reply::Beat(Beat::Unknown));
        };
        let interval = self.beat_interval(&instance);
        self.register(
            now,
            client,
            service,
            Published::One(*instance),
            Heartbeats::Expected,
            None,
        )?;
        Ok(Reply::Beat(Beat::Alive { interval }))
    }

    /// The milliseconds between heartbeats of an instance: from its own metadata, or else from the
    /// cluster's switch.
    pub(super) fn beat_interval(&self, instance: &Instance) -> Millis {
        instance
            .own_beat_interval()
            .unwrap_or_else(|| self.reader.switches().client_beat())
    }

    /// Handles one batch of heartbeat timeouts: marks silent instances as unhealthy, and removes
    /// those past their delete timeout.
    pub(super) fn expire_silent(&mut self, now: Now) {
        let restart_window = self.distro.leases.restart_window();
        let total_silence_of = |location, overdue_since: Option<Tick>| {
            if let Some(since) = overdue_since {
                self.distro.note_silence(location, since, &self.members);
            }
            self.distro.total_silence(now.tick, location)
        };
        let silent = self
            .beats
            .poll(now.tick, &self.registry, restart_window, total_silence_of);

        let node = self.cluster().this.node;
        for (service, client, silence, outcome) in silent {
            if let Silence::Held(_) = outcome {
                // The instance does not change, but its next owner must know of the silence.
                self.distro.record_write(
                    now.tick,
                    (service, client),
                    &self.registry,
                    &mut self.members,
                    |before| before.after_timeout(node),
                );
            }
            self.change(now, Cause::Silence(silence), |registry| match outcome {
                Silence::Held(lease) => {
                    registry.trace_lease_start((service, client), lease, Cause::Silence(silence));
                }
                Silence::Unhealthy => registry.set_healthy(service, client, false),
                Silence::Removed => {
                    registry.deregister(service, client);
                    registry.disconnect_idle(client);
                }
            });
        }
    }
}
