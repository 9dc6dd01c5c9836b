//! Registers Roster's instances in Nacos, as one batch for each service.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
};

use futures_util::{FutureExt, future::join_all};
use roster_engine::{import::mirrored, registry::address, task::DelayedTasks};
use roster_model::{Address, Instance, Migration, Millis, ServiceKey};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    nacos::{NacosServer, connection::NacosConnection, queue::SourceItem, session::PARALLEL},
    remote::BridgeError,
    task::{BridgeTask, CHECK_INTERVAL},
};

/// The longest backoff after Nacos has refused a batch. The first retries come soon, because some
/// errors are transient.
const REFUSED_MILLIS: Millis = 30_000;
/// How long the other members keep the connections of a member that has ended
/// (`nacos.naming.client.expired.time`).
const FROZEN_MILLIS: Millis = 180_000;

type ExportBatch = BTreeMap<Address, Instance>;

/// What one connection has registered for a service.
#[derive(Default)]
struct ExportedService {
    registered: ExportBatch,
    /// Whether Nacos may have something else, because an answer is missing.
    is_uncertain: bool,
    /// The instances that Nacos has refused, each with the reason. They are left out until they
    /// change or a retry is due.
    refused: BTreeMap<Address, (Instance, String)>,
    /// The current backoff.
    pause: Millis,
}

/// Keeps Roster's instances registered in Nacos, and connects to the next server after a failure.
/// Returns only when the migration has ended or has no URL.
pub(crate) async fn run(task: &BridgeTask) {
    // The last connection stays until the next one has registered everything. Nacos may still have
    // it.
    let mut last = None;
    // The ids of ended connections that Nacos may still list.
    let mut frozen = BTreeSet::new();
    // The two exporting nodes begin at different servers.
    for attempt in task
        .runtime()
        .cluster()
        .rank_for(&task.origin.name)
        .unwrap_or_default()..
    {
        let Some(migration) = settings(task) else {
            return;
        };
        let Some(url) = migration
            .remote
            .urls
            .get(attempt % migration.remote.urls.len().max(1))
        else {
            return;
        };
        let session = async {
            let server =
                NacosServer::open(&task.origin.mark, &migration, url, migration.rate / 10).await?;
            server.require_writable()?;
            let is_single = server
                .members()
                .await
                .is_ok_and(|members| members.len() <= 1);
            let nacos = NacosConnection::open(server, Box::new(|_| {})).await?;
            task.reset();

            let end = tokio::select! {
                end = keep_alive(task, &migration, &nacos) => end,
                never = wait_for_thaw(task, &nacos, &mut frozen) => match never {},
                never = export(task, &nacos, &mut last) => match never {},
            };
            let mut status = task.status.lock();
            if end.is_err() && !is_single && status.exported > 0 {
                frozen.extend(nacos.stream.connection_id.clone());
                status.frozen_until = Some(task.runtime().clock().now().wall + FROZEN_MILLIS);
            }
            last.get_or_insert(nacos);
            end
        };
        if let Err(error) = session.await {
            task.back_off(error).await;
        }
    }
}

/// The current settings of the migration. None if it has ended.
fn settings(task: &BridgeTask) -> Option<Migration> {
    task.latest(|origin| origin.migration().cloned())?
}

/// Polls until Nacos has dropped `frozen`, the ids of our earlier connections to a failed member,
/// and then clears the warning about them. Never completes.
///
/// Waiting is the only remedy: nobody can deregister their instances, and disabling them would also
/// hide a provider that returns to Nacos.
async fn wait_for_thaw(
    task: &BridgeTask,
    nacos: &NacosConnection,
    frozen: &mut BTreeSet<String>,
) -> Infallible {
    while !frozen.is_empty() {
        tokio::time::sleep(2 * CHECK_INTERVAL).await;
        if let Ok(listed) = nacos.server.client_ids().await {
            frozen.retain(|id| listed.contains(id));
        }
    }
    task.status.lock().frozen_until = None;
    std::future::pending().await
}

/// Checks the connection every second. Fails when it breaks, and returns `Ok` when the settings of
/// the migration change, so that the caller reconnects.
async fn keep_alive(
    task: &BridgeTask,
    migration: &Migration,
    nacos: &NacosConnection,
) -> Result<(), BridgeError> {
    while settings(task).as_ref() == Some(migration) {
        task.record_contact();
        nacos.beat().await?;
    }
    Ok(())
}

/// Registers all services over this connection, and then each service that changes, with backoff
/// after failures. Closes `last`, the previous connection, after the first pass, so that Nacos
/// lists the instances without a gap.
async fn export(
    task: &BridgeTask,
    nacos: &NacosConnection,
    last: &mut Option<NacosConnection>,
) -> Infallible {
    let _announced = task.runtime().reader().watch_services();
    let mut changes = task.connections.service_watches().begin();
    changes.add_everything();
    let mut unsent: BTreeSet<Arc<ServiceKey>> = task
        .views()
        .services(None)
        .map(|service| service.key.clone())
        .collect();
    let mut services = BTreeMap::<Arc<ServiceKey>, ExportedService>::new();
    let mut count = 0;
    let mut due = DelayedTasks::default();
    let mut retries = DelayedTasks::default();
    loop {
        let changed = if due.is_empty() && unsent.is_empty() {
            timeout(CHECK_INTERVAL / 5, changes.changed()).await.ok()
        } else {
            changes.changed().now_or_never()
        };
        let now = task.now();
        for key in changed.into_iter().flatten() {
            due.add(key, (), now);
        }
        while let Some((key, ())) = retries.pop_due(now) {
            if let Some(service) = services.get_mut(&key) {
                service.refused.clear();
            }
            due.add(key, (), now);
        }
        let urgent = std::iter::from_fn(|| due.pop_due(now))
            .map(|(key, ())| key)
            .take(PARALLEL);
        let keys: BTreeSet<_> = urgent
            .chain(std::iter::from_fn(|| unsent.pop_first()).take(PARALLEL))
            .collect();
        let mut some: Vec<_> = keys
            .into_iter()
            .map(|key| (services.remove(&key).unwrap_or_default(), key))
            .collect();
        count -= some
            .iter()
            .map(|(service, _)| service.registered.len())
            .sum::<usize>();
        let results = join_all(
            some.iter_mut()
                .map(|(service, key)| service.update(task, nacos, key).boxed())
                .collect::<Vec<_>>(),
        )
        .await;
        for ((mut service, key), result) in some.into_iter().zip(results) {
            let refused = service.refused.iter().map(|(at, (_, why))| {
                format!("Nacos refuses the instance {}: {why}", at.host_port())
            });
            let failed = result
                .as_ref()
                .err()
                .map(|error| format!("its instances are not mirrored to Nacos: {error}"));
            task.note(
                SourceItem::Service(key.clone()),
                refused.chain(failed).collect(),
            );
            if result.is_err() || !service.refused.is_empty() {
                service.pause = if service.is_uncertain {
                    1_000
                } else {
                    (service.pause * 2).clamp(250, REFUSED_MILLIS)
                };
                retries.add(key.clone(), (), now + service.pause);
            } else {
                service.pause = 0;
            }
            count += service.registered.len();
            if service.pause > 0 || !service.registered.is_empty() {
                services.insert(key, service);
            }
        }
        task.status.lock().exported = count;
        if unsent.is_empty() {
            *last = None;
            task.status.lock().is_complete = true;
        }
        tokio::task::yield_now().await;
    }
}

impl ExportedService {
    /// Makes the batch of a service in Nacos equal to Roster's instances. One bad instance makes
    /// Nacos refuse a whole batch, so after a refusal the new instances are bisected to find it.
    /// Each attempt includes all accepted instances, because a batch replaces the previous batch.
    async fn update(
        &mut self,
        task: &BridgeTask,
        nacos: &NacosConnection,
        key: &ServiceKey,
    ) -> Result<(), BridgeError> {
        let wanted = task
            .views()
            .find(key)
            .map(|service| mirrored(&service.view(), &task.origin.mark))
            .unwrap_or_default();
        let mut wanted: ExportBatch = wanted
            .into_iter()
            .map(|instance| (address(&instance), instance))
            .collect();
        self.refused
            .retain(|address, (instance, _)| wanted.get(address) == Some(instance));
        wanted.retain(|address, _| !self.refused.contains_key(address));
        if wanted == self.registered && !self.is_uncertain {
            return Ok(());
        }
        match self.send(task, nacos, key, wanted.clone()).await {
            Err(_) if !self.is_uncertain => {}
            sent => return sent,
        }
        let mut staying = self.registered.clone();
        staying.retain(|address, _| wanted.contains_key(address));
        // If even this is refused, the fault is with the service.
        if staying != self.registered || (staying.is_empty() && wanted.len() > 1) {
            self.send(task, nacos, key, staying).await?;
        }
        let new: Vec<_> = wanted
            .iter()
            .filter(|(address, one)| self.registered.get(address) != Some(one))
            .collect();
        let mut parts = vec![&new[..]];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let batch = self
                .registered
                .iter()
                .chain(part.iter().copied())
                .map(|(at, one)| (at.clone(), one.clone()))
                .collect();
            match (self.send(task, nacos, key, batch).await, part) {
                (Ok(()), _) => {}
                (Err(error), _) if self.is_uncertain => return Err(error),
                (Err(error), [(address, one)]) => {
                    drop(
                        self.refused
                            .insert((*address).clone(), ((*one).clone(), error.to_string())),
                    );
                }
                (Err(_), _) => parts.extend(<[_; 2]>::from(part.split_at(part.len() / 2))),
            }
        }
        wanted.retain(|address, _| !self.refused.contains_key(address));
        if wanted == self.registered {
            Ok(())
        } else {
            self.send(task, nacos, key, wanted).await
        }
    }

    /// Registers `batch` in place of the previous batch. Sets `is_uncertain` unless Nacos has
    /// clearly accepted or refused it.
    async fn send(
        &mut self,
        task: &BridgeTask,
        nacos: &NacosConnection,
        key: &ServiceKey,
        batch: ExportBatch,
    ) -> Result<(), BridgeError> {
        // Nacos refuses the `serviceName` that its own lists have.
        let encode = |one: &Instance| {
            json!({
                "instanceId": one.display_id(key).to_string(), "ip": one.ip, "port": one.port, "clusterName": one.cluster,
                "weight": one.weight, "healthy": one.healthy, "enabled": one.enabled, "ephemeral": true, "metadata": one.metadata,
            })
        };
        let body = json!({"type": "batchRegisterInstance", "instances": batch.values().map(encode).collect::<Value>()});
        let sent = nacos.call_for("BatchInstanceRequest", key, body).await;
        self.is_uncertain = !matches!(
            sent,
            Ok(())
                | Err(BridgeError::Refused {
                    code: 400 | 500,
                    ..
                })
        );
        sent?;
        self.registered = batch;
        task.exports.increment(1);
        Ok(())
    }
}
