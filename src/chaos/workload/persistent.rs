//! Callers that write and read persistent instances and configs over HTTP at random nodes, and
//! record all calls and answers.
//!
//! Time is divided into eras, each with its own histories. A later era reuses the names of an
//! earlier one, so the data of the nodes has a constant size. Before that the earlier era is
//! closed: its last values are read, and the later era begins with them.

use std::{
    ops::RangeBounds,
    sync::{
        Arc,
        atomic::{
            AtomicU64, AtomicUsize,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::try_join_all;
use reqwest::Method;
use roster_harness::client::ListedService;
use roster_net::is_refused;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::compare_and_set::Appends;
use crate::{
    http_client::HttpClient,
    journal::{AcknowledgedWrite, RunJournal},
    judge::{Effect, Outage},
    linearizability::{Histories, RegisterOperation},
    promise::Promise,
    random::{jitter, seeded_rng},
    target::{Target, TargetKind},
};

/// Number of instances in one service. With many instances, each has few calls with an unknown
/// outcome. Each such call doubles the work of checking the history.
const INSTANCES: usize = 12;
/// How long a service is used, for the same reason.
const ERA: Duration = Duration::from_secs(10);
/// Number of eras with different names. An era is closed after half of them, when none of its calls
/// can be on its way any more.
pub(super) const NAMES: usize = 12;
/// The mean pause between two calls of a caller, in a local and in a deployed cluster.
const LOCAL_PAUSE: Duration = Duration::from_millis(20);
const DEPLOYED_PAUSE: Duration = Duration::from_millis(500);
/// In a local cluster, one of so many versions of configs is large, up to this size.
const LARGE_ONE_IN: usize = 50;
const LARGEST_BYTES: usize = 1_000_000;
/// How often a list is read at the end until it succeeds, and the pause between attempts.
const TRIES: usize = 40;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Nodes check the health of persistent instances, so they connect to this address. It must be on
/// this machine.
const IP: &str = "127.0.2.1";

/// What is written: an instance, with its port, or a config.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RegisterKind {
    Instance,
    Config,
}

/// An instance or a config: its kind, its era, and its own number.
type RegisterKey = (RegisterKind, usize, u16);

/// The outcome of a call.
enum CallOutcome {
    Done,
    /// The call certainly had no effect and will have none.
    NotDone,
    Unknown,
}

/// The state that all callers share.
pub(crate) struct PersistentWorkload {
    pub nodes: Vec<String>,
    pub http: HttpClient,
    pub journal: Arc<RunJournal>,
    pub histories: Histories<RegisterKey>,
    pub appends: Appends,
    /// The first era that is not closed.
    pub first_open: AtomicUsize,
    pub versions: AtomicU64,
    pub pause: Duration,
    has_large_configs: bool,
}

impl PersistentWorkload {
    pub(super) fn new(target: &Target, journal: &Arc<RunJournal>) -> Self {
        let is_local = target.kind == TargetKind::Local;
        Self {
            nodes: target.nodes.iter().map(|node| node.main.clone()).collect(),
            http: target.http.clone(),
            journal: journal.clone(),
            histories: Histories::default(),
            appends: Appends::default(),
            first_open: 0.into(),
            versions: 1.into(),
            pause: if is_local {
                LOCAL_PAUSE
            } else {
                target.timing.pause(DEPLOYED_PAUSE)
            },
            has_large_configs: is_local,
        }
    }

    /// Reads the final values of the open eras at every node, and records a violation for each
    /// history that is not linearizable. Also checks that each acknowledged compare-and-set took
    /// effect exactly once, and no rejected one did. Returns the approximate number of operations.
    pub(super) async fn check_histories(self: Arc<Self>) -> Result<usize> {
        // These final reads become part of the histories, so their results are checked below.
        let first_open = self.first_open.load(Acquire);
        try_join_all(
            self.nodes
                .iter()
                .map(|node| self.read_eras(node, first_open..)),
        )
        .await?;
        self.check_appends(&self.nodes[0], first_open..).await?;

        let workload = self.clone();
        let (counts, broken) =
            tokio::task::spawn_blocking(move || workload.histories.check()).await?;
        for ((kind, era, number), _) in broken {
            let what = format!(
                "the history of {kind:?} {number} of {} in era {era} is not linearizable",
                service(era)
            );
            self.journal.violated(Promise::Linearizable, what);
        }
        Ok(counts.values().sum::<usize>() + self.appends.count())
    }

    /// Runs one caller until `quiet` is cancelled: writes, deletes and reads random persistent
    /// instances and configs at random nodes, and records the calls for the check of
    /// linearizability.
    pub(crate) async fn act(self: Arc<Self>, mut rng: Rng, quiet: CancellationToken) {
        let mut caller = self.histories.caller();
        while !quiet.is_cancelled() {
            let kind = if rng.usize(..3) == 0 {
                RegisterKind::Config
            } else {
                RegisterKind::Instance
            };
            let number = 1 + rng.usize(..INSTANCES) as u16;
            let key = (kind, self.era(), number);
            let node = rng.usize(..self.nodes.len());

            // Of ten calls, five write, two delete and three read.
            let outcome = match rng.usize(..10) {
                0..5 => {
                    let put = RegisterOperation::Put(self.versions.fetch_add(1, Relaxed));
                    self.write(node, key, caller, put).await
                }
                5..7 => {
                    self.write(node, key, caller, RegisterOperation::Delete)
                        .await
                }
                _ => self.read(&self.nodes[node], key, caller).await,
            };

            // The call stays open in the history, and a caller can have only one open call.
            if matches!(outcome, CallOutcome::Unknown) {
                caller = self.histories.caller();
            }
            sleep(jitter(&mut rng, self.pause)).await;
        }
    }

    /// The number of the current era, a time slice with histories of its own. An era lasts longer
    /// than [`ERA`] if the next one would reuse the service name of an era that is not closed yet.
    pub(super) fn era(&self) -> usize {
        let due = (self.journal.elapsed().as_secs() / ERA.as_secs()) as usize;
        due.min(self.first_open.load(Acquire) + NAMES - 1)
    }

    /// Closes each era once none of its calls can still be in flight, so that its names can be
    /// reused. Runs until `quiet` is cancelled.
    pub(crate) async fn close_eras(self: Arc<Self>, mut rng: Rng, quiet: CancellationToken) {
        while quiet
            .run_until_cancelled(sleep(RETRY_PAUSE))
            .await
            .is_some()
        {
            let era = self.first_open.load(Acquire);
            let node = &self.nodes[rng.usize(..self.nodes.len())];
            let is_blocked = {
                let records = self.journal.records();
                may_have_frozen_calls(&records.history.outages, self.journal.seconds())
            };
            if era + NAMES / 2 <= self.era() && !is_blocked {
                // If the node does not answer, another one is asked.
                quiet
                    .run_until_cancelled(timeout(ERA, self.close(node, era)))
                    .await;
            }
        }
    }

    /// Reads and checks the final values of an era at `node`, and records them as the first writes
    /// of the era that reuses its names.
    async fn close(&self, node: &str, era: usize) -> Result<()> {
        let last = self.read_eras(node, era..=era).await?;
        self.check_appends(node, era..=era).await?;
        let caller = self.histories.caller();
        for ((kind, _, number), version) in last {
            let key = (kind, era + NAMES, number);
            let put = RegisterOperation::Put(version);
            self.histories.called(key, caller, put);
            self.histories.answered(key, caller, put);
        }
        self.first_open.store(era + 1, Release);
        Ok(())
    }

    /// Puts or deletes a register at a node, and records the call in the history. A call that
    /// certainly failed is removed again, and a call with an unknown outcome stays unanswered.
    async fn write(
        &self,
        node: usize,
        key: RegisterKey,
        caller: usize,
        operation: RegisterOperation,
    ) -> CallOutcome {
        let method = if matches!(operation, RegisterOperation::Put(_)) {
            Method::POST
        } else {
            Method::DELETE
        };
        let target = target(key, operation);
        let (kind, ..) = key;
        let body = match operation {
            RegisterOperation::Put(version) if kind == RegisterKind::Config => {
                format!("content={}", self.content_of(version)).into()
            }
            _ => Bytes::new(),
        };

        self.histories.called(key, caller, operation);
        let sent = self.journal.seconds();
        let outcome = match self
            .http
            .call(method, &self.nodes[node], &target, body)
            .await
        {
            Ok((200, _)) => CallOutcome::Done,
            Ok((400 | 403 | 503, _)) => CallOutcome::NotDone,
            Ok(_) => CallOutcome::Unknown,
            Err(error) if is_refused(error.as_ref()) => CallOutcome::NotDone,
            Err(_) => CallOutcome::Unknown,
        };

        match outcome {
            CallOutcome::Done => {
                self.histories.answered(key, caller, operation);
                let at = self.journal.seconds();
                let write = AcknowledgedWrite { sent, at, node };
                self.journal.records().caller_writes.push(write);
            }
            // The history goes on without the call. If it had an effect after all, no order of
            // calls explains the later reads.
            CallOutcome::NotDone => self.histories.take_back(key, caller),
            CallOutcome::Unknown => {}
        }
        outcome
    }

    /// Reads a register with a strong read, and records call and answer in the history. A failed
    /// read stays unanswered there, and its outcome is `Unknown`.
    async fn read(&self, node: &str, key: RegisterKey, caller: usize) -> CallOutcome {
        self.histories
            .called(key, caller, RegisterOperation::Read(None));
        let seen = match key {
            (RegisterKind::Instance, service, port) => self
                .list(node, service)
                .await
                .map(|view| version(&view, port)),
            (RegisterKind::Config, ..) => self.config(node, key).await,
        };
        match seen {
            Ok(version) => {
                self.histories
                    .answered(key, caller, RegisterOperation::Read(version));
                CallOutcome::Done
            }
            // The read stays in the history without an answer.
            Err(_) => CallOutcome::Unknown,
        }
    }

    /// Reads the version of a config with a strong read. `None` if the config does not exist.
    /// Records a violation if the content is not what was written for that version.
    async fn config(&self, node: &str, key: RegisterKey) -> Result<Option<u64>> {
        let content = self
            .content(node, &target(key, RegisterOperation::Read(None)))
            .await?;
        let Some(content) = content else {
            return Ok(None);
        };
        let version = content.split('.').next().unwrap_or_default().parse()?;
        if content != self.content_of(version) {
            self.journal.violated(
                Promise::Linearizable,
                format!("{node} has a content for version {version} that nobody wrote"),
            );
        }
        Ok(Some(version))
    }

    /// The content that callers write for this version of a config: its number, and sometimes many
    /// random letters, which compress badly. A version always gives the same content, so readers
    /// can check what they get.
    fn content_of(&self, version: u64) -> String {
        let mut rng = seeded_rng(version, 0);
        let length = if self.has_large_configs && rng.usize(..LARGE_ONE_IN) == 0 {
            rng.usize(..LARGEST_BYTES)
        } else {
            0
        };
        let mut content = format!("{version}.");
        content.extend((0..length).map(|_| rng.lowercase()));
        content
    }

    /// Reads the content of a config from `target`, a path and query of the v2 API. `None` if the
    /// config does not exist.
    pub(super) async fn content(&self, node: &str, target: &str) -> Result<Option<String>> {
        match self
            .http
            .call(Method::GET, node, target, Bytes::new())
            .await?
        {
            (404, _) => Ok(None),
            (200, body) => {
                let answer: serde_json::Value = serde_json::from_slice(&body)?;
                Ok(Some(answer["data"].as_str().context("a text")?.to_owned()))
            }
            (status, _) => bail!("{status}"),
        }
    }

    /// Reads the persistent instances of the era `number` from `node` with a strong read. The list
    /// shows all writes that were acknowledged before the call.
    async fn list(&self, node: &str, number: usize) -> Result<ListedService> {
        let target = format!(
            "/v1/ns/instance/list?serviceName={}&consistency=strong",
            service(number)
        );
        let (status, body) = self
            .http
            .call(Method::GET, node, &target, Bytes::new())
            .await?;
        ensure!(status == 200, "{status}");
        serde_json::from_slice(&body).context("cannot parse the list")
    }

    /// Reads all persistent instances and configs that were used in `eras` at one node, and adds
    /// the reads to the histories that are checked for linearizability. An era is a period of
    /// [`ERA`] in which callers use one service and one config group.
    ///
    /// Returns the instances and configs that exist, each with the version that was last written to
    /// it. Each read is retried, because a node that has just started rejects it. Fails if the node
    /// still does not answer.
    pub(crate) async fn read_eras(
        &self,
        node: &str,
        eras: impl RangeBounds<usize>,
    ) -> Result<Vec<(RegisterKey, u64)>> {
        let caller = self.histories.caller();
        let mut versions = Vec::new();
        // The keys are sorted, and one list answers the reads of all instances of its era.
        let mut listed_era = None;
        let mut list = ListedService::default();
        let no_answer = format!("{node} does not answer strong reads");

        for key in self.histories.keys() {
            let (kind, era, number) = key;
            if !eras.contains(&era) {
                continue;
            }

            self.histories
                .called(key, caller, RegisterOperation::Read(None));
            let value = if kind == RegisterKind::Config {
                let response = retry_read(|| self.config(node, key)).await;
                response.with_context(|| no_answer.clone())?
            } else {
                if listed_era != Some(era) {
                    let response = retry_read(|| self.list(node, era)).await;
                    list = response.with_context(|| no_answer.clone())?;
                    listed_era = Some(era);
                }
                version(&list, number)
            };
            self.histories
                .answered(key, caller, RegisterOperation::Read(value));

            if let Some(version) = value {
                versions.push((key, version));
            }
        }
        Ok(versions)
    }
}

/// Repeats a read until it succeeds, at most [`TRIES`] times. Returns the last error otherwise.
pub(super) async fn retry_read<T, F: Future<Output = Result<T>>>(
    read: impl Fn() -> F,
) -> Result<T> {
    for _ in 1..TRIES {
        if let Ok(seen) = read().await {
            return Ok(seen);
        }
        sleep(RETRY_PAUSE).await;
    }
    read().await
}

/// The name of the service of an era, and of the group of its configs.
pub(super) fn service(era: usize) -> String {
    format!("chaos-history-{}", era % NAMES)
}

/// The version of the instance with this port. None if the list lacks the instance.
fn version(view: &ListedService, port: u16) -> Option<u64> {
    view.hosts
        .iter()
        .find(|host| host.port == port)?
        .metadata
        .version
        .parse()
        .ok()
}

/// The path and query of the Nacos v2 request that does `operation` on a persistent instance or a
/// config. Reads are strong reads. The content of a config is not included, because it goes into
/// the body.
fn target((kind, era, number): RegisterKey, operation: RegisterOperation) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let path = match kind {
        RegisterKind::Instance => {
            query.append_pair("serviceName", &service(era));
            query.append_pair("ip", IP);
            query.append_pair("port", &number.to_string());
            query.append_pair("ephemeral", "false");
            if let RegisterOperation::Put(version) = operation {
                query.append_pair("metadata", &format!(r#"{{"version":"{version}"}}"#));
            }
            "/v2/ns/instance"
        }
        RegisterKind::Config => {
            query.append_pair("group", &service(era));
            query.append_pair("dataId", &number.to_string());
            "/v2/cs/config"
        }
    };

    if let RegisterOperation::Read(_) = operation {
        query.append_pair("consistency", "strong");
    }
    format!("{path}?{}", query.finish())
}

/// Whether calls from the oldest open era may still wait in the sockets of a frozen node, or be
/// running there. Their callers have given up, but the node applies them when it resumes. `now` is
/// in seconds since the start of the run.
fn may_have_frozen_calls(outages: &[Outage], now: f64) -> bool {
    let era = ERA.as_secs_f64();
    let oldest_era_end = now - (NAMES / 2 - 1) as f64 * era;
    outages.iter().any(|outage| {
        outage.effect == Effect::Frozen
            && outage.period.from < oldest_era_end
            && outage.period.extend(era).contains(now)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::Period;

    #[test]
    fn an_era_stays_open_until_a_node_that_froze_during_it_has_resumed() {
        let outage = |effect| Outage {
            node: 0,
            effect,
            period: Period::new(100.0, 175.0),
        };

        // At 140 s, the oldest open era ended before the freeze. At 190 s, the node has had an era
        // to apply its calls.
        let times = [140.0, 160.0, 180.0, 190.0];
        let frozen = times.map(|now| may_have_frozen_calls(&[outage(Effect::Frozen)], now));
        assert_eq!(frozen, [false, true, true, false]);

        assert!(!may_have_frozen_calls(&[outage(Effect::Down)], 160.0));
    }
}
