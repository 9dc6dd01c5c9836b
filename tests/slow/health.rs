//! All views of a cluster show the same health, and `ok-to-stop` protects the quorum.

use roster_chaos::shim::{self, ShimFault};
use serde_json::Value;

use crate::support::{
    Cluster, Node, NodeProcess, eventually, first_finding, has_config, leader, metric, publish,
    publish_with_retries, roster, run_cluster, run_command,
};

async fn wait_for_verdict(node: &Node, verdict: &str) {
    eventually(&format!("{} says {verdict}", node.address), async || {
        node.cluster()
            .await
            .is_some_and(|cluster| cluster["health"]["verdict"] == verdict)
    })
    .await;
}

/// Waits until `observer` gives `node` this state.
pub async fn wait_for_state(observer: &NodeProcess, node: &NodeProcess, state: &str) {
    // Behind the proxy of a linked cluster, a node advertises another address than its own.
    let mut arguments = node.launch.more.iter();
    let advertised = arguments
        .find(|flag| *flag == "--advertise")
        .and(arguments.next());
    let address = advertised.unwrap_or(&node.address);

    eventually(&format!("{address} is {state}"), async || {
        let cluster = observer.cluster().await.unwrap_or_default();
        let mut nodes = cluster["health"]["nodes"].as_array().into_iter().flatten();
        nodes.any(|shown| shown["address"] == *address && shown["state"] == state)
    })
    .await;
}

fn status(node: &Node) -> Result<String, String> {
    run_command(roster().args(["status", "--server", &node.address]))
}

/// Waits until `roster status` succeeds and begins with `start`.
async fn wait_for_status(node: &Node, start: &str) {
    eventually(start, async || {
        status(node).is_ok_and(|printed| printed.starts_with(start))
    })
    .await;
}

fn ok_to_stop(asked: &Node, address: &str, timeout: &str) -> Result<String, String> {
    run_cluster(&[
        "ok-to-stop",
        address,
        "--timeout",
        timeout,
        "--server",
        &asked.address,
    ])
}

async fn listed_servers(node: &Node) -> usize {
    node.ok("GET", "/serverlist").await.lines().count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_followers_says_first_and_everywhere_that_it_is_read_only() {
    let mut cluster = Cluster::start().await;
    let index = leader(&cluster.nodes).await;
    cluster.nodes.swap(0, index);
    let [survivor, second, third] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    wait_for_status(survivor, "healthy: can tolerate 1 node failure\n").await;
    ok_to_stop(survivor, &third.address, "30s").expect("all are healthy");
    let rejection = ok_to_stop(survivor, "127.0.0.1:1", "1h").expect_err("does not wait");
    assert!(rejection.contains("not a member"), "{rejection}");

    // The command must not rely on the failure detector, which needs seconds.
    third.kill();
    ok_to_stop(survivor, &second.address, "0s").expect_err("would end the quorum");
    wait_for_state(survivor, third, "down").await;
    wait_for_status(survivor, "degraded: can tolerate 0 node failures\n").await;

    second.kill();
    wait_for_verdict(survivor, "no-quorum").await;
    let printed = status(survivor).expect_err("is read-only");
    assert!(
        printed.starts_with("read-only: no quorum\n") && printed.contains("leader none"),
        "{printed}"
    );
    assert!(printed.contains("former leader"), "{printed}");
    let page = survivor.ok("GET", "/console/cluster").await;
    assert!(page.contains("Former leader"));
    let printed = run_command(roster().args(["doctor", "--server", &survivor.address]))
        .expect_err("is read-only");
    assert!(printed.starts_with("read-only: no quorum\n"), "{printed}");

    for path in ["/console/", "/console/cluster", "/console/configs"] {
        let page = survivor.ok("GET", path).await;
        let (top, rest) = page.split_once("<h1>").expect("a heading");
        assert!(top.contains("Read-only: no quorum"), "{path}");
        assert!(
            !rest.contains("node good") && !rest.contains("medal"),
            "{path}"
        );
    }
    let metrics = survivor.metrics().await;
    assert_eq!(metric(&metrics, "roster_cluster_health", "no-quorum"), 1.0);
    assert_eq!(metric(&metrics, "roster_node_health", "cut-off"), 1.0);
    assert_eq!(metric(&metrics, "roster_raft_problem", "no-quorum"), 1.0);
    let nacos = survivor
        .try_get("/nacos/v2/core/cluster/node/self")
        .await
        .expect("answers");
    let groups = &nacos["data"]["extendInfo"]["raftMetaData"]["metaDataMap"];
    assert_eq!(
        groups["naming_persistent_service"].get("leader"),
        Some(&Value::Null)
    );

    // The survivor stays in service.
    assert_eq!(nacos["data"]["state"], "UP");
    assert!(survivor.is_ready().await);
    survivor.ok("GET", "/v3/console/health/liveness").await;
    assert_eq!(listed_servers(survivor).await, 3);

    second.start_again();
    third.start_again();
    ok_to_stop(survivor, &survivor.address, "60s").expect("waits for the others");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_between_the_ends_of_a_broken_link_knows_that_it_must_not_stop() {
    use roster_harness::proxy::LinkCondition;

    let (cluster, links) = Cluster::start_linked().await;
    let index = leader(&cluster.nodes).await;
    let middle = &cluster.nodes[index];
    wait_for_verdict(middle, "healthy").await;

    let (left, right) = ((index + 1) % 3, (index + 2) % 3);
    let cut = LinkCondition {
        cut: true,
        ..LinkCondition::default()
    };
    links.set(&[(left, right), (right, left)], cut);
    for node in &cluster.nodes {
        eventually("the broken link is named", async || {
            status(node).is_ok_and(|printed| {
                printed.starts_with("degraded: can tolerate 0")
                    && printed.contains("does not reach")
            })
        })
        .await;
        assert!(node.is_ready().await);
    }
    run_cluster(&["ok-to-stop", "--timeout", "0s", "--server", &middle.address])
        .expect_err("connects the others");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn bad_disks_are_shown_and_halt_a_rollout_but_never_take_all_nodes_out_of_service() {
    let dir = tempfile::tempdir().expect("a directory");
    let library = shim::install(dir.path()).expect("a library");
    let mut cluster = Cluster::launch_with(&[&[], &[], &[]], Some(&library));
    let [first, second, bad] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    wait_for_verdict(first, "healthy").await;

    for (fault, state, finding) in [
        (ShimFault::Hang, "store-stalled", "store-stalled"),
        (ShimFault::Full, "store-failed", "no-group"),
    ] {
        bad.start_fault(fault);
        publish_with_retries(first, "app", state).await;

        wait_for_state(first, bad, state).await;
        first_finding(first, finding).await;
        let metrics = bad.metrics().await;
        assert_eq!(metric(&metrics, "roster_node_health", state), 1.0);

        let (Ok(printed) | Err(printed)) = status(first);
        let has_no_vote = printed.lines().any(|line| {
            let cells: Vec<_> = line.split_whitespace().collect();
            matches!(cells[..], [_, address, .., "no", _, _, _] if address == bad.address)
        });
        assert!(has_no_vote, "{printed}");

        run_cluster(&["rebalance", "--server", &first.address]).expect_err("moves no client there");
        ok_to_stop(first, &second.address, "0s").expect_err("would end the quorum");
        assert!(bad.is_ready().await);
    }

    // After a restart with a full disk the node is not ready, so a rollout halts there.
    ok_to_stop(first, &bad.address, "30s").expect("has no vote to lose");
    bad.kill();
    bad.start_again();

    has_config(bad, "app", "store-failed").await;
    eventually("it has loaded, and is not ready", async || {
        let cluster = bad.cluster().await.unwrap_or_default();
        cluster["localNode"]["phase"] == "serving" && !bad.is_ready().await
    })
    .await;
    eventually("it is not listed", async || {
        listed_servers(first).await == 2
    })
    .await;

    // With three full disks there is no quorum left to protect, so all nodes serve.
    for node in &cluster.nodes[..2] {
        node.start_fault(ShimFault::Full);
    }
    publish(&cluster.nodes[0], "app", "never").await;

    for node in &cluster.nodes {
        wait_for_verdict(node, "no-quorum").await;
        node.wait_until_ready().await;
        eventually("all are listed", async || listed_servers(node).await == 3).await;
    }

    // Repair the disks as the guide says.
    for node in &cluster.nodes {
        wait_for_state(node, node, "store-failed").await;
    }

    for node in &mut cluster.nodes {
        node.start_fault(ShimFault::Nothing);
        ok_to_stop(node, &node.address, "30s").expect("has no vote to lose");
        node.kill();
        node.start_again();
        node.wait_until_ready().await;
    }
    wait_for_verdict(&cluster.nodes[0], "healthy").await;
}
