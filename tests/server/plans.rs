//! Plans of changes: what they show to whom, and how a request is tied to one.

use serde_json::{Value, json};

use crate::support::{
    EmbeddedNode, HttpRequest, Node,
    auth::{ask, done, read, start_as_recorded, user},
};

const CONTENT: &str = "/roster/v1/configs/content";
const CLONE: &str = "/roster/v1/configs/clone";
const PROMOTE: &str = "/roster/v1/configs/promote";
const AUDIT: &str = "/roster/v1/access/audit";
const OVERRIDE: &str = "/roster/v1/instances/override";

pub async fn post(node: &Node, token: &str, target: &str, body: &Value) -> Value {
    let (_, answer) = ask(node, "POST", target, token, Some(body)).await;
    serde_json::from_str(&answer).expect("JSON")
}

/// The plan for some requests to one path.
pub async fn plan(node: &Node, token: &str, path: &str, inputs: &[&Value]) -> Value {
    let steps = inputs
        .iter()
        .map(|input| json!({"method": "POST", "path": path, "input": input}));
    let request = json!({"steps": Vec::from_iter(steps)});
    let plan = post(node, token, "/roster/v1/plans", &request).await;
    assert!(plan["steps"].is_array(), "{plan}");
    plan
}

/// The target of a request that is tied to the first step of a plan.
pub fn tied(path: &str, plan: &Value) -> String {
    let fingerprint = plan["steps"][0]["fingerprint"].as_str().expect("a text");
    format!("{path}?expectedPlan={fingerprint}")
}

async fn publish(node: &Node, token: &str, name: &str, content: &str) {
    let target =
        format!("/nacos/v1/cs/configs?group=DEFAULT_GROUP&dataId={name}&content={content}");
    done(node, "POST", &target, token).await;
}

#[tokio::test]
async fn a_planned_clone_is_rejected_after_a_change_of_its_source_or_its_target() {
    let node = EmbeddedNode::start().await;
    let content = async || node.get(&format!("{CONTENT}?dataId=prod")).await["content"].take();
    let clone = json!({"dataId": "dev", "toDataId": "prod", "overwrite": true});
    publish(&node, "", "dev", "1").await;

    for (name, text) in [("prod", "created"), ("prod", "hotfix"), ("dev", "2")] {
        let planned = plan(&node, "", CLONE, &[&clone]).await;
        publish(&node, "", name, text).await;
        let answer = post(&node, "", &tied(CLONE, &planned), &clone).await;
        assert_eq!(answer["reason"], "plan-outdated", "{name} {text}");
    }
    assert_eq!(content().await, "hotfix");

    let planned = plan(&node, "", CLONE, &[&clone, &clone]).await;
    assert!(planned["steps"][1]["changes"][0]["rejectionMessage"].is_string());
    publish(&node, "", "unrelated", "1").await;
    post(&node, "", &tied(CLONE, &planned), &clone).await;
    assert_eq!(content().await, "2");

    let undo = &planned["steps"][0]["undoSteps"][0];
    post(&node, "", undo["path"].as_str().unwrap(), &undo["input"]).await;
    assert_eq!(content().await, "hotfix");
    node.stop().await;
}

#[tokio::test]
async fn only_one_of_several_concurrent_planned_changes_is_made() {
    let node = EmbeddedNode::start().await;
    publish(&node, "", "a", "old").await;
    let mut requests = Vec::new();
    for number in 0..8 {
        let draft = json!({"dataId": "a", "content": number.to_string()});
        requests.push((
            tied(CONTENT, &plan(&node, "", CONTENT, &[&draft]).await),
            draft,
        ));
    }

    let calls = requests
        .iter()
        .map(|(target, draft)| post(&node, "", target, draft));
    let answers = futures_util::future::join_all(calls).await;
    let made = answers.iter().filter(|answer| answer["reason"].is_null());
    assert_eq!(made.count(), 1, "{answers:?}");
    node.stop().await;
}

#[tokio::test]
async fn a_plan_warns_if_the_protection_threshold_leaves_only_unhealthy_instances() {
    let node = EmbeddedNode::start().await;
    let instance = json!({"service": "cart", "ip": "127.0.0.9", "port": 1});
    post(&node, "", "/roster/v1/instances", &instance).await;
    node.instance("POST", "cart", 2, "&healthy=false").await;
    let protection = json!({"service": "cart", "protectThreshold": 0.1});
    post(&node, "", "/roster/v1/services/protection", &protection).await;

    let drain = json!({"ip": "127.0.0.9", "reason": "new kernel"});
    let plan = plan(&node, "", "/roster/v1/hosts/maintenance", &[&drain]).await;

    assert_eq!(plan["services"][0]["availableAfter"], 1, "{plan}");
    assert_eq!(plan["warnings"][0]["kind"], "no-instance-left");
    node.stop().await;
}

#[tokio::test]
async fn the_steps_of_a_plan_add_up() {
    let node = EmbeddedNode::start().await;
    for (port, cluster) in [(1, "east"), (2, "west")] {
        let instance =
            json!({"service": "cart", "ip": "127.0.0.9", "port": port, "cluster": cluster});
        post(&node, "", "/roster/v1/instances", &instance).await;
    }
    let [east, west] = [1, 2]
        .map(|port| json!({"service": "cart", "ip": "127.0.0.9", "port": port, "enabled": false}));

    let one = plan(&node, "", OVERRIDE, &[&east]).await;
    assert_eq!(one["warnings"], json!([]));
    let both = plan(&node, "", OVERRIDE, &[&east, &west]).await;
    assert_eq!(both["services"][0]["availableAfter"], 0);
    assert_eq!(both["warnings"][0]["kind"], "no-instance-left");

    // A subscriber of one cluster does not get the instances of the other.
    let subscribe =
        "/nacos/v1/ns/instance/list?serviceName=cart&clusters=east&clientIP=127.0.0.1&udpPort=9";
    HttpRequest::new("GET", subscribe)
        .headers(&[("User-Agent", "Nacos-Java-Client:v1.4.8")])
        .to(&node)
        .await;
    let hurting = plan(&node, "", OVERRIDE, &[&east]).await;
    assert_eq!(hurting["warnings"][0]["kind"], "no-instance-left");
    assert_ne!(hurting["fingerprint"], one["fingerprint"]);
    assert_eq!(
        plan(&node, "", OVERRIDE, &[&west]).await["warnings"],
        json!([])
    );

    let weigh = json!({"service": "cart", "ip": "127.0.0.9", "port": 1, "weight": 5});
    post(&node, "", OVERRIDE, &weigh).await;
    let answer = post(&node, "", &tied(OVERRIDE, &one), &east).await;
    assert_eq!(answer["reason"], "plan-outdated");
    node.stop().await;
}

/// Starts a node with permissions, whose configs `db` and `guess` have the content `secret`. So
/// does a gray release of `db`. Returns the tokens of the admin, and of a user who may write all
/// configs but read only `guess`.
async fn start_with_secrets() -> (EmbeddedNode, String, String) {
    let (node, admin) = start_as_recorded("a long password").await;
    let writer = user(&node, &admin, "writer", "public:*:*", "w").await;
    let may_read =
        "/nacos/v3/auth/permission?role=of-writer&resource=public:*:config/guess&action=r";
    done(&node, "POST", may_read, &admin).await;

    for name in ["db", "db&tag=x", "guess"] {
        publish(&node, &admin, name, "secret").await;
    }
    (node, admin, writer)
}

#[tokio::test]
async fn a_plan_does_not_confirm_a_guess_of_an_unreadable_config() {
    let (node, admin, writer) = start_with_secrets().await;
    let trail_before = read(&node, AUDIT, &admin).await;

    let draft = json!({"dataId": "db", "content": "x"});
    let hidden = plan(&node, &writer, CONTENT, &[&draft]).await;
    assert_eq!(hidden["warnings"][0]["kind"], "unreadable");
    assert_eq!(hidden["steps"][0]["changes"], json!([]));

    // Right and wrong guesses get the same answer.
    let right_content = json!({"dataId": "db", "content": "secret"});
    let wrong_md5 = json!({"dataId": "db", "content": "x", "expectedMd5": "0"});
    let equal_source = json!({"dataId": "guess", "toDataId": "db", "overwrite": true});
    let wrong_gray_md5 = json!({"dataId": "db", "gray": "tag_x", "expectedMd5": "0"});
    for (path, input) in [
        (CONTENT, right_content),
        (CONTENT, wrong_md5),
        (CLONE, equal_source),
        (PROMOTE, wrong_gray_md5),
    ] {
        let answer = plan(&node, &writer, path, &[&input]).await;
        assert_eq!(answer, hidden, "{input}");
    }

    let shown = plan(&node, &admin, CONTENT, &[&draft]).await;
    assert!(shown.to_string().contains("- secret"), "{shown}");
    assert_eq!(read(&node, AUDIT, &admin).await, trail_before);

    // Nor does a fingerprint confirm a guess.
    let answer = post(&node, &writer, &tied(CONTENT, &shown), &draft).await;
    assert_eq!(answer["reason"], "plan-outdated");
    node.stop().await;
}

#[tokio::test]
async fn a_plan_rejects_forbidden_and_invalid_steps() {
    let (node, admin, writer) = start_with_secrets().await;
    let reader = user(&node, &admin, "reader", "public:*:*", "r").await;
    let trail_before = read(&node, AUDIT, &admin).await;
    let rejection = async |token: &str, path: &str, input: Value| {
        plan(&node, token, path, &[&input]).await["steps"][0]["rejection"]["reason"].take()
    };

    for (token, path, input) in [
        (&reader, CONTENT, json!({"dataId": "db", "content": "x"})),
        (&writer, CLONE, json!({"dataId": "db", "toDataId": "guess"})),
        (&writer, "/roster/v1/namespaces", json!({"name": "n"})),
    ] {
        let reason = rejection(token, path, input).await;
        assert_eq!(reason, "permission-denied", "{path}");
    }

    let without_plan = rejection(&admin, "/roster/v1/access/login", json!({})).await;
    assert_eq!(without_plan, "invalid-request");
    let misspelled = rejection(&admin, CONTENT, json!({"dataID": "db"})).await;
    assert_eq!(misspelled, "unknown-parameter");

    assert_eq!(read(&node, AUDIT, &admin).await, trail_before);
    node.stop().await;
}
