//! Which ends of a connection leave a lease, and how that lease ends.

use roster_model::{Attributes, CloseReason, Millis, Sdk, limits};

use crate::node::{
    Input, NodeSettings, WriteOperation,
    tests::nodes::{LEASE, Nodes, SETTINGS, key, one},
};

const RECONNECT_LEASE: Millis = SETTINGS.leases.reconnect.of(Sdk::Java);

/// The connection with this source port of a proxy.
fn proxied(port: u16) -> String {
    format!("1_10.0.0.9_{port}")
}

fn connect(nodes: &mut Nodes, index: usize, port: u16) {
    nodes.handle(
        index,
        Input::Connect(
            proxied(port).as_str().into(),
            Attributes::new("Nacos-Java-Client:v2.5.1", ""),
        ),
    );
}

/// Three nodes. Each entry is the node, the service and the port of a Java provider.
fn with_providers(providers: &[(usize, &str, u16)]) -> Nodes {
    let mut nodes = Nodes::start_with(
        3,
        NodeSettings {
            trace: true,
            ..SETTINGS
        },
    );
    for (index, service, port) in providers {
        connect(&mut nodes, *index, *port);
        nodes.publish(*index, &proxied(*port), service, *port);
    }
    nodes.pass(1_000);
    nodes
}

fn close(nodes: &mut Nodes, index: usize, port: u16, reason: CloseReason) {
    nodes.handle(
        index,
        Input::Disconnect(proxied(port).as_str().into(), reason),
    );
}

fn explanation(nodes: &mut Nodes) -> String {
    let timeline = nodes.story();
    timeline
        .moments
        .iter()
        .map(|moment| timeline.describe(moment))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn a_connection_that_the_node_ended_leaves_one_lease() {
    for reason in [
        CloseReason::Moved,
        CloseReason::Silent,
        CloseReason::TooSlow,
        CloseReason::Stalled,
    ] {
        let mut nodes = with_providers(&[(0, "s", 1)]);
        close(&mut nodes, 0, 1, reason);
        nodes.pass(RECONNECT_LEASE - 100);
        assert_eq!(nodes.counts("s"), [1; 3], "{reason:?}");
        nodes.pass(200);
        assert_eq!(nodes.counts("s"), [0; 3], "{reason:?}");
        assert_eq!(nodes.stats(0).size.clients, 0);
    }
}

#[test]
fn a_single_process_behind_a_proxy_leaves_within_half_a_second() {
    let mut nodes = with_providers(&[(0, "web", 8080), (1, "dubbo", 20880), (0, "web", 8081)]);
    let mut dubbo = one(20880);
    dubbo.instances_mut()[0].metadata = [("dubbo".into(), "2.0.2".into())].into_iter().collect();
    nodes.handle(
        1,
        Input::write(
            proxied(20880).as_str().into(),
            key("dubbo"),
            WriteOperation::Register(dubbo),
        ),
    );
    nodes.pass(1_000);
    close(&mut nodes, 0, 8080, CloseReason::ProxiedTransportBroke);
    close(&mut nodes, 1, 20880, CloseReason::ProxiedTransportBroke);
    nodes.pass(500 - SETTINGS.push.window);
    assert_eq!(
        (nodes.counts("web"), nodes.counts("dubbo")),
        (vec![1; 3], vec![0; 3])
    );
    close(&mut nodes, 0, 8081, CloseReason::ProxiedTransportBroke);
    nodes.pass(500 - SETTINGS.push.window);
    assert_eq!(nodes.counts("web"), [0; 3], "the next one also died alone");
}

#[test]
fn two_applications_on_one_host_are_two_providers() {
    let mut nodes = with_providers(&[(0, "orders", 1), (1, "users", 2)]);
    close(&mut nodes, 0, 1, CloseReason::ProxiedTransportBroke);
    close(&mut nodes, 1, 2, CloseReason::ProxiedTransportBroke);
    nodes.pass(RECONNECT_LEASE - 100);
    assert_eq!([nodes.counts("orders"), nodes.counts("users")], [[1; 3]; 2]);
}

#[test]
fn providers_that_lose_their_proxy_together_are_held_whatever_their_nodes() {
    for second in [0, 1] {
        let mut nodes = with_providers(&[(0, "s", 1), (second, "s", 2)]);
        close(&mut nodes, 0, 1, CloseReason::ProxiedTransportBroke);
        nodes.pass(100);
        close(&mut nodes, second, 2, CloseReason::ProxiedTransportBroke);
        nodes.pass(RECONNECT_LEASE - 100);
        assert_eq!(nodes.counts("s"), [2; 3]);
        nodes.pass(200);
        assert_eq!(nodes.counts("s"), [0; 3], "both were dead after all");
        let text = explanation(&mut nodes);
        assert_eq!(
            text.matches("behind the same proxy. It stays listed for 10 s")
                .count(),
            2,
            "{text}"
        );
        assert_eq!(
            text.matches("behind the same proxy. It was not registered again")
                .count(),
            2,
            "{text}"
        );
    }
}

#[test]
fn many_subscribers_that_lose_their_proxy_keep_its_only_provider_listed() {
    for (subscribers, listed) in [(6, 0), (20, 1)] {
        let mut nodes = with_providers(&[(0, "s", 1)]);
        close(&mut nodes, 0, 1, CloseReason::ProxiedTransportBroke);
        for port in 100..100 + subscribers {
            let index = usize::from(port % 3);
            connect(&mut nodes, index, port);
            close(&mut nodes, index, port, CloseReason::ProxiedTransportBroke);
        }
        nodes.pass(1_000);
        assert_eq!(nodes.counts("s"), [listed; 3], "{subscribers} subscribers");
    }
}

#[test]
fn subscribers_that_come_and_go_do_not_prolong_an_outage() {
    let mut nodes = with_providers(&[(0, "held", 1), (0, "held", 2), (0, "s", 3)]);
    close(&mut nodes, 0, 1, CloseReason::ProxiedTransportBroke);
    close(&mut nodes, 0, 2, CloseReason::ProxiedTransportBroke);
    for port in 100..120 {
        connect(&mut nodes, 0, port);
        close(&mut nodes, 0, port, CloseReason::ProxiedTransportBroke);
        nodes.pass(100);
    }
    close(&mut nodes, 0, 3, CloseReason::ProxiedTransportBroke);
    nodes.pass(500 - SETTINGS.push.window);
    assert_eq!([nodes.counts("held"), nodes.counts("s")], [[2; 3], [0; 3]]);
}

#[test]
fn an_outage_lasts_at_all_nodes_while_the_proxy_closes_connections_slowly() {
    let mut providers = Vec::from_iter((1..=20).map(|port| (0, "s", port)));
    providers.push((1, "s", 21));
    let mut nodes = with_providers(&providers);
    for port in 1..=20 {
        close(&mut nodes, 0, port, CloseReason::ProxiedTransportBroke);
        nodes.pass(100);
    }
    close(&mut nodes, 1, 21, CloseReason::ProxiedTransportBroke);
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [21; 3]);
}

#[test]
fn a_journal_does_not_revive_an_expired_instance_if_the_network_comes_up_late() {
    let mut nodes = with_providers(&[(0, "s", 1)]);
    nodes.save_journal(0);
    nodes.kill(0);
    nodes.pass(4 * LEASE);
    nodes.run(0);
    nodes.cut(0, 1);
    nodes.cut(0, 2);
    nodes.pass(10_000);
    nodes.mend();
    nodes.pass(3_000);
    assert_eq!(nodes.counts("s"), [0; 3]);
}

#[test]
fn a_deregistration_ends_a_hold_at_once() {
    for (index, registers_first) in [(0, true), (1, true), (0, false), (1, false)] {
        let mut nodes = with_providers(&[(0, "s", 1), (0, "s", 2)]);
        // Java opens its next connection first.
        connect(&mut nodes, index, 9);
        nodes.pass(1_000);
        [1, 2]
            .into_iter()
            .for_each(|port| close(&mut nodes, 0, port, CloseReason::Moved));
        nodes.pass(100);
        let (client, service) = (proxied(9).as_str().into(), key("s"));
        if registers_first {
            nodes.publish(index, &proxied(9), "s", 1);
            nodes.handle(
                index,
                Input::write(client, service, WriteOperation::Deregister),
            );
        } else {
            let instance = Box::new(one(1).instances()[0].clone());
            nodes.handle(
                index,
                Input::DeregisterHeld {
                    client,
                    service,
                    instance,
                },
            );
        }
        assert_eq!(
            nodes.count(index, "s"),
            1,
            "at node {index}, registered: {registers_first}"
        );
        nodes.pass(100);
        assert_eq!(nodes.counts("s"), [1; 3]);
    }
}

#[test]
fn a_journal_does_not_revive_an_expired_instance() {
    for after_expiry in [0, 2_000, 10_000] {
        let mut nodes = with_providers(&[(0, "s", 1)]);
        nodes.save_journal(0);
        nodes.kill(0);
        nodes.pass(
            SETTINGS.member.suspect + SETTINGS.leases.node.of(Sdk::Java) + 100 + after_expiry,
        );
        assert_eq!(nodes.counts("s"), [0; 2]);
        assert_eq!(
            explanation(&mut nodes)
                .matches("It stays listed for 30 s")
                .count(),
            1
        );
        nodes.run(0);
        for _ in 0..30 {
            nodes.pass(100);
            assert_eq!(
                nodes.counts("s"),
                [0; 3],
                "{after_expiry} ms after the lease"
            );
        }
    }
}

#[test]
fn a_node_that_was_frozen_beyond_the_lease_keeps_an_instance_until_it_has_the_successor() {
    let mut nodes = with_providers(&[(0, "s", 1)]);
    let frozen = nodes.nodes[0].take();
    nodes.pass(LEASE + 10_000);
    nodes.publish(1, "new", "s", 1);
    nodes.nodes[0] = frozen;
    close(&mut nodes, 0, 1, CloseReason::TransportBroke);
    for _ in 0..300 {
        assert_eq!(nodes.count(0, "s"), 1);
        nodes.pass(100);
    }
}

#[test]
fn heartbeats_may_be_late_while_a_member_is_silent_but_not_while_it_refuses_connections() {
    for is_frozen in [true, false] {
        let mut nodes = Nodes::start(3);
        nodes.register_beating(1..10);
        nodes.pass(100);
        if is_frozen {
            nodes.nodes[0] = None;
        } else {
            nodes.kill(0);
        }
        nodes.pass(60_000);
        assert_eq!(nodes.counts("s"), [if is_frozen { 9 } else { 0 }; 2]);
        assert_eq!(nodes.stats(1).health.unhealthy == 0, is_frozen);
        nodes.pass(10_000);
        assert_eq!(nodes.counts("s"), [0; 2]);
    }
}

#[test]
fn the_instances_of_dead_clients_go_before_their_subscriptions() {
    let mut nodes = Nodes::start(1);
    nodes.unchecked = true;
    for port in 1..=20 {
        nodes.publish(0, &proxied(port), "s", port);
        for service in 0..10 * limits::REMOVED_AT_ONCE {
            let (client, service) = (
                proxied(port).as_str().into(),
                key(&format!("other-{service}")),
            );
            nodes.handle(
                0,
                Input::Subscribe {
                    client,
                    service,
                    clusters: "".into(),
                    app: "".into(),
                    compression: Default::default(),
                },
            );
        }
    }
    (1..=20).for_each(|port| close(&mut nodes, 0, port, CloseReason::TransportBroke));
    let now = nodes.now();
    (0..20).for_each(|_| {
        nodes.nodes[0]
            .as_mut()
            .expect("runs")
            .poll(now, &mut Vec::new());
    });
    assert_eq!(nodes.count(0, "s"), 0, "one poll for each client");
    assert!(nodes.stats(0).size.subscribers > 0);
}

#[test]
fn only_an_orderly_close_soon_after_a_reconnect_gets_a_lease() {
    let node_lease = SETTINGS.leases.node.of(Sdk::Java);
    for (reason, after, listed) in [
        (CloseReason::StreamEnded, 100, 1),
        (CloseReason::StreamEnded, 9_000, 1),
        (CloseReason::StreamEnded, 10_000, 0),
        (CloseReason::TransportBroke, 100, 0),
    ] {
        let mut nodes = with_providers(&[(0, "s", 1)]);
        nodes.kill(0);
        nodes.pass(3_000);
        connect(&mut nodes, 1, 2);
        nodes.publish(1, &proxied(2), "s", 1);

        nodes.pass(after);
        close(&mut nodes, 1, 2, reason);
        nodes.pass(RECONNECT_LEASE - 1_000);
        assert_eq!(
            nodes.counts("s"),
            [listed; 2],
            "{reason:?} after {after} ms"
        );
        nodes.pass(node_lease);
        assert_eq!(nodes.counts("s"), [0; 2]);
    }

    // The lease of a closed connection does not lead to another one.
    let mut nodes = with_providers(&[(0, "s", 1)]);
    nodes.kill(0);
    nodes.pass(node_lease - 3_000);
    for (connection, listed) in [(2, 1), (3, 0)] {
        connect(&mut nodes, 1, connection);
        nodes.publish(1, &proxied(connection), "s", 1);
        nodes.pass(1_000);
        close(&mut nodes, 1, connection, CloseReason::StreamEnded);
        nodes.pass(6_000);
        assert_eq!(nodes.counts("s"), [listed; 2]);
    }

    // An application restarts before the end of its last connection is replicated.
    let mut nodes = with_providers(&[(0, "s", 1)]);
    connect(&mut nodes, 1, 2);
    nodes.publish(1, &proxied(2), "s", 1);
    close(&mut nodes, 0, 1, CloseReason::StreamEnded);
    nodes.pass(1_000);
    close(&mut nodes, 1, 2, CloseReason::StreamEnded);
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [0; 3]);

    // This client has never lost a connection.
    let mut nodes = with_providers(&[(0, "s", 1)]);
    close(&mut nodes, 0, 1, CloseReason::StreamEnded);
    assert_eq!(nodes.count(0, "s"), 0);
}
