//! Another process takes a port that a node has closed while it could not serve.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use roster_model::GRPC_OFFSET;
use roster_process::free_ports;
use rustix::process::Signal;

use crate::support::{
    Cluster, DEADLINE, NodeProcess, eventually, first_finding, roster, run_cluster, run_command,
    until,
};

/// Restarts the last node while the others are frozen, so that it closes its ports. Returns what
/// `take` has bound meanwhile.
async fn take_closed_port<S>(cluster: &mut Cluster, take: impl Fn() -> Option<S>) -> S {
    cluster.nodes[2].stop().await;
    let signal_others = |cluster: &Cluster, signal| {
        for node in &cluster.nodes[..2] {
            node.signal(signal);
        }
    };

    signal_others(cluster, Signal::STOP);
    cluster.nodes[2].start_again();
    until("the node has started", DEADLINE, async || {
        cluster.nodes[2].cluster().await
    })
    .await;
    let socket = until("the node closes the port", DEADLINE, async || take()).await;
    signal_others(cluster, Signal::CONT);
    socket
}

fn ok_to_stop(node: &NodeProcess) -> Result<String, String> {
    run_cluster(&["ok-to-stop", "--timeout", "0s", "--server", &node.address])
}

/// Checks that each tool shows that the last node does not have `port`.
async fn check_reports(cluster: &Cluster, port: u16) {
    let (other, blocked) = (&cluster.nodes[0], &cluster.nodes[2]);

    eventually("status names the state and the port", async || {
        let printed = run_command(roster().args(["status", "--server", &other.address]));
        let (Ok(status) | Err(status)) = printed;
        status.contains("port-blocked")
            && status.contains(&format!("{} cannot open port {port}", blocked.address))
    })
    .await;

    eventually("the readiness probe fails, and says why", async || {
        let (status, body) = blocked.http("GET", "/v3/console/health/readiness").await;
        status == 500 && body.contains("port-blocked")
    })
    .await;

    let finding = first_finding(other, "port-blocked").await;
    assert!(finding.contains(&format!("port {port}")), "{finding}");
    assert!(finding.contains("in use"), "{finding}");

    let refusal = ok_to_stop(blocked).expect_err("it would not start");
    assert!(refusal.contains(&format!("port {port}")), "{refusal}");
    eventually("no other voter may stop", async || {
        ok_to_stop(other).is_err_and(|refusal| refusal.contains("is port-blocked"))
    })
    .await;
}

async fn wait_for_recovery(cluster: &Cluster) {
    cluster.wait_until_whole().await;
    eventually("the node may stop", async || {
        ok_to_stop(&cluster.nodes[2]).is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_unready_until_its_grpc_port_is_free() {
    let mut cluster = Cluster::start().await;
    let port = cluster.nodes[2].launch.port + GRPC_OFFSET;
    let take = || TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();

    let listener = take_closed_port(&mut cluster, take).await;
    check_reports(&cluster, port).await;

    drop(listener);
    wait_for_recovery(&cluster).await;
    let client = cluster.nodes[2].connect("Nacos-Java-Client:v2.5.1").await;
    client.register("orders", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_unready_until_its_dns_port_is_free() {
    let mut cluster = Cluster::start().await;
    let port = free_ports(1).expect("a free port")[0];
    let settings = ["--dns-port".to_owned(), port.to_string()];
    cluster.nodes[2].launch.more.extend(settings);
    let take = || UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok();

    let socket = take_closed_port(&mut cluster, take).await;
    check_reports(&cluster, port).await;

    drop(socket);
    wait_for_recovery(&cluster).await;
    assert!(take().is_none(), "the node has the port again");
}
