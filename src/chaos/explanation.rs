//! Asks the nodes what `roster explain` says of the instance of each incident.
//!
//! This happens during the run, because later faults may empty the disks with the records.

use std::{sync::Arc, time::Duration};

use roster_schema::{ExplainParams, ServiceReference, endpoints};
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{incident::Sighting, journal::RunJournal, target::Target};

/// The pause between two looks for new incidents, and before each attempt to ask.
const PAUSE: Duration = Duration::from_millis(500);
/// How often to ask until all nodes answer. Some may be restarting.
const TRIES: usize = 10;
/// The most events that each node is asked for.
const ASKED: usize = 200;
/// How many events are printed of the time up to the incident, and of the time after it.
const BEFORE: usize = 6;
const AFTER: usize = 2;

/// What the report keeps of the response of [`endpoints::EXPLAIN`].
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "camelCase"))]
pub(crate) struct IncidentExplanation {
    answer: Vec<String>,
    events: Vec<ExplainedEvent>,
    unresponsive_nodes: Vec<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct ExplainedEvent {
    /// Nodes send milliseconds since 1970. `ask` changes that to seconds since the start.
    at: f64,
    /// None if the event is not about the instance.
    ip: Option<String>,
    event: String,
    text: String,
    /// The nodes that noted it.
    nodes: Vec<String>,
}

impl ExplainedEvent {
    /// Whether both events are updates that the same nodes have noted.
    fn repeats(&self, other: &Self) -> bool {
        self.event == "changed" && other.event == "changed" && self.nodes == other.nodes
    }
}

impl IncidentExplanation {
    /// The lines for the report: the answer, and the events of the instance around `at` (seconds
    /// since the start). Of several updates in a row before `at`, only the last is shown.
    pub(crate) fn lines(&self, at: f64) -> Vec<String> {
        let mut lines = self.answer.clone();
        for event in self.events_around(at) {
            let nodes = event.nodes.join(", ");
            lines.push(format!("{:.1} s: {} [{nodes}]", event.at, event.text));
        }
        for node in &self.unresponsive_nodes {
            lines.push(format!("{node} did not answer."));
        }
        lines
    }

    /// The last events of the instance up to `at`, and the first ones after it.
    fn events_around(&self, at: f64) -> Vec<&ExplainedEvent> {
        let mut events: Vec<&ExplainedEvent> = self
            .events
            .iter()
            .filter(|event| event.ip.is_some())
            .collect();
        events.sort_by(|a, b| a.at.total_cmp(&b.at));
        let (before, after) = events.split_at(events.partition_point(|event| event.at <= at));

        // Keep the last of several updates in a row, so that they do not crowd out other events.
        let mut shown = Vec::new();
        for repeated in before.chunk_by(|a, b| a.repeats(b)) {
            shown.push(repeated[repeated.len() - 1]);
        }
        shown.drain(..shown.len().saturating_sub(BEFORE));

        shown.extend(after.iter().take(AFTER));
        shown
    }
}

/// Watches the journal until `end`. For each new incident about an instance, asks the nodes what
/// happened to that instance, and stores their explanation in the journal. Returns when all these
/// requests have ended.
pub(crate) async fn collect(target: Arc<Target>, journal: Arc<RunJournal>, end: CancellationToken) {
    let mut asking = JoinSet::new();
    let mut next = 0;
    let mut goes_on = true;
    while goes_on {
        goes_on = end.run_until_cancelled(sleep(PAUSE)).await.is_some();
        while let Some(incident) = journal.incident(next) {
            if let Some(sighting) = incident.sighting {
                asking.spawn(explain(target.clone(), journal.clone(), next, sighting));
            }
            next += 1;
        }
    }
    asking.join_all().await;
}

/// Asks the nodes in turn to explain the instance of an incident, until a response covers all nodes
/// or the attempts are used up. Stores the most complete response in the journal.
async fn explain(
    target: Arc<Target>,
    journal: Arc<RunJournal>,
    incident: usize,
    sighting: Sighting,
) {
    let (service, ip, port) = sighting.instance;
    let params = ExplainParams {
        service: ServiceReference {
            service,
            namespace: target.nodes[0].grpc.namespace.clone(),
            ..Default::default()
        },
        ip: ip.as_str().into(),
        port: port.into(),
        limit: ASKED.into(),
        ..Default::default()
    };

    // Begin at the node that has sent the wrong list, and keep the most complete explanation.
    let mut fewest_silent = target.nodes.len();
    for node in target.nodes.iter().cycle().skip(sighting.node).take(TRIES) {
        sleep(PAUSE).await;
        if let Some(explanation) = ask(&target, &journal, &node.main, &params).await
            && explanation.unresponsive_nodes.len() < fewest_silent
        {
            fewest_silent = explanation.unresponsive_nodes.len();
            journal.explained(incident, explanation);
        }
        if fewest_silent == 0 {
            return;
        }
    }
}

/// Requests an explanation from the node at `main`, and converts addresses to `node N` and times to
/// seconds since the start, as in the rest of the report. None if the request fails.
async fn ask(
    target: &Target,
    journal: &RunJournal,
    main: &str,
    params: &ExplainParams,
) -> Option<IncidentExplanation> {
    let response = target.http.ask(main, endpoints::EXPLAIN, params).await?;

    let mut events = Vec::new();
    for event in response.events {
        let mut noted_by = replace_addresses_in_each(target, &event.nodes);
        noted_by.sort_unstable();
        events.push(ExplainedEvent {
            at: journal.seconds_at(event.at as f64),
            ip: event.ip.map(String::from),
            event: event.event.into(),
            text: replace_addresses(target, &event.message),
            nodes: noted_by,
        });
    }

    Some(IncidentExplanation {
        answer: replace_addresses_in_each(target, &response.answer),
        events,
        unresponsive_nodes: replace_addresses_in_each(target, &response.unresponsive_nodes),
    })
}

/// Replaces the address of each node in `text` by `node N`.
fn replace_addresses(target: &Target, text: &str) -> String {
    let mut text = text.to_owned();
    for (index, node) in target.nodes.iter().enumerate() {
        text = text.replace(&node.advertised, &format!("node {}", index + 1));
    }
    text
}

fn replace_addresses_in_each(target: &Target, texts: &[impl AsRef<str>]) -> Vec<String> {
    texts
        .iter()
        .map(|text| replace_addresses(target, text.as_ref()))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn updates_do_not_crowd_out_what_happened_at_the_incident() {
        let event = |at| {
            let kind = if at == 10 { "ended" } else { "changed" };
            json!({"at": at, "ip": "127.0.0.1", "event": kind, "text": kind, "nodes": ["node 1"]})
        };
        let events: Vec<_> = (0..40).map(event).collect();
        let explanation = json!({"answer": ["It is missing."], "events": events, "unresponsiveNodes": ["node 2"]});
        let explanation: IncidentExplanation =
            serde_json::from_value(explanation).expect("a response");
        let lines = [
            "It is missing.",
            "9.0 s: changed [node 1]",
            "10.0 s: ended [node 1]",
            "20.0 s: changed [node 1]",
            "21.0 s: changed [node 1]",
            "22.0 s: changed [node 1]",
            "node 2 did not answer.",
        ];
        assert_eq!(explanation.lines(20.5), lines);
    }
}
