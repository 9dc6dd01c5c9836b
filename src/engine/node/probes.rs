//! Active health checks: gives out those that are due, takes the results, and follows what other nodes found out.

use crate::{
    engine::{
        health::{CheckId, Flip},
        node::{Node, Output},
        registry::address,
    },
    model::{Cause, CheckResult, InstanceVerdict, NodeId, Now, PublicationId, Verdict},
};

impl Node {
    /// Gives out the checks that are due.
    pub(super) fn poll_checks(&mut self, now: Now, out: &mut Vec<Output>) {
        let time = self.clock.lock().now(now);
        let checks = self.checks.poll(now.tick, time, &self.registry, self.members.cluster());
        out.extend(checks.into_iter().map(|check| Output::Check(Box::new(check))));
    }

    /// Takes the result of a check.
    pub(super) fn checked(&mut self, now: Now, check: CheckId, result: CheckResult) {
        let cluster = self.members.cluster().clone();
        let flip = self.checks.judge(now.tick, check, result, &self.registry, &cluster.address);
        if let Some(flip) = flip {
            self.flip(now, flip, cluster.this.node);
        }
    }

    /// Changes the health of an instance, and tells the other nodes.
    fn flip(&mut self, now: Now, flip: Flip, by: NodeId) {
        let Flip { location: (service, client), index, healthy, reason } = flip;
        let Some(publisher) = self.registry.publisher(service, client) else { return };
        let instance = &publisher.instances()[index];
        let key = self.registry.service(service).key.clone();
        let before = self.registry.service(service).view().verdict(client, instance).map(|verdict| verdict.since);
        let since = self.clock.lock().give(now, before.unwrap_or_default());
        let publication = PublicationId { client: publisher.client.id.clone(), service: key };
        let verdict = Verdict { healthy, reason, since, by };
        let told = InstanceVerdict { publication, address: address(instance), verdict };
        self.change(now, Cause::Told(by, None), |registry| {
            registry.judge_health((service, client, told.address.clone()), &told.verdict);
        });
        self.spread.tell(told.clone());
        self.outputs.push(Output::HealthChanged(Box::new(told)));
    }

    /// Takes what another node found out. What is not known here yet, is told again later.
    pub(super) fn judged(&mut self, now: Now, from: NodeId, told: &[InstanceVerdict]) {
        self.change(now, Cause::Told(from, None), |registry| {
            for InstanceVerdict { publication, address, verdict } in told {
                if let Some((service, client)) = registry.numbers(&publication.service, &publication.client) {
                    registry.judge_health((service, client, address.clone()), verdict);
                }
            }
        });
    }
}
