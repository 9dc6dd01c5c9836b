//! Clients that register an instance over HTTP and send heartbeats for it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use reqwest::Method;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{PushChecker, ServiceAndAddress, sdk::ReconnectBehavior};
use crate::{http_client::encode, target::Target};

/// The version of all instances with heartbeats.
pub(super) const VERSION: u64 = 1;
/// A cut-off node sends only the heartbeats of SDKs on to another node.
const AGENT: &str = "Nacos-Java-Client:v1.4.8";
/// The interval of the Java client 1.x.
const PERIOD: Duration = Duration::from_secs(5);
/// How long Java 1.4.8 waits for a frozen node, as `tests/system/faults` measures it.
const JAVA_TIMEOUT: Duration = Duration::from_secs(50);
/// Pause before the next node is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The code in the answer to a beat if the server does not know the instance.
const UNKNOWN: &[u8] = b"20404";

pub(super) struct BeatingClient {
    pub instance: ServiceAndAddress,
    pub target: Arc<Target>,
    /// An eager client stays at one node while that answers. A Java client sends each heartbeat to
    /// another node, and waits long for the answer.
    pub behavior: ReconnectBehavior,
    /// Selects the node for the next request.
    pub next: usize,
}

impl BeatingClient {
    /// Registers the instance and sends heartbeats. Registers again whenever a node does not know
    /// the instance. Never completes.
    pub(super) async fn run(mut self, checker: Arc<PushChecker>) {
        self.send(Method::POST, "/v1/ns/instance").await;

        let mut beats = interval(PERIOD);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            checker.note_alive(&self.instance, None);
            beats.tick().await;
            if self.behavior == ReconnectBehavior::Java {
                self.next += 1;
            }

            let answer = self.send(Method::PUT, "/v1/ns/instance/beat").await;
            if answer.windows(UNKNOWN.len()).any(|part| part == UNKNOWN) {
                self.send(Method::POST, "/v1/ns/instance").await;
            }
        }
    }

    /// Sends a request about this instance to one node after the other, until a node accepts it.
    /// Returns the body of the response.
    async fn send(&mut self, method: Method, path: &str) -> Bytes {
        let mut http = self.target.http.clone();
        http.agent = Some(AGENT);
        if self.behavior == ReconnectBehavior::Java {
            http.timeout = JAVA_TIMEOUT;
        }

        let target = format!("{path}?{}", instance_query(&self.instance, VERSION));
        loop {
            let node = &self.target.nodes[self.next % self.target.nodes.len()];
            if let Ok(body) = http.require(method.clone(), &node.main, &target, "").await {
                return body;
            }
            self.next += 1;
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// The query string that identifies an instance, with `version` in its metadata. Like the SDKs, it
/// names the group before the service.
pub(super) fn instance_query((service, ip, port): &ServiceAndAddress, version: u64) -> String {
    encode(&[
        ("serviceName", &format!("DEFAULT_GROUP@@{service}")),
        ("ip", ip),
        ("port", &port.to_string()),
        ("metadata", &format!(r#"{{"version":"{version}"}}"#)),
    ])
}
