//! Drains the instances that terminating pods have registered themselves, whatever their services are called.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::SocketAddr,
    sync::Arc,
};

use futures_util::{StreamExt, stream};
use roster_engine::registry::{ServiceView, Views, WatchEvent, WatchScope, Watcher, address};
use roster_model::{Address, HybridTime, MetadataOperation, Origin, Proposal, ServiceKey};
use tokio::{task::yield_now, time::timeout};

use crate::{
    kubernetes::{KubernetesSession, objects::parse_ip},
    remote::BridgeError,
    task::BEAT,
};

/// Drains that are proposed at once.
const PARALLEL: usize = 32;

type PodInstance = (SocketAddr, Arc<ServiceKey>, Address);

/// Finds instances by their IP and port.
pub(super) struct PodDrains {
    watcher: Watcher,
    /// The instances that are not from Kubernetes or from another site.
    instances: BTreeSet<PodInstance>,
    /// The same by service.
    by_service: BTreeMap<Arc<ServiceKey>, BTreeSet<Address>>,
    /// Those of them that this node has drained.
    drained: BTreeSet<PodInstance>,
}

impl Default for PodDrains {
    fn default() -> Self {
        let (instances, by_service, drained) = Default::default();
        Self { watcher: Watcher::new(WatchScope::everything()), instances, by_service, drained }
    }
}

/// When the visible instance at an address was registered, if an SDK or a person did that.
fn registered(view: &ServiceView, address: &Address) -> Option<HybridTime> {
    let publisher = view.publisher_at(address)?;
    publisher.client.id.origin().is_none_or(|origin| origin == Origin::NACOS).then_some(publisher.publication.published)
}

impl PodDrains {
    /// Follows some changes of the registry. Returns whether there are more.
    fn follow(&mut self, views: &Views) -> bool {
        let news = self.watcher.next(views);
        for event in news.events {
            let known = |key| self.by_service.get(key).cloned().unwrap_or_default();
            let (touched, key, view) = match event {
                WatchEvent::Reset => {
                    (self.instances, self.by_service) = Default::default();
                    continue;
                }
                WatchEvent::Gone(ref key) => (known(key), key.clone(), ServiceView::empty()),
                WatchEvent::Service(ref service, view) => (
                    view.visible().map(|(_, one)| address(&one)).chain(known(&service.key)).collect(),
                    service.key.clone(),
                    view,
                ),
                WatchEvent::Changed { service, view, instances, .. } => (instances, service.key.clone(), view),
            };
            let mut all = self.by_service.remove(&key).unwrap_or_default();
            for address in touched {
                let Some(ip) = parse_ip(&address.ip) else { continue };
                let entry = (SocketAddr::new(ip, address.port), key.clone(), address.clone());
                if registered(&view, &address).is_some() {
                    all.insert(address);
                    self.instances.insert(entry);
                } else {
                    all.remove(&address);
                    self.instances.remove(&entry);
                }
            }
            self.by_service.extend((!all.is_empty()).then_some((key, all)));
        }
        if news.state.is_some() {
            self.drained.retain(|one| self.instances.contains(one));
        }
        news.state.is_none()
    }

    /// The instances at an address that are not drained, each with the time of its registration.
    fn undrained(&self, views: &Views, at: SocketAddr) -> impl Iterator<Item = (PodInstance, Option<HybridTime>)> {
        let all = self.instances.range((at, Arc::default(), Address::default())..).take_while(move |one| one.0 == at);
        all.filter_map(|one @ (_, key, address)| {
            let view = views.find(key)?.view();
            registered(&view, address).filter(|_| !view.is_drained(address)).map(|at| (one.clone(), Some(at)))
        })
    }
}

impl KubernetesSession<'_> {
    pub(super) async fn drain(&self, drains: &mut PodDrains) -> Result<Infallible, BridgeError> {
        let (views, mut pods_changed) = (self.task.views(), true);
        loop {
            let is_behind = drains.follow(views);
            let mut due: Vec<_> =
                self.objects.lock().terminating().flat_map(|at| drains.undrained(views, at)).collect();
            // A new pod may have the address, and may have registered before Kubernetes listed it.
            let doubted: Vec<_> = drains.drained.iter().filter(|_| pods_changed).collect();
            let living = self
                .objects
                .lock()
                .living(&due.iter().map(|(one, _)| one).chain(doubted.clone()).map(|one| one.0).collect());
            due.retain(|(one, _)| !living.contains_key(&one.0));
            due.extend(
                doubted.into_iter().filter(|one| living.get(&one.0) == Some(&true)).map(|one| (one.clone(), None)),
            );
            let propose = |(one, at): (PodInstance, Option<HybridTime>)| async move {
                let drain = MetadataOperation::Drain { service: ServiceKey::clone(&one.1), address: one.2.clone(), at };
                self.task.group.propose(Proposal::Metadata(drain)).await.map(|_| (one, at))
            };
            let (mut results, mut fault) = (stream::iter(due).map(propose).buffer_unordered(PARALLEL), None);
            while let Some(result) = results.next().await {
                match result {
                    Ok((one, Some(_))) => drop(drains.drained.insert(one)),
                    Ok((one, None)) => drop(drains.drained.remove(&one)),
                    Err(error) => fault = Some(format!("are not drained: {error}")),
                }
            }
            let pause = if is_behind { BEAT / 1_000 } else { BEAT / 10 };
            pods_changed = timeout(pause, self.pods_changed.notified()).await.is_ok() || fault.is_some();
            self.task.note("terminating pods", fault.into_iter().collect());
            yield_now().await;
        }
    }
}
