//! Draining all services at an address, and the maintenance of hosts, at a single node.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::{
    DEADLINE, EmbeddedNode, Session,
    auth::{ADMIN, ask, auth_on, log_in, user},
    encoded, eventually, parsed, run_cli, until,
};

const HOST: &str = "10.0.0.1";
const MAINTENANCE: &str = "hosts/maintenance";
const DRAIN_ALL: &str = "instances/drain-all";

/// Sends requests to the native API, with a token or without.
struct Caller<'a> {
    node: &'a EmbeddedNode,
    token: String,
}

impl<'a> Caller<'a> {
    fn new(node: &'a EmbeddedNode, token: &str) -> Self {
        let token = token.to_owned();
        Self { node, token }
    }

    async fn send(&self, method: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
        let target = format!("/roster/v1/{path}");
        let (status, text) = ask(self.node, method, &target, &self.token, body).await;
        (status, parsed(&text))
    }

    async fn ok(&self, method: &str, path: &str, body: Option<&Value>) -> Value {
        let (status, answer) = self.send(method, path, body).await;
        assert_eq!(status, 200, "{method} {path}: {answer}");
        answer
    }

    async fn get(&self, path: &str) -> Value {
        self.ok("GET", path, None).await
    }

    async fn post(&self, path: &str, body: &Value) -> Value {
        self.ok("POST", path, Some(body)).await
    }

    /// The reason with which a `POST` is rejected.
    async fn rejection(&self, path: &str, body: &Value) -> Value {
        let (status, mut answer) = self.send("POST", path, Some(body)).await;
        assert_ne!(status, 200, "{path} {body}: {answer}");
        answer["reason"].take()
    }

    /// Registers an instance on [`HOST`].
    async fn register(&self, namespace: &str, service: &str, port: u16) {
        let body = json!({"namespace": namespace, "service": service, "ip": HOST, "port": port});
        self.post("instances", &body).await;
    }

    /// How many instances of a service its callers get.
    async fn count(&self, namespace: &str, service: &str) -> usize {
        let path = format!("instances?namespace={namespace}&service={service}");
        self.get(&path).await["instances"]
            .as_array()
            .expect("a list")
            .len()
    }
}

/// The values of one member in an array of objects.
fn column(rows: &Value, member: &str) -> Value {
    let rows = rows.as_array().expect("an array");
    rows.iter().map(|row| row[member].clone()).collect()
}

/// A node with `cart` and `orders` at one address, `admin` on the same host, and `cart` of the
/// namespace `dev` at the first address too.
async fn fill(caller: &Caller<'_>) {
    caller
        .post("namespaces", &json!({"id": "dev", "name": "dev"}))
        .await;
    for (namespace, service, port) in [
        ("public", "cart", 80),
        ("public", "orders", 80),
        ("public", "admin", 81),
        ("dev", "cart", 80),
    ] {
        caller.register(namespace, service, port).await;
    }
}

fn drain_of_host() -> Value {
    json!({"namespace": "public", "ip": HOST, "reason": "new kernel", "graceMillis": 0})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_succeeds_only_if_the_address_serves_no_other_namespace() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    fill(&caller).await;
    let counts = async || {
        [
            caller.count("public", "cart").await,
            caller.count("dev", "cart").await,
        ]
    };
    let run = async |words: &str| run_cli(&node, Path::new("."), words).await;

    for (drain, undo) in [
        (
            "instance drain 10.0.0.1:80",
            "instance drain 10.0.0.1:80 --undo",
        ),
        (
            "host drain 10.0.0.1 --reason kernel",
            "host enable 10.0.0.1",
        ),
    ] {
        let printed = run(drain).await.expect_err(drain);
        assert!(
            printed.contains("namespaces: dev. Add --all-namespaces"),
            "{printed}"
        );
        assert_eq!(counts().await, [0, 1], "the scope stays");

        for (scope, expected) in [("-n public", [0, 1]), ("--all-namespaces", [0, 0])] {
            run(&format!("{drain} {scope}")).await.expect(scope);
            assert_eq!(counts().await, expected, "{drain} {scope}");
        }
        let repeated = run(drain).await;
        repeated.expect("the other namespace is drained too");

        run(&format!("{undo} --all-namespaces")).await.expect(undo);
        assert_eq!(counts().await, [1, 1]);
    }

    // The maintenance of a host that is down can be extended, and an instance may just have left.
    let succeed = async |words: &str| run(words).await.expect(words);
    let drain = "host drain 10.0.0.1 --reason kernel --all-namespaces";
    succeed(drain).await;
    succeed("instance deregister cart 10.0.0.1:80 -n dev").await;
    let printed = succeed(drain).await;
    assert!(
        printed.contains("in dev, public is in maintenance"),
        "{printed}"
    );
    succeed("instance deregister admin 10.0.0.1:81").await;
    succeed("instance drain 10.0.0.1:81 --all-namespaces").await;

    let mistyped = run("instance drain 10.0.0.2:80 --all-namespaces").await;
    mistyped.expect_err("a mistyped address");
    node.stop().await;
}

#[tokio::test]
async fn a_namespace_that_the_user_may_not_read_fails_a_drain_without_being_named() {
    let node = EmbeddedNode::start_with(auth_on).await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    fill(&Caller::new(&node, &admin)).await;
    let token = user(&node, &admin, "ann", "public:*:naming/*", "rw").await;
    let ann = Caller::new(&node, &token);

    for namespace in ["", "*"] {
        let body = json!({"namespace": namespace, "ip": HOST, "port": 80, "graceMillis": 0});
        let result = ann.post(DRAIN_ALL, &body).await;
        assert_eq!(result["drained"], false, "{result}");
        assert_eq!(result["inUseElsewhere"], true, "{result}");
        assert!(!result.to_string().contains("dev"), "{result}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_drain_of_one_service_names_the_others_and_a_drain_of_all_takes_them() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    fill(&caller).await;

    let one = json!({"service": "orders", "ip": HOST, "port": 80, "graceMillis": 0});
    let result = caller.post("instances/drain", &one).await;
    assert_eq!(
        column(&result["otherServices"], "namespace"),
        json!(["dev", "public"])
    );
    assert_eq!(
        column(&result["otherServices"], "service"),
        json!(["cart", "cart"])
    );

    let mut all = json!({"namespace": "public", "ip": HOST, "port": 80, "graceMillis": 0});
    let result = caller.post(DRAIN_ALL, &all).await;
    assert_eq!(result["drained"], true, "{result}");
    assert_eq!(
        column(&result["services"], "service"),
        json!(["cart", "orders"])
    );
    assert_eq!(
        column(&result["otherServices"], "namespace"),
        json!(["dev"])
    );
    assert_eq!(caller.count("public", "cart").await, 0);
    assert_eq!(caller.count("public", "admin").await, 1, "another port");

    all["undo"] = true.into();
    assert_eq!(caller.post(DRAIN_ALL, &all).await["instanceCount"], 2);
    assert_eq!(caller.count("public", "orders").await, 1);
    node.stop().await;
}

#[tokio::test]
async fn an_address_without_instances_is_drained_only_if_it_has_just_had_one() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    fill(&caller).await;

    let unknown = json!({"ip": HOST, "port": 82});
    assert_eq!(
        caller.rejection(DRAIN_ALL, &unknown).await,
        "address-not-found"
    );
    let elsewhere = json!({"namespace": "dev", "ip": HOST, "port": 81});
    assert_eq!(
        caller.rejection(DRAIN_ALL, &elsewhere).await,
        "address-elsewhere"
    );

    let admin = format!("instances?service=admin&ip={HOST}&port=81");
    caller.ok("DELETE", &admin, None).await;
    let gone = json!({"ip": HOST, "port": 81});
    let result = until("the drain succeeds", DEADLINE, async || {
        let (status, result) = caller.send("POST", DRAIN_ALL, Some(&gone)).await;
        (status == 200).then_some(result)
    })
    .await;
    assert_eq!(result["instanceCount"], 0, "{result}");
    node.stop().await;
}

#[tokio::test]
async fn a_service_that_registers_during_the_grace_period_is_drained_too() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    caller.register("public", "orders", 80).await;

    let body = json!({"ip": HOST, "port": 80, "graceMillis": 2_000});
    let register_late = async {
        eventually("the instance is hidden", async || {
            caller.count("public", "orders").await == 0
        })
        .await;
        caller.register("public", "cart", 80).await;
    };
    let (result, ()) = tokio::join!(caller.post(DRAIN_ALL, &body), register_late);

    assert_eq!(result["drained"], true, "{result}");
    assert_eq!(
        column(&result["services"], "service"),
        json!(["cart", "orders"])
    );
    node.stop().await;
}

#[tokio::test]
async fn instances_of_dubbo_and_spring_cloud_get_a_longer_grace_period_unless_one_is_chosen() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    caller.register("public", "orders", 81).await;
    let dubbo =
        json!({"service": "orders", "ip": HOST, "port": 80, "metadata": {"dubbo": "2.0.2"}});
    caller.post("instances", &dubbo).await;
    let metadata = json!({"preserved.register.source": "SPRING_CLOUD"});
    let spring = json!({"service": "orders", "ip": HOST, "port": 82, "metadata": metadata});
    caller.post("instances", &spring).await;

    // This subscriber acknowledges nothing, so each drain ends before its grace period.
    let quiet = Session::quiet(&node).await;
    let subscribe = json!({"serviceName": "orders", "subscribe": true}).to_string();
    let subscribed = quiet.client.call("SubscribeServiceRequest", subscribe);
    subscribed.await.expect("subscribes");

    for (path, mut body, grace) in [
        (DRAIN_ALL, json!({"port": 80}), 6_000),
        (DRAIN_ALL, json!({"port": 80, "graceMillis": 5}), 5),
        (DRAIN_ALL, json!({"port": 81}), 200),
        (DRAIN_ALL, json!({"port": 82}), 36_000),
        (MAINTENANCE, json!({"reason": "new kernel"}), 36_000),
    ] {
        body["ip"] = HOST.into();
        body["timeoutMillis"] = 0.into();
        let result = caller.post(path, &body).await;
        assert_eq!(result["graceMillis"], grace, "{body}: {result}");
        assert_eq!(result["drained"], false, "{body}: {result}");
        assert_eq!(
            result["unconfirmedService"]["service"], "orders",
            "{result}"
        );
        assert_eq!(result["waitingCount"], 1, "{body}: {result}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_host_in_maintenance_has_no_instance_in_the_lists_of_its_namespace() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    fill(&caller).await;

    let result = caller.post(MAINTENANCE, &drain_of_host()).await;
    assert_eq!(result["drained"], true, "{result}");
    assert_eq!(
        column(&result["services"], "service"),
        json!(["admin", "cart", "orders"])
    );
    assert_eq!(
        column(&result["otherServices"], "namespace"),
        json!(["dev"])
    );
    caller.register("public", "later", 82).await;
    assert_eq!(caller.count("public", "later").await, 0);
    assert_eq!(caller.count("dev", "cart").await, 1);

    // Nothing else claims to put an instance back.
    let enable = json!({"service": "cart", "ip": HOST, "port": 80, "enabled": true});
    let undo = json!({"ip": HOST, "port": 80, "undo": true});
    for (path, body) in [("instances/override", enable), (DRAIN_ALL, undo)] {
        assert_eq!(caller.rejection(path, &body).await, "host-in-maintenance");
    }

    let explanation = caller.get(&format!("explain?ip={HOST}")).await;
    assert!(
        explanation["answer"]
            .to_string()
            .contains("Reason: new kernel."),
        "{explanation}"
    );
    let trail = caller
        .get("access/audit?operation=drainHost")
        .await
        .to_string();
    assert!(
        trail.contains("public:*:naming/* 10.0.0.1") && trail.contains("new kernel"),
        "{trail}"
    );

    let end = format!("{MAINTENANCE}?ip={HOST}");
    assert_eq!(
        caller.ok("DELETE", &end, None).await["reason"],
        "new kernel"
    );
    assert_eq!(caller.count("public", "later").await, 1);
    let (_, again) = caller.send("DELETE", &end, None).await;
    assert_eq!(again["reason"], "maintenance-not-found");
    node.stop().await;
}

#[tokio::test]
async fn one_list_has_all_that_is_disabled_drained_or_in_maintenance() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    fill(&caller).await;
    assert_eq!(
        caller.get("instances/disabled").await["instances"],
        json!([])
    );

    let disable = json!({"service": "admin", "ip": HOST, "port": 81, "enabled": false});
    caller.post("instances/override", &disable).await;
    let drain = json!({"service": "orders", "ip": HOST, "port": 80, "graceMillis": 0});
    caller.post("instances/drain", &drain).await;
    for ip in [HOST, "10.0.0.2"] {
        let host = json!({"namespace": "dev", "ip": ip, "reason": "disk", "allowEmpty": true});
        caller.post(MAINTENANCE, &host).await;
    }

    let list = caller.get("instances/disabled").await;
    let instances = &list["instances"];
    assert_eq!(column(&list["hosts"], "ip"), json!([HOST, "10.0.0.2"]));
    assert_eq!(
        column(instances, "service"),
        json!(["cart", "admin", "orders"])
    );
    assert_eq!(
        column(instances, "inMaintenance"),
        json!([true, false, false])
    );
    assert_eq!(column(instances, "drained"), json!([false, false, true]));

    let filtered = format!("instances/disabled?namespace=public&ip={HOST}");
    let list = caller.get(&filtered).await;
    assert_eq!(list["hosts"], json!([]));
    assert_eq!(
        column(&list["instances"], "service"),
        json!(["admin", "orders"])
    );
    node.stop().await;
}

#[tokio::test]
async fn the_plan_of_a_maintenance_names_each_service_that_is_left_without_an_instance() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    fill(&caller).await;
    let spare = json!({"service": "cart", "ip": "10.0.0.2", "port": 80});
    caller.post("instances", &spare).await;

    let path = format!("/roster/v1/{MAINTENANCE}");
    let step = json!({"method": "POST", "path": path, "input": drain_of_host()});
    let plan = caller.post("plans", &json!({"steps": [step]})).await;
    let warning = |name| format!("No instance of public:DEFAULT_GROUP:{name} will be available.");
    assert_eq!(
        column(&plan["warnings"], "message"),
        json!([warning("admin"), warning("orders")])
    );
    assert_eq!(
        column(&plan["services"], "availableAfter"),
        json!([0, 1, 0])
    );
    assert_eq!(caller.count("public", "orders").await, 1);

    // The plan stays valid, although the maintenance now ends later.
    let fingerprint = plan["steps"][0]["fingerprint"].as_str().expect("a text");
    let planned = format!("{MAINTENANCE}?expectedPlan={fingerprint}");
    caller.post(&planned, &drain_of_host()).await;
    assert_eq!(caller.count("public", "orders").await, 0);
    node.stop().await;
}

#[tokio::test]
async fn a_maintenance_can_be_extended_and_ended_after_its_namespace_has_gone() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    let namespace = json!({"id": "dev", "name": "dev"});
    caller.post("namespaces", &namespace).await;
    let body = json!({"namespace": "dev", "ip": HOST, "reason": "disk", "allowEmpty": true});
    caller.post(MAINTENANCE, &body).await;
    caller.ok("DELETE", "namespaces?id=dev", None).await;

    caller.post(MAINTENANCE, &body).await;
    let end = format!("{MAINTENANCE}?namespace=dev&ip={HOST}");
    caller.ok("DELETE", &end, None).await;
    assert_eq!(
        caller.rejection(MAINTENANCE, &body).await,
        "namespace-not-found"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_wrong_request_begins_no_maintenance() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    fill(&caller).await;

    for (member, value, reason) in [
        ("ip", json!("10.0.0.2"), "address-not-found"),
        ("ip", json!(" "), "parameter-blank"),
        ("namespace", json!("staging"), "namespace-not-found"),
        ("reason", json!(""), "parameter-blank"),
        ("reason", json!("x".repeat(257)), "parameter-too-long"),
        ("reason", json!("two\nlines"), "parameter-characters"),
        ("durationMillis", json!(0), "out-of-range"),
        ("durationMillis", json!(u64::MAX), "out-of-range"),
        ("timeoutMillis", json!(u64::MAX), "invalid-request"),
    ] {
        let mut body = drain_of_host();
        body[member] = value;
        assert_eq!(caller.rejection(MAINTENANCE, &body).await, reason, "{body}");
    }
    assert_eq!(caller.get("instances/disabled").await["hosts"], json!([]));
    node.stop().await;
}

#[tokio::test]
async fn a_host_needs_its_whole_namespace_and_an_address_each_of_its_services() {
    let node = EmbeddedNode::start_with(auth_on).await;
    let admin = Caller::new(&node, &log_in(&node, "nacos", ADMIN).await);
    fill(&admin).await;
    let token = user(&node, &admin.token, "ann", "public:*:naming/*r*", "rw").await;
    let owner = Caller::new(&node, &token);
    let token = user(&node, &admin.token, "bob", "public:*:naming/orders", "rw").await;
    let part_owner = Caller::new(&node, &token);
    let token = user(&node, &admin.token, "eve", "dev:*:*", "rw").await;
    let tenant = Caller::new(&node, &token);

    let address = json!({"ip": HOST, "port": 80, "graceMillis": 0});
    for (caller, path, body) in [
        (&part_owner, DRAIN_ALL, address.clone()),
        (&tenant, DRAIN_ALL, address.clone()),
        (&owner, MAINTENANCE, drain_of_host()),
        (&tenant, MAINTENANCE, drain_of_host()),
    ] {
        assert_eq!(caller.rejection(path, &body).await, "permission-denied");
    }
    assert_eq!(
        admin.get("instances/disabled").await["instances"],
        json!([])
    );

    // Nobody learns of the services or the maintenance in another namespace.
    let mut in_dev = drain_of_host();
    in_dev["namespace"] = "dev".into();
    assert_eq!(
        tenant.post(MAINTENANCE, &in_dev).await["otherServices"],
        json!([])
    );
    assert_eq!(owner.post(DRAIN_ALL, &address).await["instanceCount"], 2);
    let list = part_owner.get("instances/disabled").await;
    assert_eq!(list["hosts"], json!([]));
    assert_eq!(column(&list["instances"], "service"), json!(["orders"]));
    node.stop().await;
}

#[tokio::test]
async fn a_host_with_the_last_instance_waits_for_a_replacement_if_an_sdk_ignores_empty_lists() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    caller.register("public", "orders", 80).await;
    let go = Session::of_sdk(&node, "Nacos-Go-Client:v2.3.5").await;
    go.client.subscribe("orders", "").await;

    let mut body = drain_of_host();
    body["timeoutMillis"] = 0.into();
    let result = caller.post(MAINTENANCE, &body).await;
    assert_eq!(result["waiting"][0]["ignoresEmptyList"], true, "{result}");

    let spare = json!({"service": "orders", "ip": "10.0.0.2", "port": 80});
    let body = drain_of_host();
    let (result, _) = tokio::join!(
        caller.post(MAINTENANCE, &body),
        caller.post("instances", &spare)
    );
    assert_eq!(result["drained"], true, "{result}");
    node.stop().await;
}

#[tokio::test]
async fn a_service_that_is_refilled_during_the_wait_for_another_one_is_waited_for_anew() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    caller.register("public", "cart", 80).await;
    caller.register("public", "orders", 80).await;
    let go = Session::of_sdk(&node, "Nacos-Go-Client:v2.3.5").await;
    go.client.subscribe("cart", "").await;

    let replace = async {
        eventually("the instance is hidden", async || {
            caller.count("public", "orders").await == 0
        })
        .await;
        // This reader gets an empty list. If it ignores that, it keeps the instance until it polls.
        node.ok("GET", "/nacos/v1/ns/instance/list?serviceName=orders")
            .await;
        caller.register("public", "orders", 81).await;
        caller.register("public", "cart", 81).await;
    };
    let body = json!({"ip": HOST, "port": 80, "graceMillis": 0, "timeoutMillis": 2_000});
    let (result, ()) = tokio::join!(caller.post(DRAIN_ALL, &body), replace);

    assert_eq!(result["drained"], false, "{result}");
    node.stop().await;
}

#[tokio::test]
async fn all_spellings_of_an_ipv6_address_are_one_host() {
    let node = EmbeddedNode::start().await;
    let caller = Caller::new(&node, "");
    let services = ["orders", "billing", "stock"];
    for (service, ip) in services
        .iter()
        .zip(["[fd00::5]", "fd00::5", "fd00:0:0:0:0:0:0:5"])
    {
        let query = encoded(&[("serviceName", service), ("ip", ip)]);
        node.ok(
            "POST",
            &format!("/nacos/v1/ns/instance?{query}&port=80&ephemeral=false"),
        )
        .await;
    }
    let counts_after = async |command: &str| {
        run_cli(&node, Path::new("."), command)
            .await
            .expect(command);
        let mut counts = Vec::new();
        for service in services {
            counts.push(caller.count("public", service).await);
        }
        counts
    };

    assert_eq!(
        counts_after("instance drain orders [fd00::5]:80").await,
        [0, 1, 1]
    );
    assert_eq!(counts_after("instance drain [fd00::5]:80").await, [0; 3]);
    assert_eq!(
        counts_after("instance drain [fd00::5]:80 --undo").await,
        [1; 3]
    );
    assert_eq!(
        counts_after("host drain fd00::5 --reason kernel").await,
        [0; 3]
    );
    assert_eq!(
        counts_after("host drain fd00:0::5 --reason longer").await,
        [0; 3]
    );
    assert_eq!(counts_after("host enable fd00:0:0::5").await, [1; 3]);
    node.stop().await;
}
