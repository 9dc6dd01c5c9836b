//! One direction of a bridge on this node: its importer, its retries, and its report for operators.

use std::{collections::BTreeMap, fmt::Display, sync::Arc, time::Duration};

use compact_str::CompactString;
use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::Mutex;
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    import::{ImportRules, ImportedService, Importer},
    registry::Views,
};
use roster_model::{Millis, Origin, OriginOperation, OriginSettings, Proposal, Tick, limits};
use roster_runtime::{Runtime, connection::Connections, metrics::names};
use serde::{Deserialize, Serialize};
use tokio::{
    task::{coop::consume_budget, yield_now},
    time::sleep,
};

use crate::{Bridges, remote::BridgeError};

/// Pause between two checks that an origin answers.
pub(super) const BEAT: Duration = Duration::from_secs(1);
/// Data is stale after so much silence. A site says something every 10 s.
pub(super) const STALE_MILLIS: Millis = 15_000;
/// The most differences that a report names.
pub const NAMED: usize = 100;
/// Steps of one confirmation. Each compares about 1,000 instances.
const CONFIRM_STEPS: usize = 256;

/// Whether a task brings instances into this cluster, or out of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Direction {
    /// From the origin into Roster.
    #[default]
    Import,
    /// From Roster into the origin.
    Export,
}

/// The state of a task. Nodes send it to each other as MessagePack.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BridgeReport {
    /// The name of the origin.
    pub origin: CompactString,
    /// Whether this bridge imports or exports.
    pub direction: Direction,
    /// Whether this connection has seen everything once.
    pub is_complete: bool,
    /// Whether the origin has been silent for so long that its instances may be outdated.
    pub is_stale: bool,
    /// Time since the origin was last heard.
    pub age: Millis,
    /// How long the last change took from its announcement into the registry.
    pub delay: Option<Millis>,
    /// Why the bridge does not work at the moment.
    pub error: Option<String>,
    /// Services and configs that are read, and all that are known.
    pub progress: (usize, usize),
    /// Those of them whose copy fails again and again.
    pub failing: usize,
    /// The number of imported services.
    pub services: usize,
    /// The number of imported instances.
    pub imported: usize,
    /// The number of instances that stay for a while, although the origin does not list them.
    pub held: usize,
    /// The number of Roster's instances that are registered in the origin.
    pub exported: usize,
    /// The first [`NAMED`] of them.
    pub differences: Vec<String>,
    /// The number of all differences, including those that are not named.
    pub difference_count: usize,
    /// The id that Nacos gave its connection.
    pub connection: Option<String>,
}

/// One direction of a bridge.
pub struct BridgeTask {
    /// As it was when the task began.
    pub(super) origin: Origin,
    pub(super) direction: Direction,
    pub(super) connections: Arc<Connections>,
    pub(super) group: Arc<dyn Consensus>,
    pub(super) importer: Mutex<Importer>,
    pub(super) status: Mutex<BridgeReport>,
    /// When the origin was heard, or the task began, and how old the data was then.
    heard: Mutex<(Tick, Millis)>,
    /// By what they are about.
    differences: Mutex<BTreeMap<String, Vec<String>>>,
    pub(super) imports: Counter,
    pub(super) exports: Counter,
}

/// Is set to 0 when this node stops following.
struct OriginGauge(Gauge);

impl Drop for OriginGauge {
    fn drop(&mut self) {
        self.0.set(0.0);
    }
}

impl BridgeTask {
    /// Creates the state of a bridge that has not contacted its origin yet.
    pub fn new(bridges: &Bridges, origin: Origin, direction: Direction) -> Self {
        let (hold, linger, budget) = match &origin.settings {
            Some(OriginSettings::Nacos(migration)) => (migration.hold, 0, limits::IMPORTS),
            Some(OriginSettings::Site(link)) => (link.hold, 0, link.budget),
            // After a change of ports, pods are in no slice for a moment. A deleted slice is back after 1.1 s.
            Some(OriginSettings::Kubernetes) => (3_000, 3_000, limits::IMPORTS),
            None => (0, 0, 0),
        };
        let now = bridges.connections.runtime().clock().now();
        let [imports, exports] = ["import", "export"].map(
            |direction| counter!(names::ORIGIN_WRITES, "origin" => origin.name.to_string(), "direction" => direction),
        );
        Self {
            connections: bridges.connections.clone(),
            group: bridges.group.clone(),
            importer: Mutex::new(Importer::new(
                now.tick,
                &origin.name,
                &origin.mark,
                ImportRules { hold, linger, budget },
            )),
            status: Mutex::new(BridgeReport { origin: origin.name.clone(), direction, ..BridgeReport::default() }),
            heard: Mutex::new((now.tick, origin.stale_since.map_or(0, |since| now.wall.saturating_sub(since)))),
            differences: Mutex::default(),
            origin,
            direction,
            imports,
            exports,
        }
    }

    pub(super) fn runtime(&self) -> &Runtime {
        self.connections.runtime()
    }

    pub(super) fn views(&self) -> &Views {
        self.runtime().reader().views()
    }

    pub(super) fn now(&self) -> Tick {
        self.runtime().clock().tick()
    }

    /// Reads the origin as it is now. None if it has ended.
    pub(super) fn latest<T>(&self, read: impl FnOnce(&Origin) -> T) -> Option<T> {
        self.runtime().reader().origins().get(&self.origin.name).filter(|origin| origin.settings.is_some()).map(read)
    }

    /// Whether it has the newest settings. An export follows them by itself, because its end would take instances out of Nacos.
    pub(super) fn is_current(&self) -> bool {
        let is_same = self.latest(|origin| origin.settings == self.origin.settings);
        self.direction == Direction::Export || is_same.unwrap_or(self.origin.settings.is_none())
    }

    pub(super) async fn propose(&self, operation: OriginOperation) -> Result<(), GroupError> {
        self.group.propose(Proposal::Origin(operation)).await.map(drop)
    }

    /// The origin is read from the beginning.
    pub(super) fn reset(&self) {
        self.importer.lock().reset(self.now());
        self.differences.lock().clear();
        self.status.lock().is_complete = false;
    }

    /// Brings what the origin says about a service into the registry.
    pub(super) async fn import(&self, service: ImportedService) {
        self.importer.lock().update(self.now(), service);
        self.write().await;
    }

    /// The origin has just answered, and all that it has said is imported.
    pub(super) async fn confirm(&self) {
        self.hear();
        self.status.lock().is_complete = true;
        // One time for all steps: the answer says nothing about a later moment.
        let now = self.now();
        for _ in 0..CONFIRM_STEPS {
            if !self.importer.lock().confirm(now, self.views()) {
                break;
            }
            yield_now().await;
        }
        self.write().await;
    }

    async fn write(&self) {
        loop {
            let Some(write) = self.importer.lock().next_write(self.views()) else { return };
            match self.runtime().handle(write) {
                Ok(_) => self.imports.increment(1),
                Err(error) => self.note("an instance", vec![error.to_string()]),
            }
            consume_budget().await;
        }
    }

    /// The origin answers.
    pub(super) fn hear(&self) {
        *self.heard.lock() = (self.now(), 0);
        if self.status.lock().error.take().is_some() {
            tracing::info!(origin = %self.origin.name, "an origin answers again");
        }
    }

    /// The origin cannot be followed.
    pub(super) fn fail(&self, error: &dyn Display) {
        if self.status.lock().error.replace(error.to_string()).is_none() {
            tracing::warn!(origin = %self.origin.name, direction = ?self.direction, %error, "cannot follow an origin; its last list stays");
        }
    }

    /// Waits before the next connection. A wrong password is tried rarely, because servers lock out who guesses.
    pub(super) async fn back_off(&self, error: BridgeError) {
        self.fail(&error);
        sleep(if matches!(error, BridgeError::Login(_)) { 10 * BEAT } else { BEAT / 2 }).await;
    }

    /// Replaces what differs about something.
    pub(super) fn note(&self, subject: impl Display, differences: Vec<String>) {
        let mut all = self.differences.lock();
        if !differences.is_empty() {
            all.insert(subject.to_string(), differences);
        } else if !all.is_empty() {
            all.remove(&subject.to_string());
        }
    }

    fn age(&self) -> Millis {
        let (at, age) = *self.heard.lock();
        age + self.now().since(at)
    }

    fn is_stale(&self, age: Millis) -> bool {
        self.status.lock().error.is_some() || age > STALE_MILLIS
    }

    /// The first differences, and the number of all.
    pub(super) fn differences(&self, most: usize) -> (Vec<String>, usize) {
        let all = self.differences.lock();
        let each = all.iter().flat_map(|(subject, all)| all.iter().map(move |one| format!("{subject}: {one}")));
        (each.take(most).collect(), all.values().map(Vec::len).sum())
    }

    pub(super) fn report(&self) -> BridgeReport {
        let (counts, age) = (self.importer.lock().counts(), self.age());
        let over = (counts.refused > 0)
            .then(|| "is used up, so instances are missing; select fewer services, or raise it".to_owned());
        self.note("budget", over.into_iter().collect());
        let ((differences, difference_count), status) = (self.differences(NAMED), self.status.lock().clone());
        let (services, imported, held) = (counts.services, counts.instances, counts.held);
        let is_stale = self.is_stale(age);
        BridgeReport { age, is_stale, services, imported, held, differences, difference_count, ..status }
    }

    /// Keeps the metrics up to date, and tells all nodes when the data is stale. Never completes.
    pub(super) async fn publish_staleness(&self) {
        let name = &self.origin.name;
        let [stale, age] =
            [names::ORIGIN_STALE, names::ORIGIN_AGE].map(|of| OriginGauge(gauge!(of, "origin" => name.to_string())));
        loop {
            let millis = self.age();
            stale.0.set(f64::from(self.is_stale(millis)));
            age.0.set(millis as f64 / 1_000.0);
            let since = (millis > STALE_MILLIS).then(|| self.runtime().clock().now().wall.saturating_sub(millis));
            if self.latest(|origin| origin.stale_since.is_some()) == Some(since.is_none())
                && let Err(error) = self.propose(OriginOperation::MarkStale(name.clone(), since)).await
            {
                tracing::debug!(%error, "the other nodes do not know yet whether an origin is stale; trying again");
            }
            sleep(BEAT).await;
        }
    }
}
