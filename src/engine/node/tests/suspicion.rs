//! Suspicions in a cluster: how they spread, and how they end.

use roster_model::CloseReason;

use super::{
    nodes::{LEASE, Nodes, key},
    *,
};

const NOBODY: [u16; 0] = [];

/// Three nodes. Node 0 has the provider `a` of port 1, node 1 has `b`, and node 2 has `c`.
fn three_providers() -> Nodes {
    let mut nodes = Nodes::start(3);
    for (index, client) in ["a", "b", "c"].into_iter().enumerate() {
        nodes.publish(index, client, "s", index as u16 + 1);
    }
    nodes.pass(100);
    nodes
}

/// The unhealthy ports a second later. All running nodes must agree on them.
#[track_caller]
fn unhealthy(nodes: &mut Nodes) -> Vec<u16> {
    nodes.pass(1_000);
    let mut lists = Vec::new();
    for node in nodes.nodes.iter().flatten() {
        let views = node.reader().views();
        let view = views.find(&key("s")).expect("published").view();
        let unhealthy = view.visible().filter(|(_, instance)| !instance.healthy);
        let ports: Vec<u16> = unhealthy.map(|(_, instance)| instance.port).collect();
        lists.push((ports, views.state()));
    }
    lists.dedup();
    assert_eq!(lists.len(), 1, "{lists:?}");
    lists.remove(0).0
}

#[test]
fn nodes_that_suspect_during_a_partition_converge_on_the_oldest_suspicion() {
    let mut nodes = three_providers();
    nodes.cut(0, 1);
    nodes.cut(0, 2);
    nodes.handle(1, Input::Suspect("b".into()));
    nodes.pass(1_000);
    nodes.handle(0, Input::Suspect("a".into()));
    nodes.pass(100);
    nodes.mend();
    nodes.pass(6_000);
    assert_eq!(unhealthy(&mut nodes), [2]);

    nodes.handle(1, Input::ClearSuspicion("b".into()));
    assert_eq!(unhealthy(&mut nodes), [1]);
    nodes.handle(0, Input::ClearSuspicion("a".into()));
    assert_eq!(unhealthy(&mut nodes), NOBODY);
}

#[test]
fn a_suspicion_lasts_through_the_lease_and_does_not_change_it() {
    let mut nodes = three_providers();
    nodes.handle(0, Input::Suspect("a".into()));
    nodes.pass(100);
    nodes.handle(0, Input::Disconnect("a".into(), CloseReason::Silent));
    nodes.handle(0, Input::ClearSuspicion("a".into()));
    nodes.pass(LEASE - 2_000);
    assert_eq!(unhealthy(&mut nodes), [1]);

    nodes.pass(2_000);
    assert_eq!([0, 1, 2].map(|index| nodes.count(index, "s")), [2; 3]);
}

#[test]
fn the_death_of_a_node_changes_no_health_and_a_new_connection_ends_a_suspicion() {
    let mut nodes = three_providers();
    nodes.publish(0, "d", "s", 4);
    nodes.handle(0, Input::Suspect("a".into()));
    nodes.pass(100);
    nodes.kill(0);
    nodes.pass(5_000);
    assert_eq!(unhealthy(&mut nodes), [1]);

    nodes.run(0);
    nodes.pass(5_000);
    assert_eq!(unhealthy(&mut nodes), [1]);
    nodes.publish(1, "a-again", "s", 1);
    assert_eq!(unhealthy(&mut nodes), NOBODY);
}

#[test]
fn a_verdict_reaches_more_publications_than_one_batch_has() {
    let mut nodes = three_providers();
    nodes.unchecked = true;
    let services = Vec::from_iter((0..limits::SILENT_PER_POLL).map(|number| number.to_string()));
    for service in &services {
        nodes.publish(0, "a", service, 1);
    }
    nodes.handle(0, Input::Suspect("a".into()));
    assert_eq!(unhealthy(&mut nodes), [1]);

    let publications = nodes
        .owned(0)
        .into_iter()
        .filter_map(|state| state.publication);
    let suspected = publications.filter(|publication| publication.suspected_at.is_some());
    assert_eq!(
        suspected.count(),
        services.len() + 1,
        "the journal has them too"
    );
}
