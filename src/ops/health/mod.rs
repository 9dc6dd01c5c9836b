//! One health state for each node, and one verdict for the cluster (`docs/design/health.md`).
//!
//! Each node sends a [`HealthReport`] with its heartbeats. [`Ops::health`] passes the reports and
//! the view of the failure detector to `assess`, a pure function. The address server,
//! rebalancing, the commands, the console and the metrics all use its result. `stop.rs` decides
//! from that result whether a node can be stopped.

mod assess;
mod starvation;
mod stop;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use compact_str::CompactString;
use roster_cluster::raft::{GroupProblem, Status};
use roster_engine::{
    membership::Cluster,
    node::{Input, MemberDetail},
};
use roster_model::{HealthReport, LeaderContact};
use roster_runtime::metrics::{Meter, names};
use roster_schema::{ClusterHealth, ClusterVerdict, HealthState};
use roster_wire::peer::MemberState;
use strum::VariantArray;
use tokio::time::{Instant, sleep_until};

use self::assess::{Observation, assess, has_quorum_without};
pub(crate) use self::starvation::StarvationDetector;
pub use self::stop::{StopBlocker, check_stop};
use crate::Ops;

/// How often a node renews the report that its heartbeats carry.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

impl Ops {
    /// The health of all members as this node sees it. Asks no other node, and waits neither for
    /// the disk nor for Raft.
    pub fn health(&self) -> ClusterHealth {
        let cluster = self.cluster();
        assess(&self.observe_all(&cluster), self.voter_sets(&cluster))
    }

    /// The state that [`Ops::health`] gives this node.
    pub fn own_health(&self) -> HealthState {
        self.observe_self(&self.cluster()).reported_state()
    }

    /// Whether the serving policy makes this node ready, and the cluster has an admin.
    pub fn is_ready_for_clients(&self) -> bool {
        self.connections.runtime().policy().is_ready && self.authorizer.is_ready()
    }

    /// The state of the Raft group. Its problems include a missing quorum, if `health` finds one.
    pub fn group_status(&self, health: &ClusterHealth) -> Status {
        let mut status = self.group.status();

        // A node that has never been a member says what it waits for instead. One that does not
        // trust its data must not advise to recover from it, because the real cluster may be fine.
        let own = self.group.health_report();
        if health.verdict == ClusterVerdict::NoQuorum && own.applied > 0 && !own.is_untrusted {
            let missing = health.nodes.iter().filter(|node| {
                health.is_voter(&node.address)
                    && (!node.can_vote || node.state == HealthState::Suspect)
            });
            let mut missing: Vec<_> = missing.map(|node| node.address.clone()).collect();
            missing.sort_unstable();
            status.problems.push(GroupProblem::NoQuorum(missing));
        }
        status
    }

    /// Keeps the report in this node's heartbeats current, and tells the engine whether the others
    /// have a quorum without this node. Never completes.
    pub async fn report_health_regularly(self: Arc<Self>) {
        let runtime = self.connections.runtime();
        let mut changes = runtime.cluster_changes();
        let mut policies = runtime.policy_changes();
        loop {
            self.group.measure_lag();

            // The report says whether this node is ready, which depends on the quorum.
            let cluster = self.cluster();
            let nodes = self.observe_all(&cluster);
            let health = assess(&nodes, self.voter_sets(&cluster));
            let has_quorum = has_quorum_without(&nodes, &health, &cluster.address);
            let reply = runtime.handle(Input::QuorumWithoutThisNode(has_quorum));
            debug_assert!(reply.is_ok(), "the node never rejects this fact");

            let reply = runtime.handle(Input::Health(self.own_report()));
            debug_assert!(reply.is_ok(), "the node never rejects `Input::Health`");

            // A single node sends no heartbeats, so it needs no timer.
            let has_peers = !cluster.peers.is_empty();
            let deadline = Instant::now() + REPORT_INTERVAL;
            tokio::select! {
                () = sleep_until(deadline), if has_peers => {}
                _ = changes.changed() => {}
                _ = policies.changed() => {}
            }

            let mut starvation = self.starvation.lock();
            if !has_peers {
                *starvation = StarvationDetector::default();
            } else if let Some(delay) = Instant::now().checked_duration_since(deadline) {
                starvation.observe(delay);
            }
        }
    }

    fn own_report(&self) -> HealthReport {
        self.connections.runtime().health_report(HealthReport {
            is_starved: self.starvation.lock().is_starved(),
            ..self.group.health_report()
        })
    }

    /// What this node knows of each member. It comes first itself.
    fn observe_all(&self, cluster: &Cluster) -> Vec<Observation> {
        let members = self.connections.runtime().members();

        let mut nodes = vec![self.observe_self(cluster)];
        nodes.extend(members.into_iter().map(observe_peer));
        for report in nodes.iter_mut().filter_map(|node| node.report.as_mut()) {
            if let LeaderContact::Follows(leader) = &mut report.leader {
                use_advertised_address(cluster, leader);
            }
        }
        nodes
    }

    fn observe_self(&self, cluster: &Cluster) -> Observation {
        let missed = cluster
            .peers
            .iter()
            .filter(|peer| peer.state != MemberState::Up);
        Observation {
            address: cluster.address.clone(),
            liveness: MemberState::Up,
            phase: cluster.phase,
            silent_for: None,
            report: Some(self.own_report()),
            unreachable: missed.map(|peer| peer.address.clone()).collect(),
        }
    }

    /// The voters of the Raft group, or those of the settings while this node knows no group.
    fn voter_sets(&self, cluster: &Cluster) -> Vec<Vec<CompactString>> {
        let mut sets = self.group.voter_sets();
        for voter in sets.iter_mut().flatten() {
            use_advertised_address(cluster, voter);
        }

        if sets.is_empty() {
            let peers = cluster
                .peers
                .iter()
                .map(|peer| (&peer.address, peer.suffrage));
            let voters = peers
                .chain([(&cluster.address, cluster.suffrage)])
                .filter(|(_, suffrage)| suffrage.is_voter());
            sets.push(voters.map(|(address, _)| address.clone()).collect());
        }
        sets
    }
}

fn observe_peer(member: MemberDetail) -> Observation {
    Observation {
        address: member.peer.address,
        liveness: member.peer.state,
        phase: member.peer.phase,
        silent_for: member.silent_for,
        report: member.health,
        unreachable: member.unreachable,
    }
}

/// Replaces the address that Raft has stored for a member by the one that the member advertises.
fn use_advertised_address(cluster: &Cluster, address: &mut CompactString) {
    if let Some(peer) = cluster
        .peers
        .iter()
        .find(|peer| peer.listed_address == *address)
    {
        address.clone_from(&peer.address);
    }
}

/// Sets the gauges for the verdict, and for the state of the node that has computed it.
pub fn publish_metrics(meter: &Meter, health: &ClusterHealth) {
    meter
        .gauge(names::FAILURE_TOLERANCE, &[])
        .set(health.failure_tolerance as f64);
    for verdict in ClusterVerdict::VARIANTS {
        meter
            .gauge(names::CLUSTER_HEALTH, &[("verdict", &verdict.to_string())])
            .set(f64::from(*verdict == health.verdict));
    }

    let own_state = health.nodes.first().map(|node| node.state);
    for state in HealthState::VARIANTS {
        meter
            .gauge(names::NODE_HEALTH, &[("state", &state.to_string())])
            .set(f64::from(Some(*state) == own_state));
    }
}
