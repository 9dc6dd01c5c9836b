//! A Nacos cluster of which one member is cut off from its peers but still answers, and load
//! balancers in front of it.

use std::collections::BTreeSet;

use roster_process::free_ports;
use serde_json::json;

use super::{
    Operator, Sides,
    nacos::ScriptedNacos,
    rehearsal::{balance, link},
    with_both_versions,
};
use crate::support::{Cluster, DEADLINE, FakeSdk, LONG_WRITE_TIMEOUT, eventually, until};

const AGENT: &str = "Nacos-Java-Client:v2.5.1";

/// Makes Nacos a cluster of three, and returns their main ports.
async fn three_members(nacos: &mut ScriptedNacos) -> [u16; 3] {
    [
        nacos.port,
        nacos.add_member().await,
        nacos.add_member().await,
    ]
}

fn free_port() -> u16 {
    free_ports(1).expect("a free port")[0]
}

/// The members at which `orders` is exported.
fn export_members(nacos: &ScriptedNacos) -> BTreeSet<u16> {
    nacos.state().publishers("orders").into_values().collect()
}

/// Starts a migration that exports one instance of `orders`. Returns the provider, and the member
/// that has got the export.
async fn start_export(sides: &Sides, cli: &Operator) -> (FakeSdk, u16) {
    let provider = sides.node.connect(AGENT).await;
    provider.register("orders", 1).await;
    cli.ok("migrate start URL", &["exported: 1"]).await;
    (
        provider,
        export_members(&sides.nacos).pop_first().expect("an export"),
    )
}

/// Waits until the callers at all members except `cut_off` get these instances.
async fn peers_list(nacos: &ScriptedNacos, cut_off: u16, service: &str, ports: &[u16]) {
    let mut peers = nacos.state().members.clone();
    peers.remove(&cut_off);
    for peer in peers.into_keys() {
        until("the peers have the export", 3 * DEADLINE, async || {
            nacos
                .state()
                .ports_at(peer, service)
                .iter()
                .eq(ports)
                .then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn two_exporters_keep_to_different_members_behind_a_balancer() {
    let mut nacos = ScriptedNacos::start("2.5.1").await;
    three_members(&mut nacos).await;
    let cluster = Cluster::start_with(LONG_WRITE_TIMEOUT).await;
    // This balancer gives all connections to one member.
    let port = free_port();
    let _balancer = link(port, nacos.port).await;
    let provider = cluster.nodes[0].connect(AGENT).await;
    provider.register("orders", 1).await;

    Operator::new(&cluster.nodes[0], port)
        .ok("migrate start URL", &[])
        .await;
    eventually("two members have an exporter", async || {
        export_members(&nacos).len() == 2
    })
    .await;

    let cut_off = export_members(&nacos).pop_first().expect("an export");
    nacos.state().cut_off(cut_off).replicas.clear();
    eventually("both peers have an exporter", async || {
        export_members(&nacos)
            .iter()
            .filter(|member| **member != cut_off)
            .count()
            == 2
    })
    .await;
}

#[tokio::test]
async fn both_directions_leave_a_member_that_is_cut_off() {
    with_both_versions(&[], async |sides| {
        three_members(&mut sides.nacos).await;
        let Sides { nacos, cli, .. } = &*sides;
        let (provider, member) = start_export(sides, cli).await;

        nacos.state().cut_off(member);
        provider.register("bills", 2).await;
        nacos.change(|state| state.register("stock", json!({"port": 3})));
        peers_list(nacos, member, "bills", &[2]).await;
        sides.roster_lists("stock", &[3]).await;

        // The callers at the member that is cut off keep what they had.
        cli.status_says("frozen in Nacos").await;
        assert_eq!(nacos.state().ports_at(member, "orders"), [1].into());

        nacos.state().partition = None;
        cli.until("migrate status --json", r#""freezeEndsAt":null"#)
            .await;
        drop(provider);
        sides.nacos_lists("orders", &[]).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "slow: the balancer decides how many attempts it takes"]
async fn an_export_leaves_a_member_that_only_a_balancer_reaches() {
    with_both_versions(&[], async |sides| {
        let members = three_members(&mut sides.nacos).await;
        sides.nacos.state().is_behind_nat = true;
        let port = free_port();
        let _balancer = balance(port, &members).await;
        let (_provider, member) = start_export(sides, &Operator::new(&sides.node, port)).await;

        // The peers still list the instance, so reading it back shows nothing.
        sides.nacos.state().cut_off(member);
        until("the export moves", 3 * DEADLINE, async || {
            export_members(&sides.nacos)
                .into_iter()
                .find(|other| *other != member)
        })
        .await;
    })
    .await;
}

#[tokio::test]
#[ignore = "slow: waits for the timeout of the replication"]
async fn exports_that_do_not_arrive_are_reported_and_move() {
    with_both_versions(&[], async |sides| {
        three_members(&mut sides.nacos).await;
        let Sides { nacos, cli, .. } = &*sides;
        let (provider, member) = start_export(sides, cli).await;

        // All members claim to be up, and for now none takes a new connection.
        nacos.wait_for("self", 9).await;
        nacos
            .state()
            .fail("ServerCheckRequest", usize::MAX, (300, "busy"));
        nacos.state().cut_off(member).is_noticed = false;
        provider.register("bills", 2).await;
        nacos.wait_for("self", 15).await;
        cli.status_says("is missing instances that Roster has registered")
            .await;
        cli.ok("migrate status", &["exported: not confirmed"]).await;
        assert_ne!(cli.status().await["state"], "following");
        cli.until("doctor", "is missing instances").await;

        nacos.state().fail("ServerCheckRequest", 0, (300, "busy"));
        peers_list(nacos, member, "bills", &[2]).await;
        cli.status_says("exported: 2 instances, by 1 nodes").await;
    })
    .await;
}

#[tokio::test]
async fn the_import_leaves_a_member_whose_storage_hangs() {
    with_both_versions(&[], async |sides| {
        let [_, second, third] = three_members(&mut sides.nacos).await;
        let Sides { nacos, cli, .. } = &*sides;
        nacos.change(|state| state.register("orders", json!({"port": 1})));
        let start = format!("migrate start URL 127.0.0.1:{second} 127.0.0.1:{third}");
        cli.ok(&start, &["imported: 1"]).await;

        nacos.change(|state| {
            let member = state.member_of_subscriber().expect("the import");
            let partition = state.cut_off(member);
            partition.is_noticed = false;
            partition.storage_hangs = true;
            state.register("orders", json!({"port": 2}));
        });
        sides.roster_lists("orders", &[1, 2]).await;
    })
    .await;
}

#[tokio::test]
async fn slow_replication_and_the_loss_of_peers_move_nothing() {
    with_both_versions(&[], async |sides| {
        let members = three_members(&mut sides.nacos).await;
        let Sides {
            nacos, node, cli, ..
        } = &*sides;
        let (provider, member) = start_export(sides, cli).await;
        let connections = nacos.state().publishers("orders");

        // A new instance is late for four checks of the three members.
        nacos.state().cut_off(member).is_noticed = false;
        provider.register("bills", 2).await;
        nacos.wait_for("self", 12).await;
        nacos.state().partition = None;
        nacos.wait_for("self", 6).await;
        cli.ok("migrate status", &["nacos: following", "differences: 0"])
            .await;

        // The last member alive has no majority either.
        for peer in members.into_iter().filter(|peer| *peer != member) {
            nacos.state().end_member(peer);
        }
        cli.status_says("does not reach a majority").await;
        nacos.wait_for("self", 6).await;
        assert_eq!(nacos.state().publishers("orders"), connections);
        assert!(!node.log().contains("cannot follow an origin"));
    })
    .await;
}

#[tokio::test]
async fn another_nacos_at_an_announced_address_is_not_used() {
    with_both_versions(&[], async |sides| {
        let version = sides.nacos.state().version;
        let mut other = ScriptedNacos::start(version).await;
        // Both directions prefer the address that sorts first.
        if sides.nacos.port.to_string() < other.port.to_string() {
            std::mem::swap(&mut sides.nacos, &mut other);
        }
        let Sides { nacos, node, .. } = &*sides;
        nacos.state().members.insert(other.port, true);
        nacos.change(|state| state.register("stock", json!({"port": 2})));
        other.change(|state| state.register("stock", json!({"port": 3})));

        let _export = start_export(sides, &Operator::new(node, nacos.port)).await;
        sides.roster_lists("stock", &[2]).await;
        assert!(export_members(&other).is_empty());
    })
    .await;
}

#[tokio::test]
async fn a_single_server_is_not_checked_for_peers() {
    with_both_versions(&[], async |sides| {
        let Sides { nacos, cli, .. } = &*sides;
        let _export = start_export(sides, cli).await;

        let first = nacos.state().requests.len();
        nacos.wait_for("HealthCheckRequest", 10).await;
        let requests = nacos.state().requests[first..].join(" ");
        assert!(!requests.contains("/core/cluster"), "{requests}");
        cli.ok("migrate status", &["nacos: following", "differences: 0"])
            .await;
    })
    .await;
}

#[tokio::test]
async fn the_real_addresses_replace_a_balancer_that_leads_to_roster() {
    with_both_versions(&[], async |sides| {
        let [_, second, third] = three_members(&mut sides.nacos).await;
        let Sides {
            nacos, node, cli, ..
        } = &*sides;
        nacos.state().is_behind_nat = true;
        let port = free_port();
        let mut balancer = link(port, nacos.port).await;
        let _export = start_export(sides, &Operator::new(node, port)).await;

        balancer.shutdown().await;
        let _balancer = link(port, node.launch.port).await;
        sides.nacos_lists("orders", &[]).await;
        cli.status_says("leads to this cluster itself").await;
        assert!(cli.status().await["freezeEndsAt"].is_null());
        cli.status_says("exported: not confirmed").await;

        let start = format!("migrate start URL 127.0.0.1:{second} 127.0.0.1:{third}");
        cli.ok(&start, &["nacos: following", "exported: 1"]).await;
        sides.nacos_lists("orders", &[1]).await;
    })
    .await;
}

#[tokio::test]
async fn a_working_balancer_is_replaced_only_by_its_own_members() {
    with_both_versions(
        &[],
        async |Sides {
                   nacos, node, cli, ..
               }| {
            let port = free_port();
            let _balancer = link(port, nacos.port).await;
            Operator::new(node, port).ok("migrate start URL", &[]).await;

            let other = ScriptedNacos::start("2.5.1").await;
            Operator::new(node, other.port)
                .rejected("migrate start URL", "finish or abort it")
                .await;
            cli.ok("migrate start URL", &["nacos: following"]).await;
        },
    )
    .await;
}

#[tokio::test]
async fn a_start_with_new_addresses_waits_for_the_export_to_them() {
    with_both_versions(&[], async |sides| {
        let batches = || {
            let requests = &sides.nacos.state().requests;
            let batches = requests
                .iter()
                .filter(|kind| *kind == "BatchInstanceRequest");
            batches.count()
        };
        let port = free_port();
        let _balancer = link(port, sides.nacos.port).await;
        let _export = start_export(sides, &Operator::new(&sides.node, port)).await;
        let through_balancer = batches();

        sides
            .cli
            .ok("migrate start URL", &["nacos: following"])
            .await;
        assert!(batches() > through_balancer);
    })
    .await;
}
