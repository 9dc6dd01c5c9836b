//! Drains the instances that terminating pods have registered themselves, whatever their services
//! are called.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use roster_auth::Writer;
use roster_cluster::raft::GroupError;
use roster_engine::registry::{ServiceView, Views, WatchEvent, WatchScope, Watcher, address};
use roster_model::{Address, HybridTime, MetadataOperation, Origin, Proposal, ServiceKey};
use tokio::{task::yield_now, time::timeout};

use crate::{
    kubernetes::{KubernetesSession, objects::parse_ip},
    remote::BridgeError,
    task::CHECK_INTERVAL,
};

/// Drains that are proposed at once.
const PARALLEL: usize = 32;
/// Pause between two passes while changes of the registry are waiting.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(1);

/// An instance that a pod may have registered. Ordered by `socket` first, for lookups by pod.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PodInstance {
    /// The parsed IP and port.
    socket: SocketAddr,
    service: Arc<ServiceKey>,
    address: Address,
}

/// A drain to propose, or to undo.
struct DrainChange {
    instance: PodInstance,
    /// The time of the registration that the drain hides. `None` undoes the drain.
    at: Option<HybridTime>,
}

impl DrainChange {
    /// True for a drain, false for a change that undoes one.
    fn is_drain(&self) -> bool {
        self.at.is_some()
    }
}

/// An index of the registry by IP and port, to find the instances of a terminating pod in any
/// service.
pub(super) struct PodDrains {
    watcher: Watcher,
    /// The instances that are not from Kubernetes or from another site.
    instances: BTreeSet<PodInstance>,
    /// The addresses of `instances` by service, to update the index when a whole service changes.
    by_service: BTreeMap<Arc<ServiceKey>, BTreeSet<Address>>,
    /// The members of `instances` that this node has drained.
    drained: BTreeSet<PodInstance>,
}

impl Default for PodDrains {
    fn default() -> Self {
        Self {
            watcher: Watcher::new(WatchScope::everything()),
            instances: BTreeSet::new(),
            by_service: BTreeMap::new(),
            drained: BTreeSet::new(),
        }
    }
}

/// When the visible instance at `address` was registered. None if there is no instance, or if it is
/// imported from Kubernetes or a site: only instances registered here or in Nacos are drained.
fn registered_at(view: &ServiceView, address: &Address) -> Option<HybridTime> {
    let publisher = view.publisher_at(address)?;
    match publisher.client.id.origin() {
        None | Some(Origin::NACOS) => Some(publisher.publication.published),
        Some(_) => None,
    }
}

impl PodDrains {
    /// Updates the index with the next batch of changes in the registry. Returns true if more
    /// changes are waiting.
    fn update_index(&mut self, views: &Views) -> bool {
        let update = self.watcher.next(views);
        for event in update.events {
            match event {
                WatchEvent::Reset => {
                    self.instances.clear();
                    self.by_service.clear();
                }
                WatchEvent::Gone(key) => self.reindex_service(&key, &ServiceView::empty()),
                WatchEvent::Service(service, view) => self.reindex_service(&service.key, &view),
                WatchEvent::Changed {
                    service,
                    view,
                    instances,
                    ..
                } => self.reindex(&service.key, &view, instances),
            }
        }

        // An update has a state hash only if the watcher now has a consistent copy of the registry.
        // Until then, a drained instance that is missing from the index may still exist.
        let is_caught_up = update.state.is_some();
        if is_caught_up {
            self.drained
                .retain(|instance| self.instances.contains(instance));
        }
        !is_caught_up
    }

    /// Updates the index for all addresses that a service has now, or had before.
    fn reindex_service(&mut self, service: &Arc<ServiceKey>, view: &ServiceView) {
        let mut addresses = self.by_service.get(service).cloned().unwrap_or_default();
        addresses.extend(view.visible().map(|(_, instance)| address(&instance)));
        self.reindex(service, view, addresses);
    }

    /// Adds each of these addresses of a service to the index, or removes it, according to `view`.
    fn reindex(
        &mut self,
        service: &Arc<ServiceKey>,
        view: &ServiceView,
        addresses: BTreeSet<Address>,
    ) {
        // The entry is put back at the end, unless it has become empty.
        let mut indexed = self.by_service.remove(service).unwrap_or_default();
        for address in addresses {
            // Pods are matched by IP, so an instance with a host name is not indexed.
            let Some(ip) = parse_ip(&address.ip) else {
                continue;
            };
            let instance = PodInstance {
                socket: SocketAddr::new(ip, address.port),
                service: service.clone(),
                address: address.clone(),
            };

            let can_be_drained = registered_at(view, &address).is_some();
            if can_be_drained {
                indexed.insert(address);
                self.instances.insert(instance);
            } else {
                indexed.remove(&address);
                self.instances.remove(&instance);
            }
        }

        if !indexed.is_empty() {
            self.by_service.insert(service.clone(), indexed);
        }
    }

    /// A drain for each instance at this IP and port, in any service, that is not drained yet.
    fn missing_drains(&self, views: &Views, socket: SocketAddr) -> Vec<DrainChange> {
        // The index is sorted by socket first, and this is the lowest entry that has `socket`.
        let first = PodInstance {
            socket,
            service: Arc::default(),
            address: Address::default(),
        };

        let mut drains = Vec::new();
        for instance in self.instances.range(first..) {
            if instance.socket != socket {
                break;
            }
            let Some(service) = views.find(&instance.service) else {
                continue;
            };

            let view = service.view();
            if let Some(registered) = registered_at(&view, &instance.address)
                && !view.is_drained(&instance.address)
            {
                drains.push(DrainChange {
                    instance: instance.clone(),
                    at: Some(registered),
                });
            }
        }
        drains
    }
}

impl KubernetesSession<'_> {
    /// Drains the instances at the addresses of terminating pods, so that callers stop using them
    /// before the pods exit. Undoes a drain when a new pod serves at the same address. Never
    /// completes.
    pub(super) async fn drain(&self, drains: &mut PodDrains) -> Result<Infallible, BridgeError> {
        // An undrain becomes due only when pods change, a drain also when the registry does.
        let mut should_check_undrains = true;
        loop {
            let is_behind = drains.update_index(self.task.views());
            let mut changes = self.due_drains(drains);
            if should_check_undrains {
                changes.extend(self.due_undrains(drains));
            }
            let fault = self.propose_changes(drains, changes).await;

            let pause = if is_behind {
                CATCH_UP_PAUSE
            } else {
                CHECK_INTERVAL / 10
            };
            let pods_changed = timeout(pause, self.pods_changed.notified()).await.is_ok();
            // The proposal that failed may have been an undrain, which must be retried.
            should_check_undrains = pods_changed || fault.is_some();

            self.task
                .set_notes("terminating pods", fault.into_iter().collect());
            // The wait above returns at once if pods keep changing, so let the other loops run.
            yield_now().await;
        }
    }

    /// The drains that are missing for the instances of terminating pods.
    fn due_drains(&self, drains: &PodDrains) -> Vec<DrainChange> {
        let objects = self.objects.lock();
        let mut changes = Vec::new();
        let mut sockets = BTreeSet::new();
        for (socket, is_mapped) in objects.terminating() {
            for change in drains.missing_drains(self.task.views(), socket) {
                if is_mapped(&change.instance.service) {
                    sockets.insert(socket);
                    changes.push(change);
                }
            }
        }

        // A new pod of any Service may have the address by now.
        let living = objects.living(&sockets);
        changes.retain(|change| !living.contains_key(&change.instance.socket));
        changes
    }

    /// The drains to undo, because a new pod serves at the address. That pod may have registered
    /// before Kubernetes listed it.
    fn due_undrains(&self, drains: &PodDrains) -> Vec<DrainChange> {
        let mut sockets = BTreeSet::new();
        sockets.extend(drains.drained.iter().map(|instance| instance.socket));
        let is_serving = self.objects.lock().living(&sockets);

        let mut changes = Vec::new();
        for instance in &drains.drained {
            if is_serving.get(&instance.socket) == Some(&true) {
                changes.push(DrainChange {
                    instance: instance.clone(),
                    at: None,
                });
            }
        }
        changes
    }

    /// Proposes the changes concurrently, and records those that were committed. Returns a message
    /// for the operator if one has failed.
    async fn propose_changes(
        &self,
        drains: &mut PodDrains,
        changes: Vec<DrainChange>,
    ) -> Option<String> {
        let mut results = stream::iter(changes)
            .map(|change| self.propose_change(change))
            .buffer_unordered(PARALLEL);

        let mut fault = None;
        while let Some(result) = results.next().await {
            match result {
                Ok(drain) if drain.is_drain() => {
                    drains.drained.insert(drain.instance);
                }
                Ok(undrain) => {
                    drains.drained.remove(&undrain.instance);
                }
                // The message is shown after its subject, "terminating pods".
                Err(error) => fault = Some(format!("are not drained: {error}")),
            }
        }
        fault
    }

    /// Commits one change through Raft, and hands it back.
    async fn propose_change(&self, change: DrainChange) -> Result<DrainChange, GroupError> {
        let operation = MetadataOperation::Drain {
            service: ServiceKey::clone(&change.instance.service),
            address: change.instance.address.clone(),
            at: change.at,
        };
        Writer::apply_for_node(&*self.task.group, Proposal::Metadata(operation)).await?;
        Ok(change)
    }
}
