//! The bridge to Kubernetes (`docs/design/origins.md`). This file follows the labelled Services and
//! their EndpointSlices.
//!
//! - `objects.rs` has the copy of both, and turns pods into instances.
//! - `drain.rs` drains what terminating pods have registered themselves.
//! - `export.rs` writes the slices of Services without a selector.

mod drain;
mod export;
mod objects;
#[cfg(test)]
mod tests;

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
    remote::{BridgeError, TIMEOUT, with_timeout},
    task::{BridgeTask, CHECK_INTERVAL},
};

/// Everything is listed anew this often. After a restore of etcd, a watch skips changes without an
/// error.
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

/// An event of a watch of Kubernetes.
enum ObjectEvent {
    Changed(ObjectChange),
    /// The initial list of one watch is complete. Each watch says so once.
    Listed,
}

/// The events of one or more watches.
type ObjectEvents = BoxStream<'static, Result<ObjectEvent, BridgeError>>;

/// Runs the bridge to Kubernetes. Starts again from a full list after each error, and every
/// [`RELIST`]. Never completes.
pub(super) async fn run(task: &BridgeTask, scope: &KubernetesScope) {
    // kube takes the provider of the process. An error says that it is installed already.
    let _ = std::sync::Arc::unwrap_or_clone(roster_net::tls::provider()).install_default();
    let mut drains = drain::PodDrains::default();
    loop {
        if let Ok(Err(error)) = timeout(RELIST, follow(task, scope, &mut drains)).await {
            task.back_off(error).await;
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Creates a client from the kubeconfig or the pod's service account, with short timeouts and
/// without retries.
async fn connect() -> anyhow::Result<Client> {
    let mut config = Config::infer().await?;
    // By default a call is repeated for minutes, and a read waits for ever.
    config.default_retry = false;
    config.connect_timeout = Some(TIMEOUT);
    config.read_timeout = Some(Duration::from_secs((WATCH_SECONDS + 4).into()));
    Ok(Client::try_from(config)?)
}

/// The text of an error for the operator, cut to 400 characters, and without the dump of the
/// response that kube adds to its message.
fn brief(error: &impl ToString) -> String {
    format!(
        "{:.400}",
        error
            .to_string()
            .split(" (Status {")
            .next()
            .unwrap_or_default()
    )
}

/// The API for objects of kind `K` in one namespace, or in all namespaces for `*`.
fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(
    client: &Client,
    namespace: &str,
) -> Api<K> {
    if namespace == "*" {
        Api::all(client.clone())
    } else {
        Api::namespaced(client.clone(), namespace)
    }
}

/// Lists and then watches the objects of one kind that have the bridge label. `change` wraps an
/// object and whether it still exists. Any error ends the session, so a stream has only one initial
/// list.
fn watch<K>(api: Api<K>, change: fn(Box<K>, bool) -> ObjectChange) -> ObjectEvents
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let config = watcher::Config::default()
        .labels(&format!("{LABEL}=true"))
        .timeout(WATCH_SECONDS);

    watcher::watcher(api, config)
        .map_err(|error| BridgeError::Unreachable(format!("{API_SERVER}: {}", brief(&error))))
        .try_filter_map(move |event| {
            let exists = !matches!(event, Event::Delete(_));
            let event = match event {
                Event::Init => None,
                Event::InitDone => Some(ObjectEvent::Listed),
                Event::Apply(object) | Event::InitApply(object) | Event::Delete(object) => {
                    Some(ObjectEvent::Changed(change(Box::new(object), exists)))
                }
            };
            std::future::ready(Ok(event))
        })
        .boxed()
}

/// Runs one session: lists all labelled Services and slices, and then imports, exports and drains
/// until an error.
async fn follow(
    task: &BridgeTask,
    scope: &KubernetesScope,
    drains: &mut drain::PodDrains,
) -> Result<Infallible, BridgeError> {
    let client = with_timeout(API_SERVER, TIMEOUT, connect()).await?;

    let mut watches = Vec::new();
    for namespace in scope.watched() {
        let services = api::<Service>(&client, namespace);
        let slices = api::<EndpointSlice>(&client, namespace);
        watches.push(watch(services, ObjectChange::Service));
        watches.push(watch(slices, ObjectChange::Slice));
    }

    // Nothing is changed on either side before all lists are complete.
    let mut incomplete_lists = watches.len();
    let mut events = stream::select_all(watches).boxed();
    let mut objects = KubernetesObjects::new(scope.clone());
    while incomplete_lists > 0 {
        match next(&mut events).await? {
            ObjectEvent::Changed(change) => objects.apply(change),
            ObjectEvent::Listed => incomplete_lists -= 1,
        }
    }

    // Each session imports from scratch: all objects that were just listed count as changed.
    task.begin_full_copy();
    let session = KubernetesSession {
        task,
        client,
        objects: Mutex::new(objects),
        pods_changed: Notify::new(),
    };
    session.import_changed().await;

    let loops = [
        session.import(events).boxed(),
        session.probe(scope).boxed(),
        session.export().boxed(),
        session.drain(drains).boxed(),
    ];
    let (first_error, ..) = select_all(loops).await;
    first_error
}

/// The next event of the watches. The end of the stream is an error.
async fn next(events: &mut ObjectEvents) -> Result<ObjectEvent, BridgeError> {
    events
        .try_next()
        .await?
        .ok_or_else(|| BridgeError::Unreachable(format!("{API_SERVER} has ended the watch")))
}

impl KubernetesSession<'_> {
    /// Applies watch events to the local objects in batches, and imports the affected services,
    /// until a watch fails.
    async fn import(&self, mut events: ObjectEvents) -> Result<Infallible, BridgeError> {
        loop {
            // Slices change in bursts, so also take the events that have arrived already.
            let first = next(&mut events).await;
            let arrived = std::iter::from_fn(|| next(&mut events).now_or_never());
            for event in std::iter::once(first).chain(arrived.take(100)) {
                if let ObjectEvent::Changed(change) = event? {
                    self.objects.lock().apply(change);
                }
            }
            self.import_changed().await;
        }
    }

    /// Imports the pods of the services that changed since the last call, reports misconfigured
    /// Services, and wakes the drain loop.
    async fn import_changed(&self) {
        self.pods_changed.notify_one();
        let (services, faults): (BTreeSet<_>, _) = self.objects.lock().take_changed();
        for (name, fault) in faults {
            self.task.set_notes(name, fault.into_iter().collect());
        }
        for key in services {
            let service = self.objects.lock().imported(key);
            self.task.import(service).await;
        }
    }

    /// Sends a small request to the API server every second, because a watch is slow to notice a
    /// silent server. Each answer confirms the imported data, and an error ends the session.
    async fn probe(&self, scope: &KubernetesScope) -> Result<Infallible, BridgeError> {
        let services = api::<Service>(&self.client, scope.watched().first().unwrap_or(&"*"));
        loop {
            with_timeout(API_SERVER, TIMEOUT, async {
                Ok(services.list(&ListParams::default().limit(1)).await?)
            })
            .await?;
            self.task.confirm_full_copy().await;
            sleep(CHECK_INTERVAL).await;
        }
    }
}
