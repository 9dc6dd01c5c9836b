//! Replays the recorded requests of official clients in their order. All responses and all lists of
//! subscribers must be as recorded.
//!
//! The times are not replayed. So probes, timeouts and repeated pushes are not expected.
//! Connections that an operator closed are closed at the same step.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    compare::{Differences, Wording, our_head, recorded_head},
    fields::Fields,
    fixture::{headers, lines, recordings, text},
    names::step,
    peer::{Peer, send_of},
    setup::alive,
};
use crate::server::support::{EmbeddedNode, HttpRequest, Outcome};

/// The time after which Nacos has pushed a change, in milliseconds. It waits for 500 ms before it
/// pushes.
const SETTLED: u64 = 900;

const NAMESPACE: &str = "a missing namespace means the default one";
const OVERTAKEN: &str = "a request that arrives before the setup waits for it";
const EXPELLED: &str = "a connection is closed when its stream has ended";

/// The reasons for different responses, and how often each one occurs in all recordings.
const DEVIATIONS: [(&str, usize); 3] = [(NAMESPACE, 2), (OVERTAKEN, 9), (EXPELLED, 1)];

/// Types that no recorded client receives from Roster. Probes are compared in `fields`, and the
/// other module is missing.
const APART: [&str; 2] = ["ClientDetectionRequest", "ConfigQueryResponse"];

/// The replay of one recording.
struct Replay<'a> {
    node: EmbeddedNode,
    fields: &'a Fields,
    /// The message types whose members were compared.
    kinds: BTreeSet<String>,
    lines: Vec<Value>,
    peers: BTreeMap<u64, Peer>,
    /// All differences, with the time of the recorded line.
    failures: Vec<String>,
    /// The reasons for accepted differences.
    reasons: Vec<&'static str>,
    /// The recorded time of the last change, in milliseconds.
    changed: u64,
    /// The number of compared responses.
    answers: usize,
    /// The number of compared lists.
    lists: usize,
}

impl<'a> Replay<'a> {
    async fn new(name: &str, fields: &'a Fields) -> Self {
        let node = EmbeddedNode::start_with(|settings| {
            let span = |text: &str| Some(text.parse().expect("a span"));
            settings.unstable_push_window_max = span("10ms");
            // The test waits for each setup, but some connections never send one.
            settings.unstable_setup_hold = span("10ms");
        })
        .await;
        let lines = lines(name);
        let (peers, failures, reasons) = (BTreeMap::new(), Vec::new(), Vec::new());
        let kinds = BTreeSet::new();
        Self {
            node,
            fields,
            kinds,
            lines,
            peers,
            failures,
            reasons,
            changed: 0,
            answers: 0,
            lists: 0,
        }
    }

    async fn run(&mut self) {
        for at in 0..self.lines.len() {
            let line = self.lines[at].clone();
            if line["ev"] == "http" {
                self.ask(&line).await;
                continue;
            }
            let Some(connection) = line["conn"].as_u64() else {
                // A new step of the scenario. All earlier pushes must have arrived.
                self.compare_lists(&line).await;
                continue;
            };
            if is_change(&line) {
                self.changed = line["t_ms"].as_u64().expect("a time");
            }
            match (text(&line, "/ev"), text(&line, "/dir")) {
                ("", "c2s") if line["rpc"] == "Request/request" => {
                    self.request(connection, &line).await;
                }
                ("", "c2s") => self.say(connection, &line).await,
                ("", _) => self.hear(connection, &line).await,
                ("rpc_status", _) if line["rpc"] != "Request/request" => {
                    self.end_stream(connection).await;
                }
                ("transport_close", _) => self.close(connection, &line).await,
                _ => {}
            }
        }
    }

    async fn peer(&mut self, connection: u64) -> &mut Peer {
        if !self.peers.contains_key(&connection) {
            let peer = Peer::open(&self.node, &self.lines, connection).await;
            self.peers.insert(connection, peer);
        }
        self.peers.get_mut(&connection).expect("just made")
    }

    /// A request over HTTP. The Go SDK uses it for persistent instances.
    async fn ask(&mut self, line: &Value) {
        self.compare_lists(line).await;
        self.changed = line["t_ms"].as_u64().expect("a time");

        let body = text(line, "/reqBody");
        let request = HttpRequest {
            method: text(line, "/method").to_owned(),
            target: text(line, "/target").to_owned(),
            headers: headers(&line["reqHeaders"]).collect(),
            body: (!body.is_empty()).then(|| body.as_bytes().to_vec()),
        };
        let answer = request
            .send(self.node.http_port())
            .await
            .expect("an answer");
        self.answers += 1;
        if line["status"] != answer.status {
            self.failures.push(format!(
                "  {} {}: {}",
                request.method, request.target, answer.status
            ));
        }
    }

    /// A unary request and its response.
    async fn request(&mut self, connection: u64, line: &Value) {
        // Search the whole recording: requests and responses were recorded separately, and stream
        // numbers are unique.
        let answers = |it: &&Value| {
            it["dir"] == "s2c" && it["conn"] == line["conn"] && it["stream"] == line["stream"]
        };
        let recorded = self
            .lines
            .iter()
            .filter(answers)
            .find(|it| it.get("body").is_some())
            .cloned();
        let peer = self.peer(connection).await;
        let ours = peer.client.unary(send_of(line)).await;
        // The connection ended before the response.
        let Some(mut recorded) = recorded else { return };
        peer.note_answer(line, &recorded, &ours);
        let over = peer.over;
        self.answers += 1;
        if let Ok(answer) = &ours {
            self.compare_fields(&answer.kind, &answer.body);
        }
        only_our_names(&mut recorded, &ours);
        match deviation(line, &recorded, &ours, over) {
            Some(reason) => self.reasons.push(reason),
            None => {
                let mut differences = Differences::default();
                differences.answer("answer", &recorded, &ours);
                self.judge(line, &differences);
            }
        }
    }

    /// A message of the client on its stream, except acks. Acks are sent when a push arrives.
    async fn say(&mut self, connection: u64, line: &Value) {
        if line["type"] == "ConnectionSetupRequest" && self.peer(connection).await.stream.is_none()
        {
            let peer = self.peer(connection).await;
            peer.set_up(line).await;
            let id = peer.id.clone();
            self.node.until_set_up(&id).await;
        }
    }

    /// A message of the server.
    async fn hear(&mut self, connection: u64, line: &Value) {
        if line["type"] == "SetupAckRequest" {
            // Requests and responses were recorded separately, so an ack may be recorded before its
            // message.
            let sent =
                |it: &&Value| it["type"] == "ConnectionSetupRequest" && it["conn"] == connection;
            let set_up = self
                .lines
                .iter()
                .find(sent)
                .cloned()
                .expect("a set-up that was acknowledged");
            self.say(connection, &set_up).await;
        }
        let Some(peer) = self.peers.get_mut(&connection) else {
            return;
        };
        match text(line, "/type") {
            "NotifySubscriberRequest" => peer.note_push(line),
            "SetupAckRequest" => {
                let ours = peer.heard("SetupAckRequest").await;
                let mut differences = Differences::default();
                // The table has the values of Roster.
                let (mut recorded, mut ours) = (line["body"].clone(), ours);
                [&mut recorded, &mut ours]
                    .into_iter()
                    .for_each(|body| body["abilityTable"] = Value::Null);
                differences.keys("set-up ack", &recorded, &ours, Wording::Compared);
                self.judge(line, &differences);
            }
            "ConnectResetRequest" => {
                let target = line.pointer("/body/serverIp").and_then(Value::as_str);
                let target = target.map(|ip| (ip, text(line, "/body/serverPort")));
                let told = self.node.server().connections().reset(&peer.id, target);
                assert!(told, "the connection is there");
                let mut ours = peer.heard("ConnectResetRequest").await;
                // Nacos names no target by itself, and then Go 2.3.5 does not move.
                if ours["serverIp"] == "next.invalid" {
                    ours.as_object_mut().expect("an object").retain(|name, _| {
                        !["connectionId", "serverIp", "serverPort"].contains(&name.as_str())
                    });
                }
                let mut differences = Differences::default();
                differences.keys("reset", &line["body"], &ours, Wording::Compared);
                self.judge(line, &differences);
            }
            "NamingFuzzyWatchSyncRequest" if step(&line["body"]) == "FINISH" => {
                let pattern = line["body"]["groupKeyPattern"].clone();
                let mut ours = peer.heard("NamingFuzzyWatchSyncRequest").await;
                while step(&ours) != "FINISH" {
                    ours = peer.heard("NamingFuzzyWatchSyncRequest").await;
                }
                let mut differences = Differences::default();
                differences.check(
                    "pattern",
                    pattern.to_string(),
                    ours["groupKeyPattern"].to_string(),
                );
                differences.keys("end", &line["body"], &ours, Wording::Compared);
                self.judge(line, &differences);
            }
            "NamingFuzzyWatchChangeNotifyRequest" => {
                // Services that disappear together are announced in any order.
                let ours = peer.heard("NamingFuzzyWatchChangeNotifyRequest").await;
                let mut differences = Differences::default();
                differences.check(
                    "change",
                    line["body"]["changedType"].to_string(),
                    ours["changedType"].to_string(),
                );
                differences.keys("change", &line["body"], &ours, Wording::Compared);
                self.judge(line, &differences);
            }
            // Probes depend on time, the services that exist are compared with the errors, and
            // responses are compared with their requests.
            _ => {}
        }
    }

    async fn end_stream(&mut self, connection: u64) {
        if let Some(peer) = self.peers.get_mut(&connection) {
            peer.end_stream();
            let id = peer.id.clone();
            self.node.until_ended(&id).await;
        }
    }

    async fn close(&mut self, connection: u64, line: &Value) {
        if self.peers.contains_key(&connection) {
            self.compare_lists(line).await;
            self.changed = line["t_ms"].as_u64().expect("a time");
            let peer = self.peers.remove(&connection).expect("is there");
            self.compare_pushes(&peer);
            let id = peer.id.clone();
            drop(peer);
            self.node.until_ended(&id).await;
        }
    }

    fn compare_fields(&mut self, kind: &str, body: &Value) {
        self.kinds.insert(kind.to_owned());
        self.failures.extend(
            self.fields
                .faults(kind, body)
                .into_iter()
                .map(|fault| format!("  {fault}")),
        );
    }

    fn compare_pushes(&mut self, peer: &Peer) {
        peer.received()
            .iter()
            .for_each(|push| self.compare_fields(&push.kind, &push.body));
    }

    async fn compare_lists(&mut self, line: &Value) {
        // Nacos had not pushed the latest changes yet. After one missing list the test does not
        // wait for the others, because each wait is long.
        let settled = line["t_ms"]
            .as_u64()
            .is_some_and(|now| now >= self.changed + SETTLED);
        if !settled || !self.failures.is_empty() {
            return;
        }
        for (connection, peer) in &self.peers {
            for (service, list) in &peer.lists {
                self.lists += 1;
                if let Some(differences) = peer.compare(service, list).await {
                    let report = differences.report();
                    self.failures.push(format!(
                        "  list of {service} on connection {connection} at {line}:{report}"
                    ));
                }
            }
        }
    }

    fn judge(&mut self, line: &Value, differences: &Differences) {
        if !differences.is_empty() {
            let (at, connection, kind) = (&line["t_ms"], &line["conn"], text(line, "/type"));
            let report = differences.report();
            self.failures.push(format!(
                "  {kind} on connection {connection} at {at} ms:{report}\n      {}",
                line["body"]
            ));
        }
    }
}

/// Whether a line may change the lists of subscribers.
fn is_change(line: &Value) -> bool {
    let publishes = [
        "InstanceRequest",
        "BatchInstanceRequest",
        "PersistentInstanceRequest",
    ]
    .contains(&text(line, "/type"));
    publishes || line["ev"] == "rpc_status"
}

/// Removes the services of other scenarios from the recorded list, because Nacos had them too.
fn only_our_names(recorded: &mut Value, ours: &Outcome) {
    let (Some(names), Ok(ours)) = (recorded["body"]["serviceNames"].as_array().cloned(), ours)
    else {
        return;
    };
    let has = |name: &Value| {
        ours.body["serviceNames"]
            .as_array()
            .is_some_and(|ours| ours.contains(name))
    };
    let names: Vec<Value> = names.into_iter().filter(has).collect();
    if recorded["body"]["count"].as_u64() >= ours.body["count"].as_u64() {
        recorded["body"]["count"] = ours.body["count"].clone();
    }
    recorded["body"]["serviceNames"] = names.into();
}

/// The reason for a response that differs from the recorded one, if the difference is accepted.
fn deviation(
    request: &Value,
    recorded: &Value,
    ours: &Outcome,
    over: bool,
) -> Option<&'static str> {
    let (theirs, head) = (
        recorded_head(recorded, Wording::Ignored),
        our_head(ours, Wording::Ignored),
    );
    let unregistered = theirs == "ErrorResponse 500/301";
    // A late request may still get this error before the transport is closed.
    if unregistered && over && alive(ours) == "gone" {
        return Some(EXPELLED);
    }
    if theirs == head {
        let nameless =
            request["type"] == "ServiceListRequest" && request["body"]["namespace"] == "";
        return nameless.then_some(NAMESPACE);
    }
    (unregistered && head == "HealthCheckResponse 200/0").then_some(OVERTAKEN)
}

/// The results of several recordings.
#[derive(Default)]
struct Results {
    kinds: BTreeSet<String>,
    failures: Vec<String>,
    reasons: BTreeMap<&'static str, usize>,
    answers: usize,
    lists: usize,
}

async fn replay(server: &str, fields: &Fields, results: &mut Results) {
    for name in recordings().iter().filter(|name| name.starts_with(server)) {
        let mut replay = Replay::new(name, fields).await;
        replay.run().await;
        std::mem::take(&mut replay.peers)
            .values()
            .for_each(|peer| replay.compare_pushes(peer));
        replay.node.stop().await;
        results.kinds.append(&mut replay.kinds);
        results.answers += replay.answers;
        results.lists += replay.lists;
        replay
            .reasons
            .iter()
            .for_each(|reason| *results.reasons.entry(*reason).or_default() += 1);
        if !replay.failures.is_empty() {
            results
                .failures
                .push(format!("{name}\n{}", replay.failures.join("\n")));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn official_clients_get_the_recorded_responses() {
    let (mut all, fields) = (Results::default(), Fields::recorded());
    for server in ["2.5.1-", "3.0.3-"] {
        replay(server, &fields, &mut all).await;
    }
    assert!(
        all.failures.is_empty(),
        "{} recordings\n{}",
        all.failures.len(),
        all.failures.join("\n")
    );
    let compared = |kind: &String| !all.kinds.contains(kind) && !APART.contains(&kind.as_str());
    assert_eq!(
        fields
            .kinds()
            .into_iter()
            .filter(compared)
            .collect::<Vec<_>>(),
        [""; 0],
        "types not compared"
    );
    assert_eq!(all.reasons, DEVIATIONS.into());
    assert_eq!(
        (all.answers, all.lists),
        (775, 389),
        "answers and lists compared"
    );
}
