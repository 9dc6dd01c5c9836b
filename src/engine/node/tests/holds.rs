//! Each hold has an end, and that end drops no living provider.

use roster_model::{Attributes, ClientId, CloseReason, Millis, Published, ServiceKey};

use crate::{
    membership::ALONE_MILLIS,
    node::{
        Input, NodeSettings, WriteOperation,
        tests::nodes::{ConnectError, Nodes, SETTINGS, key, one},
    },
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const SPRING: (&str, &str) = ("preserved.register.source", "SPRING_CLOUD");

fn behind_nat(port: u16) -> String {
    format!("1_10.0.0.9_{port}")
}

fn close(nodes: &mut Nodes, index: usize, client: &str, reason: CloseReason) {
    nodes.handle(index, Input::Disconnect(client.into(), reason));
}

/// Three nodes, with providers of `s` behind one address. The port decides the node.
fn nat_cluster(providers: u16) -> Nodes {
    let mut nodes = Nodes::start(3);
    nodes.unchecked = true;
    for port in 1..=providers {
        nodes.publish(usize::from(port % 3), &behind_nat(port), "s", port);
    }
    nodes.pass(1_000);
    nodes
}

fn break_connection(nodes: &mut Nodes, port: u16) {
    close(
        nodes,
        usize::from(port % 3),
        &behind_nat(port),
        CloseReason::ProxiedTransportBroke,
    );
}

#[test]
fn providers_that_die_one_by_one_do_not_prolong_an_outage_for_ever() {
    let mut nodes = nat_cluster(18);
    break_connection(&mut nodes, 1);
    for port in 2..18 {
        break_connection(&mut nodes, port);
        nodes.pass(700);
    }

    let before = nodes.count(0, "s");
    break_connection(&mut nodes, 18);
    nodes.pass(400);
    assert_eq!(nodes.counts("s"), [before - 1; 3]);
}

#[test]
fn the_restart_of_one_of_two_proxies_drops_nobody_however_long_it_takes() {
    // The last connection breaks before, at and after the fixed end of the outage.
    for broken in [2, 51, 52, 53, 54, 60] {
        let mut nodes = nat_cluster(70);
        for port in 1..=broken {
            break_connection(&mut nodes, port);
            nodes.pass(200);
        }
        nodes.pass(2_000);
        assert_eq!(nodes.counts("s"), [70; 3], "{broken} connections");
    }
}

#[test]
fn a_proxy_that_restarts_late_in_an_outage_begins_a_new_one() {
    let mut nodes = nat_cluster(24);
    break_connection(&mut nodes, 1);
    for port in 2..16 {
        break_connection(&mut nodes, port);
        nodes.pass(700);
    }

    break_connection(&mut nodes, 18);
    break_connection(&mut nodes, 21);
    nodes.pass(600);
    break_connection(&mut nodes, 24);
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [24; 3]);
}

/// A program that registers `10.0.0.1`.
#[derive(Clone, Copy, Debug)]
struct Program {
    agent: &'static str,
    app: &'static str,
    host: &'static str,
    namespace: &'static str,
    port: u16,
    label: (&'static str, &'static str),
}

const UNNAMED: Program = Program {
    agent: JAVA,
    app: "unknown",
    host: "10.0.0.1",
    namespace: "",
    port: 80,
    label: ("zone", "a"),
};
const ORDERS: Program = Program {
    app: "orders",
    ..UNNAMED
};
const USERS: Program = Program {
    app: "users",
    ..UNNAMED
};

impl Program {
    fn with_label(label: (&'static str, &'static str)) -> Self {
        Self { label, ..UNNAMED }
    }

    fn register(self, nodes: &mut Nodes, index: usize, client: &str, service: &str) {
        let attributes = Attributes::new(self.agent, self.app).on_host(self.host);
        nodes.handle(index, Input::Connect(client.into(), attributes));

        let mut content = one(self.port);
        let label = (self.label.0.into(), self.label.1.into());
        content.instances_mut()[0].metadata = [label].into_iter().collect();
        let service = ServiceKey::new(self.namespace, "", service).expect("legal");
        let operation = WriteOperation::Register(content);
        nodes.handle(index, Input::write(client.into(), service, operation));
        nodes.pass(200);
    }

    /// Three nodes. The program provides `orders` at the first, over the connection `old`.
    fn start(self) -> Nodes {
        let mut nodes = Nodes::start_with(
            3,
            NodeSettings {
                trace: true,
                ..SETTINGS
            },
        );
        self.register(&mut nodes, 0, "old", "orders");
        nodes
    }
}

fn hold(nodes: &mut Nodes, client: &str) {
    close(nodes, 0, client, CloseReason::ProxyOutage);
    nodes.pass(200);
}

#[test]
fn a_hold_ends_only_if_another_program_has_evidently_taken_the_address() {
    let dubbo = |name| Program::with_label(("application", name));
    let spring = Program::with_label(SPRING);
    let cases = [
        (ORDERS, USERS, 0),
        (
            UNNAMED,
            Program {
                agent: "Nacos-Go-Client:v2.3.5",
                ..UNNAMED
            },
            0,
        ),
        (dubbo("orders"), dubbo("users"), 0),
        (spring, spring, 0),
        (UNNAMED, UNNAMED, 1),
        (ORDERS, ORDERS, 1),
        (ORDERS, UNNAMED, 1),
        (dubbo("orders"), dubbo("orders"), 1),
        (dubbo("orders"), spring, 1),
        (
            ORDERS,
            Program {
                namespace: "test",
                ..USERS
            },
            1,
        ),
        (ORDERS, Program { port: 81, ..USERS }, 1),
        (
            ORDERS,
            Program {
                host: "10.0.0.2",
                ..USERS
            },
            1,
        ),
    ];
    for (old, new, listed) in cases {
        for index in [0, 1] {
            let mut nodes = old.start();
            hold(&mut nodes, "old");
            new.register(&mut nodes, index, "new", "users");
            assert_eq!(nodes.counts("orders"), [listed; 3], "{old:?}, {new:?}");
        }
    }
}

#[test]
fn a_reused_address_ends_the_lease_after_the_death_of_a_node() {
    let mut nodes = ORDERS.start();
    nodes.save_journal(0);
    nodes.kill(0);
    nodes.pass(4_000);
    USERS.register(&mut nodes, 1, "new", "users");
    assert_eq!(nodes.counts("orders"), [0; 2]);

    let story = nodes.story();
    let mut sentences = story.moments.iter().map(|moment| story.describe(moment));
    assert!(sentences.any(|sentence| sentence.contains("another process")));

    nodes.run(0);
    nodes.pass(3_000);
    assert_eq!(nodes.counts("orders"), [0; 3], "despite the journal");
}

#[test]
fn an_open_connection_keeps_its_address_until_it_turns_out_to_be_dead() {
    for (reason, listed) in [(CloseReason::Silent, 0), (CloseReason::ProxyOutage, 1)] {
        let mut nodes = ORDERS.start();
        USERS.register(&mut nodes, 1, "new", "users");
        nodes.pass(15_000);
        assert_eq!(nodes.counts("orders"), [1; 3]);

        close(&mut nodes, 0, "old", reason);
        nodes.pass(300);
        assert_eq!(nodes.counts("orders"), [listed; 3], "{reason:?}");
    }
}

#[test]
fn a_program_that_reconnects_its_connections_one_by_one_loses_nothing() {
    let mut nodes = ORDERS.start();
    USERS.register(&mut nodes, 0, "second", "users");
    hold(&mut nodes, "old");
    hold(&mut nodes, "second");

    USERS.register(&mut nodes, 1, "second again", "users");
    nodes.pass(5_000);
    assert_eq!(nodes.counts("orders"), [1; 3]);
}

#[test]
fn a_sidecar_that_returns_after_its_shorter_lease_ends_no_hold() {
    let mut nodes = Program {
        agent: "Nacos-Python-Client:v3.2.0",
        ..ORDERS
    }
    .start();
    USERS.register(&mut nodes, 0, "sidecar", "users");
    hold(&mut nodes, "old");
    hold(&mut nodes, "sidecar");
    nodes.pass(12_000);
    assert_eq!(nodes.counts("users"), [0; 3]);

    USERS.register(&mut nodes, 1, "sidecar again", "users");
    assert_eq!(nodes.counts("orders"), [1; 3]);
}

#[test]
fn a_held_batch_stays_if_only_one_of_its_addresses_is_reused() {
    let mut nodes = ORDERS.start();
    let batch = [80, 81].map(|port| one(port).instances()[0].clone());
    let operation = WriteOperation::Register(Published::Batch(batch.into_iter().collect()));
    nodes.handle(0, Input::write("old".into(), key("orders"), operation));
    hold(&mut nodes, "old");

    USERS.register(&mut nodes, 1, "new", "users");
    assert_eq!(nodes.counts("orders"), [2; 3]);
}

/// Three nodes with nine providers over HTTP.
fn http_cluster() -> Nodes {
    let mut nodes = Nodes::start(3);
    nodes.register_beating(1..10);
    nodes.pass(100);
    nodes
}

/// Sends a heartbeat of each provider to a node, which forwards it if it can.
fn beat(nodes: &mut Nodes, index: usize) {
    for port in 1..10 {
        let client = ClientId::address("10.0.0.1", port);
        let responsible = nodes.cluster(index).forward_to(&client);
        let target = responsible.map_or(index, |node| nodes.index_of(node));
        nodes.handle(
            target,
            Input::write(client, key("s"), WriteOperation::Beat(None)),
        );
    }
}

fn healthy(nodes: &Nodes, index: usize) -> usize {
    let reader = nodes.nodes[index].as_ref().expect("runs").reader();
    let service = reader.service(&key("s")).expect("complete");
    service.map_or(0, |(_, view)| view.summary().healthy)
}

#[test]
fn heartbeats_may_be_lost_for_one_lease_while_most_nodes_are_down() {
    let mut nodes = http_cluster();
    nodes.kill(1);
    nodes.kill(2);
    nodes.pass(3_000);
    // This goes on beyond the time at which the survivor gives the others up.
    for _ in 0..4 {
        beat(&mut nodes, 0);
        nodes.pass(SETTINGS.leases.heartbeat - 100);
        assert_eq!(healthy(&nodes, 0), 9);
    }

    nodes.pass(200);
    assert_eq!(nodes.count(0, "s"), 0);
}

/// Node 2 is gone, or hangs behind its open port. The others know different things of it.
#[test]
fn heartbeats_may_wait_at_any_member_that_does_not_reject_them() {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum LastSeen {
        Serving,
        Leaving,
        Never,
    }

    for last_seen in [LastSeen::Serving, LastSeen::Leaving, LastSeen::Never] {
        for error in [ConnectError::TimedOut, ConnectError::Refused] {
            let mut nodes = http_cluster();
            if last_seen == LastSeen::Leaving {
                nodes.handle(2, Input::Leave);
                nodes.pass(500);
            }
            nodes.kill(2);
            for other in [0, 1] {
                if last_seen == LastSeen::Never {
                    nodes.kill(other);
                    nodes.run(other);
                }
                nodes.miss(other, 2, error);
                nodes.pass(10_000);
            }
            nodes.register_beating(1..10);

            nodes.pass(SETTINGS.leases.heartbeat - 1_000);
            let expected = match error {
                ConnectError::TimedOut => 9,
                ConnectError::Refused => 0,
            };
            assert_eq!(healthy(&nodes, 0), expected, "{last_seen:?}");
            nodes.pass(2_000);
            assert_eq!(healthy(&nodes, 0), 0, "{last_seen:?}");
        }
    }
}

#[test]
fn a_node_without_a_quorum_keeps_silent_providers_for_its_long_wait_and_one_heartbeat_lease() {
    let mut nodes = http_cluster();
    nodes.cut(0, 1);
    nodes.cut(0, 2);
    nodes.pass(ALONE_MILLIS + 64_000);
    assert!(healthy(&nodes, 0) > 0);
    nodes.pass(2_000);
    assert_eq!(healthy(&nodes, 0), 0);
    nodes.pass(15_000);
    assert_eq!(nodes.count(0, "s"), 0);
}

/// Lets the machine of a node lose power and start again. Takes 15 s.
fn power_cycle(nodes: &mut Nodes, index: usize) {
    const DOWN: Millis = 10_000;
    nodes.kill(index);
    for other in 0..3 {
        nodes.miss(other, index, ConnectError::TimedOut);
    }
    nodes.pass(DOWN);
    nodes.run(index);
    nodes.pass(15_000 - DOWN);
}

#[test]
fn a_series_of_faults_keeps_a_dead_http_provider_for_a_fixed_time() {
    let mut nodes = http_cluster();
    for round in 0..10 {
        power_cycle(&mut nodes, round % 3);
    }
    assert_eq!([0, 1, 2].map(|index| healthy(&nodes, index)), [0; 3]);

    power_cycle(&mut nodes, 1);
    assert_eq!(nodes.counts("s"), [0; 3]);
}

#[test]
fn a_series_of_faults_drops_no_provider_that_is_heard_once_in_each_lease() {
    let mut nodes = http_cluster();
    for round in 0..20 {
        if round % 4 == 0 {
            beat(&mut nodes, 0);
            nodes.pass(100);
        }
        power_cycle(&mut nodes, round % 3);
        assert_eq!(healthy(&nodes, 0), 9, "round {round}");
    }
}

#[test]
fn a_pause_of_all_nodes_does_not_count_as_silence() {
    let mut nodes = http_cluster();
    power_cycle(&mut nodes, 0);
    nodes.tick = nodes.tick + 300_000;
    nodes.pass(10_000);
    assert_eq!(healthy(&nodes, 0), 9);
}
