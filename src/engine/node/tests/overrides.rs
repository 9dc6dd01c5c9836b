//! When overrides end. No removal reaches the Raft group here, as in a cluster without a majority.

use roster_model::{
    Amended, Amendment, Attributes, CloseReason, CommittedChange, CommittedValue, EventKind,
    MetadataOperation, Proposal, Published, Requester,
};
use roster_wire::peer::Message;

use super::{nodes::*, *};
use crate::{node::tests::nodes::LEASE, task::steps, test_support::StandaloneMachine};

/// Three nodes. The client `old` of the first has an instance, which is disabled.
fn disabled() -> (Nodes, StandaloneMachine) {
    let (mut nodes, mut group) = (
        Nodes::start_with(
            3,
            NodeSettings {
                trace: true,
                ..SETTINGS
            },
        ),
        StandaloneMachine::default(),
    );
    nodes.publish(0, "old", "s", 1);
    set(&mut nodes, &mut group, Amended::Set(false));
    assert_eq!(shown(&mut nodes), [0; 3]);
    (nodes, group)
}

fn set(nodes: &mut Nodes, group: &mut StandaloneMachine, enabled: Amended<bool>) {
    nodes.pass(200);
    let amendment = Amendment {
        enabled,
        weight: Amended::Set(2.0),
        ..Amendment::default()
    };
    let amendments = vec![(crate::registry::address(&one(1).instances()[0]), amendment)];
    let proposal = Proposal::Metadata(MetadataOperation::Override {
        service: key("s"),
        amendments,
    });
    let Reply::Validated(Some(proposal)) =
        nodes.handle(0, Input::Validate(Box::new(proposal.into())))
    else {
        panic!("a change")
    };
    let (_, changes) = group.propose(*proposal);
    for index in 0..3 {
        nodes.handle(index, Input::Committed(changes.clone()));
    }
}

fn deregister(nodes: &mut Nodes, index: usize, client: &str) {
    nodes.handle(
        index,
        Input::write(client.into(), key("s"), WriteOperation::Deregister),
    );
}

fn shown(nodes: &mut Nodes) -> Vec<usize> {
    nodes.pass(200);
    nodes.counts("s")
}

#[test]
fn a_deregistration_ends_the_override_on_all_nodes() {
    let smaller_batch = WriteOperation::Register(Published::Batch(Default::default()));
    for (index, end) in [
        (0, WriteOperation::Deregister),
        (1, WriteOperation::Deregister),
        (1, smaller_batch),
    ] {
        let (mut nodes, mut group) = disabled();
        nodes.handle(0, Input::write("old".into(), key("s"), end));
        nodes.publish(index, "new", "s", 1);
        assert_eq!(shown(&mut nodes), [1; 3]);
        set(&mut nodes, &mut group, Amended::Unchanged);
        assert_eq!(
            shown(&mut nodes),
            [1; 3],
            "a new weight does not bring the rest back"
        );
    }
}

#[test]
fn an_override_survives_if_the_same_connection_registers_again_within_five_seconds() {
    for pause in [0, 200, 4_900] {
        let (mut nodes, _) = disabled();
        // Each refresh has its own five seconds.
        for _ in 0..2 {
            deregister(&mut nodes, 0, "old");
            nodes.pass(pause);
            nodes.publish(0, "old", "s", 1);
            nodes.pass(1_000);
        }
        nodes.pass(20_000);
        assert_eq!(shown(&mut nodes), [0; 3], "after {pause} ms");
    }
}

const HOXTON: &str = "Nacos-Java-Client:v2.1.0";

fn connect(nodes: &mut Nodes, index: usize, client: &str, agent: &str, host: &str) {
    let attributes = Attributes::new(agent, "").on_host(host);
    nodes.handle(index, Input::Connect(client.into(), attributes));
}

fn register_spring(nodes: &mut Nodes, index: usize, client: &str) {
    let mut content = one(1);
    let label = ("preserved.register.source".into(), "SPRING_CLOUD".into());
    content.instances_mut()[0].metadata = [label].into_iter().collect();
    let registration = WriteOperation::Register(content);
    nodes.handle(index, Input::write(client.into(), key("s"), registration));
}

/// Three nodes. The Spring application `old` of the first has an instance with an override.
fn overridden_spring(agent: &str, enabled: Amended<bool>) -> Nodes {
    let mut nodes = Nodes::start(3);
    connect(&mut nodes, 0, "old", agent, "10.0.0.1");
    register_spring(&mut nodes, 0, "old");
    set(&mut nodes, &mut StandaloneMachine::default(), enabled);
    nodes.pass(1_000);
    nodes
}

fn deregister_and_close(nodes: &mut Nodes) {
    deregister(nodes, 0, "old");
    nodes.handle(0, Input::Disconnect("old".into(), CloseReason::StreamEnded));
}

/// Whether the nodes apply the override, once any grace period is over. They must agree.
fn has_override(nodes: &mut Nodes) -> bool {
    nodes.pass(10_000);
    let applied = Vec::from_iter(nodes.nodes.iter().flatten().map(|node| {
        let (_, view) = node.reader.views().listed(&key("s")).expect("listed");
        view.available().iter().all(|listed| listed.weight > 1.0)
    }));
    assert_eq!(applied, [applied[0]; 3]);
    applied[0]
}

#[test]
fn spring_keeps_its_override_over_a_new_connection_but_a_restart_is_never_disabled() {
    const NATIVE: &str = "Nacos-Java-Client:v2.2.1";
    let (weighted, disabled) = (Amended::Unchanged, Amended::Set(false));

    for (agent, enabled, pause, is_kept) in [
        (HOXTON, weighted, 400, true),
        (HOXTON, weighted, 4_500, true),
        (HOXTON, weighted, 5_500, false),
        (HOXTON, disabled, 400, true),
        (HOXTON, disabled, 1_600, false),
        (NATIVE, weighted, 400, true),
        (NATIVE, disabled, 400, false),
        ("Nacos-Go-Client:v2.3.5", weighted, 400, false),
    ] {
        for index in 0..2 {
            let mut nodes = overridden_spring(agent, enabled);
            deregister_and_close(&mut nodes);
            nodes.pass(pause);
            connect(&mut nodes, index, "new", agent, "10.0.0.1");
            register_spring(&mut nodes, index, "new");

            let case = format!("{agent}, {enabled:?}, after {pause} ms at node {index}");
            assert_eq!(has_override(&mut nodes), is_kept, "{case}");
        }
    }
}

#[test]
fn the_new_connection_of_spring_may_overtake_its_deregistration() {
    for (pause, is_kept) in [(400, true), (1_600, false)] {
        let mut nodes = overridden_spring(HOXTON, Amended::Set(false));
        nodes.lost = |message| matches!(message, Message::Sync { .. });
        deregister_and_close(&mut nodes);
        nodes.pass(pause);
        connect(&mut nodes, 1, "new", HOXTON, "10.0.0.1");
        register_spring(&mut nodes, 1, "new");

        nodes.lost = |_| false;
        assert_eq!(has_override(&mut nodes), is_kept, "after {pause} ms");
    }
}

#[test]
fn a_process_on_another_host_or_with_an_earlier_connection_is_no_refresh() {
    let mut nodes = overridden_spring(HOXTON, Amended::Set(false));
    deregister_and_close(&mut nodes);
    nodes.pass(400);
    connect(&mut nodes, 1, "new", HOXTON, "10.0.0.2");
    register_spring(&mut nodes, 1, "new");
    assert!(!has_override(&mut nodes));

    let mut nodes = overridden_spring(HOXTON, Amended::Set(false));
    connect(&mut nodes, 1, "new", HOXTON, "10.0.0.1");
    nodes.pass(100);
    deregister_and_close(&mut nodes);
    nodes.pass(400);
    register_spring(&mut nodes, 1, "new");
    assert!(!has_override(&mut nodes));
}

#[test]
fn a_rejected_registration_does_not_end_the_grace_period_of_an_override() {
    let (mut nodes, _) = disabled();
    deregister(&mut nodes, 0, "old");

    let now = nodes.now();
    let register = Input::write("closed".into(), key("s"), WriteOperation::Register(one(1)));
    let node = nodes.nodes[0].as_mut().expect("runs");
    node.handle(now, register).expect_err("is not connected");

    nodes.publish(0, "old", "s", 1);
    assert_eq!(shown(&mut nodes), [0; 3]);
}

#[test]
fn an_override_ends_after_five_seconds_if_nobody_registers_again() {
    let (mut nodes, _) = disabled();
    let have_ended = |nodes: &Nodes| {
        let running = nodes.nodes.iter().flatten();
        Vec::from_iter(running.map(|node| !node.ended_overrides().is_empty()))
    };

    deregister(&mut nodes, 0, "old");
    nodes.pass(5_100);
    assert_eq!(have_ended(&nodes), [true, false, false]);

    nodes.publish(0, "old", "s", 1);
    assert_eq!(shown(&mut nodes), [1; 3]);
}

#[test]
fn over_http_an_override_survives_only_for_the_same_source_address() {
    for (source, listed) in [(1, 0), (2, 1)] {
        let (mut nodes, mut group) = (Nodes::start(3), StandaloneMachine::default());
        let request = |nodes: &mut Nodes, source: u8, what| {
            let by = Requester {
                address: [192, 0, 2, source].into(),
                user: None,
            };
            let write = Write {
                client: ClientId::address("10.0.0.1", 1),
                service: key("s"),
                what,
                by: Some(Box::new(by)),
            };
            nodes.handle(0, Input::Write(write));
        };
        request(&mut nodes, 1, WriteOperation::Register(one(1)));
        set(&mut nodes, &mut group, Amended::Set(false));

        request(&mut nodes, 1, WriteOperation::Deregister);
        request(&mut nodes, source, WriteOperation::Register(one(1)));
        assert_eq!(nodes.count(0, "s"), listed, "source {source}");
    }
}

#[test]
fn an_override_that_is_set_after_the_deregistration_does_not_end() {
    let (mut nodes, mut group) = disabled();
    deregister(&mut nodes, 0, "old");
    set(&mut nodes, &mut group, Amended::Set(false));

    nodes.pass(20_000);
    nodes.publish(1, "new", "s", 1);
    assert_eq!(shown(&mut nodes), [0; 3]);
}

#[test]
fn an_override_is_inherited_after_a_reconnect_and_the_death_of_a_node() {
    let (mut nodes, _) = disabled();
    nodes.publish(0, "old", "s", 1);
    nodes.handle(
        0,
        Input::Disconnect("old".into(), CloseReason::TransportBroke),
    );
    nodes.publish(0, "second", "s", 1);
    assert_eq!(shown(&mut nodes), [0; 3]);
    let inherited = |nodes: &mut Nodes| {
        nodes
            .story()
            .moments
            .iter()
            .filter(|it| matches!(it.kind, EventKind::Inherited(_)))
            .count()
    };
    assert_eq!(inherited(&mut nodes), 1);
    nodes.kill(0);
    nodes.publish(1, "third", "s", 1);
    nodes.pass(LEASE + 10_000);
    assert_eq!((shown(&mut nodes), inherited(&mut nodes)), (vec![0; 2], 1));
    deregister(&mut nodes, 1, "third");
    nodes.publish(2, "new", "s", 1);
    assert_eq!(shown(&mut nodes), [1; 2]);
}

#[test]
fn late_news_of_a_deregistration_do_not_end_a_newer_override() {
    let (mut nodes, mut group) = disabled();
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    deregister(&mut nodes, 0, "old");
    set(&mut nodes, &mut group, Amended::Set(false));
    nodes.publish(0, "new", "s", 1);
    nodes.lost = |_| false;
    nodes.pass(10_000);
    assert_eq!(shown(&mut nodes), [0; 3]);
}

#[test]
fn an_old_process_does_not_end_the_override_of_its_successor() {
    let (mut nodes, mut group) = disabled();
    nodes.publish(1, "new", "s", 1);
    set(&mut nodes, &mut group, Amended::Set(false));
    deregister(&mut nodes, 0, "old");
    assert_eq!(shown(&mut nodes), [0; 3]);
}

#[test]
fn the_old_connection_of_a_client_stays_disabled() {
    let (mut nodes, _) = disabled();
    nodes.publish(1, "new", "s", 1);
    deregister(&mut nodes, 1, "new");
    assert_eq!(shown(&mut nodes), [0; 3]);
}

#[test]
fn a_batch_that_repeats_an_overridden_address_costs_no_more_than_its_length() {
    const REPEATS: usize = 1_000;
    let batch = || {
        WriteOperation::Register(Published::Batch(
            vec![one(1).instances()[0].clone(); REPEATS].into(),
        ))
    };
    let (mut nodes, _) = disabled();
    nodes.unchecked = true;
    nodes.publish(0, "new", "s", 1);
    steps::take();
    for client in ["old", "new"] {
        nodes.handle(0, Input::write(client.into(), key("s"), batch()));
    }
    nodes.pass(200);
    deregister(&mut nodes, 0, "old");
    nodes.pass(200);
    let taken = steps::take();
    assert!(taken < 100 * REPEATS as u64, "{taken} steps on three nodes");
}

/// No kind of proposal is newer than the first version yet, so the cluster pretends an even older
/// one.
#[test]
fn a_proposal_is_rejected_until_the_cluster_has_its_version() {
    let (mut nodes, _) = disabled();
    let mut validate = |version| {
        let raised = CommittedChange::Put(CommittedValue::ClusterVersion(ClusterVersion(version)));
        nodes.handle(0, Input::Committed(vec![raised]));
        let protect = MetadataOperation::Protect {
            service: key("s"),
            threshold: Some(0.5),
        };
        let now = nodes.now();
        nodes.nodes[0].as_mut().expect("runs").handle(
            now,
            Input::Validate(Box::new(Proposal::Metadata(protect).into())),
        )
    };
    let rejected = validate(0).expect_err("too early").to_string();
    assert!(
        rejected.contains("needs cluster version 1, and the cluster has version 0"),
        "{rejected}"
    );
    assert!(validate(1).is_ok());
}
