//! The metrics that name namespaces and services: who gets the names, and when a series ends.
//! `tests/system/alerts` has the alerts that use them.

use roster_ops::trend::SAMPLE_INTERVAL;
use serde_json::{Value, json};

use crate::support::{
    DEADLINE, EmbeddedNode, HttpRequest, Node, Session,
    auth::{ADMIN, auth_on, done, log_in, read, user},
    instance, named, skip_time, until,
};

const LOSSES: &str = "roster_services_with_losses";

/// The series of a metric whose value is not 0, each without the name of the metric.
fn series<'a>(page: &'a str, metric: &str) -> Vec<&'a str> {
    page.lines()
        .filter_map(|line| line.strip_prefix(metric))
        .filter(|rest| rest.starts_with(['{', ' ']) && !rest.ends_with(" 0"))
        .map(str::trim)
        .collect()
}

/// Waits for the sample in which a scraper with this token gets exactly these losses.
async fn expect_losses(node: &Node, token: &str, expected: &[&str]) {
    until("the metrics have the losses", DEADLINE, async || {
        let page = read(node, "/metrics", token).await;
        if series(&page, LOSSES) == expected {
            return Some(());
        }
        println!("{:?}", series(&page, LOSSES));
        None
    })
    .await;
}

/// Sends requests with these methods for one instance.
async fn change_instance(node: &Node, methods: &[&str], query: &str, token: &str) {
    let target = format!("/nacos/v1/ns/instance?ip=10.0.0.1&port=80&{query}");
    for method in methods {
        done(node, method, &target, token).await;
    }
}

#[tokio::test]
async fn a_scraper_gets_the_names_that_it_may_read_and_the_same_sums() {
    let node = EmbeddedNode::start_with(auth_on).await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    let team = user(&node, &admin, "team", "b:*:naming/*", "r").await;
    for namespace in ["b", "secret"] {
        let config = format!("/nacos/v1/cs/configs?tenant={namespace}&group=g&dataId=a&content=a");
        done(&node, "POST", &config, &admin).await;
        let running = format!("namespaceId={namespace}&serviceName=running");
        change_instance(&node, &["POST"], &running, &admin).await;
        let job = format!("namespaceId={namespace}&serviceName=job");
        change_instance(&node, &["POST", "DELETE"], &job, &admin).await;
    }
    skip_time(SAMPLE_INTERVAL).await;

    let kind = r#"lost="all",subscribed="false",reason="stopped""#;
    let job = |id| format!(r#"{{{kind},namespace="{id}",group="DEFAULT_GROUP",service="job"}} 1"#);
    let unnamed = |count| format!("{{{kind}}} {count}");
    expect_losses(&node, &admin, &[&job("b"), &job("secret")]).await;
    expect_losses(&node, &team, &[&unnamed(1), &job("b")]).await;

    let page = read(&node, "/metrics", &admin).await;
    let both = [r#"{namespace="b"} 1"#, r#"{namespace="secret"} 1"#];
    assert_eq!(series(&page, "roster_instances"), both);
    assert_eq!(series(&page, "roster_configs"), both);

    let page = read(&node, "/nacos/actuator/prometheus", &team).await;
    assert_eq!(series(&page, "roster_instances"), [both[0], "1"]);
    assert_eq!(series(&page, "roster_configs"), ["2"]);

    // A wrong login gets the same as none, but operators hear of it.
    for (token, is_rejection) in [("", false), ("wrong", true)] {
        let page = read(&node, "/metrics", token).await;
        assert!(!page.contains("namespace=") && !page.contains("service="));
        assert_eq!(series(&page, "roster_services"), ["4"]);
        assert_eq!(series(&page, LOSSES), [unnamed(2)]);

        let rejections = read(&node, "/roster/v1/access/rejections", &admin).await;
        assert_eq!(
            rejections.contains("listServices"),
            is_rejection,
            "{rejections}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_setting_gives_the_names_to_everybody() {
    let node = EmbeddedNode::start_with(|settings| {
        auth_on(settings);
        settings.public_metric_names = Some(true);
    })
    .await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    change_instance(&node, &["POST"], "serviceName=orders", &admin).await;

    let page = read(&node, "/metrics", "").await;
    assert_eq!(
        series(&page, "roster_instances"),
        [r#"{namespace="public"} 1"#]
    );
    node.stop().await;
}

#[tokio::test]
async fn a_page_of_another_site_gets_no_names_from_an_open_node() {
    let node = EmbeddedNode::start().await;
    change_instance(&node, &["POST"], "serviceName=orders", "").await;

    for (host, has_names) in [("127.0.0.1", true), ("evil.example.com", false)] {
        let request = HttpRequest::new("GET", "/metrics").headers(&[("Host", host)]);
        let page = request.to(&node).await.text();
        assert!(page.contains("\nroster_instances "), "{page}");
        assert_eq!(page.contains("namespace="), has_names, "{host}");
    }
    node.stop().await;
}

async fn provider(node: &Node, service: &str, instance: Value) -> Session {
    let session = Session::connect(node).await;
    session.client.register(service, instance).await;
    session
}

async fn deregister(provider: &Session, service: &str, instance: &Value) {
    let request = json!({"type": "deregisterInstance", "instance": instance});
    let answer = provider
        .client
        .call("InstanceRequest", named(service, request))
        .await;
    assert_eq!(answer.expect("answered").body["resultCode"], 200);
}

/// The series of a service in the default namespace that has no available instance.
fn outage(service: &str, subscribed: bool, reason: &str) -> String {
    let place = format!(r#"namespace="public",group="DEFAULT_GROUP",service="{service}""#);
    format!(r#"{{lost="all",subscribed="{subscribed}",reason="{reason}",{place}}} 1"#)
}

#[tokio::test]
async fn the_callers_from_before_an_outage_count_and_its_series_ends_with_it() {
    let node = EmbeddedNode::start().await;
    let orders = provider(&node, "orders", instance(80)).await;
    // On a host of its own, so that the two losses are separate incidents.
    let job_instance = json!({"ip": "10.7.7.8", "port": 80});
    let job = provider(&node, "job", job_instance.clone()).await;
    job.client.subscribe("job", "").await;
    let caller = Session::connect(&node).await;
    caller.client.subscribe("orders", "").await;

    drop(caller);
    node.until(|node| node.stats().size.subscribers == 1).await;
    deregister(&orders, "orders", &instance(80)).await;
    deregister(&job, "job", &job_instance).await;
    skip_time(SAMPLE_INTERVAL).await;

    // The subscription of a provider to its own service makes it no caller.
    let job_outage = outage("job", false, "stopped");
    let orders_outage = outage("orders", true, "stopped");
    expect_losses(&node, "", &[&job_outage, &orders_outage]).await;
    let losses = node.get("/roster/v1/losses").await;
    let incidents = losses["incidents"].as_array().expect("a list");
    let has_former_caller = |incident: &Value| {
        let text = incident["message"].as_str().expect("a sentence");
        incident["severity"] == "critical" && text.contains("1 client called it before the loss")
    };
    assert!(incidents.iter().any(has_former_caller), "{incidents:?}");

    orders.client.register("orders", instance(80)).await;
    skip_time(SAMPLE_INTERVAL).await;
    expect_losses(&node, "", &[&job_outage]).await;
    node.stop().await;
}

#[tokio::test]
async fn disabled_instances_are_an_outage_only_for_a_service_with_callers() {
    let node = EmbeddedNode::start().await;
    let caller = Session::connect(&node).await;
    caller.client.subscribe("orders", "").await;

    let mut providers = Vec::new();
    for service in ["orders", "unused"] {
        providers.push(provider(&node, service, instance(80)).await);
        let ip = instance(80)["ip"].clone();
        let disable = json!({"service": service, "ip": ip, "port": 80, "enabled": false});
        let request = HttpRequest::new("POST", "/roster/v1/instances/override").json(&disable);
        assert_eq!(request.to(&node).await.status, 200);
    }
    skip_time(SAMPLE_INTERVAL).await;

    expect_losses(&node, "", &[&outage("orders", true, "disabled")]).await;
    let losses = node.get("/roster/v1/losses").await;
    let [incident] = losses["incidents"].as_array().expect("a list").as_slice() else {
        panic!("not one incident: {losses}");
    };
    let text = incident["message"].as_str().expect("a sentence");
    assert!(text.starts_with("all instances of orders were"), "{text}");
    assert_eq!(incident["severity"], "critical");
    node.stop().await;
}

#[tokio::test]
async fn the_maintenance_of_the_last_host_of_a_service_is_an_outage() {
    let node = EmbeddedNode::start().await;
    let caller = Session::connect(&node).await;
    caller.client.subscribe("orders", "").await;
    let _provider = provider(&node, "orders", instance(80)).await;

    let drain = json!({"ip": instance(80)["ip"], "reason": "new kernel", "graceMillis": 0});
    let request = HttpRequest::new("POST", "/roster/v1/hosts/maintenance").json(&drain);
    assert_eq!(request.to(&node).await.status, 200);
    skip_time(SAMPLE_INTERVAL).await;

    expect_losses(&node, "", &[&outage("orders", true, "disabled")]).await;
    node.stop().await;
}
