//! Watches for what overload must never cause: missing instances, nodes that are declared down, and
//! elections.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use roster_harness::client::PushCallback;
use roster_schema::PeerState;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    time::sleep,
};

use super::{PASSWORD, WATCHED, admin::AdminClient};

/// What the subscribers and the nodes have reported.
#[derive(Default)]
pub(super) struct Observations {
    /// The fewest instances in a list of the watched service.
    pub(super) shortest_list: Option<usize>,
    /// The addresses of nodes that another one had as down.
    pub(super) down: BTreeSet<String>,
    /// The Raft terms.
    pub(super) terms: BTreeSet<u64>,
    /// The length of the latest list of each subscribing witness, by its command.
    pub(super) witness_lists: BTreeMap<String, usize>,
}

#[derive(Clone, Default)]
pub(super) struct OverloadObserver(Arc<Mutex<Observations>>);

impl OverloadObserver {
    /// Returns the observations since the last call, and resets them. The newest Raft term is kept,
    /// so that the next election is noticed.
    pub(super) fn take(&self) -> Observations {
        let mut seen = self.0.lock();
        let terms = seen.terms.last().into_iter().copied().collect();
        std::mem::replace(
            &mut seen,
            Observations {
                terms,
                ..Observations::default()
            },
        )
    }

    /// How many witnesses have most recently printed a list with this many instances.
    pub(super) fn count_witnesses_with(&self, instances: usize) -> usize {
        self.0
            .lock()
            .witness_lists
            .values()
            .filter(|listed| **listed == instances)
            .count()
    }

    /// Records the length of a received list. Only the minimum is kept, because it shows whether
    /// instances went missing.
    fn record_list(&self, instances: usize) {
        let shortest = &mut self.0.lock().shortest_list;
        *shortest = Some(shortest.unwrap_or(instances).min(instances));
    }

    /// The callback for subscribers of the watched service. It records the number of healthy
    /// instances in each push.
    pub(super) fn on_push(&self) -> PushCallback {
        let observer = self.clone();
        Arc::new(move |push| {
            let body: Value = serde_json::from_slice(&push.body).unwrap_or_default();
            observer.record_list(count_healthy(&body["serviceInfo"]));
        })
    }

    /// Asks a node once a second which members are down and which Raft term it has, and records
    /// that. Never completes.
    pub(super) async fn poll(self, admin: AdminClient, node: usize) {
        loop {
            if let Ok(cluster) = admin.cluster(node).await {
                let mut seen = self.0.lock();
                for member in cluster.peers {
                    if member.state == PeerState::Down {
                        seen.down.insert(member.address.into());
                    }
                }
                seen.terms.extend(cluster.raft.member.map(|raft| raft.term));
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Starts `command`, a client with a real SDK, which registers `instance` in the watched
    /// service, or subscribes to it if that is `None`. The returned future records the lengths of
    /// the lists that the program prints. Dropping it kills the program.
    pub(super) fn start_witness(
        &self,
        command: &str,
        servers: &str,
        instance: Option<&str>,
    ) -> Result<impl Future<Output = ()> + use<>> {
        let mut words = command.split_whitespace();
        let mut program = Command::new(words.next().context("--witness is empty")?);
        program.args(words).arg(servers);
        match instance {
            Some(instance) => program.args(["publish", WATCHED, instance]),
            None => program.args(["watch", WATCHED]),
        };
        program
            .env("NACOS_USERNAME", roster_model::FIRST_ADMIN)
            .env("NACOS_PASSWORD", PASSWORD);
        program
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true);

        let child = program
            .spawn()
            .with_context(|| format!("cannot start {command}"))?;
        Ok(self.clone().read_lists(child, command.to_owned()))
    }

    /// Records each list that the witness prints, until it ends.
    async fn read_lists(self, mut witness: Child, command: String) {
        let mut lines = BufReader::new(witness.stdout.take().expect("it is piped")).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let Some(list) = line.strip_prefix("LIST ") else {
                continue;
            };

            // An instance that must not be called has a sign after its address.
            let healthy = list
                .split(',')
                .filter(|instance| !instance.ends_with(['!', '-']))
                .count();
            self.record_list(healthy);
            self.0.lock().witness_lists.insert(command.clone(), healthy);
        }
    }
}

/// The number of healthy instances in the JSON of a service, from a query or a push. 0 if the JSON
/// has no `hosts`.
pub(super) fn count_healthy(list: &Value) -> usize {
    list["hosts"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|host| host["healthy"] == true)
        .count()
}
