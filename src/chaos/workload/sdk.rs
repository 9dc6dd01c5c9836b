//! A client that behaves like the SDKs: it remembers its instances and subscriptions, and when its
//! connection ends, it restores them at the next node.
//!
//! If a call fails, nobody knows whether the server did it. Then the client reconnects, which
//! settles it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use fastrand::Rng;
use roster_harness::client::{
    AGENT, CallError, ClientInstance, JAVA_AGENT, NacosClient, ServerEndpoint, ignore_pushes,
};
use tokio::time::sleep;

use super::push_checker::{ConnectionChecker, PushChecker};
use crate::{
    random::{jitter, seeded_rng},
    target::Target,
};

/// Pauses between attempts to connect. They double from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(3);

/// How long the Java SDK 2.5.1 stays at a silent node, as `tests/system/faults` measures it.
pub(crate) const JAVA_TIMEOUT: Duration = Duration::from_secs(16);
/// The interval at which the Java SDK repeats lost registrations.
const JAVA_REDO: Duration = Duration::from_secs(3);

/// How a client recovers from the loss of its connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReconnectBehavior {
    /// It registers again as soon as it is connected. That finds races between the old and the new
    /// node.
    Eager,
    /// It is as slow as the Java SDK, and has its name. That finds leases that are missing or too
    /// short.
    Java,
    /// It waits for its own node. Otherwise nobody would check the lists of a restarted node.
    Pinned,
}

/// The instances and subscriptions of a client.
#[derive(Default)]
pub(crate) struct SdkState {
    pub published: BTreeMap<String, Vec<ClientInstance>>,
    pub watched: Vec<String>,
}

pub(crate) struct ReconnectingClient {
    pub servers: Vec<ServerEndpoint>,
    target: Arc<Target>,
    number: usize,
    next: usize,
    pub rng: Rng,
    checker: Arc<PushChecker>,
    client: Option<(NacosClient, Option<ConnectionChecker>)>,
    pub holds: SdkState,
    /// Whether the next connection replaces one that the client did not end on purpose.
    is_forced_to_move: bool,
    pub behavior: ReconnectBehavior,
}

impl ReconnectingClient {
    /// Creates a client that is not connected yet. `number` selects its first node and, with
    /// `seed`, its random numbers. `checker` checks the lists that the client subscribes to.
    pub(crate) fn new(
        target: &Arc<Target>,
        number: usize,
        seed: u64,
        checker: Arc<PushChecker>,
    ) -> Self {
        Self {
            servers: target.nodes.iter().map(|node| node.grpc.clone()).collect(),
            target: target.clone(),
            number,
            next: number,
            rng: seeded_rng(seed, number as u64),
            checker,
            client: None,
            holds: SdkState::default(),
            is_forced_to_move: false,
            behavior: ReconnectBehavior::Eager,
        }
    }

    /// The node of the current connection, or of the last attempt.
    pub(crate) fn node(&self) -> usize {
        self.next % self.servers.len()
    }

    /// Waits for a random time between two actions. On an ordinary machine, its mean is `usual`.
    pub(crate) async fn pause(&mut self, usual: Duration) {
        sleep(jitter(&mut self.rng, self.target.timing.pause(usual))).await;
    }

    /// Whether the connection is open, as far as the client knows.
    pub(crate) fn is_connected(&self) -> bool {
        self.client
            .as_ref()
            .is_some_and(|(client, _)| client.is_connected())
    }

    /// Makes sure that the client is connected. If it is not, tries one node after the other until
    /// it has restored its instances and subscriptions at one of them.
    pub(crate) async fn reconnect(&mut self) {
        if self.is_connected() {
            return;
        }
        let mut previous = self.client.take().map(|(client, _)| client);
        if self.is_forced_to_move {
            let journal = &self.checker.journal;
            journal.records().moves.push(journal.seconds());
        }

        let mut pause = FIRST_PAUSE;
        self.choose_node(
            previous
                .as_ref()
                .and_then(NacosClient::move_target)
                .as_deref(),
        );
        while self.connect(&mut previous).await.is_err() {
            self.choose_node(None);
            sleep(jitter(&mut self.rng, pause)).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
        self.is_forced_to_move = self.behavior != ReconnectBehavior::Pinned;
    }

    /// Chooses the node with the `suggested` address if there is one, and otherwise the next node.
    fn choose_node(&mut self, suggested: Option<&str>) {
        if self.behavior != ReconnectBehavior::Pinned {
            let mut nodes = self.target.nodes.iter();
            let position = nodes.position(|node| Some(node.advertised.as_str()) == suggested);
            self.next = position.unwrap_or(self.next + 1);
        }
    }

    /// Makes one attempt to connect to the chosen node, and to restore all instances and
    /// subscriptions there.
    async fn connect(&mut self, previous: &mut Option<NacosClient>) -> Result<(), CallError> {
        let node = self.node();

        let is_subscriber = !self.holds.watched.is_empty();
        let checker = is_subscriber.then(|| self.checker.open(node));
        let on_push = match &checker {
            Some(checker) => checker.on_push(),
            None => ignore_pushes(),
        };
        let agent = match self.behavior {
            // All clients share one host, so a node can tell them apart only by their names.
            ReconnectBehavior::Eager => &format!("{AGENT}+{}", self.number),
            ReconnectBehavior::Pinned => AGENT,
            ReconnectBehavior::Java => JAVA_AGENT,
        };
        let client =
            NacosClient::connect_as(agent, &self.servers[node], Arc::default(), on_push).await?;

        // An SDK that was asked to move keeps its old connection until the new one is set up.
        *previous = None;

        // The Java SDK registers again only at the next tick of its redo timer.
        if self.behavior == ReconnectBehavior::Java && self.is_forced_to_move {
            sleep(JAVA_REDO.mul_f64(self.rng.f64())).await;
        }
        for (service, instances) in &self.holds.published {
            client.publish(service, instances).await?;
        }
        for service in &self.holds.watched {
            let view = client.subscribe(service).await?;
            if let Some(checker) = &checker {
                checker.receive(&view);
            }
        }

        self.client = Some((client, checker));
        Ok(())
    }

    /// Closes the connection without deregistering, as a process that dies. The client remembers
    /// its instances and subscriptions, and restores them with its next connection.
    pub(crate) fn leave(&mut self) {
        self.client = None;
        self.is_forced_to_move = false;
    }

    /// Publishes instances, and remembers them even if the call fails. Returns whether the server
    /// acknowledged them. After a failed call the client disconnects, and publishes them with its
    /// next connection.
    pub(crate) async fn publish(&mut self, service: &str, instances: Vec<ClientInstance>) -> bool {
        self.holds
            .published
            .insert(service.to_owned(), instances.clone());
        let Some((client, _)) = &self.client else {
            return false;
        };
        let done = client.publish(service, &instances).await;
        self.settled(done.is_ok())
    }

    /// Forgets this client's instances of a service, and deregisters them. False if it had none, is
    /// not connected, or the call failed. After a failed call it disconnects.
    pub(crate) async fn deregister(&mut self, service: &str) -> bool {
        let Some(instances) = self.holds.published.remove(service) else {
            return false;
        };
        let (Some((client, _)), Some(first)) = (&self.client, instances.first()) else {
            return false;
        };
        let done = client.deregister(service, first).await;
        self.settled(done.is_ok())
    }

    /// Queries the first subscribed service, and disconnects if that fails. Returns whether it
    /// succeeded, and false without a connection or a subscription.
    pub(crate) async fn check_connection(&mut self) -> bool {
        let (Some((client, _)), Some(service)) = (&self.client, self.holds.watched.first()) else {
            return false;
        };
        let done = client.query(service).await;
        self.settled(done.is_ok())
    }

    /// Returns `done`, and disconnects if it is false: the outcome of a failed call is unknown, and
    /// reconnecting restores a known state.
    fn settled(&mut self, done: bool) -> bool {
        if !done {
            self.client = None;
        }
        done
    }
}
