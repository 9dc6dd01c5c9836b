//! Keeps Roster equal to Nacos. A push is only a signal to read an item. Lists find new items, and
//! a periodic resync finds the changes that Nacos does not announce.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use compact_str::CompactString;
use futures_util::{FutureExt, StreamExt, future::select_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use roster_model::{ConfigKey, Migration, Tick};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::session::SessionMode;
use crate::{
    blocker::{BlockerKind, Difference},
    nacos::{
        Dialect, NacosServer,
        catalog::PushDigest,
        connection::NacosConnection,
        queue::{ItemState, ReadQueue, SourceItem},
        session::{MigrationSession, PARALLEL},
    },
    remote::BridgeError,
    task::{BridgeTask, CHECK_INTERVAL},
};

/// The pause after reading the lists is so many times as long as the read.
const LISTING_SHARE: u32 = 20;
/// The resync reads `rate / RESYNC_SHARE` items per second.
const RESYNC_SHARE: u32 = 100;
/// Replaces [`LISTING_SHARE`] during the first copy and after a failure.
const URGENT_LISTING_SHARE: u32 = 4;
/// How often a failed read of the lists is repeated before the session ends.
const LISTING_RETRIES: u32 = 5;

/// The work of a connection ends only with an error.
type SessionEnd = Result<Infallible, BridgeError>;

/// What a push says about a service or a config.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PushedItem {
    service_info: Option<Box<PushedItem>>,
    name: Option<CompactString>,
    group_name: Option<CompactString>,
    hosts: Option<Vec<Value>>,
    reach_protection_threshold: Option<bool>,
    tenant: Option<CompactString>,
    group: Option<CompactString>,
    data_id: Option<CompactString>,
}

/// The read queue with a signal for its reader, shared between the push callback and the mirror.
#[derive(Default)]
struct SharedQueue {
    queue: Mutex<ReadQueue>,
    wake: Notify,
}

impl SharedQueue {
    /// Queues an item and wakes the reader. With `changed`, the time of an announced change, the
    /// item is read before the backlog.
    fn add(&self, item: &SourceItem, changed: Option<Tick>) {
        self.queue.lock().add(item, changed);
        self.wake.notify_one();
    }

    /// Handles a push of Nacos by queueing the service or config that it names. Returns None if the
    /// push is malformed or names an unknown config.
    fn receive(&self, now: Tick, body: &[u8]) -> Option<()> {
        let push: PushedItem = serde_json::from_slice(body).ok()?;
        if let Some(service) = push.service_info {
            let hosts = service
                .hosts
                .filter(|_| service.reach_protection_threshold != Some(true));
            let digest = hosts.map(|hosts| PushDigest::default().with(&hosts));
            self.queue.lock().pushed(
                &(
                    service.group_name?,
                    service.name?.rsplit("@@").next()?.into(),
                ),
                digest,
                now,
            );
            self.wake.notify_one();
            return Some(());
        }
        let item = SourceItem::Config(
            ConfigKey::new(
                &push.tenant.unwrap_or_default(),
                &push.group?,
                &push.data_id?,
            )
            .ok()?,
        );
        let is_known = self.queue.lock().contains(&item);
        is_known.then(|| self.add(&item, Some(now)))
    }
}

/// The state of the loops that keep Roster equal to Nacos over one connection.
struct NacosMirror<'a> {
    session: MigrationSession<'a>,
    shared: Arc<SharedQueue>,
    /// Whether all namespaces are known.
    is_scanned: AtomicBool,
    /// Whether the queue has had the items of all namespaces.
    is_listed: AtomicBool,
    /// Whether the last attempt to read the lists has succeeded.
    lists_work: AtomicBool,
}

/// The pause after reading the lists: `share` times as long as the read `took`, from 1 to 60 s, to
/// limit the load on Nacos. `before` remembers the previous read. The faster of both counts, so
/// that one slow read does not hide new services for a minute.
fn list_pause(took: Duration, before: &mut Duration, share: u32) -> Duration {
    (took.min(std::mem::replace(before, took)) * share).clamp(CHECK_INTERVAL, 60 * CHECK_INTERVAL)
}

/// Mirrors Nacos into Roster from one server, and moves on to the next after each failure. Never
/// completes, unless the migration has no URL.
pub(crate) async fn run(task: &BridgeTask, migration: &Migration) {
    for url in migration.remote.urls.iter().cycle() {
        let Err(error) = follow(task, migration, url).await;
        task.back_off(error).await;
    }
}

/// Connects to one server, and runs all loops of the mirror until one of them fails.
async fn follow(task: &BridgeTask, migration: &Migration, url: &str) -> SessionEnd {
    // Each of the two exports has a tenth.
    let server = NacosServer::open(
        &task.origin.mark,
        migration,
        url,
        migration.rate - migration.rate / 5,
    )
    .await?;
    let shared = Arc::new(SharedQueue::default());
    let runtime = task.connections.runtime().clone();
    let queue = shared.clone();
    let is_scanned = AtomicBool::new(server.dialect != Dialect::Nacos3);
    let receive = move |body: &[u8]| {
        queue
            .receive(runtime.clock().tick(), body)
            .unwrap_or_default()
    };
    let nacos = NacosConnection::open(server, Box::new(receive)).await?;
    task.reset();

    let session = MigrationSession::new(task, migration, nacos, SessionMode::Follow);
    let is_listed = false.into();
    let lists_work = false.into();
    let this = NacosMirror {
        session,
        shared,
        is_scanned,
        is_listed,
        lists_work,
    };
    let parts = [
        this.beat().boxed(),
        this.read().boxed(),
        this.list().boxed(),
        this.resync().boxed(),
        this.scan().boxed(),
        this.watch().boxed(),
    ];
    select_all(parts).await.0
}

impl NacosMirror<'_> {
    /// Checks the connection every second, until it fails. While the lists can be read, each answer
    /// counts as contact with Nacos, and after the first full copy it also confirms the imported
    /// instances.
    async fn beat(&self) -> SessionEnd {
        let task = self.session.task;
        loop {
            self.session.nacos.beat().await?;
            match (self.lists_work.load(Relaxed), self.note_progress()) {
                (true, true) => task.confirm().await,
                (true, false) => task.record_contact(),
                (false, _) => {}
            }
        }
    }

    /// Copies the progress of the queue into the report. Returns whether the first full copy is
    /// complete.
    fn note_progress(&self) -> bool {
        let queue = self.shared.queue.lock();
        let (read, all) = queue.progress();
        let mut status = self.session.task.status.lock();
        status.progress = (read, all);
        status.failing = queue.failing.len();
        status.is_complete |= read == all && self.is_listed.load(Relaxed);
        status.is_complete
    }

    /// Reads queued items concurrently, for ever. Half of the slots are reserved for announced
    /// changes, so that these do not wait for the first copy.
    async fn read(&self) -> SessionEnd {
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < 2 * PARALLEL {
                let Some((item, state)) = self.shared.queue.lock().begin(running.len() >= PARALLEL)
                else {
                    break;
                };
                running.push(self.read_item(item, state));
            }
            self.note_progress();
            tokio::select! {
                Some(()) = running.next() => {}
                () = self.shared.wake.notified() => {}
            }
        }
    }

    /// Subscribes to an item, or unsubscribes if it is obsolete, and synchronizes it. Then gives
    /// the outcome to the queue and the differences to the report. A service that cannot be read
    /// keeps its imported instances.
    async fn read_item(&self, item: SourceItem, state: ItemState) {
        let MigrationSession { task, nacos, .. } = &self.session;
        let summary = state.summary.unwrap_or_default();
        let wanted = !state.is_obsolete;
        // Subscribe before the read, so that no change is missed.
        let subscribed = match &item {
            _ if state.is_subscribed == wanted => Ok(()),
            SourceItem::Service(key) => {
                nacos
                    .call_for(
                        "SubscribeServiceRequest",
                        key,
                        json!({"subscribe": wanted, "clusters": ""}),
                    )
                    .await
            }
            SourceItem::Config(key) => nacos.listen(key, &summary.md5, wanted).await,
            SourceItem::Namespaces | SourceItem::Accounts => Ok(()),
        };
        let mut digest = None;
        let read = self
            .session
            .synchronize(&item, summary.counts, state.changed, &mut digest)
            .await;
        if let (Err(_), SourceItem::Service(key)) = (&read, &item) {
            task.importer.lock().keep(task.views(), key);
        }
        self.shared.queue.lock().finish_read(
            &item,
            digest,
            wanted && subscribed.is_ok(),
            read.is_err() || subscribed.is_err(),
        );
        let mut differences = read.unwrap_or_else(|error| {
            // Known blockers stay, so that a waiver of the failed read does not waive them too.
            let failure = item.unreadable(&error);
            let mut known = task.recorded(&item);
            known.retain(|one| one.blocker.is_some() && one.blocker != failure.blocker);
            known.push(failure);
            known
        });
        differences.extend(
            subscribed
                .err()
                .map(|error| Difference::note(format!("its changes arrive late: {error}"))),
        );
        task.record(item, if wanted { differences } else { Vec::new() });
    }

    /// Periodically lists the services and configs of both sides, and queues what is new, changed
    /// or gone. Ends the session after repeated failures, so that the next server is tried.
    async fn list(&self) -> SessionEnd {
        let mut failures = 0;
        let mut took = Duration::ZERO;
        loop {
            let began = Instant::now();
            let is_scanned = self.is_scanned.load(Relaxed);
            match self.session.list().await {
                Ok(mut listing) => {
                    for item in self.session.own_items() {
                        listing.entry(item).or_default();
                    }
                    self.shared.queue.lock().listed(listing);
                    self.shared.wake.notify_one();
                    self.is_listed.fetch_or(is_scanned, Relaxed);
                    failures = 0;
                }
                Err(error) if failures == LISTING_RETRIES => return Err(error),
                Err(error) => {
                    self.session.task.fail(&error);
                    failures += 1;
                }
            }
            self.lists_work.store(failures == 0, Relaxed);
            let is_routine = failures == 0 && self.note_progress();
            sleep(list_pause(
                began.elapsed(),
                &mut took,
                if is_routine {
                    LISTING_SHARE
                } else {
                    URGENT_LISTING_SHARE
                },
            ))
            .await;
        }
    }

    /// The pause between two items of the resync, which keeps it at a small part of the rate limit.
    fn resync_pause(&self) -> Duration {
        Duration::from_secs(1) * RESYNC_SHARE / self.session.migration.rate.max(1)
    }

    /// Slowly queues all known items for another read, round after round, and pauses while there is
    /// a backlog. That is needed because settings, attributes and accounts change without a push.
    /// Never completes.
    async fn resync(&self) -> SessionEnd {
        loop {
            sleep(2 * CHECK_INTERVAL).await;
            let items = self.shared.queue.lock().items();
            for item in items {
                sleep(self.resync_pause()).await;
                while !self.shared.queue.lock().is_idle() {
                    sleep(CHECK_INTERVAL).await;
                }
                if self.shared.queue.lock().contains(&item) {
                    self.shared.add(&item, None);
                }
            }
        }
    }

    /// Finds the namespaces that clients of Nacos 3 use but nobody created, by looking up what each
    /// client publishes: new clients at once, and known ones a few at a time. Idle for other
    /// versions. Never completes.
    async fn scan(&self) -> SessionEnd {
        let server = &self.session.nacos.server;
        let mut known = BTreeSet::new();
        let mut turn = Vec::new();
        if server.dialect != Dialect::Nacos3 {
            return std::future::pending().await;
        }
        let mut took = Duration::ZERO;
        loop {
            let began = Instant::now();
            let all = server.client_ids().await;
            let pause = list_pause(began.elapsed(), &mut took, LISTING_SHARE);
            let scan = async {
                let all = all?;
                if turn.is_empty() {
                    turn.extend(all.intersection(&known).cloned());
                }
                let again = turn
                    .len()
                    .saturating_sub(1 + pause.div_duration_f32(self.resync_pause()) as usize);
                self.session
                    .scan_clients(
                        all.difference(&known)
                            .cloned()
                            .chain(turn.drain(again..))
                            .collect(),
                    )
                    .await?;
                known = all;
                Ok::<_, BridgeError>(())
            };
            let fault = scan.await.err().map(|error| {
                BlockerKind::UncheckedData.because(format!(
                    "namespaces that nobody created may be missing: {error}"
                ))
            });
            self.session
                .task
                .record("clients", fault.into_iter().collect());
            self.is_scanned.store(true, Relaxed);
            sleep(pause).await;
        }
    }

    /// After `switch-config`, queues each config that changes in Roster, so that it is written to
    /// Nacos. Queues all configs whenever the direction is switched. Never completes.
    async fn watch(&self) -> SessionEnd {
        let task = self.session.task;
        let mut was_switched = self.session.is_switched();
        let mut configs = task.connections.config_watches().begin();
        configs.add_everything();
        loop {
            let changed = tokio::time::timeout(CHECK_INTERVAL / 5, configs.changed())
                .await
                .unwrap_or_default();
            let is_switched = self.session.is_switched();
            for key in changed.into_iter().filter(|_| is_switched) {
                self.shared.add(
                    &SourceItem::Config(ConfigKey::clone(&key)),
                    Some(task.now()),
                );
            }
            if std::mem::replace(&mut was_switched, is_switched) != is_switched {
                let items = self.shared.queue.lock().items();
                for item in items
                    .iter()
                    .filter(|item| matches!(item, SourceItem::Config(_)))
                {
                    self.shared.add(item, None);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_list_does_not_delay_the_next() {
        let mut before = Duration::ZERO;
        let pauses = [5, 2_000, 5, 2_000, 2_000]
            .map(|took| list_pause(Duration::from_millis(took), &mut before, 20));
        assert_eq!(pauses.map(|pause| pause.as_secs()), [1, 1, 1, 1, 40]);
    }
}
