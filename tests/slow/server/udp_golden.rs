//! Replays the first ten seconds of recorded traffic between Nacos and its UDP clients, without the
//! pauses.
//!
//! Two differences are intended. An acknowledged list is not sent again. The first change of a
//! quiet service is pushed at once, so several quick changes cause more than one push, and only the
//! last one is compared.

use std::{collections::BTreeMap, fs, path::PathBuf};

use serde::Deserialize;
use serde_json::Value;

use crate::server::support::{Datagram, EmbeddedNode, HttpRequest, Node, Subscriber, member_order};

/// The rest of the recordings is about missing heartbeats and timeouts.
const END_MILLIS: u64 = 10_000;

#[derive(Deserialize)]
struct Case {
    id: String,
    steps: Vec<Step>,
    datagrams: Vec<Recorded>,
}

#[derive(Deserialize)]
struct Step {
    at_ms: u64,
    request: Request,
}

#[derive(Deserialize)]
struct Request {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Recorded {
    at_ms: u64,
    outer_keys: Vec<String>,
    data_keys: Vec<String>,
    data: Value,
    acked_with: Option<String>,
    /// The whole text. Only the first datagram of a case has it.
    raw: Option<String>,
}

fn cases(version: &str) -> Vec<Case> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("tests/server/recordings-udp")
        .join(version);
    let text = fs::read_to_string(path.join("udp.jsonl")).expect("recorded");
    let cases: Vec<Case> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("a case"))
        .collect();
    assert_eq!(cases.len(), 21, "the number of cases");
    cases
}

/// The text without the timestamp.
fn without_timestamp(text: &str) -> String {
    let mut parts = text.split("lastRefTime");
    let mut without_timestamp = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        without_timestamp += "lastRefTime";
        without_timestamp.extend(part.chars().filter(|c| !c.is_ascii_digit()));
    }
    without_timestamp
}

/// Renames a member as in Nacos 2.5.1, whose name Roster uses.
fn with_old_name(text: &str) -> String {
    text.replace("allIps", "allIPs")
}

/// A list without its timestamp and `allIPs`, with the hosts sorted by port.
fn comparable(list: &Value) -> Value {
    let mut list = list.clone();
    let members = list.as_object_mut().expect("an object");
    members.retain(|name, _| !["lastRefTime", "allIPs", "allIps"].contains(&name.as_str()));
    let hosts = members["hosts"].as_array_mut().expect("hosts");
    hosts.sort_by_key(|host| host["port"].as_u64());
    list
}

async fn send(step: &Step, node: &Node, udp_port: u16) {
    let fill = |text: &str| {
        text.replace("${NS}", "recorded")
            .replace("${UDP_PORT}", &udp_port.to_string())
    };
    let query = step
        .request
        .query
        .iter()
        .map(|(name, value)| format!("{name}={}", fill(value)));
    let target = format!(
        "{}?{}",
        step.request.path,
        query.collect::<Vec<_>>().join("&")
    );
    let headers = step.request.headers.clone().into_iter().collect();
    let request = HttpRequest {
        method: step.request.method.clone(),
        target,
        headers,
        body: None,
    };
    assert_eq!(request.to(node).await.status, 200, "{}", step.request.path);
}

/// Waits for the push of a recorded list, and answers each push as recorded. Earlier lists may be
/// skipped.
async fn wait_for_push(recorded: &Recorded, subscriber: &Subscriber) -> Datagram {
    let list = comparable(&recorded.data);
    loop {
        let push = subscriber.receive().await;
        if let Some(ack) = &recorded.acked_with {
            let as_text = ack.contains("Time\":\"");
            if as_text {
                subscriber.acknowledge(&push).await;
            } else {
                subscriber.acknowledge_with(&push, &push.token).await;
            }
        }
        if comparable(&push.list()) == list {
            return push;
        }
    }
}

fn compare(push: &Datagram, recorded: &Recorded, id: &str) {
    assert_eq!(member_order(&push.text), recorded.outer_keys, "{id}");
    let members: Vec<String> = recorded
        .data_keys
        .iter()
        .map(|name| with_old_name(name))
        .collect();
    assert_eq!(member_order(&push.data), members, "{id}");
    assert_eq!(push.compressed, push.text.len() >= 1_024, "{id}");
    if let Some(raw) = &recorded.raw {
        assert_eq!(
            without_timestamp(&push.text),
            without_timestamp(&with_old_name(raw)),
            "{id}"
        );
    }
}

async fn replay(case: &Case) -> usize {
    let node = EmbeddedNode::start().await;
    let subscriber = Subscriber::new().await;
    let mut datagrams = case
        .datagrams
        .iter()
        .filter(|datagram| datagram.at_ms < END_MILLIS)
        .peekable();
    let (mut last, mut compared, mut answered) = (None, 0, 0);
    let steps: Vec<&Step> = case
        .steps
        .iter()
        .filter(|step| step.at_ms < END_MILLIS)
        .collect();
    for (index, step) in steps.iter().enumerate() {
        send(step, &node, subscriber.port()).await;
        let next = steps.get(index + 1).map_or(END_MILLIS, |step| step.at_ms);
        while let Some(recorded) = datagrams.next_if(|datagram| datagram.at_ms < next) {
            let list = comparable(&recorded.data);
            if last.as_ref() == Some(&list) {
                continue;
            }
            let push = wait_for_push(recorded, &subscriber).await;
            compare(&push, recorded, &case.id);
            (last, compared) = (Some(list), compared + 1);
            answered += u64::from(recorded.acked_with.is_some());
        }
    }
    // The acks of skipped pushes may count too.
    node.until(|node| node.stats().pushes.acked >= answered)
        .await;
    assert_eq!(
        node.stats().size.subscribers,
        usize::from(!case.datagrams.is_empty()),
        "{}",
        case.id
    );
    node.stop().await;
    compared
}

#[tokio::test]
async fn subscribers_get_the_recorded_datagrams() {
    for version in ["2.5.1", "3.0.3"] {
        let mut compared = 0;
        for case in cases(version) {
            compared += replay(&case).await;
        }
        assert!(compared >= 25, "{compared} datagrams of {version}");
    }
}
