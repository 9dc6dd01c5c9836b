//! Clients that move to another node: their instances stay, and do not come back after they are
//! deregistered.

use roster_model::{Attributes, CloseReason, Instance, Published, limits};
use roster_wire::peer::Message;

use super::nodes::{LEASE, Nodes, key, one};
use super::*;

fn batch(ports: &[u16]) -> Published {
    let instance = |port: &u16| Instance {
        ip: "10.0.0.1".into(),
        port: *port,
        ..Instance::default()
    };
    Published::Batch(ports.iter().map(instance).collect())
}

fn register(nodes: &mut Nodes, index: usize, client: &str, content: Published) {
    nodes.handle(index, Input::Connect(client.into(), Default::default()));
    nodes.handle(
        index,
        Input::write(client.into(), key("s"), WriteOperation::Register(content)),
    );
}

fn deregister(nodes: &mut Nodes, index: usize, client: &str) {
    nodes.handle(
        index,
        Input::write(client.into(), key("s"), WriteOperation::Deregister),
    );
}

/// Kills a node, which soon starts again with what it has on disk.
fn restart(nodes: &mut Nodes, index: usize) {
    nodes.save_journal(index);
    nodes.kill(index);
    nodes.pass(500);
    nodes.run(index);
    nodes.pass(3_000);
}

#[test]
fn a_deregistered_instance_is_gone_after_a_restart() {
    let ends: [fn(&mut Nodes, usize); 3] = [
        |nodes, index| deregister(nodes, index, "new"),
        // As when a permission is revoked.
        |nodes, index| {
            drop(nodes.handle(
                index,
                Input::Disconnect("new".into(), CloseReason::TransportEnded),
            ));
        },
        |nodes, index| register(nodes, index, "new", one(2)),
    ];
    for (case, end) in ends.into_iter().enumerate() {
        for count in [1, 3] {
            let mut nodes = Nodes::start(count);
            register(&mut nodes, 0, "old", one(1));
            nodes.pass(1_000);
            restart(&mut nodes, 0);
            assert_eq!(nodes.counts("s"), vec![1; count], "it is restored");
            register(&mut nodes, count - 1, "new", one(1));
            nodes.pass(1_000);
            end(&mut nodes, count - 1);
            let left = usize::from(case == 2);
            assert_eq!(
                nodes.count(count - 1, "s"),
                left,
                "case {case}: at once where the client is connected"
            );
            nodes.pass(1_000);
            assert_eq!(nodes.counts("s"), vec![left; count], "case {case}");
            restart(&mut nodes, 0);
            assert_eq!(
                nodes.counts("s"),
                vec![left; count],
                "case {case}, after another restart"
            );
        }
    }
}

#[test]
fn an_old_copy_does_not_bring_a_replaced_instance_back() {
    let mut nodes = Nodes::start(3);
    register(&mut nodes, 0, "old", one(1));
    nodes.pass(1_000);
    (0..3).for_each(|index| nodes.save_journal(index));
    nodes.kill(0);
    nodes.kill(2);
    nodes.run(0);
    nodes.pass(3_000);
    register(&mut nodes, 1, "new", one(1));
    deregister(&mut nodes, 1, "new");
    nodes.run(2);
    nodes.pass(5_000);
    assert_eq!(nodes.counts("s"), [0; 3]);
}

#[test]
fn nodes_that_missed_the_new_registration_remove_the_old_instance_too() {
    let mut nodes = Nodes::start(3);
    register(&mut nodes, 0, "old", one(1));
    nodes.pass(1_000);
    restart(&mut nodes, 0);
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    register(&mut nodes, 1, "new", one(1));
    nodes.pass(200);
    deregister(&mut nodes, 1, "new");
    nodes.pass(200);
    assert_eq!(nodes.counts("s"), [1, 0, 1]);
    nodes.lost = |_| false;
    nodes.pass(5_000);
    assert_eq!(nodes.counts("s"), [0; 3]);
}

#[test]
fn of_two_living_clients_with_one_address_the_other_stays() {
    let mut nodes = Nodes::start(3);
    register(&mut nodes, 0, "one", one(1));
    register(&mut nodes, 1, "two", one(1));
    nodes.pass(1_000);
    deregister(&mut nodes, 1, "two");
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [1; 3]);
}

#[test]
fn a_client_of_a_node_that_was_only_cut_off_comes_back() {
    let mut nodes = Nodes::start(3);
    register(&mut nodes, 0, "one", one(1));
    nodes.pass(1_000);
    (1..3).for_each(|other| nodes.cut(0, other));
    nodes.pass(6_000);
    register(&mut nodes, 1, "two", one(1));
    nodes.pass(1_000);
    deregister(&mut nodes, 1, "two");
    nodes.pass(1_000);
    assert_eq!(
        nodes.counts("s"),
        [1, 0, 0],
        "the others took the first client for lost"
    );
    nodes.mend();
    nodes.pass(8_000);
    assert_eq!(nodes.counts("s"), [1; 3]);
    let differences = nodes.sum(|counts| counts.differences);
    nodes.pass(LEASE);
    assert_eq!(
        (nodes.counts("s"), nodes.sum(|counts| counts.differences)),
        (vec![1; 3], differences),
        "for good"
    );
}

#[test]
fn a_node_that_was_cut_off_hears_of_the_new_registration_before_it_removes_the_old_one() {
    let mut nodes = Nodes::start(3);
    register(&mut nodes, 2, "old", one(1));
    nodes.pass(1_000);
    nodes.cut(1, 0);
    nodes.cut(1, 2);
    nodes.kill(2);
    nodes.wipe_disk(2);
    nodes.run(2);
    nodes.pass(3_000);
    register(&mut nodes, 0, "new", one(1));
    register(&mut nodes, 0, "new", one(2));
    register(&mut nodes, 0, "new", one(1));
    nodes.pass(limits::RECENT_MILLIS + 1_000);
    assert_eq!(nodes.counts("s"), [1; 3]);
    nodes.mend();
    nodes.cut(1, 0);
    nodes.pass(1_000);
    assert_eq!(
        nodes.count(1, "s"),
        1,
        "the removal of the old one brought the new one along"
    );
    nodes.mend();
    for _ in 0..80 {
        nodes.pass(100);
        assert_eq!(nodes.count(1, "s"), 1);
    }
    deregister(&mut nodes, 0, "new");
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [0; 3]);
}

#[test]
fn a_batch_is_replaced_when_some_of_its_addresses_are_registered_again() {
    for (again, held) in [
        (vec![1, 2, 3], 0),
        (vec![2, 1], 0),
        (vec![2], 0),
        (vec![3], 2),
    ] {
        let mut nodes = Nodes::start(1);
        register(&mut nodes, 0, "old", batch(&[1, 2]));
        restart(&mut nodes, 0);
        register(&mut nodes, 0, "new", batch(&again));
        assert_eq!(nodes.count(0, "s"), held + again.len(), "{again:?}");
        deregister(&mut nodes, 0, "new");
        assert_eq!(nodes.count(0, "s"), held, "{again:?}");
    }
}

#[test]
fn another_client_with_the_same_address_does_not_end_a_lease() {
    // It was connected at the same time, it is on another host, or it was at the same node.
    for (before, host) in [
        (Some((1, "two")), ""),
        (None, "10.0.0.2"),
        (Some((0, "former")), ""),
    ] {
        let mut nodes = Nodes::start(3);
        register(&mut nodes, 0, "one", one(1));
        before
            .into_iter()
            .for_each(|(index, client)| register(&mut nodes, index, client, one(1)));
        nodes.pass(2_000);
        restart(&mut nodes, 0);
        nodes.handle(
            1,
            Input::Connect("two".into(), Attributes::default().on_host(host)),
        );
        register(&mut nodes, 1, "two", one(1));
        deregister(&mut nodes, 1, "two");
        nodes.pass(1_000);
        assert_eq!(nodes.counts("s"), [1; 3], "{before:?} {host}");
    }
}

/// Node 0 does not run for a while, and then finds the connection of "old" closed. Before that
/// comes the answer to a detection request that was sent so long ago.
fn closed_after_a_pause(millis: Millis, probed: Millis, meanwhile: fn(&mut Nodes)) -> Nodes {
    let mut nodes = Nodes::start(3);
    register(&mut nodes, 0, "old", one(1));
    nodes.handle(1, Input::Connect("second".into(), Attributes::default()));
    nodes.pass(2_000);
    let paused = nodes.nodes[0].take();
    nodes.pass(millis);
    meanwhile(&mut nodes);
    nodes.nodes[0] = paused;
    // Its last request waited too.
    register(&mut nodes, 0, "old", batch(&[1]));
    nodes.handle(
        0,
        Input::DetectionAnswered {
            client: "old".into(),
            sent: Tick(nodes.tick.0 - probed),
        },
    );
    nodes.handle(
        0,
        Input::Disconnect("old".into(), CloseReason::TransportBroke),
    );
    nodes.pass(1_000);
    nodes
}

#[test]
fn a_connection_that_ended_during_a_pause_leaves_a_lease() {
    let mut nodes = closed_after_a_pause(6_000, 6_000, |_| {});
    nodes.pass(LEASE - 7_000);
    assert_eq!(nodes.counts("s"), [1; 3]);
    nodes.pass(3_000);
    assert_eq!(nodes.counts("s"), [0; 3], "it runs from the pause");
    assert_eq!(
        [0, 1, 2].map(|index| nodes.stats(index).size.clients),
        [0, 1, 0],
        "only the second one is left"
    );
    let mut nodes = closed_after_a_pause(40_000, 40_000, |_| {});
    assert_eq!(
        nodes.counts("s"),
        [1, 0, 0],
        "it is over, but the paused node may lack a successor"
    );
    nodes.pass(7_000);
    assert_eq!(nodes.counts("s"), [0; 3], "the node has caught up");
}

#[test]
fn a_client_that_answered_a_probe_after_a_pause_ends_with_its_connection() {
    assert_eq!(closed_after_a_pause(6_000, 0, |_| {}).counts("s"), [0; 3]);
}

#[test]
fn a_paused_node_does_not_keep_what_its_client_deregistered_elsewhere() {
    fn moves_and_deregisters(nodes: &mut Nodes) {
        register(nodes, 1, "new", one(1));
        deregister(nodes, 1, "new");
        nodes.pass(200);
    }
    assert_eq!(
        closed_after_a_pause(6_000, 6_000, moves_and_deregisters).counts("s"),
        [0; 3],
        "during the pause"
    );
    let mut nodes = closed_after_a_pause(6_000, 6_000, |_| {});
    moves_and_deregisters(&mut nodes);
    assert_eq!(nodes.counts("s"), [0; 3], "after it");
}

#[test]
fn a_lease_does_not_end_while_its_client_may_be_behind_a_short_cut() {
    let mut nodes = Nodes::start(3);
    register(&mut nodes, 0, "slow", one(1));
    register(&mut nodes, 0, "dead", one(2));
    nodes.pass(1_000);
    nodes.kill(0);
    nodes.pass(LEASE - 5_000);
    nodes.cut(1, 2);
    register(&mut nodes, 1, "new", one(1));
    // The cut ends before an evacuation begins.
    nodes.pass(9_000);
    assert_eq!(nodes.counts("s"), [2; 2]);
    nodes.mend();

    // A client that the cut has delayed gets one lease from its start.
    nodes.pass(LEASE - 10_000);
    assert_eq!(nodes.counts("s"), [2; 2]);
    nodes.pass(5_000);
    assert_eq!(nodes.counts("s"), [1; 2]);
}

#[test]
fn a_request_that_is_handled_after_its_connection_does_not_end_the_lease() {
    let mut nodes = closed_after_a_pause(6_000, 6_000, |_| {});
    let (now, write) = (
        nodes.now(),
        Input::write("old".into(), key("s"), WriteOperation::Register(one(2))),
    );
    assert!(
        nodes.nodes[0]
            .as_mut()
            .expect("runs")
            .handle(now, write)
            .is_err()
    );
    nodes.pass(LEASE);
    assert_eq!(nodes.counts("s"), [0; 3]);
}

#[test]
fn a_client_that_was_connected_before_a_pause_is_no_successor() {
    let mut nodes = closed_after_a_pause(6_000, 6_000, |_| {});
    register(&mut nodes, 1, "second", one(1));
    deregister(&mut nodes, 1, "second");
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [1; 3]);
}
