//! One direction of a bridge on this node: its importer, its retries, and its report for operators.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_auth::Writer;
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    import::{ImportRules, ImportedService, Importer},
    registry::Views,
};
use roster_model::{
    Migration, Millis, Origin, OriginOperation, OriginSettings, Proposal, Tick, limits,
};
use roster_runtime::{
    Level, Runtime,
    connection::Connections,
    metrics::{Counter, Gauge, names},
};
use serde::{Deserialize, Serialize};
use tokio::{
    task::{coop::consume_budget, yield_now},
    time::sleep,
};

use crate::{
    Bridges, ExportGate,
    blocker::{Blocker, BlockerKind, Difference},
    remote::BridgeError,
};

/// Pause between two checks that an origin answers. Most other pauses of the bridges are derived
/// from it.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Imported data is stale when the origin has been silent for this long. A site sends a message
/// every 10 s.
pub(super) const STALE_MILLIS: Millis = 15_000;
/// The most differences that a report names.
pub const MAX_REPORTED_ITEMS: usize = 100;
/// After this many logins in a row that get the status 500, the password counts as wrong and
/// retries slow down.
const QUICK_LOGINS: u32 = 60;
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
    /// The number of services and configs whose copy fails repeatedly.
    pub failing: usize,
    /// The number of imported services.
    pub services: usize,
    /// The number of imported instances.
    pub imported: usize,
    /// The number of instances that stay for a while, although the origin does not list them.
    pub held: usize,
    /// The number of Roster's instances that are registered in the origin.
    pub exported: usize,
    /// The first [`MAX_REPORTED_ITEMS`] differences between the origin and Roster, as sentences.
    pub differences: Vec<String>,
    /// The number of all differences, including those that are not named.
    pub difference_count: usize,
    /// The differences by which a step would lose something.
    pub blockers: Vec<Blocker>,
    /// Set while Nacos keeps the instances of a connection whose node has ended: when it should
    /// drop them, in milliseconds since 1970.
    pub frozen_until: Option<Millis>,
}

/// One direction of a bridge.
pub struct BridgeTask {
    /// The origin as it was when the task began. [`Self::latest`] reads its current state.
    pub(super) origin: Origin,
    pub(super) direction: Direction,
    pub(super) connections: Arc<Connections>,
    pub(super) group: Arc<dyn Consensus>,
    gate: Arc<ExportGate>,
    pub(super) importer: Mutex<Importer>,
    pub(super) status: Mutex<BridgeReport>,
    /// The settings with which an export has made its current connection.
    pub(super) export_settings: Mutex<Option<Migration>>,
    /// When the origin was heard, or the task began, and how old the data was then.
    last_contact: Mutex<(Tick, Millis)>,
    /// The current differences by subject, such as the name of a service.
    differences: Mutex<BTreeMap<String, Vec<Difference>>>,
    /// Logins that got a 500 since the origin was last heard.
    login_failures: AtomicU32,
    pub(super) imports: Counter,
    pub(super) exports: Counter,
}

/// A gauge that is set to 0 on drop, so that a node which no longer follows an origin reports no
/// old value.
struct OriginGauge(Gauge);

impl Drop for OriginGauge {
    fn drop(&mut self) {
        self.0.set(0.0);
    }
}

/// How many instances are imported from an origin, and how long they outlast its list: `hold` if
/// a new full listing lacks them (the origin may have restarted), and `linger` if the origin drops
/// them. An origin without settings imports nothing.
fn import_rules(origin: &Origin) -> ImportRules {
    match &origin.settings {
        Some(OriginSettings::Nacos(migration)) => ImportRules {
            hold: migration.hold,
            linger: 0,
            budget: limits::IMPORTS,
        },
        Some(OriginSettings::Site(link)) => ImportRules {
            hold: link.hold,
            linger: 0,
            budget: link.budget,
        },
        // After a change of ports, pods are in no EndpointSlice for a moment, and Kubernetes takes
        // 1.1 s to recreate a deleted slice. Instances must outlast both gaps.
        Some(OriginSettings::Kubernetes) => ImportRules {
            hold: 3_000,
            linger: 3_000,
            budget: limits::IMPORTS,
        },
        None => ImportRules {
            hold: 0,
            linger: 0,
            budget: 0,
        },
    }
}

impl BridgeTask {
    /// Creates the state of a bridge that has not contacted its origin yet.
    pub fn new(bridges: &Bridges, origin: Origin, direction: Direction) -> Self {
        let now = bridges.connections.runtime().clock().now();
        let rules = import_rules(&origin);
        // Data that another node has left stale keeps its age.
        let age = match origin.stale_since {
            Some(since) => now.wall.saturating_sub(since),
            None => 0,
        };

        let writes = |direction: &str| {
            let labels = [("origin", origin.name.as_str()), ("direction", direction)];
            let meter = bridges.connections.runtime().meter();
            meter.counter(names::ORIGIN_WRITES, &labels)
        };

        Self {
            connections: bridges.connections.clone(),
            group: bridges.group.clone(),
            gate: bridges.gate.clone(),
            importer: Mutex::new(Importer::new(now.tick, &origin.name, &origin.mark, rules)),
            status: Mutex::new(BridgeReport {
                origin: origin.name.clone(),
                direction,
                ..BridgeReport::default()
            }),
            export_settings: Mutex::default(),
            last_contact: Mutex::new((now.tick, age)),
            differences: Mutex::default(),
            login_failures: AtomicU32::new(0),
            imports: writes("import"),
            exports: writes("export"),
            origin,
            direction,
        }
    }

    pub(super) fn runtime(&self) -> &Runtime {
        self.connections.runtime()
    }

    /// All services in this node's registry, without a check that the node has loaded all data.
    pub(super) fn views(&self) -> &Views {
        self.runtime().reader().views()
    }

    /// The current time of the monotonic clock.
    pub(super) fn now(&self) -> Tick {
        self.runtime().clock().tick()
    }

    /// Calls `read` with the current record of this task's origin, which may be newer than
    /// `self.origin`. None if the origin has ended.
    pub(super) fn latest<T>(&self, read: impl FnOnce(&Origin) -> T) -> Option<T> {
        self.runtime()
            .reader()
            .origins()
            .get(&self.origin.name)
            .filter(|origin| origin.settings.is_some())
            .map(read)
    }

    /// Whether the task may keep running: false for an import whose origin has other settings by
    /// now, or has ended and started again. An export is never restarted for that, because its
    /// instances would vanish from Nacos. It picks up new settings by itself.
    pub(super) fn is_current(&self) -> bool {
        let is_same = self.latest(|origin| {
            origin.settings == self.origin.settings && origin.incarnation == self.origin.incarnation
        });
        self.direction == Direction::Export || is_same.unwrap_or(self.origin.settings.is_none())
    }

    /// False in a restored cluster, until an operator resumes its exports.
    pub(super) fn may_export(&self) -> bool {
        self.gate.is_open(&self.origin)
    }

    /// The current settings of the migration. None if it has ended, or the origin is no migration.
    pub(super) fn current_migration(&self) -> Option<Migration> {
        self.latest(|origin| origin.migration().cloned())?
    }

    /// Whether this task is an export that has not connected with the current settings yet.
    fn is_outdated_export(&self) -> bool {
        self.direction == Direction::Export
            && *self.export_settings.lock() != self.current_migration()
    }

    /// Commits an operation on an origin through Raft.
    pub(super) async fn propose(&self, operation: OriginOperation) -> Result<(), GroupError> {
        Writer::apply_for_node(&*self.group, Proposal::Origin(operation))
            .await
            .map(drop)
    }

    /// Prepares for a full copy of the origin: resets the importer, forgets all differences, and
    /// reports the copy as incomplete.
    pub(super) fn begin_full_copy(&self) {
        self.importer.lock().reset(self.now());
        self.differences.lock().clear();
        self.status.lock().is_complete = false;
    }

    /// Gives the origin's instances of a service (the whole list, or changes) to the importer, and
    /// applies the resulting writes to the registry. A rejected write is noted for the operator.
    pub(super) async fn import(&self, service: ImportedService) {
        self.importer.lock().update(self.now(), service);
        self.write().await;
    }

    /// Call when the origin has just answered and its full list is imported. Marks the copy as
    /// complete, and lets the importer compare the registry with the list and repair it, which
    /// removes instances that the origin no longer has.
    pub(super) async fn confirm_full_copy(&self) {
        self.record_contact();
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

    /// Passes the importer's pending writes to the engine. A rejected write is noted for the
    /// operator.
    async fn write(&self) {
        loop {
            let Some(write) = self.importer.lock().next_write(self.views()) else {
                return;
            };
            match self.runtime().handle(write) {
                Ok(_) => self.imports.increment(1),
                Err(error) => self.set_notes("an instance", vec![error.to_string()]),
            }
            consume_budget().await;
        }
    }

    /// Records that the origin has just answered: the age of the data starts again at 0, and the
    /// error is cleared.
    pub(super) fn record_contact(&self) {
        *self.last_contact.lock() = (self.now(), 0);
        self.login_failures.store(0, Relaxed);
        if self.status.lock().error.take().is_some() {
            tracing::info!(origin = %self.origin.name, "an origin answers again");
        }
    }

    /// Stores why the origin cannot be followed, for the report. Only the first error of an outage
    /// is logged.
    pub(super) fn record_error(&self, error: &dyn Display) {
        if self
            .status
            .lock()
            .error
            .replace(error.to_string())
            .is_none()
        {
            tracing::warn!(
                origin = %self.origin.name,
                direction = ?self.direction,
                %error,
                "cannot follow an origin; its last list stays"
            );
        }
    }

    /// Records the error, and waits before the next connection. The wait is long after a wrong
    /// password, because servers lock out clients that seem to guess.
    pub(super) async fn back_off(&self, error: BridgeError) {
        self.record_error(&error);
        let is_wrong_password = match error {
            BridgeError::Login(_) => true,
            // The password has worked when the operator gave it. So the server is probably
            // starting.
            BridgeError::LoginFailure(_) => {
                self.login_failures.fetch_add(1, Relaxed) >= QUICK_LOGINS
            }
            _ => false,
        };
        sleep(if is_wrong_password {
            10 * CHECK_INTERVAL
        } else {
            CHECK_INTERVAL / 2
        })
        .await;
    }

    /// Replaces the reported differences of one subject by `notes`, which inform the operator and
    /// block no step. An empty list clears them.
    pub(super) fn set_notes(&self, subject: impl Display, notes: Vec<String>) {
        self.set_differences(subject, notes.into_iter().map(Difference::note).collect());
    }

    /// Replaces the reported differences of one subject, such as a service. An empty list clears
    /// them.
    pub(super) fn set_differences(&self, subject: impl Display, differences: Vec<Difference>) {
        let mut by_subject = self.differences.lock();
        if !differences.is_empty() {
            by_subject.insert(subject.to_string(), differences);
        } else if !by_subject.is_empty() {
            by_subject.remove(&subject.to_string());
        }
    }

    /// The differences that [`Self::set_differences`] has last stored for a subject.
    pub(super) fn recorded(&self, subject: impl Display) -> Vec<Difference> {
        self.differences
            .lock()
            .get(&subject.to_string())
            .cloned()
            .unwrap_or_default()
    }

    /// The time since the origin last answered. It includes the age that stale data had when this
    /// task took over.
    fn age(&self) -> Millis {
        let (at, age) = *self.last_contact.lock();
        age + self.now().since(at)
    }

    /// Whether the imported data may be outdated: the bridge has an error, or `age` exceeds
    /// [`STALE_MILLIS`].
    fn is_stale(&self, age: Millis) -> bool {
        self.status.lock().error.is_some() || age > STALE_MILLIS
    }

    /// Up to `limit` of the recorded differences between the origin and Roster, each as
    /// `subject: text`, and their total number.
    pub(super) fn differences(&self, limit: usize) -> (Vec<String>, usize) {
        let by_subject = self.differences.lock();
        let sentences = by_subject.iter().flat_map(|(subject, differences)| {
            differences
                .iter()
                .map(move |difference| format!("{subject}: {}", difference.text))
        });
        let total = by_subject.values().map(Vec::len).sum();
        (sentences.take(limit).collect(), total)
    }

    /// Groups the differences that block a step of a migration or link, such as its end, into one
    /// blocker per kind.
    fn blockers(&self) -> Vec<Blocker> {
        let mut by_kind = BTreeMap::<BlockerKind, Vec<_>>::new();
        let by_subject = self.differences.lock();
        for (subject, differences) in by_subject.iter() {
            for Difference { blocker, text } in differences {
                if let Some(kind) = blocker {
                    by_kind.entry(*kind).or_default().push((subject, text));
                }
            }
        }

        let mut blockers = Vec::new();
        for (kind, cases) in by_kind {
            let examples = cases
                .iter()
                .map(|(subject, text)| format!("{subject}: {text}"));
            blockers.extend(Blocker::new(kind, cases.len(), examples));
        }
        blockers
    }

    /// How much of its import budget the origin uses.
    pub(super) fn import_level(&self) -> Level<CompactString> {
        let holder = self.origin.name.clone();
        let importer = self.importer.lock();
        Level {
            holder,
            used: importer.counts().weight,
            limit: importer.budget(),
        }
    }

    /// The current state of the task, for operators. Also updates the note about an exhausted
    /// import budget.
    pub(super) fn report(&self) -> BridgeReport {
        let counts = self.importer.lock().counts();
        let mut budget_notes = Vec::new();
        if counts.rejected > 0 {
            let note = "is reached, so instances are missing; select fewer services, or raise it \
                        for a site with `roster site link --max-instances`";
            budget_notes.push(note.to_owned());
        }
        self.set_notes("the limit for imported instances", budget_notes);

        let age = self.age();
        let (differences, difference_count) = self.differences(MAX_REPORTED_ITEMS);
        // An export first marks its copy as incomplete, and then stores its new settings. Read in
        // the opposite order, so that the old connection never counts as complete for new settings.
        let is_outdated = self.is_outdated_export();
        let status = self.status.lock().clone();
        BridgeReport {
            is_complete: status.is_complete && !is_outdated,
            age,
            is_stale: self.is_stale(age),
            services: counts.services,
            imported: counts.instances,
            held: counts.held,
            differences,
            difference_count,
            blockers: self.blockers(),
            ..status
        }
    }

    /// Updates the origin's gauges for age and staleness every second. Tells all nodes through Raft
    /// when the origin has been silent for [`STALE_MILLIS`], and when it answers again. Never
    /// completes.
    pub(super) async fn publish_staleness(&self) {
        let name = &self.origin.name;
        let meter = self.runtime().meter();
        let stale_gauge = OriginGauge(meter.gauge(names::ORIGIN_STALE, &[("origin", name)]));
        let age_gauge = OriginGauge(meter.gauge(names::ORIGIN_AGE, &[("origin", name)]));
        loop {
            let age = self.age();
            stale_gauge.0.set(f64::from(self.is_stale(age)));
            age_gauge.0.set(age as f64 / 1_000.0);

            if let Err(error) = self.commit_staleness(age).await {
                tracing::debug!(
                    %error,
                    "the other nodes do not know yet whether an origin is stale; trying again"
                );
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Proposes that the origin is stale, or no longer is, unless its record says so already.
    async fn commit_staleness(&self, age: Millis) -> Result<(), GroupError> {
        let is_stale = age > STALE_MILLIS;
        let Some(was_stale) = self.latest(|origin| origin.stale_since.is_some()) else {
            return Ok(());
        };
        if is_stale == was_stale {
            return Ok(());
        }

        let now = self.runtime().clock().now().wall;
        let since = if is_stale {
            Some(now.saturating_sub(age))
        } else {
            None
        };
        self.propose(OriginOperation::MarkStale(self.origin.name.clone(), since))
            .await
    }
}
