//! Cases that share one connection, in the recorded order.

use serde_json::{Value, json};

use super::{
    compare::{Differences, hosts},
    errors::{Case, Connections, found, query, register},
    fixture::{headers, text},
    names,
    setup::{our_end, without_markers},
};
use crate::server::support::{Message, Outcome, Session};

/// Sends the request of a case, or does what its name says, and compares the recorded results.
pub async fn drive(connections: &mut Connections, case: &Case) -> Differences {
    if case.group == "ServiceQueryRequest" && case.name == "all" {
        prepare_query(connections).await;
    }
    if case.group == "ServiceListRequest" && case.name == "five services" {
        prepare_list(connections).await;
    }
    if case.group == "NamingFuzzyWatchRequest" {
        return names::drive(connections, case).await;
    }
    if case.body().is_none() || case.recorded("queryAtOnce").is_some() {
        return by_name(connections, case).await;
    }
    let mut differences = Differences::default();
    let before = connections.main.stream.count();
    let ours = send(connections, case).await;
    differences.answer("answer", &case.line["response"], &ours);
    if let Some(recorded) = case.recorded("pushesWithin900ms") {
        connections.settle_main().await;
        let ours = without_markers(&connections.main.stream.received()[before..]);
        differences.pushes("pushes", recorded, &ours);
    }
    if let Some(recorded) = case.recorded("thenQuery") {
        let request = &case.line["request"]["body"];
        // For an invalid body, the recorded response depends on the query of the recorder.
        let mut asked = json!({"cluster": "", "serviceName": recorded["serviceInfo"]["name"]});
        for key in ["namespace", "serviceName", "groupName"] {
            if let Some(value) = request.get(key) {
                asked[key] = value.clone();
            }
        }
        let answer = connections
            .main
            .client
            .call("ServiceQueryRequest", asked.to_string())
            .await;
        let recorded = json!({"type": "QueryServiceResponse", "body": recorded});
        differences.answer("query", &recorded, &answer);
    }
    differences
}

async fn send(connections: &mut Connections, case: &Case) -> Outcome {
    let mut payload = crate::server::support::payload(case.kind(), case.body().expect("a body"));
    payload.metadata.as_mut().expect("metadata").headers =
        headers(&case.line["request"]["headers"]).collect();
    if case.name.starts_with("another connection ") {
        return connections.other().await.client.unary(payload).await;
    }
    connections.main.client.unary(payload).await
}

async fn prepare_query(connections: &mut Connections) {
    let member =
        |port: u16, cluster: &str| json!({"ip": "10.9.9.9", "port": port, "clusterName": cluster});
    let mut members = [
        member(1, "c1"),
        member(2, "c2"),
        member(3, "c2"),
        member(4, "c1"),
        member(5, "DEFAULT"),
    ];
    members[2]["healthy"] = false.into();
    members[3]["enabled"] = false.into();
    members[4]["weight"] = 0.0.into();
    publish(connections, "q", &members).await;
    let mut sick = [member(1, "DEFAULT"), member(2, "DEFAULT")];
    sick.iter_mut()
        .for_each(|member| member["healthy"] = false.into());
    publish(connections, "uh", &sick).await;
}

async fn prepare_list(connections: &mut Connections) {
    let namespace = format!("lst{}", connections.run);
    let other = connections.other().await;
    for number in 1..=5 {
        let body = register(&namespace, &format!("s{number}"), number);
        other
            .client
            .call("InstanceRequest", body)
            .await
            .expect("registers");
    }
    let body = register(&namespace, "h1", 1).replace("DEFAULT_GROUP", "G2");
    other
        .client
        .call("InstanceRequest", body)
        .await
        .expect("registers");
}

/// Another client publishes a batch instead of its earlier one.
async fn publish(connections: &mut Connections, service: &str, members: &[Value]) {
    let body = batch("public", &format!("{service}{}", connections.run), members);
    let answer = connections
        .other()
        .await
        .client
        .call("BatchInstanceRequest", body)
        .await;
    assert_eq!(
        answer.expect("a batch is answered").kind,
        "BatchInstanceResponse"
    );
}

/// The body of a registration of several instances.
pub fn batch(namespace: &str, service: &str, members: &[Value]) -> String {
    json!({"namespace": namespace, "serviceName": service, "groupName": "DEFAULT_GROUP",
        "type": "batchRegisterInstance", "instances": members})
    .to_string()
}

/// Cases without a recorded request.
async fn by_name(connections: &mut Connections, case: &Case) -> Differences {
    let name = case.name.as_str();
    match case.id.as_str() {
        id if id.starts_with("registered connection / state of the stream") => {
            let mut differences = Differences::default();
            assert!(case.line["streamEnd"].is_null(), "recorded open");
            differences.check("stream", "open", our_end(connections.main.stream.end()));
            differences
        }
        _ if name.starts_with("two connections publish") => publish_twice(connections, case).await,
        _ if name.starts_with("... one of them closed") => close_one(connections, case).await,
        _ if name.starts_with("read your write") => read_your_write(connections, case).await,
        _ if name.starts_with("deregister with a foreign address") => {
            foreign_address(connections, case).await
        }
        "ServiceQueryRequest / all instances unhealthy, healthyOnly" => {
            let body =
                query("public", recorded_service(case)).replace('}', r#","healthyOnly":true}"#);
            let ours = connections
                .main
                .client
                .call("ServiceQueryRequest", body)
                .await;
            answered(case, &ours)
        }
        "BatchInstanceRequest / into a persistent service" => {
            let body = batch(
                "public",
                &format!("per{}", connections.run),
                &[json!({"ip": "10.9.9.9", "port": 1})],
            );
            answered(
                case,
                &connections
                    .main
                    .client
                    .call("BatchInstanceRequest", body)
                    .await,
            )
        }
        _ if case.recorded("pushes").is_some() => change(connections, case).await,
        _ => {
            let ours = found(&connections.main.client, recorded_service(case)).await;
            answered(case, &ours)
        }
    }
}

/// The service name in a recorded list.
fn recorded_service(case: &Case) -> &str {
    let name = text(&case.line, "/response/body/serviceInfo/name");
    assert!(!name.is_empty(), "no way to drive `{}`", case.id);
    name
}

pub fn answered(case: &Case, ours: &Outcome) -> Differences {
    let mut differences = Differences::default();
    differences.answer("answer", &case.line["response"], ours);
    differences
}

/// Two clients publish the same address. In one case they use different weights.
async fn publish_twice(connections: &mut Connections, case: &Case) -> Differences {
    let service = recorded_service(case);
    let identical = case.name.contains("identical");
    let (port, weight) = if identical { (1, "1.0") } else { (8080, "3.0") };
    let body = register("public", service, port);
    connections
        .main
        .client
        .call("InstanceRequest", body.clone())
        .await
        .expect("registers");
    let body = body.replace(r#""port""#, &format!(r#""weight":{weight},"port""#));
    connections
        .other()
        .await
        .client
        .call("InstanceRequest", body)
        .await
        .expect("registers");
    answered(case, &found(&connections.main.client, service).await)
}

/// The second client disconnects. The test does not compare how long the removal takes.
async fn close_one(connections: &mut Connections, case: &Case) -> Differences {
    let gone = connections.other.take().expect("the case before");
    let id = gone.client.id().await;
    drop(gone);
    connections.node.until_removed(&id).await;
    answered(
        case,
        &found(&connections.main.client, recorded_service(case)).await,
    )
}

/// Queries directly after a write, and after a while.
async fn read_your_write(connections: &mut Connections, case: &Case) -> Differences {
    let service = format!("ryw{}", connections.run);
    let mut differences = Differences::default();
    let client = &connections.main.client;
    client
        .call("InstanceRequest", register("public", &service, 8080))
        .await
        .expect("registers");
    let after = found(client, &service).await.expect("a query is answered");
    let count = hosts(&after.body["serviceInfo"]).len();
    client
        .call("InstanceRequest", register("public", &service, 8081))
        .await
        .expect("registers");
    let after = found(client, &service).await.expect("a query is answered");
    let port = json!([after.body["serviceInfo"]["hosts"][0]["port"]]);
    let recorded = (
        &case.line["afterRegister"][0][1],
        &case.line["afterReRegister"][0][1],
    );
    differences.check(
        "at once",
        said(recorded.0, recorded.1),
        said(&count.into(), &port),
    );
    differences
}

fn said(hosts: &Value, ports: &Value) -> String {
    format!("{hosts} host, ports {ports}")
}

async fn foreign_address(connections: &mut Connections, case: &Case) -> Differences {
    let ours = send(connections, case).await;
    let mut differences = answered(case, &ours);
    let service = text(&case.line, "/request/body/serviceName");
    let after = found(&connections.main.client, service)
        .await
        .expect("a query is answered");
    let ours = hosts(&after.body["serviceInfo"]);
    for (what, key) in [
        ("query at once", "queryAtOnce"),
        ("query later", "queryLater"),
    ] {
        let recorded = hosts(&json!({"hosts": case.line[key]}));
        differences.check(what, format!("{recorded:?}"), format!("{ours:?}"));
    }
    differences
}

/// The second client makes a change, which causes pushes.
async fn change(connections: &mut Connections, case: &Case) -> Differences {
    let before = connections.main.stream.count();
    let future = format!("fut{}", connections.run);
    match case.name.as_str() {
        name if name.starts_with("change of the service") => {
            let member = |port: u16, cluster: &str, weight: f64| {
                json!({"ip": "10.9.9.9", "port": port,
                "clusterName": cluster, "weight": weight})
            };
            publish(
                connections,
                "q",
                &[member(1, "c1", 2.0), member(2, "c2", 1.0)],
            )
            .await;
        }
        "the unknown service appears: pushes" | "identical re-register: pushes" => {
            write(connections.other().await, register("public", &future, 8080)).await;
        }
        "last instance gone: pushes" => {
            let body =
                register("public", &future, 8080).replace("registerInstance", "deregisterInstance");
            write(connections.other().await, body).await;
        }
        _ => panic!("no way to drive `{}`", case.id),
    }
    connections.settle_main().await;
    let ours: Vec<Message> = without_markers(&connections.main.stream.received()[before..]);
    let mut differences = Differences::default();
    differences.pushes("pushes", &case.line["pushes"], &ours);
    differences
}

async fn write(session: &Session, body: String) {
    let answer = session
        .client
        .call("InstanceRequest", body)
        .await
        .expect("a write is answered");
    assert_eq!(answer.kind, "InstanceResponse");
}
