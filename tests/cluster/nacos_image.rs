//! A node with the environment variables of the container images of Nacos and r-nacos.

use std::{fs, path::Path};

use roster_process::{NodeLauncher, free_ports};

use crate::support::{DEADLINE, roster, until};

const CLUSTER: (&str, &str) = ("MODE", "cluster");
const SERVERS: (&str, &str) = ("NACOS_SERVERS", "nacos1:8848 nacos2:8848 nacos3:8848");
/// With this, a node of r-nacos 0.8.8 joins a cluster.
const JOIN: (&str, &str) = ("RNACOS_RAFT_JOIN_ADDR", "nacos1:9848");

/// Runs a node until it is ready, or has ended with an error. Returns its log.
async fn run(data: &Path, port: u16, variables: &[(&str, &str)]) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut launcher = NodeLauncher::new(roster(), port, data)
        .log_to(file.path())
        .expect("a file");
    launcher.command.envs(variables.iter().copied());
    let mut child = launcher.start().expect("starts");

    until("the node is ready or has failed", DEADLINE, async || {
        let status = child.0.try_wait().expect("a process");
        let log = fs::read_to_string(file.path()).expect("a log");
        if status.is_some_and(|status| !status.success()) {
            return Some(Err(log));
        }
        log.contains("is ready: ").then_some(Ok(log))
    })
    .await
}

#[tokio::test]
async fn an_empty_node_refuses_to_become_a_separate_registry() {
    let data = tempfile::tempdir().expect("a directory");
    // The directory stays the same, because a container is restarted after each failure.
    for variables in [
        &[CLUSTER, SERVERS][..],
        &[CLUSTER],
        &[SERVERS],
        &[("NACOS_REPLICAS", "3")],
        &[JOIN],
        &[JOIN, ("MODE", "standalone")],
    ] {
        let log = run(data.path(), 0, variables).await.expect_err("rejected");
        assert!(
            log.contains(variables[0].0) && log.contains("ROSTER_PEERS"),
            "{log}"
        );
    }
}

#[tokio::test]
async fn a_node_that_is_single_or_has_data_or_peers_only_warns() {
    let data = tempfile::tempdir().expect("a directory");
    let variables = [
        ("MODE", "standalone"),
        SERVERS,
        ("NACOS_AUTH_TOKEN", "mellon"),
        ("NACOS_SERVICE_HOST", "127.0.0.1"),
        (JOIN.0, ""),
        ("RNACOS_RAFT_NODE_ID", "1"),
        ("RNACOS_SERVICE_HOST", "127.0.0.1"),
    ];
    let log = run(data.path(), 0, &variables).await.expect("ready");
    assert!(log.contains("ignoring NACOS_AUTH_TOKEN"), "{log}");
    assert!(log.contains("ignoring RNACOS_RAFT_NODE_ID"), "{log}");
    assert!(
        !log.contains("mellon") && !log.contains("SERVICE_HOST"),
        "{log}"
    );

    let log = run(data.path(), 0, &[CLUSTER]).await.expect("ready");
    assert!(log.contains("MODE=cluster forms no cluster"), "{log}");

    let empty = tempfile::tempdir().expect("a directory");
    let port = free_ports(1).expect("a free port")[0];
    let peers = format!("127.0.0.1:{port}");
    let variables = [CLUSTER, SERVERS, JOIN, ("ROSTER_PEERS", peers.as_str())];
    run(empty.path(), port, &variables).await.expect("ready");
}
