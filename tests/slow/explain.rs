//! Incidents: a provider is killed, an instance sends no heartbeats, and a node is cut off. Each
//! node that is alive names the cause.

use roster_harness::proxy::LinkCondition;
use roster_model::GRPC_OFFSET;
use serde_json::{Value, json};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use crate::{
    non_voters::{start_non_voter, wait_for_role},
    support::{
        Cluster, DEADLINE, FakeSdk, Node, NodeProcess, Ports, TIMEOUT_FACTOR, all_show, call, until,
    },
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
/// The SDK whose instances stay for the shortest time after their node is down.
const GO: &str = "Nacos-Go-Client:v2.3.5";

/// Registers an instance with [`killable_client`].
pub async fn provider(node: &NodeProcess, service: &str) -> (FakeSdk, JoinHandle<()>) {
    let (client, relay) = killable_client(node).await;
    client.register(service, 80).await;
    (client, relay)
}

/// Connects through a relay. When its task is aborted, the socket closes without a word, as if the
/// client was killed.
pub async fn killable_client(node: &NodeProcess) -> (FakeSdk, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let mut to_node = TcpStream::connect(("127.0.0.1", node.launch.port + GRPC_OFFSET))
        .await
        .expect("connects");
    let relay = tokio::spawn(async move {
        let (mut to_client, _) = listener.accept().await.expect("a client");
        let _ = copy_bidirectional(&mut to_client, &mut to_node).await;
    });
    let client = FakeSdk::connect(port - GRPC_OFFSET, JAVA)
        .await
        .expect("connects");
    (client, relay)
}

/// The story of a service. A node refuses to tell it while it joins the Raft group.
async fn explain(node: &Node, service: &str) -> Value {
    let target = format!("/roster/v1/explain?service={service}");
    until("the node explains", DEADLINE, async || {
        node.try_get(&target).await
    })
    .await
}

/// Waits until these nodes all say that the instance of a service is missing because of this, also
/// in a sentence.
async fn all_blame(nodes: &[&NodeProcess], service: &str, cause: &str, words: &str) {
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
            let is_told = answer.contains("has been missing since") && answer.contains(words);
            (end["cause"] == cause && is_told).then_some(())
        };
        let what = format!("{} blames {cause} for the end of {service}", node.address);
        until(&what, DEADLINE, blames).await;
        eprintln!("{}: {}", node.address, last["answer"][0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_names_the_cause_of_an_incident() {
    let (mut cluster, links) = Cluster::start_linked_with(&["--node-down-lease", "go=3s"]).await;

    // The instance expires while the next step runs.
    register_without_heartbeats(&cluster.nodes[1], "silent").await;

    let (_client, relay) = provider(&cluster.nodes[0], "killed").await;
    all_show(&cluster.all(), "killed", &Ports::from([80]), DEADLINE).await;
    relay.abort();
    check_killed_provider_is_blamed(&cluster.all()).await;

    all_blame(
        &cluster.all(),
        "silent",
        "no-heartbeat",
        "sent no heartbeat for 5 s",
    )
    .await;

    // The node of a provider is cut off.
    let nodes = cluster.all();
    let orphan = nodes[2].connect(GO).await;
    orphan.register("orphaned", 80).await;
    all_show(&nodes, "orphaned", &Ports::from([80]), DEADLINE).await;
    for node in &nodes {
        assert_healthy(&explain(node, "orphaned").await);
    }

    let links_of_last_node = [(0, 2), (2, 0), (1, 2), (2, 1)];
    let cut = LinkCondition {
        cut: true,
        ..LinkCondition::default()
    };
    links.set(&links_of_last_node, cut);
    all_blame(&nodes[..2], "orphaned", "node-down", "was down or cut off").await;
    let story = explain(nodes[0], "orphaned").await;
    let down_nodes = story["downNodes"].as_array().map(Vec::len);
    assert_eq!(down_nodes, Some(1), "{story}");

    // The node itself still has the instance, and says who does not answer.
    let story = explain(nodes[2], "orphaned").await;
    let unresponsive_nodes = story["unresponsiveNodes"].as_array().map(Vec::len);
    assert_eq!(unresponsive_nodes, Some(2), "{story}");
    assert_healthy(&story);

    links.set(&links_of_last_node, LinkCondition::default());
    all_show(&nodes, "orphaned", &Ports::from([80]), DEADLINE).await;

    // The others know why, also when the node of the client is gone.
    cluster.nodes[0].kill();
    check_killed_provider_is_blamed(&cluster.all()[1..]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_that_is_killed_after_its_node_restarted_has_crashed_for_all_nodes() {
    let mut cluster = Cluster::start_with(&["--node-down-lease", "java=240s"]).await;
    let _former = provider(&cluster.nodes[0], "killed").await;
    all_show(&cluster.all(), "killed", &Ports::from([80]), DEADLINE).await;
    cluster.nodes[0].kill();
    cluster.nodes[0].start_again();
    cluster.wait_until_whole().await;

    // The provider reconnects, and dies while its earlier registration has a lease.
    let (client, relay) = provider(&cluster.nodes[1], "killed").await;
    client.register("barrier", 80).await;
    all_show(&cluster.all(), "barrier", &Ports::from([80]), DEADLINE).await;
    // A client that was silent before its connection broke would get a lease.
    client.deregister("barrier", 80).await;
    relay.abort();

    check_killed_provider_is_blamed(&cluster.all()).await;
    for node in &cluster.nodes {
        let (_, page) = until("the page is shown", DEADLINE, async || {
            call(&node.address, "GET", "/console/service?service=killed", "")
                .await
                .ok()
        })
        .await;
        assert!(page.contains("killed or crashed"), "{page}");
        assert!(!page.contains("idle\">Deregistered"), "{page}");

        let listing = node
            .get("/roster/v1/services/instances?service=killed")
            .await;
        let why = listing["lost"][0]["message"].as_str().expect("a cause");
        assert!(why.contains("killed or crashed"), "{listing}");
    }
}

/// Registers an instance over HTTP that expires after 5 s.
async fn register_without_heartbeats(node: &Node, service: &str) {
    let timeouts = json!({
        "preserved.heart.beat.interval": "500",
        "preserved.heart.beat.timeout": "1000",
        "preserved.ip.delete.timeout": "5000",
    });
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs([("serviceName", service), ("ip", "10.0.0.7"), ("port", "80")])
        .append_pair("metadata", &timeouts.to_string())
        .finish();

    let target = format!("/nacos/v1/ns/instance?{query}");
    assert_eq!(node.ok("POST", &target).await, "ok");
}

#[track_caller]
fn assert_healthy(story: &Value) {
    let answer = story["answer"][0].as_str().expect("a sentence");
    assert!(answer.contains("is registered and healthy"), "{story}");
}

async fn check_killed_provider_is_blamed(nodes: &[&NodeProcess]) {
    all_blame(nodes, "killed", "transport-broke", "killed or crashed").await;
}

/// The events that say that a node has joined or was removed, once all nodes answer, and `node` and
/// two others have recorded that `newest` has joined.
async fn membership_events(node: &Node, newest: &Node) -> Vec<Value> {
    let joined = format!("The node {} joined the cluster.", newest.address);
    until(&joined, DEADLINE, async || {
        let story = node.try_get("/roster/v1/explain").await?;
        let mut events = story["events"].as_array()?.clone();
        events.retain(|event| {
            let text = event["message"].as_str().unwrap_or_default();
            text.ends_with("joined the cluster.") || text.ends_with("removed from the cluster.")
        });

        let event = events.iter().find(|event| event["message"] == joined)?;
        let recorders = event["nodes"].as_array()?;
        let is_complete = story["unresponsiveNodes"] == json!([])
            && story["downNodes"] == json!([])
            && recorders.len() >= 3
            && recorders.contains(&json!(node.address));
        is_complete.then_some(events)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_does_not_record_old_changes_of_the_members_again() {
    let mut cluster = Cluster::start().await;
    let data = tempfile::tempdir().expect("a directory");
    for node in &cluster.nodes {
        node.wait_until_ready().await;
    }
    let first = start_non_voter(&cluster, data.path());
    wait_for_role(&first, "non-voter").await;
    let before = membership_events(&cluster.nodes[0], &first).await;
    assert_eq!(before.len(), 1, "{before:?}");

    // The settings of the node do not name the non-voter, so it learns of it again from its log.
    cluster.nodes[0].kill();
    cluster.nodes[0].start_again();
    cluster.nodes[0].wait_until_ready().await;

    // The restarted node still records what really happens.
    let second = start_non_voter(&cluster, data.path());
    wait_for_role(&second, "non-voter").await;
    let after = membership_events(&cluster.nodes[0], &second).await;
    assert_eq!(after.len(), 2, "{after:?}");
    assert_eq!(after[0]["at"], before[0]["at"]);
}
