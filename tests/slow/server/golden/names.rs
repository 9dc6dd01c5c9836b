//! Cases in which a client watches which services exist.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    compare::Differences,
    errors::{Case, Connections, register},
    fixture::text,
    registered::batch,
};
use crate::server::support::Message;

const WATCH: &str = "NamingFuzzyWatchRequest";

/// Sends the request of a case, or does what its name says, and compares what the client is told.
pub async fn drive(connections: &mut Connections, case: &Case) -> Differences {
    let namespace = format!("lst{}", connections.run);
    let service = |name: &str| register(&namespace, name, 1);
    let before = connections.main.stream.count();
    let mut differences = Differences::default();
    match (case.body(), case.name.as_str()) {
        (Some(body), name) => {
            if name.starts_with("twelve matches") {
                for number in 7..=18 {
                    write(
                        connections,
                        "InstanceRequest",
                        service(&format!("z{number}")),
                    )
                    .await;
                }
            }
            let ours = connections.main.client.call(case.kind(), body).await;
            differences.answer("answer", &case.line["response"], &ours);
            let request = &case.line["request"]["body"];
            let watches = request["watchType"] == "WATCH"
                && ours.is_ok_and(|answer| answer.body["resultCode"] == 200);
            if watches && request["initializing"] == true {
                let ended = |all: &[Message]| {
                    all[before..]
                        .iter()
                        .any(|push| step(&push.body) == "FINISH")
                        .then_some(())
                };
                connections
                    .main
                    .stream
                    .wait(ended)
                    .await
                    .expect("the end of the answer");
            }
        }
        (None, name) if name.starts_with("service s6") => {
            let (body, again) = (service("s6"), register(&namespace, "s6", 2));
            write(connections, "InstanceRequest", body.clone()).await;
            connections.settle_main().await;
            write(connections, "InstanceRequest", again).await;
            connections.settle_main().await;
            write(
                connections,
                "InstanceRequest",
                body.replace("registerInstance", "deregisterInstance"),
            )
            .await;
        }
        (None, name) if name.starts_with("service s8") => {
            for members in [&[json!({"ip": "10.9.9.9", "port": 1})][..], &[]] {
                write(
                    connections,
                    "BatchInstanceRequest",
                    batch(&namespace, "s8", members),
                )
                .await;
                connections.settle_main().await;
            }
        }
        (None, name) if name.starts_with("many new patterns") => {
            return many(connections, case).await;
        }
        (None, _) => panic!("no way to drive `{}`", case.id),
    }
    connections.settle_main().await;
    let recorded = case
        .recorded("pushes")
        .and_then(Value::as_array)
        .expect("pushes");
    let recorded = told(recorded.iter().map(|push| &push["body"]));
    differences.check(
        "pushes",
        recorded,
        told(
            connections.main.stream.received()[before..]
                .iter()
                .map(|it| &it.body),
        ),
    );
    differences
}

async fn write(connections: &mut Connections, kind: &str, body: String) {
    let answer = connections
        .other()
        .await
        .client
        .call(kind, body)
        .await
        .expect("a write is answered");
    assert_eq!(answer.body["resultCode"], 200);
}

async fn many(connections: &Connections, case: &Case) -> Differences {
    let codes = case.line["codes"].as_array().expect("codes");
    let mut accepted = 0;
    for number in 0..codes.len() {
        let pattern = format!("many>>DEFAULT_GROUP>>{number}*");
        let body =
            json!({"groupKeyPattern": pattern, "receivedGroupKeys": [], "watchType": "WATCH"});
        let ours = connections
            .main
            .client
            .call(WATCH, body.to_string())
            .await
            .expect("an answer");
        accepted += usize::from(ours.body["resultCode"] == 200);
    }
    let recorded = codes.iter().filter(|code| code[1] == 200).count();
    let mut differences = Differences::default();
    differences.check("accepted", recorded.to_string(), accepted.to_string());
    differences
}

/// The kind of a push in one word. Empty if it is about something else.
pub fn step(body: &Value) -> &str {
    match text(body, "/syncType") {
        "FUZZY_WATCH_INIT_NOTIFY" => "INIT",
        "FUZZY_WATCH_DIFF_SYNC_NOTIFY" => "DIFF",
        "FINISH_FUZZY_WATCH_INIT_NOTIFY" => "FINISH",
        "FUZZY_WATCH_RESOURCE_CHANGED" => "CHANGED",
        _ => "",
    }
}

/// What a client is told. Messages of one kind in a row count as one, because Nacos sends them in
/// any order.
fn told<'a>(pushes: impl Iterator<Item = &'a Value>) -> String {
    let mut steps: Vec<(String, BTreeSet<String>)> = Vec::new();
    for body in pushes.filter(|body| !step(body).is_empty()) {
        let step = format!("{} {}", step(body), text(body, "/groupKeyPattern"));
        let changed = body.get("serviceKey").map(|_| body);
        let services = body["contexts"]
            .as_array()
            .into_iter()
            .flatten()
            .chain(changed)
            .map(|named| {
                let name = text(named, "/serviceKey")
                    .rsplit("@@")
                    .next()
                    .unwrap_or_default();
                format!(
                    "{name}{}",
                    if named["changedType"] == "ADD_SERVICE" {
                        "+"
                    } else {
                        "-"
                    }
                )
            });
        match steps.last_mut() {
            Some((last, known)) if *last == step && changed.is_none() => known.extend(services),
            _ => steps.push((step, services.collect())),
        }
    }
    let steps = steps.into_iter().map(|(step, names)| {
        let words = step
            .split(' ')
            .map(str::to_owned)
            .chain(names)
            .filter(|word| !word.is_empty());
        words.collect::<Vec<_>>().join(" ")
    });
    steps.collect::<Vec<_>>().join(", ")
}
