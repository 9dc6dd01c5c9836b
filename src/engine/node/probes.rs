//! Emits due probes, takes their results, and applies the health statuses of other nodes.

use roster_model::{
    Address, Cause, HealthStatus, InstanceHealth, NodeId, Now, ProbeResult, PublicationId,
};

use crate::{
    health::{HealthChange, ProbeId},
    node::{Node, Output},
    registry::{ClientNo, ServiceNo, address},
};

impl Node {
    /// Appends the probes that are due to `out`, for the runtime to run.
    pub(super) fn poll_probes(&mut self, now: Now, out: &mut Vec<Output>) {
        let time = self.time(now);
        let probes = self
            .probes
            .poll(now.tick, time, &self.registry, self.members.cluster());
        out.extend(
            probes
                .into_iter()
                .map(|probe| Output::Probe(Box::new(probe))),
        );
    }

    /// Records the result of a probe (an active health check). After enough results in a row that
    /// contradict the instance's health, changes the health and queues the new status for all
    /// members.
    pub(super) fn probed(&mut self, now: Now, probe: ProbeId, result: ProbeResult) {
        let cluster = self.members.cluster().clone();
        let change =
            self.probes
                .record_result(now.tick, probe, result, &self.registry, &cluster.address);
        if let Some(change) = change {
            self.change_health(now, change, cluster.this.node);
        }
    }

    /// Stores the health status that probes by the node `by` have found, queues it for all members,
    /// and emits [`Output::HealthChanged`]. Does nothing if the publication is gone.
    fn change_health(&mut self, now: Now, change: HealthChange, by: NodeId) {
        let HealthChange {
            location: (service, client),
            index,
            healthy,
            reason,
        } = change;
        let Some(publisher) = self.registry.publisher(service, client) else {
            return;
        };
        let instance = &publisher.instances()[index];
        let key = self.registry.service(service).key.clone();

        // The new status must be later than the one that it replaces, or the members would ignore
        // it.
        let before = self
            .registry
            .service(service)
            .view()
            .status(client, instance)
            .map(|status| status.since);
        let since = self.clock.lock().issue(now, before.unwrap_or_default());
        let publication = PublicationId {
            client: publisher.client.id.clone(),
            service: key,
        };
        let status = HealthStatus {
            healthy,
            reason,
            since,
            by,
        };
        let reported = InstanceHealth {
            publication,
            address: address(instance),
            status,
        };

        self.change(now, Cause::Reported(by, None), |registry| {
            registry.set_health_status(
                (service, client, reported.address.clone()),
                &reported.status,
            );
        });
        self.status_sync.broadcast(reported.clone());
        self.outputs.push(Output::HealthChanged(Box::new(reported)));
    }

    /// Applies the buffered health statuses of a publication that has just entered the registry. A
    /// starting node may receive the results of health checks before the instances that they are
    /// about.
    pub(super) fn apply_early_statuses(&mut self, now: Now, service: ServiceNo, client: ClientNo) {
        let publication = PublicationId {
            client: self.registry.client(client).id.clone(),
            service: self.registry.service(service).key.clone(),
        };

        // The buffer is sorted by publication, and then by address.
        let first_key = (publication.clone(), Address::default());
        let mut statuses = Vec::new();
        for ((id, address), status) in self.status_sync.early.range(first_key..) {
            if *id != publication {
                break;
            }
            statuses.push((address.clone(), status.clone()));
        }

        for (address, status) in statuses {
            self.change(now, Cause::Loaded, |registry| {
                registry.set_health_status((service, client, address), &status)
            });
        }
    }

    /// Applies health statuses of another node. A starting node also keeps them, because their
    /// instances may come later.
    pub(super) fn receive_statuses(&mut self, now: Now, from: NodeId, reported: &[InstanceHealth]) {
        let mut cause = Cause::Reported(from, None);
        if self.is_starting() {
            for health in reported {
                self.status_sync.keep(health.clone());
            }
            cause = Cause::Loaded;
        }

        self.change(now, cause, |registry| {
            for health in reported {
                let id = &health.publication;
                if let Some((service, client)) = registry.numbers(&id.service, &id.client) {
                    let address = health.address.clone();
                    registry.set_health_status((service, client, address), &health.status);
                }
            }
        });
    }
}
