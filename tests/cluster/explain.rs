//! Incidents: a provider is killed, an instance sends no heartbeats, and a node is cut off. Each
//! node that is alive names the cause.

use roster_harness::proxy::LinkCondition;
use roster_model::GRPC_OFFSET;
use serde_json::Value;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use crate::support::{
    Cluster, DEADLINE, Node, Ports, RawClient, TIMEOUT_FACTOR, all_show, call, until,
};

/// An SDK with a short lease.
const JAVA: &str = "Nacos-Java-Client:v2.5.1";

/// Registers an instance through a relay. When its task is aborted, the socket closes without a
/// word, as if the client was killed.
pub async fn provider(node: &Node, service: &str) -> (RawClient, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let mut to_node = TcpStream::connect(("127.0.0.1", node.launch.port + GRPC_OFFSET))
        .await
        .expect("connects");
    let relay = tokio::spawn(async move {
        let (mut to_client, _) = listener.accept().await.expect("a client");
        let _ = copy_bidirectional(&mut to_client, &mut to_node).await;
    });
    let client = RawClient::connect(port - GRPC_OFFSET, JAVA)
        .await
        .expect("connects");
    client.register(service, 80).await;
    (client, relay)
}

/// The story of a service. A node refuses to tell it while it joins the Raft group.
async fn explain(node: &Node, service: &str) -> Value {
    let target = format!("/roster/v1/explain?service={service}");
    until("the node explains", DEADLINE, async || {
        node.get(&target).await
    })
    .await
}

/// Waits until these nodes all say that the instance of a service is missing because of this, also
/// in a sentence.
async fn all_blame(nodes: &[&Node], service: &str, cause: &str, words: &str) {
    all_show(nodes, service, &Ports::new(), DEADLINE * TIMEOUT_FACTOR).await;
    for node in nodes {
        let mut last = Value::Null;
        let blames = async || {
            last = explain(node, service).await;
            let end = last["events"]
                .as_array()?
                .iter()
                .rfind(|event| event["event"] == "ended")?;
            let answer = last["answer"][0].as_str()?;
            let is_told = answer.contains("is missing since") && answer.contains(words);
            (end["cause"] == cause && is_told).then_some(())
        };
        let what = format!("{} blames {cause} for the end of {service}", node.address);
        until(&what, DEADLINE, blames).await;
        eprintln!("{}: {}", node.address, last["answer"][0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_names_the_cause_of_an_incident() {
    let (mut cluster, links) = Cluster::start_linked().await;
    let (_client, relay) = provider(&cluster.nodes[0], "killed").await;
    all_show(&cluster.all(), "killed", &Ports::from([80]), DEADLINE).await;
    let labels = r#"{"preserved.heart.beat.interval":"500","preserved.heart.beat.timeout":"1000","preserved.ip.delete.timeout":"5000"}"#;
    let silent = form_urlencoded::Serializer::new(String::new())
        .extend_pairs([
            ("serviceName", "silent"),
            ("ip", "10.0.0.7"),
            ("port", "80"),
            ("metadata", labels),
        ])
        .finish();
    let registered = call(
        &cluster.nodes[1].address,
        "POST",
        &format!("/nacos/v1/ns/instance?{silent}"),
        "",
    )
    .await;
    assert_eq!(registered.expect("answered"), (200, "ok".to_owned()));
    let orphan = cluster.nodes[2].connect(JAVA).await;
    orphan.register("orphaned", 80).await;
    all_show(&cluster.all(), "orphaned", &Ports::from([80]), DEADLINE).await;
    for node in &cluster.nodes {
        let told = explain(node, "orphaned").await;
        assert!(
            told["answer"][0]
                .as_str()
                .expect("a sentence")
                .contains("is registered and healthy"),
            "{told}"
        );
    }

    relay.abort();
    all_blame(
        &cluster.all(),
        "killed",
        "transport_broke",
        "killed or crashed",
    )
    .await;
    all_blame(
        &cluster.all(),
        "silent",
        "no_heartbeat",
        "sent no heartbeat for 5 s",
    )
    .await;

    let between = [(0, 2), (2, 0), (1, 2), (2, 1)];
    links.set(
        &between,
        LinkCondition {
            cut: true,
            ..LinkCondition::default()
        },
    );
    all_blame(
        &cluster.all()[..2],
        "orphaned",
        "node_down",
        "was down or cut off",
    )
    .await;
    let told = explain(&cluster.nodes[0], "orphaned").await;
    assert_eq!(
        told["downNodes"].as_array().map(Vec::len),
        Some(1),
        "{told}"
    );
    // The node itself still has the instance, and says who does not answer.
    let told = explain(&cluster.nodes[2], "orphaned").await;
    assert_eq!(
        told["silentNodes"].as_array().map(Vec::len),
        Some(2),
        "{told}"
    );
    assert!(
        told["answer"][0]
            .as_str()
            .expect("a sentence")
            .contains("is registered and healthy"),
        "{told}"
    );
    links.set(&between, LinkCondition::default());
    all_show(&cluster.all(), "orphaned", &Ports::from([80]), DEADLINE).await;

    // The others know why, also when the node of the client is gone.
    cluster.nodes[0].kill();
    all_blame(
        &cluster.all()[1..],
        "killed",
        "transport_broke",
        "killed or crashed",
    )
    .await;
}
