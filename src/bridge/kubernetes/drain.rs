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

/// An instance that a pod may have registered: its parsed IP and port, its service, and its address
/// in the service.
type PodInstance = (SocketAddr, Arc<ServiceKey>, Address);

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
    publisher
        .client
        .id
        .origin()
        .is_none_or(|origin| origin == Origin::NACOS)
        .then_some(publisher.publication.published)
}

impl PodDrains {
    /// Updates the index with the next batch of changes in the registry. Returns true if more
    /// changes are waiting.
    fn follow(&mut self, views: &Views) -> bool {
        let news = self.watcher.next(views);
        for event in news.events {
            let known = |key| self.by_service.get(key).cloned().unwrap_or_default();
            let (touched, key, view) = match event {
                WatchEvent::Reset => {
                    self.instances.clear();
                    self.by_service.clear();
                    continue;
                }
                WatchEvent::Gone(ref key) => (known(key), key.clone(), ServiceView::empty()),
                WatchEvent::Service(ref service, view) => (
                    view.visible()
                        .map(|(_, one)| address(&one))
                        .chain(known(&service.key))
                        .collect(),
                    service.key.clone(),
                    view,
                ),
                WatchEvent::Changed {
                    service,
                    view,
                    instances,
                    ..
                } => (instances, service.key.clone(), view),
            };
            let mut all = self.by_service.remove(&key).unwrap_or_default();
            for address in touched {
                let Some(ip) = parse_ip(&address.ip) else {
                    continue;
                };
                let entry = (
                    SocketAddr::new(ip, address.port),
                    key.clone(),
                    address.clone(),
                );
                if registered_at(&view, &address).is_some() {
                    all.insert(address);
                    self.instances.insert(entry);
                } else {
                    all.remove(&address);
                    self.instances.remove(&entry);
                }
            }
            if !all.is_empty() {
                self.by_service.insert(key, all);
            }
        }
        if news.state.is_some() {
            self.drained.retain(|one| self.instances.contains(one));
        }
        news.state.is_none()
    }

    /// The instances at this IP and port, in any service, that are not drained yet. Each comes with
    /// the time of its registration, which is always `Some` and becomes the time of its drain.
    fn undrained(
        &self,
        views: &Views,
        at: SocketAddr,
    ) -> impl Iterator<Item = (PodInstance, Option<HybridTime>)> {
        let all = self
            .instances
            .range((at, Arc::default(), Address::default())..)
            .take_while(move |one| one.0 == at);
        all.filter_map(|one @ (_, key, address)| {
            let view = views.find(key)?.view();
            registered_at(&view, address)
                .filter(|_| !view.is_drained(address))
                .map(|at| (one.clone(), Some(at)))
        })
    }
}

impl KubernetesSession<'_> {
    /// Drains the instances at the addresses of terminating pods, so that callers stop using them
    /// before the pods exit. Undoes a drain when a new pod serves at the same address. Never
    /// completes.
    pub(super) async fn drain(&self, drains: &mut PodDrains) -> Result<Infallible, BridgeError> {
        let views = self.task.views();
        let mut pods_changed = true;
        loop {
            let is_behind = drains.follow(views);
            let mut due: Vec<_> = self
                .objects
                .lock()
                .terminating()
                .flat_map(|(at, is_mapped)| {
                    drains
                        .undrained(views, at)
                        .filter(move |((_, service, _), _)| is_mapped(service))
                })
                .collect();
            // A new pod may have the address, and may have registered before Kubernetes listed it.
            let to_recheck: Vec<_> = drains.drained.iter().filter(|_| pods_changed).collect();
            let living = self.objects.lock().living(
                &due.iter()
                    .map(|(one, _)| one)
                    .chain(to_recheck.clone())
                    .map(|one| one.0)
                    .collect(),
            );
            due.retain(|(one, _)| !living.contains_key(&one.0));
            due.extend(
                to_recheck
                    .into_iter()
                    .filter(|one| living.get(&one.0) == Some(&true))
                    .map(|one| (one.clone(), None)),
            );
            let propose = |(one, at): (PodInstance, Option<HybridTime>)| async move {
                let drain = MetadataOperation::Drain {
                    service: ServiceKey::clone(&one.1),
                    address: one.2.clone(),
                    at,
                };
                self.task
                    .group
                    .propose(Proposal::Metadata(drain))
                    .await
                    .map(|_| (one, at))
            };
            let mut results = stream::iter(due).map(propose).buffer_unordered(PARALLEL);
            let mut fault = None;
            while let Some(result) = results.next().await {
                match result {
                    Ok((one, Some(_))) => drop(drains.drained.insert(one)),
                    Ok((one, None)) => drop(drains.drained.remove(&one)),
                    Err(error) => fault = Some(format!("are not drained: {error}")),
                }
            }
            let pause = if is_behind {
                CATCH_UP_PAUSE
            } else {
                CHECK_INTERVAL / 10
            };
            pods_changed =
                timeout(pause, self.pods_changed.notified()).await.is_ok() || fault.is_some();
            self.task
                .note("terminating pods", fault.into_iter().collect());
            yield_now().await;
        }
    }
}
