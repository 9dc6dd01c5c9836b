//! Keeps Roster equal to Nacos. A push is only a signal to read an item. Lists find new items, and a periodic resync finds the changes
//! that Nacos does not announce.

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
use roster_model::{CommittedKey, ConfigKey, Migration, Tick};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{
    nacos::{
        Dialect, NacosServer,
        catalog::PushDigest,
        connection::NacosConnection,
        queue::{ItemState, ReadQueue, SourceItem},
        session::{MigrationSession, PARALLEL},
    },
    remote::BridgeError,
    task::{BEAT, BridgeTask},
};

/// The pause after reading the lists is so many times as long as the read.
const LISTING_SHARE: u32 = 20;
/// The resync reads `rate / RESYNC_SHARE` items per second.
const RESYNC_SHARE: u32 = 100;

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

#[derive(Default)]
struct SharedQueue {
    queue: Mutex<ReadQueue>,
    wake: Notify,
}

impl SharedQueue {
    fn add(&self, item: &SourceItem, changed: Option<Tick>) {
        self.queue.lock().add(item, changed);
        self.wake.notify_one();
    }

    fn receive(&self, now: Tick, body: &[u8]) -> Option<()> {
        let push: PushedItem = serde_json::from_slice(body).ok()?;
        if let Some(service) = push.service_info {
            let hosts = service.hosts.filter(|_| service.reach_protection_threshold != Some(true));
            let digest = hosts.map(|hosts| PushDigest::default().with(&hosts));
            self.queue.lock().pushed(&(service.group_name?, service.name?.rsplit("@@").next()?.into()), digest, now);
            self.wake.notify_one();
            return Some(());
        }
        let item =
            SourceItem::Config(ConfigKey::new(&push.tenant.unwrap_or_default(), &push.group?, &push.data_id?).ok()?);
        let is_known = self.queue.lock().contains(&item);
        is_known.then(|| self.add(&item, Some(now)))
    }
}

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

/// The pause after reading lists. The faster of the last two reads counts, so one slow read does not hide new services for a minute.
fn list_pause(took: Duration, before: &mut Duration, share: u32) -> Duration {
    (took.min(std::mem::replace(before, took)) * share).clamp(BEAT, 60 * BEAT)
}

/// Follows Nacos, at one server after the other. Never completes.
pub(crate) async fn run(task: &BridgeTask, migration: &Migration) {
    for url in migration.remote.urls.iter().cycle() {
        let Err(error) = follow(task, migration, url).await;
        task.back_off(error).await;
    }
}

async fn follow(task: &BridgeTask, migration: &Migration, url: &str) -> SessionEnd {
    // Each of the two exports has a tenth.
    let server = NacosServer::open(migration, url, migration.rate - migration.rate / 5).await?;
    let (shared, runtime) = (Arc::new(SharedQueue::default()), task.connections.runtime().clone());
    let (queue, is_scanned) = (shared.clone(), AtomicBool::new(server.dialect != Dialect::Nacos3));
    let receive = move |body: &[u8]| queue.receive(runtime.clock().tick(), body).unwrap_or_default();
    let nacos = NacosConnection::open(server, Box::new(receive)).await?;
    task.reset();
    task.status.lock().connection.clone_from(&nacos.stream.connection_id);
    let (session, is_listed, lists_work) =
        (MigrationSession::new(task, migration, nacos, false), false.into(), false.into());
    let this = NacosMirror { session, shared, is_scanned, is_listed, lists_work };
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
    /// Checks the connection. Once everything was read, each answer confirms what is imported.
    async fn beat(&self) -> SessionEnd {
        let task = self.session.task;
        loop {
            self.session.nacos.beat().await?;
            match (self.lists_work.load(Relaxed), self.note_progress()) {
                (true, true) => task.confirm().await,
                (true, false) => task.hear(),
                (false, _) => {}
            }
        }
    }

    /// Returns whether everything was read once.
    fn note_progress(&self) -> bool {
        let queue = self.shared.queue.lock();
        let (read, all) = queue.progress();
        let mut status = self.session.task.status.lock();
        (status.progress, status.failing) = ((read, all), queue.failing.len());
        status.is_complete |= read == all && self.is_listed.load(Relaxed);
        status.is_complete
    }

    /// Reads what is due. Announced changes have readers of their own, so they do not wait for the first copy.
    async fn read(&self) -> SessionEnd {
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < 2 * PARALLEL {
                let Some((item, state)) = self.shared.queue.lock().begin(running.len() >= PARALLEL) else { break };
                running.push(self.read_item(item, state));
            }
            self.note_progress();
            tokio::select! {
                Some(()) = running.next() => {}
                () = self.shared.wake.notified() => {}
            }
        }
    }

    async fn read_item(&self, item: SourceItem, state: ItemState) {
        let (MigrationSession { task, nacos, .. }, summary) = (&self.session, state.summary.unwrap_or_default());
        let wanted = !state.is_obsolete;
        // First, so that no change is missed.
        let subscribed = match &item {
            _ if state.is_subscribed == wanted => Ok(()),
            SourceItem::Service(key) => {
                nacos.call_for("SubscribeServiceRequest", key, json!({"subscribe": wanted, "clusters": ""})).await
            }
            SourceItem::Config(key) => nacos.listen(key, &summary.md5, wanted).await,
            SourceItem::Namespaces | SourceItem::Accounts => Ok(()),
        };
        let mut digest = None;
        let read = self.session.synchronize(&item, summary.counts, state.changed, &mut digest).await;
        if let (Err(_), SourceItem::Service(key)) = (&read, &item) {
            task.importer.lock().keep(task.views(), key);
        }
        self.shared.queue.lock().end(&item, digest, wanted && subscribed.is_ok(), read.is_err() || subscribed.is_err());
        let mut differences = read.unwrap_or_else(|error| vec![error.to_string()]);
        differences.extend(subscribed.err().map(|error| format!("its changes arrive late: {error}")));
        task.note(item, if wanted { differences } else { Vec::new() });
    }

    /// Reads the lists again and again. If that fails for long, the next server is tried.
    async fn list(&self) -> SessionEnd {
        let (mut failures, mut took) = (0, Duration::ZERO);
        loop {
            let (began, is_scanned) = (Instant::now(), self.is_scanned.load(Relaxed));
            match self.session.list().await {
                Ok(mut listing) => {
                    for item in self.own_items() {
                        listing.entry(item).or_default();
                    }
                    self.shared.queue.lock().listed(listing);
                    self.shared.wake.notify_one();
                    self.is_listed.fetch_or(is_scanned, Relaxed);
                    failures = 0;
                }
                Err(error) if failures == 5 => return Err(error),
                Err(error) => {
                    self.session.task.fail(&error);
                    failures += 1;
                }
            }
            self.lists_work.store(failures == 0, Relaxed);
            let is_routine = failures == 0 && self.note_progress();
            sleep(list_pause(began.elapsed(), &mut took, if is_routine { LISTING_SHARE } else { 4 })).await;
        }
    }

    /// What Roster has or its clients ask for. Each is read singly, because the lists of Nacos may lack it.
    fn own_items(&self) -> Vec<SourceItem> {
        let task = self.session.task;
        let services = task.views().services(None).filter(|service| !service.key.name.trim().is_empty());
        let mut all: Vec<_> = services.map(|service| SourceItem::Service(service.key.clone())).collect();
        if let Ok(configs) = task.runtime().reader().committed_configs() {
            all.extend(configs.keys().cloned().map(SourceItem::Config));
        }
        if let Ok(state) = task.group.state() {
            let copied = state.copied_keys(Some(CommittedKey::Config(ConfigKey::default(), "".into())));
            all.extend(copied.map_while(|key| {
                if let CommittedKey::Config(key, _) = key { Some(SourceItem::Config(key.clone())) } else { None }
            }));
        }
        all
    }

    fn resync_pause(&self) -> Duration {
        Duration::from_secs(1) * RESYNC_SHARE / self.session.migration.rate.max(1)
    }

    /// Reads all items in turn: settings, attributes and accounts change without a push.
    async fn resync(&self) -> SessionEnd {
        loop {
            sleep(2 * BEAT).await;
            let items = self.shared.queue.lock().items();
            for item in items {
                sleep(self.resync_pause()).await;
                while !self.shared.queue.lock().is_idle() {
                    sleep(BEAT).await;
                }
                if self.shared.queue.lock().contains(&item) {
                    self.shared.add(&item, None);
                }
            }
        }
    }

    /// Finds the namespaces of Nacos 3 that nobody created. New clients are asked at once, and the others in turn.
    async fn scan(&self) -> SessionEnd {
        let (server, mut known, mut turn) = (&self.session.nacos.server, BTreeSet::new(), Vec::new());
        if server.dialect != Dialect::Nacos3 {
            return std::future::pending().await;
        }
        let mut took = Duration::ZERO;
        loop {
            let began = Instant::now();
            let (all, pause) = (server.client_ids().await, list_pause(began.elapsed(), &mut took, LISTING_SHARE));
            let scan = async {
                let all = all?;
                if turn.is_empty() {
                    turn.extend(all.intersection(&known).cloned());
                }
                let again = turn.len().saturating_sub(1 + pause.div_duration_f32(self.resync_pause()) as usize);
                self.session.scan_clients(all.difference(&known).cloned().chain(turn.drain(again..)).collect()).await?;
                known = all;
                Ok::<_, BridgeError>(())
            };
            let fault = scan.await.err().map(|error| format!("namespaces that nobody created may be missing: {error}"));
            self.session.task.note("clients", fault.into_iter().collect());
            self.is_scanned.store(true, Relaxed);
            sleep(pause).await;
        }
    }

    /// Reads the configs that change in Roster, and all of them when their direction changes.
    async fn watch(&self) -> SessionEnd {
        let (task, mut was_switched) = (self.session.task, self.session.is_switched());
        let mut configs = task.connections.config_watches().begin();
        configs.add_everything();
        loop {
            let changed = tokio::time::timeout(BEAT / 5, configs.changed()).await.unwrap_or_default();
            let is_switched = self.session.is_switched();
            for key in changed.into_iter().filter(|_| is_switched) {
                self.shared.add(&SourceItem::Config(ConfigKey::clone(&key)), Some(task.now()));
            }
            if std::mem::replace(&mut was_switched, is_switched) != is_switched {
                let items = self.shared.queue.lock().items();
                items
                    .iter()
                    .filter(|item| matches!(item, SourceItem::Config(_)))
                    .for_each(|item| self.shared.add(item, None));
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
        let pauses = [5, 2_000, 5, 2_000, 2_000].map(|took| list_pause(Duration::from_millis(took), &mut before, 20));
        assert_eq!(pauses.map(|pause| pause.as_secs()), [1, 1, 1, 1, 40]);
    }
}
