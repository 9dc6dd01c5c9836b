//! Outages, a bad config and a wrong weight, seen and undone with the command line at other nodes.

use serde_json::json;
use tokio::process::Command;

use crate::{
    explain::provider,
    support::{
        Cluster, DEADLINE, FakeSdk, Node, NodeProcess, Ports, all_show, eventually, has_config,
        metric, publish_with_retries, until,
    },
};

/// Runs a command against a node. Returns whether it succeeded, and all that it printed with single
/// spaces.
pub async fn roster(node: &Node, words: &str) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_roster"));
    let output = command
        .args(words.split(' '))
        .args(["--server", &node.address])
        .output()
        .await
        .expect("it starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (
        output.status.success(),
        said.split_whitespace().collect::<Vec<_>>().join(" "),
    )
}

/// Repeats a command until it succeeds and prints these texts.
pub async fn says(node: &Node, words: &str, texts: &[&str]) {
    until(
        &format!("`roster {words}` says {texts:?}"),
        DEADLINE,
        async || {
            let (succeeded, said) = roster(node, words).await;
            eprintln!("roster {words}: {said}");
            (succeeded && texts.iter().all(|text| said.contains(text))).then_some(())
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_shows_an_outage_with_its_callers_even_after_a_restart() {
    let mut cluster = Cluster::start().await;
    let (orders, relay) = provider(&cluster.nodes[0], "orders").await;
    orders.subscribe("stock").await;
    let _callers = [
        caller_of_orders(&cluster.nodes[0], "web", 80).await,
        caller_of_orders(&cluster.nodes[1], "web", 81).await,
        caller_of_orders(&cluster.nodes[1], "billing", 81).await,
    ];
    all_show(&cluster.all(), "orders", &Ports::from([80]), DEADLINE).await;

    let edges =
        "CONNECTIONS web -> orders 2 billing -> orders 1 orders -> stock 1 These are subscriptions";
    says(&cluster.nodes[2], "service dependencies orders", &[edges]).await;

    check_no_loss_is_shown(&cluster.nodes[2]).await;

    relay.abort();
    for node in &cluster.nodes {
        let outage = [
            "orders lost its only instance",
            "2 applications call it",
            "by web, billing",
        ];
        says(node, "service losses", &outage).await;
        says(node, "service search --failing", &["orders all lost"]).await;
    }

    // The outage is also a finding and a metric.
    let node = &cluster.nodes[1];
    let (_, findings) = roster(node, "doctor").await;
    assert!(findings.contains("lost all its instances"), "{findings}");
    assert!(!findings.contains("subscribe to orders"), "{findings}");

    let labels = r#"lost="all",subscribed="true""#;
    eventually("the metric has the outage", async || {
        metric(&node.metrics().await, "roster_services_with_losses", labels) == 1.0
    })
    .await;

    // The trends show it too.
    let node = &cluster.nodes[2];
    let healthy = trend(
        node,
        "/roster/v1/services/trend?service=orders",
        "healthyCount",
    )
    .await;
    assert!(healthy.contains(&Some(1)), "{healthy:?}");
    assert!(healthy.ends_with(&[Some(0), Some(0)]), "{healthy:?}");

    // Only the callers are still connected.
    let connections = trend(node, "/roster/v1/cluster/trend", "connections").await;
    assert!(connections.contains(&Some(3)), "{connections:?}");

    cluster.nodes[2].kill();
    cluster.nodes[2].start_again();
    let outage = ["orders lost its only instance", "2 applications call it"];
    says(&cluster.nodes[2], "service losses", &outage).await;

    let _replacement = provider(&cluster.nodes[1], "orders").await;
    check_no_loss_is_shown(&cluster.nodes[2]).await;
}

/// Also subscribes to its own service, which must not count as a dependency.
async fn caller_of_orders(node: &NodeProcess, service: &str, port: u16) -> FakeSdk {
    let caller = node.connect("Nacos-Java-Client:v2.5.1").await;
    caller.register(service, port).await;
    caller.subscribe("orders").await;
    caller.subscribe(service).await;
    caller
}

async fn check_no_loss_is_shown(node: &Node) {
    says(node, "service losses", &["No service has lost"]).await;
}

/// One field of all points of a trend, the oldest first.
async fn trend(node: &Node, target: &str, field: &str) -> Vec<Option<u64>> {
    let trend = node.try_get(target).await.expect("a trend");
    let points = trend["points"].as_array().expect("points");
    points.iter().map(|point| point[field].as_u64()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_name_their_author_and_both_values_on_all_nodes() {
    let cluster = Cluster::start().await;
    let [one, other, ..] = cluster.all()[..] else {
        unreachable!("three nodes")
    };
    says(one, "health --json", &[r#"{"alive":true}"#]).await;

    // Overrides are explained with their old and new values.
    says(one, "instance register orders 127.0.0.5:80 --weight 2", &[]).await;
    let weight = "instance set-weight orders 127.0.0.5:80 100";
    says(one, weight, &["weight: 2.0 -> 100.0"]).await;
    let disable = "instance disable orders 127.0.0.5:80";
    says(one, disable, &["enabled: true -> false"]).await;

    let changes = [
        "Someone at 127.0.0.1 changed the weight from 2 to 100.",
        "Someone at 127.0.0.1 disabled it.",
    ];
    says(other, "explain orders", &changes).await;
    says(one, "instance list orders", &["STATE", "true disabled"]).await;

    // A reset restores the registered values.
    let restored = "-> 2.0; enabled: false -> true";
    says(other, "instance reset orders 127.0.0.5:80", &[restored]).await;

    // No override hides the weight of a new registration.
    says(one, "instance register orders 127.0.0.5:80 --weight 3", &[]).await;
    says(one, "instance list orders", &["DEFAULT 3.0"]).await;

    // Wrong changes are rejected.
    for (words, error) in [
        ("instance set-weight orders 127.0.0.6:80 1", "no instance"),
        (
            "instance set-weight orders 127.0.0.5:80 10001",
            "between 0 and",
        ),
    ] {
        let (succeeded, said) = roster(one, words).await;
        assert!(!succeeded && said.contains(error), "{said}");
    }

    // The audit log has the changes and the rejections.
    says(one, "instance drain orders 127.0.0.5:80 --undo", &[]).await;

    let entries = [
        "naming/orders 127.0.0.5:80 200 weight: 2.0 -> 100.0",
        "400 rejected",
        "drainInstance public:DEFAULT_GROUP:naming/orders 127.0.0.5:80 200 no visible change",
    ];
    says(other, "audit", &entries).await;

    // An instance is found without the name of its cluster.
    let register = "instance register far 127.0.0.5:80 --cluster west";
    says(one, register, &[]).await;
    says(one, "instance set-weight far 127.0.0.5:80 5", &["-> 5.0"]).await;

    // The namespace `implicit` exists only because a client writes to it, and is searched too.
    let by_a_client = "/nacos/v1/cs/configs?tenant=implicit&group=g&dataId=a&content=b";
    one.ok("POST", by_a_client).await;
    let register = "instance register ledger 127.0.0.1:1 --persistent --namespace implicit";
    says(one, register, &[]).await;

    let row = "implicit DEFAULT_GROUP ledger 127.0.0.1:1";
    says(other, "instance unhealthy", &[row]).await;

    // Changes of namespaces are shown at the other node.
    // A change that has timed out may have been made, and its repetition is then rejected.
    eventually("the namespace is added", async || {
        let (succeeded, said) = roster(one, "namespace create prod --description live").await;
        succeeded || said.contains("exist")
    })
    .await;
    let rows = ["implicit implicit false", "prod prod true live"];
    says(other, "namespace list", &rows).await;

    let (succeeded, said) = roster(other, "namespace delete implicit").await;
    assert!(!succeeded, "it is in use: {said}");

    says(other, "namespace delete prod --ignore-not-found", &[]).await;
    let (succeeded, said) = roster(other, "namespace delete prod").await;
    assert!(!succeeded, "it is already gone: {said}");
    says(one, "audit", &["deleteNamespace namespace prod"]).await;
}

/// Registers as Dubbo does: the application, and each interface with a subscription to itself.
async fn dubbo_process(node: &NodeProcess, app: &str, ip: &str) -> FakeSdk {
    let client = node.connect("Nacos-Java-Client:v2.5.2").await;
    let mut services = vec![(app.to_owned(), json!({}))];
    for number in 0..5 {
        let interface = format!("providers:{app}.Api{number}::");
        client.subscribe(&interface).await;
        services.push((interface, json!({"application": app})));
    }

    for (service, metadata) in services {
        let instance = json!({"ip": ip, "port": 20880, "metadata": metadata});
        let request = json!({"type": "registerInstance", "serviceName": service,
            "groupName": "DEFAULT_GROUP", "instance": instance});
        let answer = client.call("InstanceRequest", request).await;
        assert_eq!(answer.expect("answered")["resultCode"], 200);
    }
    client
}

async fn listener(node: &NodeProcess, data_id: &str) -> FakeSdk {
    let client = node.connect("Nacos-Java-Client:v2.5.2").await;
    let config = json!({"group": "g", "dataId": data_id, "md5": ""});
    let request = json!({"listen": true, "configListenContexts": [config]});
    let answer = client.call("ConfigBatchListenRequest", request).await;
    assert_eq!(answer.expect("answered")["resultCode"], 200);
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_application_is_one_incident_that_names_the_config_it_got() {
    let cluster = Cluster::start().await;
    let [first, second, third] = cluster.all()[..] else {
        unreachable!("three nodes")
    };
    let providers = [
        dubbo_process(first, "orders", "127.0.0.1").await,
        dubbo_process(first, "orders", "127.0.0.2").await,
    ];
    let mut callers = Vec::new();
    for (node, app) in [(first, "cart"), (second, "cart"), (second, "web")] {
        let caller = dubbo_process(node, app, "127.0.0.3").await;
        caller.subscribe("providers:orders.Api0::").await;
        caller.subscribe("providers:orders.Api1::").await;
        callers.push(caller);
    }
    let edges =
        "CONNECTIONS cart -> providers:orders.Api0:: 2 web -> providers:orders.Api0:: 1 These";
    says(
        third,
        "service dependencies providers:orders.Api0::",
        &[edges],
    )
    .await;

    // The listeners are at another node than the instances. The second one outlives them.
    publish_with_retries(second, "orders.yaml", "good").await;
    let dying = listener(second, "orders.yaml").await;
    let _neighbour = listener(second, "mail.yaml").await;
    for name in ["orders.yaml", "mail.yaml", "unread.yaml"] {
        publish_with_retries(second, name, "bad").await;
    }
    drop((providers, dying));

    let texts = [
        "orders lost 2 of 2 instances",
        "; 2 applications call it",
        "To roll it back",
    ];
    says(third, "service losses", &texts).await;
    let (_, said) = roster(third, "service losses").await;
    assert_eq!(said.matches(" ago").count(), 1, "{said}");
    assert_eq!(said.matches("Possible cause").count(), 1, "{said}");
    says(third, "explain orders", &["of orders.yaml."]).await;
    says(third, "explain", &["of orders.yaml.", "of unread.yaml."]).await;

    let (_, command) = said
        .split_once("To roll it back: roster ")
        .expect("a command");
    says(third, command, &[]).await;
    has_config(third, "orders.yaml", "good").await;
    let (_, said) = roster(third, "service losses").await;
    assert!(said.ends_with("It has been changed again since."), "{said}");
}
