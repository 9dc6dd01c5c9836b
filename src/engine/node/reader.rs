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
    ClientId, Millis, Namespace, Now, Origin, ServiceKey, SharedClock, Switches, Tick,
};
use roster_wire::{Compression, EncodedList};

use crate::{
    acl::AccessRules,
    configs::{ConfigLimits, Configs},
    node::{Input, NodeError},
    push::EncodeTask,
    registry::{
        CaseInsensitiveMatch, ClientDetail, EncodedHosts, Selection, Service, ServiceView, Views,
    },
};

/// Read access to a node. While it catches up with the Raft group, it answers no reads of services
/// (`docs/design/raft.md`).
#[derive(Debug)]
pub struct Reader {
    views: Arc<Views>,
    clock: SharedClock,
    pub(super) switches: RwLock<Arc<Switches>>,
    pub(super) namespaces: RwLock<Arc<Namespaces>>,
    pub(super) origins: RwLock<Arc<BTreeMap<CompactString, Origin>>>,
    pub(super) access: RwLock<Arc<AccessRules>>,
    pub(super) configs: RwLock<Configs>,
    /// The answer to reads of persistent data, while this node cannot vouch for it.
    refusal: RwLock<Option<NodeError>>,
    /// Whether there is a refusal. Each query reads this, so it needs no lock.
    recovering: AtomicBool,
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
    /// configs. It refuses no reads until `set_refusal` is called.
    pub(super) fn new(views: Arc<Views>, clock: SharedClock, limits: ConfigLimits) -> Self {
        Self {
            views,
            clock,
            switches: RwLock::default(),
            namespaces: RwLock::default(),
            origins: RwLock::default(),
            access: RwLock::default(),
            configs: RwLock::new(Configs::new(limits)),
            refusal: RwLock::default(),
            recovering: AtomicBool::new(false),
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

    /// Users, roles and permissions. Fails while this node may lack committed changes.
    pub fn committed_access(&self) -> Result<Arc<AccessRules>, NodeError> {
        self.complete().map(|_| self.access())
    }

    /// All configs. While the node recovers they may be old.
    pub(super) fn configs(&self) -> Configs {
        self.configs.read().clone()
    }

    /// All configs. Fails while this node may lack committed changes.
    pub fn committed_configs(&self) -> Result<Configs, NodeError> {
        self.complete().map(|_| self.configs())
    }

    /// All origins by name, also those that have ended. While the node recovers they may be old.
    pub fn origins(&self) -> Arc<BTreeMap<CompactString, Origin>> {
        self.origins.read().clone()
    }

    /// Whether reads of persistent data are refused, because this node is catching up with Raft or
    /// cannot trust its store.
    pub(super) fn is_recovering(&self) -> bool {
        self.recovering.load(Ordering::Acquire)
    }

    /// Sets the error with which reads of persistent data fail from now on. None allows them again.
    pub(super) fn set_refusal(&self, refusal: Option<NodeError>) {
        let mut current = self.refusal.write();
        self.recovering.store(refusal.is_some(), Ordering::Release);
        *current = refusal;
    }

    /// All services and clients. While the node recovers some may be missing.
    pub fn views(&self) -> &Views {
        &self.views
    }

    /// All services and clients. Fails while this node may lack committed changes.
    pub fn complete(&self) -> Result<&Views, NodeError> {
        if self.is_recovering()
            && let Some(refusal) = &*self.refusal.read()
        {
            return Err(refusal.clone());
        }
        Ok(&self.views)
    }

    /// The services and clients that this node has. Fails while it catches up, but not if its store
    /// has failed for good. Persistent instances may be missing then.
    pub fn available(&self) -> Result<&Views, NodeError> {
        match self.complete() {
            Err(NodeError::Unavailable(_)) => Ok(&self.views),
            result => result,
        }
    }

    /// All created namespaces, without the default one. Fails while this node may lack committed
    /// changes.
    pub fn namespaces(&self) -> Result<Arc<Namespaces>, NodeError> {
        self.complete().map(|_| self.namespaces.read().clone())
    }

    /// All switches. Fails while this node may lack committed changes.
    pub fn committed_switches(&self) -> Result<Arc<Switches>, NodeError> {
        self.complete().map(|_| self.switches())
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
            self.complete()?;
        }
        let found = self.views.client(client);
        Ok(found.map(|detail| {
            let updated = now.wall.saturating_sub(now.tick.since(detail.updated));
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
            selection = self.views.select_for(consumer, view, selection);
        }
        Ok(ListSnapshot::new(service_and_view, selection, stamp))
    }

    /// Encodes the instance list of a snapshot for a client, or takes the encoding from the cache,
    /// and adds the snapshot's timestamp. An unknown service gives an empty list. Fails if the list
    /// is longer than `max_bytes`.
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
        } = snapshot;

        let encoded = match service {
            Some((service, view)) => {
                self.views
                    .encoded(now, (service, view), selection, max_bytes, *compression)?
            }
            None => EncodedHosts::empty(),
        };
        Ok(encoded.stamped(*stamp, self.switches().push_cache()))
    }

    /// Encodes the lists of a push task, outside the node's lock. Always pass the returned input to
    /// the node, or the pushes of that service stall.
    pub fn encode(&self, now: Tick, task: EncodeTask) -> Input {
        Input::Encoded(task.run(now, &self.views))
    }

    /// Fails if an answer about `service` (`None`: it was not found) could be wrong for lack of
    /// committed changes. While this node catches up, it always fails. If its persistent data is
    /// unavailable for good, listed ephemeral services still pass.
    pub fn check_certain(&self, service: Option<&ServiceView>) -> Result<(), NodeError> {
        let is_certain = service.is_some_and(|view| view.listed && view.ephemeral);
        if is_certain {
            self.available()
        } else {
            self.complete()
        }
        .map(drop)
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
                        .expect("never refused");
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

    /// The list that readers see.
    pub(crate) fn seen(&self, now: Now, service: &ServiceKey) -> EncodedList {
        self.reader
            .query(now, service, Selection::default(), usize::MAX)
            .expect("short enough")
    }
}
