//! Two clients have registered one address. Whichever moves, lists show the newer registration.

use roster_model::{Attributes, CloseReason, Instance, Published};
use roster_wire::peer::Message;

use super::{nodes::*, *};

/// The weights tell the registrations apart.
const OLDER: u8 = 2;
const NEWER: u8 = 3;

fn connect(nodes: &mut Nodes, index: usize, client: &str, app: &str) {
    let attributes = Attributes::new("Nacos-Java-Client:v2.5.1", app).on_host("10.0.0.1");
    nodes.handle(index, Input::Connect(client.into(), attributes));
}

fn write(nodes: &mut Nodes, index: usize, client: &str, what: WriteOperation) {
    nodes.handle(index, Input::write(client.into(), key("s"), what));
}

fn register(nodes: &mut Nodes, index: usize, client: &str, weight: u8) {
    let instance = Instance {
        weight: weight.into(),
        ..one(1).instances()[0].clone()
    };
    let registration = WriteOperation::Register(Published::One(instance));
    write(nodes, index, client, registration);
}

/// Opens a connection of the application `shop`, and registers over it.
fn arrive(nodes: &mut Nodes, index: usize, client: &str, weight: u8) {
    connect(nodes, index, client, "shop");
    register(nodes, index, client, weight);
}

fn leave(nodes: &mut Nodes, index: usize, client: &str) {
    nodes.handle(index, Input::Disconnect(client.into(), CloseReason::Moved));
}

/// Three nodes. The client `older` is at the first one, and `newer` at the node `newer_at`.
fn shared_address(newer_at: usize) -> Nodes {
    let mut nodes = Nodes::start(3);
    arrive(&mut nodes, 0, "older", OLDER);
    nodes.pass(5_000);
    arrive(&mut nodes, newer_at, "newer", NEWER);
    nodes.pass(5_000);
    nodes
}

/// Asserts that all running nodes list only this weight, now and throughout `millis`.
#[track_caller]
fn assert_listed(nodes: &mut Nodes, weight: u8, millis: Millis) {
    for _ in 0..=millis / 100 {
        for node in nodes.nodes.iter().flatten() {
            let (_, view) = node.reader.views().listed(&key("s")).expect("listed");
            let available = view.available();
            let weights = Vec::from_iter(available.iter().map(|listed| listed.weight));
            assert_eq!(weights, [f64::from(weight)], "at {:?}", nodes.tick);
        }
        nodes.pass(100);
    }
}

#[test]
fn the_older_client_stays_hidden_wherever_it_moves() {
    for target in 0..3 {
        let mut nodes = shared_address(1);
        leave(&mut nodes, 0, "older");
        nodes.pass(500);
        arrive(&mut nodes, target, "older-2", OLDER);
        assert_listed(&mut nodes, NEWER, LEASE);

        // SDKs may send a registration twice.
        register(&mut nodes, target, "older-2", OLDER);
        leave(&mut nodes, target, "older-2");
        arrive(&mut nodes, 2, "older-3", OLDER);
        assert_listed(&mut nodes, NEWER, LEASE);

        write(&mut nodes, 1, "newer", WriteOperation::Deregister);
        nodes.pass(500);
        assert_listed(&mut nodes, OLDER, 0);
    }
}

#[test]
fn the_registration_may_overtake_the_news_of_the_move() {
    let mut nodes = shared_address(1);
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    leave(&mut nodes, 0, "older");
    arrive(&mut nodes, 2, "older-2", OLDER);
    assert_listed(&mut nodes, NEWER, 1_000);

    nodes.lost = |_| false;
    assert_listed(&mut nodes, NEWER, LEASE);
}

#[test]
fn both_clients_may_lose_their_node_and_return_in_any_order() {
    let moves = [(1, "older-2", OLDER), (2, "newer-2", NEWER)];
    for order in [[0, 1], [1, 0]] {
        let mut nodes = shared_address(0);
        nodes.kill(0);
        for (index, client, weight) in order.map(|position| moves[position]) {
            arrive(&mut nodes, index, client, weight);
            assert_listed(&mut nodes, NEWER, 3_000);
        }
        assert_listed(&mut nodes, NEWER, LEASE);
    }
}

#[test]
fn later_news_of_the_newer_client_do_not_raise_the_rank_of_the_older_one() {
    let mut nodes = shared_address(1);
    leave(&mut nodes, 0, "older");
    arrive(&mut nodes, 2, "older-2", OLDER);
    nodes.pass(1_000);

    leave(&mut nodes, 1, "newer");
    assert_listed(&mut nodes, NEWER, 3_000);
}

#[test]
fn a_registration_that_repeats_nothing_still_wins() {
    const CHANGED: u8 = 4;
    let changed_content = |nodes: &mut Nodes| {
        arrive(nodes, 2, "older-2", CHANGED);
        CHANGED
    };
    let change_after_the_move = |nodes: &mut Nodes| {
        arrive(nodes, 2, "older-2", OLDER);
        register(nodes, 2, "older-2", CHANGED);
        CHANGED
    };
    let other_application = |nodes: &mut Nodes| {
        connect(nodes, 2, "other", "billing");
        register(nodes, 2, "other", OLDER);
        OLDER
    };

    let cases: [fn(&mut Nodes) -> u8; 3] =
        [changed_content, change_after_the_move, other_application];
    for case in cases {
        let mut nodes = shared_address(1);
        leave(&mut nodes, 0, "older");
        let weight = case(&mut nodes);
        nodes.pass(500);
        assert_listed(&mut nodes, weight, 1_000);
    }
}

#[test]
fn a_restart_of_the_older_application_is_a_new_registration() {
    let mut nodes = shared_address(1);
    let killed = Input::Disconnect("older".into(), CloseReason::TransportBroke);
    nodes.handle(0, killed);
    nodes.pass(500);

    arrive(&mut nodes, 2, "restarted", OLDER);
    nodes.pass(500);
    assert_listed(&mut nodes, OLDER, 1_000);
}

#[test]
fn a_deregistration_after_the_move_also_ends_the_hidden_predecessor() {
    let mut nodes = shared_address(1);
    leave(&mut nodes, 0, "older");
    nodes.pass(500);
    arrive(&mut nodes, 2, "older-2", OLDER);

    write(&mut nodes, 2, "older-2", WriteOperation::Deregister);
    write(&mut nodes, 1, "newer", WriteOperation::Deregister);
    nodes.pass(500);
    assert_eq!(nodes.counts("s"), [0; 3]);
    assert!(
        nodes
            .nodes
            .iter()
            .flatten()
            .all(|node| node.kept_ranks.is_empty())
    );
}
