//! A client that watches services over HTTP, and applies all events.

use std::collections::{BTreeMap, BTreeSet};

use roster_net::http::plaintext_client_builder;
use serde_json::Value;
use tokio::time::timeout;

use crate::DEADLINE;

/// A watch over HTTP, and what its client knows: the ports of all instances by service.
pub struct Watch {
    response: reqwest::Response,
    text: String,
    /// The sorted ports of the instances, by service.
    pub known: BTreeMap<String, Vec<u64>>,
    /// The last revision that the node sent.
    pub revision: String,
    /// The reasons to forget everything.
    pub resets: Vec<String>,
    /// The bytes of all events since the last revision.
    pub bytes: usize,
}

impl Watch {
    /// Starts a watch that the node must accept.
    pub async fn open(port: u16, query: &str, token: &str) -> Self {
        Self::at(port, &format!("/roster/v1/watch?{query}"), token)
            .await
            .expect("a watch")
    }

    /// The error is the status of a rejection.
    pub async fn at(port: u16, target: &str, token: &str) -> Result<Self, u16> {
        let client = plaintext_client_builder().build().expect("a client");
        let request = client
            .get(format!("http://127.0.0.1:{port}{target}"))
            .header("accessToken", token);
        let answer = request.send().await.expect("answered");
        if answer.status() != 200 {
            return Err(answer.status().as_u16());
        }
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        let (known, resets) = (BTreeMap::new(), Vec::new());
        Ok(Self {
            response: answer,
            text: String::new(),
            known,
            revision: String::new(),
            resets,
            bytes: 0,
        })
    }

    /// The next event with its data. None at the end, also if the node died.
    pub async fn next(&mut self) -> Option<(String, Value)> {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let field = |name: &str| {
                    event
                        .lines()
                        .find_map(|line| line.strip_prefix(name))
                        .map(str::to_owned)
                };
                let (kind, data) = (field("event: "), field("data: "));
                self.bytes += event.len();
                self.text = rest.to_owned();
                let Some(kind) = kind else { continue };
                return Some((
                    kind,
                    serde_json::from_str(&data.expect("data")).expect("JSON"),
                ));
            }
            let chunk = timeout(DEADLINE, self.response.chunk())
                .await
                .expect("in time")
                .ok()??;
            self.text += std::str::from_utf8(&chunk).expect("text");
        }
    }

    /// Applies all events up to the next revision.
    pub async fn follow(&mut self) {
        self.bytes = 0;
        loop {
            let (kind, data) = self.next().await.expect("open");
            let name = data["service"].as_str().unwrap_or_default().to_owned();
            match kind.as_str() {
                "reset" => {
                    self.resets
                        .push(data["message"].as_str().expect("a reason").to_owned());
                    self.known.clear();
                }
                "service" => {
                    let ports = self.known.entry(name).or_default();
                    if data["replace"] == true {
                        ports.clear();
                    }

                    let (hosts, removed) =
                        (ports_in(&data["instances"]), ports_in(&data["removed"]));
                    let changed: BTreeSet<u64> = hosts.iter().copied().chain(removed).collect();
                    ports.retain(|known| !changed.contains(known));
                    ports.extend(hosts);
                    ports.sort_unstable();
                }
                "deleted" => drop(self.known.remove(&name)),
                "revision" => {
                    self.revision = data["revision"].as_str().expect("text").to_owned();
                    return;
                }
                other => panic!("{other}"),
            }
        }
    }

    /// Follows until it knows these ports of a service.
    pub async fn until(&mut self, service: &str, ports: &[u64]) {
        while self
            .known
            .get(service)
            .map(Vec::as_slice)
            .unwrap_or_default()
            != ports
        {
            self.follow().await;
        }
    }
}

fn ports_in(instances: &Value) -> Vec<u64> {
    let instances = instances.as_array().expect("a list");
    instances
        .iter()
        .map(|instance| instance["port"].as_u64().expect("a port"))
        .collect()
}
