//! Administrative requests see what other nodes have acknowledged, and work without a quorum.

use std::time::Duration;

use roster_harness::proxy::LinkCondition;
use rustix::process::Signal;

use crate::support::{Cluster, LONG_WRITE_TIMEOUT, eventually, leader};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_node_catches_up_before_it_rejects_or_lists() {
    let (cluster, links) = Cluster::start_linked_with(LONG_WRITE_TIMEOUT).await;
    let first = leader(&cluster.nodes).await;
    let second = (first + 1) % 3;
    let slow = LinkCondition {
        delay: Duration::from_millis(100),
        ..LinkCondition::default()
    };
    links.set(&[(first, second)], slow);

    let change = "/nacos/v1/ns/cluster?serviceName=NAME&clusterName=c&checkPort=80&\
                  useInstancePort4Check=true&healthChecker=%7B%22type%22:%22NONE%22%7D";
    let requests = [
        ("PUT", change, "ok"),
        ("GET", "/nacos/v1/ns/service?serviceName=NAME", "NAME"),
        (
            "GET",
            "/nacos/v1/ns/service/list?pageNo=1&pageSize=9",
            "NAME",
        ),
        (
            "GET",
            "/nacos/v3/admin/ns/service/list?pageNo=1&pageSize=9",
            "NAME",
        ),
        ("GET", "/roster/v1/services", "NAME"),
    ];
    for (round, (method, target, expected)) in requests.into_iter().enumerate() {
        let name = format!("orders-{round}");
        let create = format!("/nacos/v1/ns/service?serviceName={name}");
        cluster.nodes[first].ok("POST", &create).await;

        let target = target.replace("NAME", &name);
        let body = cluster.nodes[second].ok(method, &target).await;
        assert!(
            body.contains(&expected.replace("NAME", &name)),
            "{target}: {body}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_one_request_waits_and_none_of_an_sdk() {
    const GAVE_UP: &str = "cannot catch up; requests get";
    // An attempt that waited for this deadline would outlast the client.
    let settings = ["--log", "info,roster_api=debug", "--write-timeout", "20s"];
    let cluster = Cluster::start_with(&settings).await;
    let (node, others) = cluster.nodes.split_first().expect("three nodes");
    let service = "/nacos/v1/ns/service?serviceName=orders";
    node.ok("POST", service).await;

    // A very slow machine may pause this test until the node knows that it has no leader.
    eventually("a request has waited in vain", async || {
        cluster.wait_until_whole().await;
        let before = node.log().matches(GAVE_UP).count();
        for other in others {
            other.signal(Signal::STOP);
        }

        node.ok("GET", "/nacos/v1/ns/instance/list?serviceName=orders")
            .await;
        assert_eq!(node.log().matches(GAVE_UP).count(), before);
        for target in [service, "/roster/v1/services", "/console/namespaces"] {
            node.ok("GET", target).await;
        }

        for other in others {
            other.signal(Signal::CONT);
        }
        node.log().matches(GAVE_UP).count() == before + 1
    })
    .await;

    eventually("requests wait again", async || {
        node.log().contains("requests wait for the leader again")
    })
    .await;
}
