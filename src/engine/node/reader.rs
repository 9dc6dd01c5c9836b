//! Reads a node on any thread, without its lock. The node shows each change here before it replies,
//! so callers read what they wrote.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use compact_str::CompactString;
use parking_lot::RwLock;
use roster_model::{
    ClientId, ConfigKey, Millis, Namespace, Now, Origin, Recipient, ServiceKey, SharedClock,
    Switches, Tick,
};
use roster_wire::{Compression, EncodedList};

use crate::{
    acl::AccessRules,
    configs::Configs,
    node::{Input, NodeError},
    push::EncodeTask,
    registry::{
        CaseInsensitiveMatch, ClientDetail, EncodedHosts, Selection, Service, ServiceView, Views,
    },
    serving::ServingPolicy,
};

/// Read access to a node. Each read that returns a `Result` follows the [`ServingPolicy`].
#[derive(Debug)]
pub struct Reader {
    views: Arc<Views>,
    clock: SharedClock,
    pub(super) switches: RwLock<Arc<Switches>>,
    pub(super) namespaces: RwLock<Arc<Namespaces>>,
    pub(super) origins: RwLock<Arc<BTreeMap<CompactString, Origin>>>,
    pub(super) access: RwLock<Arc<AccessRules>>,
    pub(super) configs: RwLock<Configs>,
    policy: RwLock<Arc<ServingPolicy>>,
    /// Whether the policy serves everything. Each query reads this, so it needs no lock.
    serves_everything: AtomicBool,
    /// Each watcher of services has a clone.
    watched: Arc<()>,
}

/// All namespaces but the default one, by id.
pub type Namespaces = BTreeMap<CompactString, Namespace>;

/// The list of a service at one moment, before it is encoded.
#[derive(Clone, Debug, Default)]
pub struct ListSnapshot {
    /// None if the service does not exist.
    service: Option<(Arc<Service>, ServiceView)>,
    selection: Selection,
    stamp: Millis,
    compression: Compression,
    /// Whether a client replaces its cache with the list, so that the policy may forbid an empty
    /// one.
    replaces_cache: bool,
}

impl ListSnapshot {
    /// The list of `service`, or an empty one for `None`, without compression.
    pub(super) fn new(
        service: Option<(Arc<Service>, ServiceView)>,
        selection: Selection,
        stamp: Millis,
    ) -> Self {
        Self {
            service,
            selection,
            stamp,
            compression: Compression::None,
            replaces_cache: true,
        }
    }

    /// The same list for a client that ignores it. It is not withheld if it is empty.
    #[must_use]
    pub(super) fn ignored_by_client(self) -> Self {
        Self {
            replaces_cache: false,
            ..self
        }
    }

    /// The same list for a reader that accepts this compression.
    #[must_use]
    pub fn with_compression(self, compression: Compression) -> Self {
        Self {
            compression,
            ..self
        }
    }

    /// Whether the list has no cached encoding, and takes more work to encode than so many ordinary
    /// `instances`. That may be too much for an async task.
    pub fn must_encode(&self, instances: usize) -> bool {
        let Some((service, view)) = &self.service else {
            return false;
        };
        view.size_units > instances && !service.is_encoded(view, &self.selection, self.compression)
    }
}

impl Reader {
    /// A reader of the registry's `views`, with default switches and without namespaces, users or
    /// configs. It rejects no reads until `set_policy` is called.
    pub(super) fn new(views: Arc<Views>, clock: SharedClock, max_config_bytes: usize) -> Self {
        Self {
            views,
            clock,
            switches: RwLock::default(),
            namespaces: RwLock::default(),
            origins: RwLock::default(),
            access: RwLock::default(),
            configs: RwLock::new(Configs::new(max_config_bytes)),
            policy: RwLock::default(),
            serves_everything: AtomicBool::new(true),
            watched: Arc::new(()),
        }
    }

    /// Turns on [`Output::ServiceChanged`](crate::node::Output::ServiceChanged) until the returned
    /// guard is dropped. Without watchers the node saves that work.
    pub fn watch_services(&self) -> Arc<()> {
        self.watched.clone()
    }

    /// Whether a guard from [`Reader::watch_services`] is alive, so that changes of services must
    /// be reported.
    pub(super) fn is_watched(&self) -> bool {
        Arc::strong_count(&self.watched) > 1
    }

    /// All switches. While the node recovers they may be old.
    pub fn switches(&self) -> Arc<Switches> {
        self.switches.read().clone()
    }

    /// Users, roles and permissions. While the node recovers they may be old.
    pub fn access(&self) -> Arc<AccessRules> {
        self.access.read().clone()
    }

    /// Like [`Self::access`], but first removes the old passwords that have expired at the wall
    /// clock time `now`. Each node does that by itself, so that they end without a quorum too.
    pub fn expire_passwords(&self, now: Millis) -> Arc<AccessRules> {
        let mut rules = self.access.write();
        rules.expire_passwords(now);
        rules.clone()
    }

    /// Users, roles and permissions. Fails while this node may lack committed changes.
    pub fn committed_access(&self) -> Result<Arc<AccessRules>, NodeError> {
        self.check_persistent().map(|()| self.access())
    }

    /// All configs. While the node recovers they may be old.
    pub(super) fn configs(&self) -> Configs {
        self.configs.read().clone()
    }

    /// All configs. Fails while this node may lack committed changes.
    pub fn committed_configs(&self) -> Result<Configs, NodeError> {
        self.check_persistent().map(|()| self.configs())
    }

    /// Whether a listener that has the content with `md5` must read a config again. Fails while
    /// this node may lack committed changes.
    ///
    /// A node with outdated data reports no deletion. The config may be newer than that data, and
    /// the listener may have it from another node.
    pub fn is_config_outdated(
        &self,
        key: &ConfigKey,
        listener: &Recipient,
        md5: &str,
    ) -> Result<bool, NodeError> {
        self.check_persistent()?;
        let distrusts_missing_configs = self.policy.read().distrusts_missing_configs;
        let configs = self.configs.read();
        let served = configs.served_md5(key, listener);
        if served == md5 {
            return Ok(false);
        }
        Ok(!served.is_empty() || !distrusts_missing_configs)
    }

    /// All origins by name, also those that have ended. While the node recovers they may be old.
    pub fn origins(&self) -> Arc<BTreeMap<CompactString, Origin>> {
        self.origins.read().clone()
    }

    /// What this node answers now.
    pub fn policy(&self) -> Arc<ServingPolicy> {
        self.policy.read().clone()
    }

    pub(super) fn set_policy(&self, policy: Arc<ServingPolicy>) {
        let mut current = self.policy.write();
        self.serves_everything
            .store(policy.serves_everything(), Ordering::Release);
        *current = policy;
    }

    /// Applies a check of the policy that cannot fail while the node serves everything.
    fn check(
        &self,
        check: impl FnOnce(&ServingPolicy) -> Result<(), NodeError>,
    ) -> Result<(), NodeError> {
        if self.serves_everything.load(Ordering::Acquire) {
            return Ok(());
        }
        check(&self.policy.read())
    }

    fn check_persistent(&self) -> Result<(), NodeError> {
        self.check(|policy| policy.persistent.check())
    }

    /// All services and clients. While the node recovers some may be missing.
    pub fn views(&self) -> &Views {
        &self.views
    }

    /// All services and clients. Fails while this node may lack some of them.
    pub fn complete(&self) -> Result<&Views, NodeError> {
        self.check(ServingPolicy::check_complete)?;
        Ok(&self.views)
    }

    /// Like [`Self::complete`], for a reader that deletes the services which it does not find. Also
    /// fails while the node waits for registrations after a restore.
    pub fn registered(&self) -> Result<&Views, NodeError> {
        self.policy.read().check_registered(None)?;
        self.complete()
    }

    /// The services and clients that this node has. Fails unless it serves ephemeral instances.
    /// Persistent ones may be missing.
    pub fn available(&self) -> Result<&Views, NodeError> {
        self.check(|policy| policy.ephemeral.check())?;
        Ok(&self.views)
    }

    /// All created namespaces, without the default one. Fails while this node may lack committed
    /// changes.
    pub fn namespaces(&self) -> Result<Arc<Namespaces>, NodeError> {
        self.check_persistent()?;
        Ok(self.namespaces.read().clone())
    }

    /// All switches. Fails while this node may lack committed changes.
    pub fn committed_switches(&self) -> Result<Arc<Switches>, NodeError> {
        self.check_persistent().map(|()| self.switches())
    }

    /// A service with its current view, even one that exists only because it has subscribers.
    /// `None` if it is unknown. Fails while this node's data may be incomplete, see
    /// [`Self::check_certain`].
    pub fn service(
        &self,
        key: &ServiceKey,
    ) -> Result<Option<(Arc<Service>, ServiceView)>, NodeError> {
        let found = self.views.find(key).map(Service::with_view);
        self.check_certain(found.as_ref().map(|(_, view)| view))?;
        Ok(found)
    }

    /// Finds a listed service by its group and name, ignoring their ASCII case, as DNS needs. The
    /// namespace must match exactly. Fails while this node's data may be incomplete.
    pub fn service_in_any_case(
        &self,
        namespace: &str,
        group: &str,
        name: &str,
    ) -> Result<CaseInsensitiveMatch, NodeError> {
        let found = self.views.find_in_any_case(namespace, group, name);
        let view = if let CaseInsensitiveMatch::Service(service, _) = &found {
            Some(service.view())
        } else {
            None
        };
        self.check_certain(view.as_ref())?;
        Ok(found)
    }

    /// The publications and subscriptions of a client, and the wall clock time at which its
    /// publications last changed. `None` if it is unknown. Fails only for a persistent client,
    /// while this node may lack committed changes.
    pub fn client(
        &self,
        now: Now,
        client: &ClientId,
    ) -> Result<Option<(ClientDetail, Millis)>, NodeError> {
        if client.is_persistent() {
            self.check_persistent()?;
        }
        let found = self.views.client(client);
        Ok(found.map(|detail| {
            let updated = now.wall_time_of(detail.updated);
            (detail, updated)
        }))
    }

    /// The encoded instance list of a service, which is empty if the service is unknown. Does not
    /// apply the service's selector. Fails if the list is longer than `max_bytes`, or while this
    /// node's data may be incomplete.
    pub fn query(
        &self,
        now: Now,
        service: &ServiceKey,
        selection: Selection,
        max_bytes: usize,
    ) -> Result<EncodedList, NodeError> {
        self.list(
            now.tick,
            &self.snapshot(now, service, None, selection)?,
            max_bytes,
        )
    }

    /// Takes the instance list of a service with its timestamp, to be encoded by [`Self::list`].
    /// With a `consumer`, the selector of the service filters the list for that client. An unknown
    /// service gives an empty list. Fails while this node's data may be incomplete.
    pub fn snapshot(
        &self,
        now: Now,
        service: &ServiceKey,
        consumer: Option<&ClientId>,
        mut selection: Selection,
    ) -> Result<ListSnapshot, NodeError> {
        let (service_and_view, stamp) = self
            .views
            .stamped(service, |floor| self.clock.lock().stamp(now, floor));
        let view = service_and_view.as_ref().map(|(_, view)| view);
        self.check_certain(view)?;

        if let Some(consumer) = consumer
            && let Some((service, view)) = &service_and_view
        {
            self.views.note_query(now.tick, consumer, service, view);
            selection = self
                .views
                .select_for(consumer, &service.key.namespace, view, selection);
        }
        Ok(ListSnapshot::new(service_and_view, selection, stamp))
    }

    /// Encodes the instance list of a snapshot for a client, or takes the encoding from the cache,
    /// and adds the snapshot's timestamp. An unknown service gives an empty list. Fails if the list
    /// is longer than `max_bytes`, or if it is empty while the node waits for registrations.
    pub fn list(
        &self,
        now: Tick,
        snapshot: &ListSnapshot,
        max_bytes: usize,
    ) -> Result<EncodedList, NodeError> {
        let ListSnapshot {
            service,
            selection,
            stamp,
            compression,
            replaces_cache,
        } = snapshot;

        let encoded = match service {
            Some((service, view)) => {
                self.views
                    .encoded(now, (service, view), selection, max_bytes, *compression)?
            }
            None => EncodedHosts::empty(),
        };
        let list = encoded.stamped(*stamp, self.switches().push_cache());

        if list.count == 0 && *replaces_cache {
            let view = service.as_ref().map(|(_, view)| view);
            self.policy.read().check_registered(view)?;
        }
        Ok(list)
    }

    /// Encodes the lists of a push task, outside the node's lock. Always pass the returned input to
    /// the node, or the pushes of that service stall.
    pub fn encode(&self, now: Tick, task: EncodeTask) -> Input {
        Input::Encoded(task.run(now, &self.views))
    }

    /// Fails if an answer about `service` could be wrong for lack of data, see
    /// [`ServingPolicy::check_service`].
    pub fn check_certain(&self, service: Option<&ServiceView>) -> Result<(), NodeError> {
        self.check(|policy| policy.check_service(service))
    }
}

#[cfg(test)]
impl crate::node::Node {
    /// Polls once, and encodes at once what the node asks for.
    pub(crate) fn poll_and_encode(&mut self, now: Now, out: &mut Vec<crate::node::Output>) {
        let mut outputs = Vec::new();
        self.poll(now, &mut outputs);
        for output in outputs {
            match output {
                crate::node::Output::Encode(task) => {
                    self.handle(now, self.reader.encode(now.tick, task))
                        .expect("never rejected");
                }
                other => out.push(other),
            }
        }
        out.append(&mut self.outputs);
    }

    /// The list that a subscriber or whoever polls is answered with.
    pub(crate) fn listed(&self, now: Now, reply: crate::node::Reply) -> EncodedList {
        let crate::node::Reply::Snapshot(snapshot) = reply else {
            panic!("a list, not {reply:?}")
        };
        self.reader
            .list(now.tick, &snapshot, usize::MAX)
            .expect("short enough")
    }

    /// The list that readers see, or would see if the serving policy let them.
    pub(crate) fn seen(&self, now: Now, service: &ServiceKey) -> EncodedList {
        let stamp = |floor| self.clock.lock().stamp(now, floor);
        let (service, stamp) = self.reader.views.stamped(service, stamp);
        let snapshot = ListSnapshot::new(service, Selection::default(), stamp).ignored_by_client();
        self.listed(now, crate::node::Reply::Snapshot(snapshot))
    }
}
