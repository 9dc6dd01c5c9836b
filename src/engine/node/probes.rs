//! Emits due probes, takes their results, and applies the health statuses of other nodes.

use crate::{
    engine::{
        health::{HealthChange, ProbeId},
        node::{Node, Output},
        registry::address,
    },
    model::{Cause, HealthStatus, InstanceHealth, NodeId, Now, ProbeResult, PublicationId},
};

impl Node {
    /// Gives out the probes that are due.
    pub(super) fn poll_probes(&mut self, now: Now, out: &mut Vec<Output>) {
        let time = self.time(now);
        let probes = self.probes.poll(now.tick, time, &self.registry, self.members.cluster());
        out.extend(probes.into_iter().map(|probe| Output::Probe(Box::new(probe))));
    }

    /// Takes the result of a probe.
    pub(super) fn probed(&mut self, now: Now, probe: ProbeId, result: ProbeResult) {
        let cluster = self.members.cluster().clone();
        let flip = self.probes.record_result(now.tick, probe, result, &self.registry, &cluster.address);
        if let Some(flip) = flip {
            self.flip(now, flip, cluster.this.node);
        }
    }

    /// Changes the health of an instance, and tells the other nodes.
    fn flip(&mut self, now: Now, flip: HealthChange, by: NodeId) {
        let HealthChange { location: (service, client), index, healthy, reason } = flip;
        let Some(publisher) = self.registry.publisher(service, client) else { return };
        let instance = &publisher.instances()[index];
        let key = self.registry.service(service).key.clone();
        let before = self.registry.service(service).view().status(client, instance).map(|status| status.since);
        let since = self.clock.lock().give(now, before.unwrap_or_default());
        let publication = PublicationId { client: publisher.client.id.clone(), service: key };
        let status = HealthStatus { healthy, reason, since, by };
        let told = InstanceHealth { publication, address: address(instance), status };
        self.change(now, Cause::Told(by, None), |registry| {
            registry.set_health_status((service, client, told.address.clone()), &told.status);
        });
        self.status_sync.broadcast(told.clone());
        self.outputs.push(Output::HealthChanged(Box::new(told)));
    }

    /// Applies health statuses of another node. Those of unknown instances are resent later.
    pub(super) fn receive_statuses(&mut self, now: Now, from: NodeId, told: &[InstanceHealth]) {
        self.change(now, Cause::Told(from, None), |registry| {
            for InstanceHealth { publication, address, status } in told {
                if let Some((service, client)) = registry.numbers(&publication.service, &publication.client) {
                    registry.set_health_status((service, client, address.clone()), status);
                }
            }
        });
    }
}
