//! Checks what subscribers get.
//!
//! A connection must never get an older version of an instance after a newer one, and no list may
//! lack an instance whose client keeps it. The version of an instance is the time at which it was
//! published, so it also shows how long the push took.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_harness::client::{ListedInstance, ListedService, PushCallback};

use super::{
    incident::Sighting,
    journal::{Promise, RunJournal},
};

/// Service, IP address and port of an instance.
pub(crate) type ServiceAndAddress = (CompactString, CompactString, u16);

/// The instances that their clients never deregister.
#[derive(Default)]
pub(crate) struct SteadyInstances {
    /// The newest acknowledged version of each, in milliseconds since the start.
    pub acknowledged: BTreeMap<ServiceAndAddress, u64>,
    /// Whether all nodes have had enough time to get the instances. From then on every list must
    /// contain them.
    pub is_known: bool,
}

/// What the checks of all subscribers share.
pub(crate) struct SharedChecks {
    pub journal: Arc<RunJournal>,
    pub steady: Mutex<SteadyInstances>,
    /// The slowest push since the last sample, in milliseconds.
    pub slowest: Mutex<u64>,
}

impl SharedChecks {
    /// Whether `host` in the list `view` is an instance that its client never deregisters. Only
    /// such instances are checked for older versions. The others may appear again for a while,
    /// because an earlier connection of their client may not have ended for all nodes.
    fn is_steady(&self, view: &ListedService, host: &ListedInstance) -> bool {
        self.steady.lock().acknowledged.contains_key(&(
            view.name.clone(),
            host.ip.clone(),
            host.port,
        ))
    }
}

/// A subscriber with all its connections, one after the other.
pub(crate) struct CheckedSubscriber {
    name: String,
    shared: Arc<SharedChecks>,
    now: Mutex<Option<Weak<ConnectionViews>>>,
}

/// The lists that one connection has got.
struct ConnectionViews {
    node: usize,
    views: Mutex<BTreeMap<CompactString, ListedService>>,
}

/// Checks one connection of a subscriber.
pub(crate) struct ConnectionChecker {
    shown: Arc<ConnectionViews>,
    watch: Arc<CheckedSubscriber>,
}

impl CheckedSubscriber {
    pub(crate) fn new(name: String, shared: Arc<SharedChecks>) -> Arc<Self> {
        Arc::new(Self {
            name,
            shared,
            now: Mutex::default(),
        })
    }

    /// Returns the checker for the subscriber's new connection to `node`. It starts without lists,
    /// and replaces that of the previous connection.
    pub(crate) fn open(self: &Arc<Self>, node: usize) -> ConnectionChecker {
        let shown = Arc::new(ConnectionViews {
            node,
            views: Mutex::default(),
        });
        *self.now.lock() = Some(Arc::downgrade(&shown));
        ConnectionChecker {
            shown,
            watch: self.clone(),
        }
    }

    /// The name of the subscriber, with its node if it is connected.
    pub(crate) fn describe(&self) -> String {
        let shown = self.now.lock().as_ref().and_then(Weak::upgrade);
        shown.map_or_else(|| self.name.clone(), |shown| self.name_at(shown.node))
    }

    /// Names this subscriber and the node with the index `node` for the report, as in
    /// `subscriber 0 at node 1`.
    fn name_at(&self, node: usize) -> String {
        format!("{} at node {}", self.name, node + 1)
    }

    /// The sorted instances in the newest list of `service` that the current connection has got.
    /// `None` without a connection or without such a list.
    pub(crate) fn hosts(&self, service: &str) -> Option<Vec<ListedInstance>> {
        let shown = self.now.lock().as_ref().and_then(Weak::upgrade)?;
        let views = shown.views.lock();
        views.get(service).map(ListedService::sorted_hosts)
    }
}

impl ConnectionChecker {
    /// The callback that parses and checks each push on this connection.
    pub(crate) fn on_push(&self) -> PushCallback {
        let shown = self.shown.clone();
        let watch = self.watch.clone();
        Arc::new(move |push| match push.view() {
            Ok(view) => shown.check_and_record(&watch, &view, ListSource::Push),
            Err(error) => watch
                .shared
                .journal
                .violated(Promise::FinalPush, format!("cannot parse a push: {error}")),
        })
    }

    /// Checks and stores the list in the response to a subscription, as for a push, but without
    /// measuring a latency.
    pub(crate) fn seen(&self, view: &ListedService) {
        self.shown
            .check_and_record(&self.watch, view, ListSource::Response);
    }
}

/// How a list has reached a subscriber.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListSource {
    Push,
    Response,
}

impl ConnectionViews {
    /// Checks and stores a received list, unless SDKs would ignore it as outdated. Records a
    /// violation if an instance that its client keeps registered is missing, or goes back to an
    /// older version. For a push, also measures the latency.
    fn check_and_record(
        &self,
        watch: &CheckedSubscriber,
        view: &ListedService,
        source: ListSource,
    ) {
        let now = watch.shared.journal.millis();
        let mut views = self.views.lock();
        let previous = views.entry(view.name.clone()).or_default();
        // The SDKs ignore lists that are not newer.
        if view.last_ref_time <= previous.last_ref_time {
            return;
        }

        for host in &view.hosts {
            let Some(old_version) = find(previous, host).map(version) else {
                continue;
            };
            if !watch.shared.is_steady(view, host) {
                continue;
            }

            let new_version = version(host);
            if new_version < old_version {
                watch.report_older_version(self.node, view, host, old_version);
            } else if new_version > old_version && source == ListSource::Push {
                // A version is the time of its publication.
                let mut slowest = watch.shared.slowest.lock();
                *slowest = (*slowest).max(now.saturating_sub(new_version));
            }
        }

        watch.check_complete(self.node, view);
        *previous = view.clone();
    }
}

impl CheckedSubscriber {
    /// Records the violation that `node` has sent `host` with a version before `old_version`.
    fn report_older_version(
        &self,
        node: usize,
        view: &ListedService,
        host: &ListedInstance,
        old_version: u64,
    ) {
        let message = format!(
            "{} got {}:{} of {} with version {} after {old_version}",
            self.name_at(node),
            host.ip,
            host.port,
            view.name,
            version(host)
        );
        let instance = (view.name.clone(), host.ip.clone(), host.port);

        let journal = &self.shared.journal;
        journal.sighted(Promise::NeverBack, message, Sighting { node, instance });
    }

    /// Records a violation for each instance that `view` lacks, although its client keeps it
    /// registered. Does nothing during the warm-up.
    fn check_complete(&self, node: usize, view: &ListedService) {
        let steady = self.shared.steady.lock();
        if !steady.is_known {
            return;
        }

        for instance in steady.acknowledged.keys() {
            let (service, ip, port) = instance;
            if *service != view.name {
                continue;
            }
            if view
                .hosts
                .iter()
                .any(|host| host.ip == *ip && host.port == *port)
            {
                continue;
            }

            let message = format!(
                "{} got {service} without {ip}:{port} (with {} others)",
                self.name_at(node),
                view.hosts.len()
            );
            let sighting = Sighting {
                node,
                instance: instance.clone(),
            };
            self.shared
                .journal
                .sighted(Promise::NothingVanishes, message, sighting);
        }
    }

    /// The age in milliseconds of the oldest change that this subscriber does not have. None if it
    /// is not connected.
    pub(crate) fn lag(&self, now: u64) -> Option<u64> {
        let shown = self.now.lock().as_ref().and_then(Weak::upgrade)?;
        let views = shown.views.lock();
        let steady = self.shared.steady.lock();
        let behind = steady
            .acknowledged
            .iter()
            .filter_map(|((service, ip, port), newest)| {
                let view = views.get(service)?;
                let seen = view
                    .hosts
                    .iter()
                    .find(|host| host.ip == *ip && host.port == *port)
                    .map_or(0, version);
                (seen < *newest).then(|| now.saturating_sub(*newest))
            });
        Some(behind.max().unwrap_or(0))
    }
}

/// The instance in `view` with the IP and port of `host`.
fn find<'a>(view: &'a ListedService, host: &ListedInstance) -> Option<&'a ListedInstance> {
    view.hosts
        .iter()
        .find(|known| known.ip == host.ip && known.port == host.port)
}

/// The version of an instance: when it was published, in milliseconds since the start. 0 if it has
/// none.
fn version(host: &ListedInstance) -> u64 {
    host.metadata.version.parse().unwrap_or(0)
}
