//! The bridge to Kubernetes (decision 56). This file follows the labelled Services and their EndpointSlices.
//!
//! - `objects.rs` has the copy of both, and turns pods into instances.
//! - `drain.rs` drains what terminating pods have registered themselves.
//! - `export.rs` writes the slices of Services without a selector.

mod drain;
mod export;
mod objects;

use std::{collections::BTreeSet, convert::Infallible, fmt::Debug, time::Duration};

use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::select_all,
    stream::{self, BoxStream},
};
use k8s_openapi::{
    NamespaceResourceScope,
    api::{core::v1::Service, discovery::v1::EndpointSlice},
};
use kube::{
    Api, Client, Config, Resource,
    api::ListParams,
    runtime::watcher::{self, Event},
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use self::objects::{KubernetesObjects, LABEL, ObjectChange};
use crate::{
    KubernetesScope,
    remote::{BridgeError, TIMEOUT, reaching},
    task::{BEAT, BridgeTask},
};

/// Everything is listed anew this often. After a restore of etcd, a watch skips changes without an error.
const RELIST: Duration = Duration::from_secs(300);
/// The server ends each watch after so many seconds, so a silent connection is noticed.
const WATCH_SECONDS: u32 = 10;
const API_SERVER: &str = "the API server of Kubernetes";

/// The bridge from one complete list until the next.
struct KubernetesSession<'a> {
    task: &'a BridgeTask,
    client: Client,
    objects: Mutex<KubernetesObjects>,
    /// Notified when pods have changed.
    pods_changed: Notify,
}

/// None: one watch has listed everything.
type ObjectChanges = BoxStream<'static, Result<Option<ObjectChange>, BridgeError>>;

/// Runs the bridge. Never completes.
pub(super) async fn run(task: &BridgeTask, scope: &KubernetesScope) {
    // kube takes the provider of the process. An error says that it is installed already.
    let _ = std::sync::Arc::unwrap_or_clone(roster_net::tls::provider()).install_default();
    let mut drains = drain::PodDrains::default();
    loop {
        if let Ok(Err(error)) = timeout(RELIST, follow(task, scope, &mut drains)).await {
            task.back_off(error).await;
            sleep(BEAT).await;
        }
    }
}

async fn connect() -> anyhow::Result<Client> {
    let mut config = Config::infer().await?;
    // By default a call is repeated for minutes, and a read waits for ever.
    (config.default_retry, config.connect_timeout) = (false, Some(TIMEOUT));
    config.read_timeout = Some(Duration::from_secs((WATCH_SECONDS + 4).into()));
    Ok(Client::try_from(config)?)
}

/// An error without the dump of the response, which kube adds to its message.
fn brief(error: &impl ToString) -> String {
    format!("{:.400}", error.to_string().split(" (Status {").next().unwrap_or_default())
}

fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(client: &Client, namespace: &str) -> Api<K> {
    if namespace == "*" { Api::all(client.clone()) } else { Api::namespaced(client.clone(), namespace) }
}

/// The labelled objects of one kind. Any error ends the session, so nothing is listed twice.
fn watch<K>(api: Api<K>, change: fn(Box<K>, bool) -> ObjectChange) -> ObjectChanges
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let events =
        watcher::watcher(api, watcher::Config::default().labels(&format!("{LABEL}=true")).timeout(WATCH_SECONDS));
    let events = events.map_err(|error| BridgeError::Unreachable(format!("{API_SERVER}: {}", brief(&error))));
    let read = move |event| match event {
        Event::Init => None,
        Event::InitDone => Some(None),
        Event::Apply(object) | Event::InitApply(object) => Some(Some(change(Box::new(object), true))),
        Event::Delete(object) => Some(Some(change(Box::new(object), false))),
    };
    events.try_filter_map(move |event| std::future::ready(Ok(read(event)))).boxed()
}

async fn follow(
    task: &BridgeTask,
    scope: &KubernetesScope,
    drains: &mut drain::PodDrains,
) -> Result<Infallible, BridgeError> {
    let client = reaching(API_SERVER, TIMEOUT, connect()).await?;
    let both = |name: &String| {
        [
            watch(api::<Service>(&client, name), ObjectChange::Service),
            watch(api::<EndpointSlice>(&client, name), ObjectChange::Slice),
        ]
    };
    let (mut changes, mut objects) =
        (stream::select_all(scope.0.iter().flat_map(both)).boxed(), KubernetesObjects::default());
    // Nothing is changed on either side before all lists are complete.
    for _ in 0..2 * scope.0.len() {
        while let Some(change) = next(&mut changes).await? {
            objects.apply(change);
        }
    }
    task.reset();
    let session = KubernetesSession { task, client, objects: Mutex::new(objects), pods_changed: Notify::new() };
    session.import_changed().await;
    let parts = [
        session.import(changes).boxed(),
        session.probe(scope).boxed(),
        session.export().boxed(),
        session.drain(drains).boxed(),
    ];
    select_all(parts).await.0
}

async fn next(changes: &mut ObjectChanges) -> Result<Option<ObjectChange>, BridgeError> {
    changes.try_next().await?.ok_or_else(|| BridgeError::Unreachable(format!("{API_SERVER} has ended the watch")))
}

impl KubernetesSession<'_> {
    async fn import(&self, mut changes: ObjectChanges) -> Result<Infallible, BridgeError> {
        loop {
            let first = next(&mut changes).await;
            // Slices change in bursts.
            for change in [first].into_iter().chain(std::iter::from_fn(|| next(&mut changes).now_or_never()).take(100))
            {
                change?.into_iter().for_each(|change| self.objects.lock().apply(change));
            }
            self.import_changed().await;
        }
    }

    async fn import_changed(&self) {
        self.pods_changed.notify_one();
        let (services, faults): (BTreeSet<_>, _) = self.objects.lock().take_changed();
        faults.into_iter().for_each(|(name, fault)| self.task.note(name, fault.into_iter().collect()));
        for key in services {
            let service = self.objects.lock().imported(key);
            self.task.import(service).await;
        }
    }

    /// A watch does not notice that the server is silent, so this asks it.
    async fn probe(&self, scope: &KubernetesScope) -> Result<Infallible, BridgeError> {
        let services = api::<Service>(&self.client, scope.0.first().map_or("*", String::as_str));
        loop {
            reaching(API_SERVER, TIMEOUT, async { Ok(services.list(&ListParams::default().limit(1)).await?) }).await?;
            self.task.confirm().await;
            sleep(BEAT).await;
        }
    }
}
