//! Reads a node on any thread, without its lock. The node shows each change here before it replies, so callers read what they
//! wrote.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use compact_str::CompactString;
use parking_lot::RwLock;
use roster_model::{ClientId, Millis, Namespace, Now, Origin, ServiceKey, SharedClock, Switches, Tick};
use roster_wire::EncodedList;

use crate::{
    acl::AccessRules,
    configs::{ConfigLimits, Configs},
    node::{Input, NodeError},
    push::EncodeTask,
    registry::{CaseInsensitiveMatch, ClientDetail, EncodedHosts, Selection, Service, ServiceView, Views},
};

/// Read access to a node. While it catches up with the Raft group, it answers no reads of services (decision 27).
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
    pub(super) service: Option<(Arc<Service>, ServiceView)>,
    pub(super) selection: Selection,
    pub(super) stamp: Millis,
}

impl ListSnapshot {
    /// Whether the service has more than so many instances, and they must be encoded first.
    pub fn must_encode(&self, instances: usize) -> bool {
        self.service.as_ref().is_some_and(|(service, view)| view.instances > instances && !service.is_encoded())
    }
}

impl Reader {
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

    /// As long as somebody has the result, the node says which services change ([`Output`](crate::node::Output)).
    pub fn watch_services(&self) -> Arc<()> {
        self.watched.clone()
    }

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

    /// Users, roles and permissions, unless they may be old.
    pub fn committed_access(&self) -> Result<Arc<AccessRules>, NodeError> {
        self.complete().map(|_| self.access())
    }

    /// All configs. While the node recovers they may be old.
    pub(super) fn configs(&self) -> Configs {
        self.configs.read().clone()
    }

    /// All configs, unless they may be old.
    pub fn committed_configs(&self) -> Result<Configs, NodeError> {
        self.complete().map(|_| self.configs())
    }

    /// All origins by name, also those that have ended. While the node recovers they may be old.
    pub fn origins(&self) -> Arc<BTreeMap<CompactString, Origin>> {
        self.origins.read().clone()
    }

    /// Whether this node may lack committed changes.
    pub(super) fn is_recovering(&self) -> bool {
        self.recovering.load(Ordering::Acquire)
    }

    pub(super) fn set_refusal(&self, refusal: Option<NodeError>) {
        let mut current = self.refusal.write();
        self.recovering.store(refusal.is_some(), Ordering::Release);
        *current = refusal;
    }

    /// All services and clients. While the node recovers some may be missing.
    pub fn views(&self) -> &Views {
        &self.views
    }

    /// All services and clients, unless the node may lack some.
    pub fn complete(&self) -> Result<&Views, NodeError> {
        if self.is_recovering()
            && let Some(refusal) = &*self.refusal.read()
        {
            return Err(refusal.clone());
        }
        Ok(&self.views)
    }

    /// The services and clients that the node has, unless it is about to catch up. Persistent ones may be missing.
    pub fn available(&self) -> Result<&Views, NodeError> {
        match self.complete() {
            Err(NodeError::Unavailable(_)) => Ok(&self.views),
            result => result,
        }
    }

    /// All namespaces but the default one.
    pub fn namespaces(&self) -> Result<Arc<Namespaces>, NodeError> {
        self.complete().map(|_| self.namespaces.read().clone())
    }

    /// All switches, unless they may be old.
    pub fn committed_switches(&self) -> Result<Arc<Switches>, NodeError> {
        self.complete().map(|_| self.switches())
    }

    /// A service, if it exists. Lists may not show it.
    pub fn service(&self, key: &ServiceKey) -> Result<Option<(Arc<Service>, ServiceView)>, NodeError> {
        let found = self.views.find(key).map(Service::with_view);
        self.check_certain(found.as_ref().map(|(_, view)| view))?;
        Ok(found)
    }

    /// A service that lists show, by its group and name in any case.
    pub fn service_in_any_case(
        &self,
        namespace: &str,
        group: &str,
        name: &str,
    ) -> Result<CaseInsensitiveMatch, NodeError> {
        let found = self.views.find_in_any_case(namespace, group, name);
        let view = if let CaseInsensitiveMatch::Service(service, _) = &found { Some(service.view()) } else { None };
        self.check_certain(view.as_ref())?;
        Ok(found)
    }

    /// What a client does, if it exists, and the wall clock time when its publications changed last.
    pub fn client(&self, now: Now, client: &ClientId) -> Result<Option<(ClientDetail, Millis)>, NodeError> {
        if client.is_persistent() {
            self.complete()?;
        }
        let found = self.views.client(client);
        Ok(found.map(|detail| {
            let updated = now.wall.saturating_sub(now.tick.since(detail.updated));
            (detail, updated)
        }))
    }

    /// The list of a service, for a reader that takes `most` bytes.
    pub fn query(
        &self,
        now: Now,
        service: &ServiceKey,
        selection: Selection,
        most: usize,
    ) -> Result<EncodedList, NodeError> {
        self.list(now.tick, &self.snapshot(now, service, None, selection)?, most)
    }

    /// The same before it is encoded. A `consumer` gets what the selector of the service has for it.
    pub fn snapshot(
        &self,
        now: Now,
        service: &ServiceKey,
        consumer: Option<&ClientId>,
        selection: Selection,
    ) -> Result<ListSnapshot, NodeError> {
        let (service, stamp) = self.views.stamped(service, |floor| self.clock.lock().stamp(now, floor));
        let view = service.as_ref().map(|(_, view)| view);
        self.check_certain(view)?;
        let selection = match consumer.zip(view) {
            Some((consumer, view)) => self.views.select_for(consumer, view, selection),
            None => selection,
        };
        Ok(ListSnapshot { service, selection, stamp })
    }

    /// Encodes a list, for a reader that takes `most` bytes.
    pub fn list(&self, now: Tick, snapshot: &ListSnapshot, most: usize) -> Result<EncodedList, NodeError> {
        let ListSnapshot { service, selection, stamp } = snapshot;
        let encoded = match service {
            Some((service, view)) => self.views.encoded(now, (service, view), selection, most)?,
            None => EncodedHosts::empty(),
        };
        Ok(encoded.stamped(*stamp, self.switches().push_cache()))
    }

    /// Encodes lists for pushes. The node must get the result.
    pub fn encode(&self, now: Tick, task: EncodeTask) -> Input {
        Input::Encoded(task.run(now, &self.views))
    }

    /// Refuses all reads of services while this node catches up. If it cannot catch up, it still answers for the ephemeral services
    /// that it knows.
    pub fn check_certain(&self, service: Option<&ServiceView>) -> Result<(), NodeError> {
        let is_certain = service.is_some_and(|view| view.listed && view.ephemeral);
        if is_certain { self.available() } else { self.complete() }.map(drop)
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
                    self.handle(now, self.reader.encode(now.tick, task)).expect("never refused");
                }
                other => out.push(other),
            }
        }
        out.append(&mut self.outputs);
    }

    /// The list that a subscriber or whoever polls is answered with.
    pub(crate) fn listed(&self, now: Now, reply: crate::node::Reply) -> EncodedList {
        let crate::node::Reply::Snapshot(snapshot) = reply else { panic!("a list, not {reply:?}") };
        self.reader.list(now.tick, &snapshot, usize::MAX).expect("short enough")
    }

    /// The list that readers see.
    pub(crate) fn seen(&self, now: Now, service: &ServiceKey) -> EncodedList {
        self.reader.query(now, service, Selection::default(), usize::MAX).expect("short enough")
    }
}
