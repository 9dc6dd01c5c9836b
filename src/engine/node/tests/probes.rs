//! Health probes in a cluster: who probes what and when, and that all nodes come to show the same
//! health.

use std::collections::{BTreeMap, BTreeSet};

use roster_model::{
    ClientId, ClusterMetadata, CommittedChange, CommittedValue, HealthChecker, HealthStatus,
    Instance, ProbeResult, ProbeTiming, Published, Switch,
};
use roster_wire::peer::{Message, Phase};

use super::{
    nodes::{Nodes, address, key, one},
    *,
};
use crate::{health::ProbeCounts, serving::DataState, test_support::data_state};

const INTERVAL: Millis = 5_000;
/// After this time, each new instance was probed once.
const FIRST: Millis = 2_000 + INTERVAL + 10;

fn rejected() -> ProbeResult {
    ProbeResult::Failed {
        certain: true,
        reason: "connect: refused".into(),
    }
}

fn silent() -> ProbeResult {
    ProbeResult::Failed {
        certain: false,
        reason: "connect: timeout after 1s".into(),
    }
}

impl Nodes {
    /// Applies a committed change on all nodes.
    fn agree(&mut self, change: &CommittedChange) {
        let running: Vec<usize> = (0..self.nodes.len())
            .filter(|index| self.nodes[*index].is_some())
            .collect();
        running
            .into_iter()
            .for_each(|index| drop(self.handle(index, Input::Committed(vec![change.clone()]))));
    }

    fn register_persistent(&mut self, ports: std::ops::Range<u16>) {
        for port in ports {
            let Published::One(instance) = one(port) else {
                panic!("one")
            };
            self.agree(&CommittedChange::Put(CommittedValue::Instance {
                service: key("db"),
                instance: Box::new(instance),
            }));
        }
    }

    fn set_check(&mut self, metadata: ClusterMetadata) {
        self.agree(&CommittedChange::Put(CommittedValue::Cluster {
            service: key("db"),
            cluster: "DEFAULT".into(),
            metadata,
        }));
    }

    /// The unhealthy ports, as a node shows them.
    fn unhealthy(&self, index: usize, service: &str) -> Vec<u16> {
        let node = self.nodes[index].as_ref().expect("runs");
        let (_, view) = node
            .reader()
            .service(&key(service))
            .expect("complete")
            .expect("there");
        view.visible()
            .filter(|(_, instance)| !instance.healthy)
            .map(|(_, instance)| instance.port)
            .collect()
    }

    fn status(&self, index: usize, port: u16) -> HealthStatus {
        let node = self.nodes[index].as_ref().expect("runs");
        let (_, view) = node
            .reader()
            .service(&key("db"))
            .expect("complete")
            .expect("there");
        let address = roster_model::Address {
            ip: "10.0.0.1".into(),
            port,
            cluster: "DEFAULT".into(),
        };
        view.status_at(&address).expect("a status").clone()
    }

    fn probe_counts(&self, index: usize) -> ProbeCounts {
        self.stats(index).probes
    }

    /// The pauses between two probes of the same port, whoever made them.
    fn pauses(&self) -> Vec<Millis> {
        let mut last = BTreeMap::new();
        let pause = |(at, _, port): &(Tick, usize, u16)| Some(at.since(last.insert(*port, *at)?));
        self.probes.iter().filter_map(pause).collect()
    }
}

#[test]
fn a_refused_connection_counts_at_once_and_silence_after_three_times() {
    let mut nodes = Nodes::start(1);
    nodes.register_persistent(1..4);
    nodes.broken = [(1, rejected()), (2, silent())].into();
    nodes.pass(FIRST);
    assert_eq!(nodes.unhealthy(0, "db"), [1]);
    assert_eq!(
        nodes.status(0, 1).reason,
        "connect: refused, 1 of 1 from node n0:8848"
    );
    nodes.pass(INTERVAL);
    assert_eq!(nodes.unhealthy(0, "db"), [1]);
    nodes.pass(INTERVAL);
    assert_eq!(nodes.unhealthy(0, "db"), [1, 2]);
    assert_eq!(
        nodes.status(0, 2).reason,
        "connect: timeout after 1s, 3 of 3 from node n0:8848"
    );
    nodes.broken.clear();
    nodes.pass(2 * INTERVAL);
    assert_eq!(nodes.unhealthy(0, "db"), [1, 2]);
    nodes.pass(FIRST);
    assert_eq!(nodes.unhealthy(0, "db"), [0; 0]);
    assert_eq!(nodes.status(0, 1).reason, "works, 3 of 3 from node n0:8848");
    let counts = nodes.probe_counts(0);
    assert_eq!(
        (
            counts.unhealthy,
            counts.recovered,
            counts.lost,
            counts.instances
        ),
        (2, 2, 0, 3)
    );
}

#[test]
fn a_recovering_node_applies_a_status_that_came_before_its_instance() {
    let mut nodes = Nodes::start(2);
    let (address, from) = (
        address(1),
        nodes.nodes[1].as_ref().expect("runs").cluster().this,
    );
    let health = |(port, healthy, since)| roster_model::InstanceHealth {
        publication: roster_model::PublicationId {
            client: ClientId::persistent("10.0.0.1", port),
            service: key("db").into(),
        },
        address: roster_model::Address {
            ip: "10.0.0.1".into(),
            port,
            cluster: "DEFAULT".into(),
        },
        status: HealthStatus {
            healthy,
            reason: "".into(),
            since: HybridTime(since),
            by: from.node,
        },
    };
    let message = Message::HealthStatuses(
        [(1, false, 5), (1, true, 4), (3, false, 5)]
            .map(health)
            .into(),
    );
    nodes.handle(0, data_state(DataState::CatchingUp));
    nodes.handle(
        0,
        Input::Peer {
            address,
            from,
            message,
        },
    );
    nodes.register_persistent(1..3);
    nodes.handle(0, data_state(DataState::Current));
    assert_eq!(nodes.unhealthy(0, "db"), [1]);
    nodes.register_persistent(3..4);
    assert_eq!(
        nodes.unhealthy(0, "db"),
        [1],
        "a later registration is another instance"
    );
}

#[test]
fn a_starting_node_serves_only_when_it_has_all_statuses() {
    let ports = 1..3 * roster_model::limits::HEALTH_STATUSES as u16;
    let mut nodes = Nodes::start(2);
    nodes.unchecked = true;
    nodes.register_persistent(ports.clone());
    nodes.broken = ports.clone().map(|port| (port, rejected())).collect();
    nodes.pass(FIRST + INTERVAL);
    nodes.kill(1);
    nodes.run(1);
    nodes.register_persistent(ports.clone());
    let serves = (0..100).any(|_| {
        nodes.pass(10);
        nodes.cluster(1).phase == Phase::Serving
    });
    assert!(serves, "it waits no longer than they take");
    assert_eq!(nodes.unhealthy(1, "db").len(), ports.len());
}

#[test]
fn a_cluster_of_a_service_sets_its_own_probe_interval_and_thresholds() {
    let mut nodes = Nodes::start(1);
    nodes.register_persistent(1..2);
    let timing = ProbeTiming {
        interval: Some(1_000),
        failures: Some(2),
        recoveries: Some(1),
        timeout: None,
    };
    nodes.set_check(ClusterMetadata {
        timing,
        ..ClusterMetadata::default()
    });
    nodes.pass(FIRST);
    nodes.probes.clear();
    nodes.broken = [(1, rejected())].into();
    nodes.pass(1_010);
    assert_eq!(nodes.unhealthy(0, "db"), [0; 0]);
    nodes.pass(1_000);
    assert_eq!(nodes.unhealthy(0, "db"), [1]);
    nodes.broken.clear();
    nodes.pass(1_000);
    assert_eq!(nodes.unhealthy(0, "db"), [0; 0]);
    assert_eq!(nodes.probes.len(), 3);
}

#[test]
fn nothing_is_checked_while_the_checks_are_off() {
    let mut nodes = Nodes::start(1);
    nodes.register_persistent(1..2);
    nodes.broken = [(1, rejected())].into();
    nodes.set_check(ClusterMetadata {
        checker: HealthChecker::None,
        ..ClusterMetadata::default()
    });
    nodes.pass(3 * INTERVAL);
    assert_eq!(nodes.probes, []);
    nodes.set_check(ClusterMetadata::default());
    let switch = |value: bool| {
        CommittedChange::Put(CommittedValue::Switch(Switch {
            name: "healthCheckEnabled".into(),
            value: value.into(),
        }))
    };
    nodes.agree(&switch(false));
    nodes.pass(3 * INTERVAL);
    assert_eq!(nodes.probes, []);
    nodes.agree(&switch(true));
    nodes.pass(FIRST);
    assert_eq!(nodes.unhealthy(0, "db"), [1]);
    // From now on only operators set the health.
    nodes.set_check(ClusterMetadata {
        checker: HealthChecker::None,
        ..ClusterMetadata::default()
    });
    assert_eq!(nodes.unhealthy(0, "db"), [0; 0]);
}

#[test]
fn an_ephemeral_instance_needs_its_heartbeats_and_the_check_that_it_asks_for() {
    let mut nodes = Nodes::start(1);
    let stays = || ("preserved.ip.delete.timeout".into(), "60000".into());
    for (port, metadata) in [
        (1, vec![("roster.check".into(), "/up".into()), stays()]),
        (2, vec![stays()]),
    ] {
        let Published::One(instance) = one(port) else {
            panic!("one")
        };
        let instance = Box::new(Instance {
            metadata: metadata.into_iter().collect(),
            ..instance
        });
        let client = ClientId::address("10.0.0.1", port);
        nodes.handle(
            0,
            Input::write(client, key("s"), WriteOperation::RegisterBeating(instance)),
        );
    }
    nodes.broken = [(1, rejected()), (2, rejected())].into();
    nodes.pass(FIRST);
    assert_eq!(nodes.unhealthy(0, "s"), [1], "only this one asked");
    nodes.pass(11_000);
    nodes.broken.clear();
    assert_eq!(nodes.unhealthy(0, "s"), [1, 2], "no heartbeats");
    nodes.pass(4 * INTERVAL);
    assert_eq!(nodes.probe_counts(0).recovered, 1);
    assert_eq!(
        nodes.unhealthy(0, "s"),
        [1, 2],
        "it works again, but still has no heartbeats"
    );
}

#[test]
fn the_cluster_checks_each_instance_once_per_interval_at_even_moments() {
    let mut nodes = Nodes::start(3);
    nodes.unchecked = true;
    nodes.register_persistent(1..1_001);
    nodes.pass(FIRST);
    nodes.probes.clear();
    let begin = nodes.tick;
    nodes.pass(4 * INTERVAL);
    let ports: BTreeSet<u16> = nodes.probes.iter().map(|(_, _, port)| *port).collect();
    assert!(
        ports.len() == 1_000 && nodes.probes.len().abs_diff(4_000) < 20,
        "{} checks",
        nodes.probes.len()
    );
    assert!(
        nodes
            .pauses()
            .iter()
            .all(|pause| pause.abs_diff(INTERVAL) <= 20)
    );
    for part in 0..20 {
        let from = begin + part * 1_000;
        let count = nodes
            .probes
            .iter()
            .filter(|(at, ..)| *at >= from && at.since(from) < 1_000)
            .count();
        assert!(
            (150..250).contains(&count),
            "{count} checks in second {part}"
        );
    }
    for node in 0..3 {
        let share = nodes.probes.iter().filter(|(_, by, _)| *by == node).count();
        assert!(
            (1_100..1_600).contains(&share),
            "{share} of 4,000 by node {node}"
        );
    }
}

#[test]
fn others_take_over_within_ten_seconds_and_never_check_twice() {
    let mut nodes = Nodes::start(3);
    nodes.unchecked = true;
    nodes.register_persistent(1..301);
    nodes.pass(FIRST);
    nodes.kill(1);
    nodes.pass(10_000);
    let late = nodes.tick.0 - 10_000 - INTERVAL;
    let lately = |nodes: &Nodes, port: u16| {
        nodes
            .probes
            .iter()
            .any(|(at, by, of)| at.0 > late && *by != 1 && *of == port)
    };
    assert!(
        (1..301).all(|port| lately(&nodes, port)),
        "every instance has a check by the others"
    );
    nodes.run(1);
    nodes.register_persistent(1..301);
    nodes.pass(20_000);
    assert!(
        nodes
            .probes
            .iter()
            .rev()
            .take(300)
            .any(|(_, by, _)| *by == 1),
        "it checks again"
    );
    let pauses = nodes.pauses();
    let shortest = pauses.iter().min().expect("some");
    assert!(
        *shortest + 20 >= INTERVAL,
        "one was checked again after {shortest} ms"
    );
    assert!(
        *pauses.iter().max().expect("some") <= 3 * INTERVAL,
        "few checks are left out"
    );
}

#[test]
fn all_nodes_show_the_same_health_although_messages_are_lost() {
    let mut nodes = Nodes::start(3);
    nodes.register_persistent(1..31);
    nodes.lost = |message| matches!(message, Message::HealthStatuses(_));
    nodes.broken = (1..21).map(|port| (port, rejected())).collect();
    nodes.pass(FIRST + INTERVAL);
    let counts: Vec<usize> = (0..3)
        .map(|index| nodes.unhealthy(index, "db").len())
        .collect();
    assert!(
        counts.iter().all(|count| *count < 20) && counts.iter().sum::<usize>() == 20,
        "{counts:?}"
    );
    nodes.lost = |_| false;
    nodes.pass(INTERVAL + 3_000);
    let all: Vec<u16> = (1..21).collect();
    assert!((0..3).all(|index| nodes.unhealthy(index, "db") == all));
    assert_eq!(nodes.status(0, 1), nodes.status(2, 1));
    let said = nodes.said;
    nodes.pass(10_000);
    let idle = nodes.said - said;
    assert!(
        idle < 3 * 2 * (20 + 2 * 2 + 2),
        "{idle} messages although all agree"
    );
}

#[test]
fn a_restarted_node_learns_the_health_before_it_serves() {
    let mut nodes = Nodes::start(3);
    nodes.register_persistent(1..11);
    nodes.broken = (1..11).map(|port| (port, rejected())).collect();
    nodes.pass(FIRST);
    nodes.kill(2);
    nodes.pass(4_000);
    nodes.run(2);
    // The node has its persistent instances before it hears others.
    for port in 1..11 {
        let Published::One(instance) = one(port) else {
            panic!("one")
        };
        let change = CommittedChange::Put(CommittedValue::Instance {
            service: key("db"),
            instance: Box::new(instance),
        });
        nodes.handle(2, Input::Committed(vec![change]));
    }
    while nodes.cluster(2).phase == Phase::Loading {
        nodes.pass(10);
    }
    assert_eq!(nodes.unhealthy(2, "db").len(), 10);
}

#[test]
fn a_paused_node_drops_overdue_probes_and_their_results() {
    let mut nodes = Nodes::start(1);
    nodes.register_persistent(1..101);
    nodes.pass(FIRST);
    let probes = nodes.probes.len();
    nodes.tick = nodes.tick + 60_000;
    nodes.pass(10);
    assert!(nodes.probes.len() - probes < 10, "it does not catch up");
    // The results of a probe that began before the pause come after it.
    let (mut out, now) = (Vec::new(), nodes.now());
    let node = nodes.nodes[0].as_mut().expect("runs");
    let later = Now {
        tick: now.tick + 500,
        wall: now.wall + 500,
    };
    node.poll(later, &mut out);
    let begun = out.iter().find_map(|output| {
        if let Output::Probe(probe) = output {
            Some(probe.id)
        } else {
            None
        }
    });
    let after = Now {
        tick: later.tick + 30_000,
        wall: later.wall + 30_000,
    };
    let probed = Input::Probed {
        probe: begun.expect("a check"),
        result: rejected(),
    };
    node.handle(after, probed).expect("not rejected");
    assert_eq!(
        (node.stats().probes.lost, node.stats().probes.unhealthy),
        (1, 0)
    );
}

#[test]
fn a_node_that_is_cut_off_leaves_the_checks_to_the_others() {
    let mut nodes = Nodes::start(3);
    nodes.unchecked = true;
    nodes.register_persistent(1..101);
    nodes.pass(FIRST);
    nodes.cut(0, 1);
    nodes.cut(0, 2);
    nodes.pass(3_000);
    nodes.probes.clear();
    // All probes of the cut-off node would fail.
    nodes.pass(20_000);
    assert!(nodes.probes.iter().all(|(_, by, _)| *by != 0));
    let probed: BTreeSet<u16> = nodes.probes.iter().map(|(_, _, port)| *port).collect();
    assert_eq!(probed.len(), 100);
    nodes.mend();
    nodes.pass(20_000);
    assert!(nodes.probes.iter().any(|(_, by, _)| *by == 0));
    assert_eq!(nodes.cluster(0).address, address(0));
}
