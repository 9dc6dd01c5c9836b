//! A client that registers an instance over HTTP and sends heartbeats for it. If a node does not
//! answer, it uses the next one.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use reqwest::Method;
use tokio::time::{interval, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    http_client::HttpClient,
    push_checker::{ServiceAndAddress, SharedChecks},
    workload::beat_address,
};

/// The interval of the Java client 1.x.
const PERIOD: Duration = Duration::from_secs(5);
/// Pause before the next node is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The code in the answer to a beat if the server does not know the instance.
const UNKNOWN: &[u8] = b"20404";

pub(crate) struct BeatingInstance {
    place: ServiceAndAddress,
    /// The time of the registration, in milliseconds since the start of the run.
    version: u64,
    nodes: Arc<Vec<String>>,
    next: usize,
    http: HttpClient,
}

impl BeatingInstance {
    /// Creates the client `number` with an instance in `service`. `nodes` are the main addresses of
    /// the nodes. Nothing is sent before `beat` is called.
    pub(crate) fn new(
        number: usize,
        service: &str,
        nodes: Arc<Vec<String>>,
        http: HttpClient,
    ) -> Self {
        Self {
            place: beat_address(number, service),
            version: 1,
            nodes,
            next: number,
            http,
        }
    }

    /// Registers the instance, notes that all lists must contain it, and sends heartbeats until
    /// `end`. Registers again whenever a node does not know the instance.
    pub(crate) async fn beat(mut self, shared: Arc<SharedChecks>, end: CancellationToken) {
        self.version = shared.journal.millis();
        self.until_answered(&end, Method::POST, "/nacos/v1/ns/instance")
            .await;
        shared
            .steady
            .lock()
            .acknowledged
            .insert(self.place.clone(), self.version);
        let mut beats = interval(PERIOD);
        while end.run_until_cancelled(beats.tick()).await.is_some() {
            let answer = self
                .until_answered(&end, Method::PUT, "/nacos/v1/ns/instance/beat")
                .await;
            if answer.windows(UNKNOWN.len()).any(|part| part == UNKNOWN) {
                self.until_answered(&end, Method::POST, "/nacos/v1/ns/instance")
                    .await;
            }
        }
    }

    /// Sends a request about this instance to one node after the other, until a node answers with
    /// status 200. Returns the body of the response, which is empty if `end` is cancelled first.
    async fn until_answered(
        &mut self,
        end: &CancellationToken,
        method: Method,
        path: &str,
    ) -> Bytes {
        let target = format!("{path}?{}", query(&self.place, self.version));
        while !end.is_cancelled() {
            let node = &self.nodes[self.next % self.nodes.len()];
            let response = self.http.call(method.clone(), node, &target, Bytes::new());
            if let Ok((200, body)) = response.await {
                return body;
            }

            self.next += 1;
            sleep(RETRY_PAUSE).await;
        }
        Bytes::new()
    }
}

/// The query string that identifies an instance, with `version` in its metadata.
fn query((service, ip, port): &ServiceAndAddress, version: u64) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs([
        ("serviceName", service.as_str()),
        ("ip", ip),
        ("port", &port.to_string()),
    ]);
    query
        .append_pair("metadata", &format!(r#"{{"version":"{version}"}}"#))
        .finish()
}
