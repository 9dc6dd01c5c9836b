//! Sends the recorded hand-made requests again, and compares the responses.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    compare::{Differences, Wording, list, recorded_head, without_numbers},
    deviations::{DEVIATIONS, SUPERSEDED},
    fixture::{body_text, lines, text},
    registered, setup, special, timed, verdict,
};
use crate::server::support::{BiStream, EmbeddedNode, Outcome, RawClient, Session};

pub struct Case {
    /// Group and name. If a name is repeated, the second one has a number.
    pub id: String,
    pub group: String,
    pub name: String,
    /// The recorded line.
    pub line: Value,
}

impl Case {
    /// The type of the request.
    pub fn kind(&self) -> &str {
        text(&self.line, "/request/type")
    }

    /// The body of the request, if there is one.
    pub fn body(&self) -> Option<String> {
        self.line.pointer("/request/body").map(body_text)
    }

    /// The recorded value of `key`, if there is one.
    pub fn recorded(&self, key: &str) -> Option<&Value> {
        self.line.get(key)
    }
}

pub fn cases(file: &str) -> Vec<Case> {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let cases = lines(file).into_iter().map(|line| {
        let (group, name) = (
            text(&line, "/group").to_owned(),
            text(&line, "/case").to_owned(),
        );
        // Numbers in names are removed, because they differ between the recordings.
        let plain = format!("{group} / {name}")
            .replace("52768", "N")
            .replace("51871", "N");
        let times = seen.entry(plain.clone()).or_default();
        *times += 1;
        let id = if *times > 1 {
            format!("{plain} ({times})")
        } else {
            plain
        };
        Case {
            id,
            group,
            name,
            line,
        }
    });
    cases.collect()
}

/// The node and the connections that the cases share.
pub struct Connections {
    pub node: EmbeddedNode,
    /// The connection of most cases.
    pub main: Session,
    /// A second client.
    pub other: Option<Session>,
    /// A client without the label of the naming module.
    pub labelless: Option<Session>,
    /// A transport with two streams.
    pub two_streams: Option<(RawClient, [BiStream; 2])>,
    /// The number in the service names of this recording.
    pub run: String,
    /// The number of subscriptions that were made to wait for earlier pushes.
    markers: usize,
}

impl Connections {
    async fn new(cases: &[Case]) -> Self {
        // Short timeouts make the test fast, and do not change the responses.
        let node = EmbeddedNode::start_with(|settings| {
            settings.push_window = Some("20ms".parse().expect("a span"));
            settings.unstable_push_window_max = Some("20ms".parse().expect("a span"));
            settings.unstable_setup_hold = Some("50ms".parse().expect("a span"));
            settings.max_metadata_bytes = Some("1KiB".parse().expect("a size"));
        })
        .await;
        let main = Session::connect(&node).await;
        let normal = cases
            .iter()
            .find(|case| case.id == "InstanceRequest / normal")
            .expect("the first registration");
        let name = text(&normal.line, "/request/body/serviceName");
        let run = name
            .trim_start_matches("err")
            .trim_end_matches("-1")
            .to_owned();
        Self {
            node,
            main,
            other: None,
            labelless: None,
            two_streams: None,
            run,
            markers: 0,
        }
    }

    /// The second client. It is connected again if necessary.
    pub async fn other(&mut self) -> &Session {
        if self.other.is_none() {
            self.other = Some(Session::connect(&self.node).await);
        }
        self.other.as_ref().expect("just made")
    }

    /// Waits until all pushes that are due have arrived at `session`. It subscribes to a new
    /// service, whose push arrives last.
    pub async fn settle(&mut self, session: &Session) {
        settle(session, &mut self.markers).await;
    }

    pub async fn settle_main(&mut self) {
        settle(&self.main, &mut self.markers).await;
    }
}

async fn settle(session: &Session, markers: &mut usize) {
    // Twice, because pushes that are due in the same millisecond may arrive in any order.
    for _ in 0..2 {
        *markers += 1;
        let name = format!("{MARKER}{markers}");
        let mut body = json!({"namespace": MARKER, "serviceName": name, "groupName": "DEFAULT_GROUP",
            "subscribe": true, "clusters": ""});
        session
            .client
            .call("SubscribeServiceRequest", body.to_string())
            .await
            .expect("subscribes");
        let pushed = session.stream.wait(|all| {
            let mut all = all.iter();
            all.any(|push| {
                push.body
                    .pointer("/serviceInfo/name")
                    .is_some_and(|it| *it == name)
            })
            .then_some(())
        });
        pushed.await.expect("the push of a first subscription");
        body["subscribe"] = false.into();
        session
            .client
            .call("SubscribeServiceRequest", body.to_string())
            .await
            .expect("unsubscribes");
    }
}

/// The prefix of services that only exist to wait for their push.
pub const MARKER: &str = "golden-marker";

/// The body of a query for a service of the default group.
pub fn query(namespace: &str, service: &str) -> String {
    json!({"namespace": namespace, "serviceName": service, "groupName": "DEFAULT_GROUP", "cluster": ""}).to_string()
}

/// The body of a registration with the address that most cases use.
pub fn register(namespace: &str, service: &str, port: u16) -> String {
    json!({"namespace": namespace, "serviceName": service, "groupName": "DEFAULT_GROUP", "type": "registerInstance",
        "instance": {"ip": "10.9.9.9", "port": port, "clusterName": "DEFAULT"}})
    .to_string()
}

/// The response to a query.
pub async fn found(client: &RawClient, service: &str) -> Outcome {
    client
        .call("ServiceQueryRequest", query("public", service))
        .await
}

async fn drive(connections: &mut Connections, case: &Case) -> Differences {
    match case.group.as_str() {
        "before set-up (fresh transport)" => setup::before(connections, case).await,
        "set-up" => setup::during(connections, case).await,
        "size" => special::size(connections, case).await,
        "connection without naming label" => special::labelless(connections, case).await,
        "stream gone, transport alive" => setup::stream_gone(connections, case).await,
        "push without ack" | "idle" | "detection" | "push burst" => {
            timed::drive(connections, case).await
        }
        _ => registered::drive(connections, case).await,
    }
}

/// What both versions recorded, as far as it is compared. If they differ, the newer version counts.
fn expectation(case: &Case) -> String {
    let response = case
        .recorded("response")
        .map(|response| recorded_head(response, Wording::Compared));
    let query = case.recorded("thenQuery").map(list);
    let health = case
        .recorded("thenHealthCheck")
        .map(|response| recorded_head(response, Wording::Compared));
    without_numbers(&format!("{response:?} {query:?} {health:?}"))
}

/// The version that counts if the two differ.
const NEWER: &str = "errors-3.0.3.jsonl";
const OLDER: &str = "errors-2.5.1.jsonl";

async fn compare(file: &str, count: usize) {
    let cases = cases(file);
    assert_eq!(cases.len(), count);
    let newer: BTreeMap<String, String> = self::cases(NEWER)
        .into_iter()
        .map(|case| (case.id.clone(), expectation(&case)))
        .collect();
    let mut connections = Connections::new(&cases).await;
    let mut failures = Vec::new();
    let mut superseded = Vec::new();
    for case in &cases {
        // These cases run too, because later cases need their effects.
        let differences = drive(&mut connections, case).await;
        if newer
            .get(&case.id)
            .is_some_and(|newer| *newer != expectation(case))
        {
            superseded.push(case.id.as_str());
        } else {
            failures.extend(verdict::judge(case, &differences, DEVIATIONS));
        }
    }
    connections.node.stop().await;
    assert!(
        failures.is_empty(),
        "{file}: {} of {} cases\n{}",
        failures.len(),
        cases.len(),
        failures.join("\n")
    );
    let expected = if file == NEWER { &[] } else { SUPERSEDED };
    assert_eq!(
        superseded, expected,
        "the cases in which the versions differ"
    );
}

/// All entries of the list are names of cases.
#[test]
fn deviations_name_their_cases() {
    let all: Vec<Case> = [OLDER, NEWER].into_iter().flat_map(cases).collect();
    for listed in DEVIATIONS.iter().map(|it| it.id) {
        assert!(
            all.iter().any(|case| case.id == listed),
            "no case `{listed}`"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_are_like_those_of_nacos_2_5_1() {
    compare(OLDER, 383).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_are_like_those_of_nacos_3_0_3() {
    compare(NEWER, 415).await;
}
