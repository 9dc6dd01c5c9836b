//! Outages, a bad config and a wrong weight, seen and undone with the command line at other nodes.

use serde_json::json;
use tokio::process::Command;

use crate::{
    explain::provider,
    support::{
        Cluster, DEADLINE, Node, Ports, RawClient, all_show, has_config, metric,
        publish_with_retries, until,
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
    let mut callers = Vec::new();
    for (node, name) in [(0, "web"), (1, "web"), (1, "billing")] {
        let caller = cluster.nodes[node]
            .connect("Nacos-Java-Client:v2.5.1")
            .await;
        caller.register(name, 80 + node as u16).await;
        caller.subscribe("orders").await;
        caller.subscribe(name).await;
        callers.push(caller);
    }
    all_show(&cluster.all(), "orders", &Ports::from([80]), DEADLINE).await;
    let edges =
        "CONNECTIONS web -> orders 2 billing -> orders 1 orders -> stock 1 These are subscriptions";
    says(&cluster.nodes[2], "service dependencies orders", &[edges]).await;
    says(
        &cluster.nodes[2],
        "service losses",
        &["No service has lost"],
    )
    .await;

    relay.abort();
    for node in &cluster.nodes {
        says(
            node,
            "service losses",
            &[
                "orders lost its only instance",
                "2 applications call it",
                "by web, billing",
            ],
        )
        .await;
        says(node, "service search --failing", &["orders all lost"]).await;
    }
    let (_, findings) = roster(&cluster.nodes[1], "doctor").await;
    assert!(
        findings.contains("lost all its instances") && !findings.contains("subscribe to orders"),
        "{findings}"
    );
    let count = async || {
        metric(
            &cluster.nodes[1].metrics().await,
            "roster_services_with_losses",
            r#"lost="all",subscribed="true""#,
        )
    };
    until("the metric has the outage", DEADLINE, async || {
        (count().await == 1.0).then_some(())
    })
    .await;
    let trend = cluster.nodes[2]
        .get("/roster/v1/services/trend?service=orders")
        .await
        .expect("a trend");
    let healthy: Vec<_> = trend["points"]
        .as_array()
        .expect("points")
        .iter()
        .map(|point| point["healthy"].clone())
        .collect();
    assert!(
        healthy.ends_with(&[0.into(), 0.into()]) && healthy.contains(&1.into()),
        "{trend}"
    );
    let load = cluster.nodes[2]
        .get("/roster/v1/cluster/trend")
        .await
        .expect("a trend");
    assert!(
        load["points"]
            .as_array()
            .expect("points")
            .iter()
            .any(|point| point["connections"] == 3),
        "{load}"
    );

    cluster.nodes[2].kill();
    cluster.nodes[2].start_again();
    says(
        &cluster.nodes[2],
        "service losses",
        &["orders lost its only instance", "2 applications call it"],
    )
    .await;
    let _replacement = provider(&cluster.nodes[1], "orders").await;
    says(
        &cluster.nodes[2],
        "service losses",
        &["No service has lost"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_name_their_author_and_both_values_on_all_nodes() {
    let cluster = Cluster::start().await;
    let [one, other, ..] = cluster.all()[..] else {
        unreachable!("three nodes")
    };
    says(one, "instance register orders 127.0.0.5:80 --weight 2", &[]).await;
    says(
        one,
        "instance weight orders 127.0.0.5:80 100",
        &["weight was 2.0, and is 100.0"],
    )
    .await;
    says(
        one,
        "instance disable orders 127.0.0.5:80",
        &["enabled was true, and is false"],
    )
    .await;
    let changes = [
        "Somebody at 127.0.0.1 changed the weight from 2 to 100.",
        "Somebody at 127.0.0.1 disabled it.",
    ];
    says(other, "explain orders", &changes).await;
    says(one, "instance list orders", &["are not listed: 1"]).await;
    says(
        other,
        "instance reset orders 127.0.0.5:80",
        &["and is 2.0; enabled was false, and is true"],
    )
    .await;
    says(one, "instance register orders 127.0.0.5:80 --weight 3", &[]).await;
    says(one, "instance list orders", &["DEFAULT 3.0"]).await;
    for (words, error) in [
        ("orders 127.0.0.6:80 1", "no instance"),
        ("orders 127.0.0.5:80 10001", "between 0 and"),
    ] {
        let (succeeded, said) = roster(one, &format!("instance weight {words}")).await;
        assert!(!succeeded && said.contains(error), "{said}");
    }
    says(one, "instance drain orders 127.0.0.5:80 --undo", &[]).await;
    says(
        other,
        "audit",
        &["drainInstance public:DEFAULT_GROUP:naming/orders 127.0.0.5:80 200 no visible change"],
    )
    .await;
    says(
        other,
        "audit",
        &[
            "naming/orders 127.0.0.5:80 200 weight: 2.0 -> 100.0",
            "400 refused",
        ],
    )
    .await;

    let by_a_client = "/nacos/v1/cs/configs?tenant=implicit&group=g&dataId=a&content=b";
    one.ok("POST", by_a_client, "").await;
    says(
        one,
        "instance register ledger 127.0.0.1:1 --persistent --namespace implicit",
        &[],
    )
    .await;
    says(
        other,
        "instance unhealthy",
        &["implicit DEFAULT_GROUP ledger 127.0.0.1:1"],
    )
    .await;
    says(
        one,
        "instance register far 127.0.0.5:80 --cluster west",
        &[],
    )
    .await;
    says(one, "instance weight far 127.0.0.5:80 5", &["is 5.0"]).await;
    // A change that has timed out may have been made, and its repetition is then refused.
    until("the namespace is added", DEADLINE, async || {
        let (succeeded, said) = roster(one, "namespace add prod --description live").await;
        (succeeded || said.contains("exist")).then_some(())
    })
    .await;
    says(
        other,
        "namespace list",
        &["implicit implicit false", "prod prod true live"],
    )
    .await;
    assert!(!roster(other, "namespace remove implicit").await.0);
    says(other, "namespace remove prod --ignore-not-found", &[]).await;
    assert!(!roster(other, "namespace remove prod").await.0);
    says(one, "audit", &["deleteNamespace namespace prod"]).await;
    says(one, "health --json", &[r#"{"alive":true}"#]).await;
}

/// Registers as Dubbo does: the application, and each interface with a subscription to itself.
async fn dubbo_process(node: &Node, app: &str, ip: &str) -> RawClient {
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

async fn listener(node: &Node, data_id: &str) -> RawClient {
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
