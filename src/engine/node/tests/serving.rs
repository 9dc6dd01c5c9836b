//! What follows from the serving policy in a cluster: which clients move, which pushes are
//! withheld, and who works for an origin. `src/engine/serving.rs` tests the policy itself.

use roster_model::{Attributes, CloseReason, HealthReport, NamePattern, ResourceKind};
use roster_wire::Compression;
use strum::VariantArray;

use super::{nodes::*, *};
use crate::{
    acl::Visibility,
    membership::ALONE_MILLIS,
    serving::{DataState, Fence, RaftFacts},
    test_support::{data_state, fenced},
};

/// Gives a node new facts, and lets it report them as the runtime does.
fn set_facts(nodes: &mut Nodes, index: usize, facts: Input) {
    nodes.handle(index, facts);

    let node = nodes.nodes[index].as_ref().expect("runs");
    let report = HealthReport {
        is_recovered: node.policy().persistent.is_served(),
        is_ready: node.policy().is_ready,
        ..HealthReport::default()
    };
    nodes.handle(index, Input::Health(report));
}

/// Three nodes that have reported that they serve. Pushes are acknowledged.
fn healthy_cluster() -> Nodes {
    let mut nodes = Nodes::start(3);
    for index in 0..3 {
        set_facts(&mut nodes, index, data_state(DataState::Current));
    }
    nodes.pushed = Some(Vec::new());
    nodes.pass(1_500);
    nodes
}

fn cut_off(nodes: &mut Nodes) {
    nodes.cut(0, 1);
    nodes.cut(0, 2);
}

fn subscribe(nodes: &mut Nodes, client: &str, service: &str) {
    nodes.handle(0, Input::Connect(client.into(), Attributes::default()));
    nodes.handle(
        0,
        Input::Subscribe {
            client: client.into(),
            service: key(service),
            clusters: "".into(),
            app: "".into(),
            compression: Compression::None,
        },
    );
}

/// Lets time pass, and returns how many pushes were sent in it.
fn pushes_within(nodes: &mut Nodes, millis: Millis) -> usize {
    nodes.pushed = Some(Vec::new());
    nodes.pass(millis);
    nodes.pushed.as_ref().map_or(0, Vec::len)
}

fn empty_pushes(nodes: &Nodes) -> u64 {
    nodes.stats(0).pushes.empty
}

#[test]
fn each_fence_moves_even_a_client_that_does_not_move_reliably() {
    for fence in Fence::VARIANTS {
        let mut nodes = healthy_cluster();
        let rust = Attributes::new("Nacos-Rust-Client:0.8.3", "");
        nodes.handle(0, Input::Connect("rust".into(), rust));
        nodes.handle(0, Input::Watching("watcher".into()));

        set_facts(&mut nodes, 0, fenced(*fence));
        nodes.pass(200);
        assert_eq!(nodes.moves.is_empty(), !fence.is_outside(), "{fence:?}");

        nodes.pass(5_000);
        assert_eq!(nodes.moves.len(), 2, "{fence:?}");
    }
}

#[test]
fn nodes_that_find_the_same_trouble_one_after_the_other_keep_their_clients() {
    let mut nodes = healthy_cluster();
    nodes.kill(2);
    nodes.publish(0, "provider", "s", 1);

    set_facts(&mut nodes, 0, fenced(Fence::StatesDiffer));
    nodes.pass(3_000);
    set_facts(&mut nodes, 1, fenced(Fence::StatesDiffer));
    nodes.pass(60_000);

    assert!(nodes.moves.is_empty());
    nodes.publish(1, "later", "s", 2);
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [2, 2]);
}

#[test]
fn a_fenced_node_keeps_its_clients_until_the_better_node_has_its_ports() {
    let mut nodes = healthy_cluster();
    nodes.kill(2);
    nodes.publish(0, "provider", "s", 1);
    let report = HealthReport {
        is_recovered: true,
        blocked_ports: vec![9848],
        ..HealthReport::default()
    };
    nodes.handle(1, Input::Health(report));
    nodes.pass(1_500);

    set_facts(&mut nodes, 0, fenced(Fence::Unreadable));
    nodes.pass(20_000);
    assert!(nodes.moves.is_empty());

    set_facts(&mut nodes, 1, data_state(DataState::Current));
    nodes.pass(7_000);
    assert_eq!(nodes.moves.len(), 1);
}

#[test]
fn a_fenced_node_moves_its_clients_when_a_better_node_appears() {
    let mut nodes = healthy_cluster();
    for index in 0..3 {
        set_facts(&mut nodes, index, fenced(Fence::Unreadable));
    }
    nodes.publish(0, "provider", "s", 1);
    nodes.pass(60_000);
    assert!(nodes.moves.is_empty());

    set_facts(&mut nodes, 1, data_state(DataState::Current));
    nodes.pass(6_000);
    assert_eq!(nodes.moves.len(), 1);
}

#[test]
fn only_a_long_catch_up_moves_clients() {
    for (millis, moves) in [(3_000, 0), (5_000, 1)] {
        let mut nodes = healthy_cluster();
        nodes.publish(0, "provider", "s", 1);

        set_facts(&mut nodes, 0, data_state(DataState::CatchingUp));
        nodes.pass(millis);
        set_facts(&mut nodes, 0, data_state(DataState::Current));
        nodes.pass(60_000);

        assert_eq!(nodes.moves.len(), moves, "{millis} ms");
    }
}

#[test]
fn a_node_that_lags_moves_its_clients_unless_it_is_the_only_one_that_serves() {
    for do_others_serve in [true, false] {
        let mut nodes = healthy_cluster();
        nodes.publish(0, "provider", "s", 1);
        if !do_others_serve {
            for index in [1, 2] {
                set_facts(&mut nodes, index, fenced(Fence::Unreadable));
            }
            nodes.pass(1_500);
        }

        let stuck = RaftFacts {
            is_stuck: true,
            ..RaftFacts::default()
        };
        set_facts(&mut nodes, 0, Input::Raft(stuck));
        nodes.pass(10_000);

        assert_eq!(nodes.moves.len(), usize::from(do_others_serve));
    }
}

#[test]
fn a_push_waits_while_the_node_catches_up_and_then_follows_by_itself() {
    let mut nodes = healthy_cluster();
    nodes.publish(1, "first", "s", 1);
    subscribe(&mut nodes, "consumer", "s");
    nodes.pass(2_000);

    set_facts(&mut nodes, 0, data_state(DataState::CatchingUp));
    nodes.publish(1, "second", "s", 2);
    assert_eq!(pushes_within(&mut nodes, 2_000), 0);

    set_facts(&mut nodes, 0, data_state(DataState::Current));
    assert_eq!(pushes_within(&mut nodes, 1_000), 1);
}

#[test]
fn a_service_that_times_out_in_a_cut_stays_listed_and_is_pushed_only_after_it() {
    let mut nodes = healthy_cluster();
    nodes.publish(1, "provider", "s", 1);
    subscribe(&mut nodes, "consumer", "s");
    nodes.pass(2_000);

    cut_off(&mut nodes);
    let dies = Input::Disconnect("provider".into(), CloseReason::StreamEnded);
    nodes.handle(1, dies);
    nodes.pass(ALONE_MILLIS + 2 * SETTINGS.registry.empty_service_retention);
    assert_eq!((nodes.count(0, "s"), empty_pushes(&nodes)), (0, 0));
    assert_eq!(nodes.stats(0).size.services, 1);

    nodes.mend();
    nodes.pass(5_000);
    assert_eq!(empty_pushes(&nodes), 1);

    nodes.pass(SETTINGS.registry.empty_service_retention);
    assert_eq!(nodes.stats(0).size.services, 0);
}

#[test]
fn a_fuzzy_watch_hears_of_a_deregistration_in_a_cut_but_not_of_a_timeout() {
    let mut nodes = healthy_cluster();
    nodes.handle(0, Input::Connect("watcher".into(), Attributes::default()));
    let watch = Input::FuzzyWatch {
        client: "watcher".into(),
        pattern: Arc::new(NamePattern::new(ResourceKind::Services, "public>>*>>*")),
        visibility: Visibility::Everything,
        initial: false,
    };
    nodes.handle(0, watch);
    nodes.publish(0, "local", "local", 1);
    nodes.publish(1, "remote", "remote", 2);
    assert_eq!(pushes_within(&mut nodes, 2_000), 2);

    cut_off(&mut nodes);
    assert_eq!(pushes_within(&mut nodes, ALONE_MILLIS + 10_000), 0);
    assert_eq!(nodes.count(0, "remote"), 0);

    let deregister = Input::write("local".into(), key("local"), WriteOperation::Deregister);
    nodes.handle(0, deregister);
    assert_eq!(pushes_within(&mut nodes, 2_000), 1);

    // The provider on the other side has left meanwhile, which the watcher hears after the cut.
    let deregister = Input::write("remote".into(), key("remote"), WriteOperation::Deregister);
    nodes.handle(1, deregister);
    nodes.mend();
    assert_eq!(pushes_within(&mut nodes, 30_000), 1);
}

#[test]
fn the_last_survivor_pushes_that_the_last_provider_has_deregistered() {
    let mut nodes = healthy_cluster();
    nodes.publish(1, "remote", "s", 1);
    subscribe(&mut nodes, "consumer", "s");
    nodes.pass(2_000);
    nodes.kill(1);
    nodes.kill(2);
    nodes.publish(0, "local", "s", 2);
    nodes.pass(ALONE_MILLIS + 5_000);
    assert_eq!(nodes.count(0, "s"), 1);

    let deregister = Input::write("local".into(), key("s"), WriteOperation::Deregister);
    nodes.handle(0, deregister);
    nodes.pass(1_000);
    assert_eq!(empty_pushes(&nodes), 1);
}

const WAIT: Millis = SETTINGS.leases.node.longest();

fn restored() -> Input {
    Input::Raft(RaftFacts {
        is_restored: true,
        ..RaftFacts::default()
    })
}

/// Whether each running node would tell an SDK that a service has no instances.
fn send_empty_lists(nodes: &Nodes) -> Vec<bool> {
    let (now, service) = (nodes.now(), key("unknown"));
    let answers = |node: &Node| {
        let selection = crate::registry::Selection::default();
        let list = node.reader().query(now, &service, selection, usize::MAX);
        list.is_ok()
    };
    nodes.nodes.iter().flatten().map(answers).collect()
}

#[test]
fn a_restored_cluster_pushes_instances_at_once_and_empty_lists_after_a_lease() {
    let mut nodes = healthy_cluster();
    assert_eq!(send_empty_lists(&nodes), [true; 3]);
    set_facts(&mut nodes, 0, restored());
    subscribe(&mut nodes, "first", "returns");
    subscribe(&mut nodes, "second", "gone");
    subscribe(&mut nodes, "third", "leaves");
    assert_eq!(pushes_within(&mut nodes, 2_000), 0);

    nodes.publish(1, "provider", "returns", 1);
    nodes.publish(1, "leaving", "leaves", 2);
    assert_eq!(pushes_within(&mut nodes, 2_000), 2);

    let deregister = Input::write("leaving".into(), key("leaves"), WriteOperation::Deregister);
    nodes.handle(1, deregister);
    assert_eq!(pushes_within(&mut nodes, WAIT - 4_001), 0);
    assert_eq!(send_empty_lists(&nodes), [false; 3]);

    nodes.pass(2_000);
    assert_eq!(empty_pushes(&nodes), 2);
    assert_eq!(send_empty_lists(&nodes), [true; 3]);
}

#[test]
fn a_node_that_starts_during_the_wait_ends_it_with_the_others() {
    let mut nodes = healthy_cluster();
    nodes.kill(2);
    set_facts(&mut nodes, 0, restored());
    nodes.pass(WAIT / 2);

    nodes.run(2);
    nodes.pass(WAIT / 2 - 100);
    assert!(nodes.nodes[2].as_ref().expect("runs").policy().is_ready);
    assert_eq!(send_empty_lists(&nodes), [false; 3]);

    nodes.pass(200);
    assert_eq!(send_empty_lists(&nodes), [true; 3]);
}

#[test]
fn a_restored_node_that_returns_after_the_wait_does_not_begin_another() {
    let mut nodes = healthy_cluster();
    set_facts(&mut nodes, 0, restored());
    nodes.pass(2_000);
    nodes.kill(0);
    nodes.kill(1);
    nodes.pass(WAIT);

    nodes.run(1);
    nodes.run(0);
    nodes.handle(0, restored());
    nodes.pass(10_000);

    assert_eq!(send_empty_lists(&nodes), [true; 3]);
}

#[test]
fn long_polls_that_keep_coming_to_a_cut_off_node_are_redirected_less_often() {
    let mut nodes = healthy_cluster();
    let is_redirected = |nodes: &mut Nodes| {
        let reply = nodes.handle(0, Input::LongPoll { client: 7 });
        matches!(reply, Reply::TryAnotherNode)
    };
    assert!(!is_redirected(&mut nodes));

    cut_off(&mut nodes);
    nodes.pass(15_000);
    let mut redirected = Vec::new();
    for poll in 1..=16 {
        if is_redirected(&mut nodes) {
            redirected.push(poll);
        } else {
            nodes.pass(30_000);
        }
    }
    assert_eq!(redirected, [1, 3, 7, 15]);
}

#[test]
fn a_node_without_trusted_data_has_no_rank_for_origins() {
    let troubles = [
        data_state(DataState::Missing),
        data_state(DataState::CatchingUp),
        fenced(Fence::Diverged),
    ];
    for trouble in troubles {
        let mut nodes = healthy_cluster();
        set_facts(&mut nodes, 0, trouble);
        nodes.pass(1_500);

        for origin in (0..24).map(|number| format!("site-{number}")) {
            let mut ranks = Vec::new();
            for node in nodes.nodes.iter().flatten() {
                ranks.push(node.cluster().rank_for(&origin, node.policy()));
            }
            ranks[1..].sort_unstable();
            assert_eq!(ranks, [None, Some(0), Some(1)], "{origin}");
        }
    }
}

#[test]
fn one_node_follows_each_origin_if_all_are_fenced() {
    let mut nodes = healthy_cluster();
    for index in 0..3 {
        set_facts(&mut nodes, index, fenced(Fence::StatesDiffer));
    }
    nodes.pass(1_500);

    let mut ranks = Vec::new();
    for node in nodes.nodes.iter().flatten() {
        ranks.push(node.cluster().rank_for("site", node.policy()));
    }
    ranks.sort_unstable();
    assert_eq!(ranks, [Some(0), Some(1), Some(2)]);
}
