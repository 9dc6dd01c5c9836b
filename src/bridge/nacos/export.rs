//! Registers Roster's instances in Nacos, as one batch for each service.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
};

use futures_util::{FutureExt, future::join_all};
use roster_engine::{import::mirrored, registry::address, task::DelayedTasks};
use roster_model::{Address, Instance, Migration, Millis, ServiceKey, Tick};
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
    is_outcome_unknown: bool,
    /// The instances that Nacos has refused, each with the reason. They are left out until they
    /// change or a retry is due.
    refused: BTreeMap<Address, (Instance, String)>,
    /// The current backoff.
    pause: Millis,
}

/// Keeps Roster's instances registered in Nacos, and connects to the next server after a failure.
/// Returns only when the migration has ended or has no URL.
pub(crate) async fn run(task: &BridgeTask) {
    // The last connection stays until the next one has registered everything, because Nacos may
    // still list its instances.
    let mut previous_connection = None;
    // The ids of ended connections that Nacos may still list.
    let mut frozen_ids = BTreeSet::new();

    // The two exporting nodes begin at different servers.
    let rank = task.runtime().cluster().rank_for(&task.origin.name);
    for attempt in rank.unwrap_or_default().. {
        let Some(migration) = settings(task) else {
            return;
        };
        let urls = &migration.remote.urls;
        if urls.is_empty() {
            return;
        }

        let url = &urls[attempt % urls.len()];
        if let Err(error) = run_session(
            task,
            &migration,
            url,
            &mut previous_connection,
            &mut frozen_ids,
        )
        .await
        {
            task.back_off(error).await;
        }
    }
}

/// Exports over one connection to `url`, until that breaks or the settings change. [`run`]
/// describes `previous_connection` and `frozen_ids`.
async fn run_session(
    task: &BridgeTask,
    migration: &Migration,
    url: &str,
    previous_connection: &mut Option<NacosConnection>,
    frozen_ids: &mut BTreeSet<String>,
) -> Result<(), BridgeError> {
    // Each of the two exports has a tenth of the rate. The import has the rest.
    let server = NacosServer::open(&task.origin.mark, migration, url, migration.rate / 10).await?;
    server.require_writable()?;
    let is_standalone = server
        .members()
        .await
        .is_ok_and(|members| members.len() <= 1);
    let nacos = NacosConnection::open(server, Box::new(|_| {})).await?;
    task.begin_full_copy();

    let end = tokio::select! {
        end = keep_alive(task, migration, &nacos) => end,
        never = wait_for_frozen_to_expire(task, &nacos, frozen_ids) => match never {},
        never = export(task, &nacos, previous_connection) => match never {},
    };

    // If this member of Nacos has ended, the others keep what the connection had registered. Those
    // instances are frozen: Roster cannot change them until Nacos lets them expire.
    let mut status = task.status.lock();
    let may_leave_frozen_instances = end.is_err() && !is_standalone && status.exported > 0;
    if may_leave_frozen_instances {
        frozen_ids.extend(nacos.stream.connection_id.clone());
        status.frozen_until = Some(task.runtime().clock().now().wall + FROZEN_MILLIS);
    }

    // Keep one connection open until the next has registered everything. If an older one is still
    // there, this one did not get that far, so the older one stays.
    if previous_connection.is_none() {
        *previous_connection = Some(nacos);
    }
    end
}

/// The current settings of the migration. None if it has ended.
fn settings(task: &BridgeTask) -> Option<Migration> {
    task.latest(|origin| origin.migration().cloned())?
}

/// Polls until Nacos has dropped `frozen_ids`, our earlier connections to a failed member,
/// and then clears the warning about them. Never completes.
///
/// Waiting is the only remedy: nobody can deregister their instances, and disabling them would also
/// hide a provider that returns to Nacos.
async fn wait_for_frozen_to_expire(
    task: &BridgeTask,
    nacos: &NacosConnection,
    frozen_ids: &mut BTreeSet<String>,
) -> Infallible {
    while !frozen_ids.is_empty() {
        tokio::time::sleep(2 * CHECK_INTERVAL).await;
        if let Ok(listed) = nacos.server.client_ids().await {
            frozen_ids.retain(|id| listed.contains(id));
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
/// after failures. Closes `previous_connection` after the first pass, so that Nacos
/// lists the instances without a gap.
async fn export(
    task: &BridgeTask,
    nacos: &NacosConnection,
    previous_connection: &mut Option<NacosConnection>,
) -> Infallible {
    // The engine reports changed services only while such a guard exists.
    let _watch_guard = task.runtime().reader().watch_services();
    let mut changes = task.connections.service_watches().begin();
    changes.add_everything();

    // A first pass sends each service once. Changes and retries have their own queue, `due`.
    let mut state = ExportState::default();
    for service in task.views().services(None) {
        state.first_pass.insert(service.key.clone());
    }

    loop {
        // Wait for changes only if there is nothing else to send.
        let changed = if state.due.is_empty() && state.first_pass.is_empty() {
            timeout(CHECK_INTERVAL / 5, changes.changed()).await.ok()
        } else {
            changes.changed().now_or_never()
        };
        let now = task.now();
        for key in changed.unwrap_or_default() {
            state.due.add(key, (), now);
        }

        state.queue_retries(now);
        state.send_next(task, nacos, now).await;

        task.status.lock().exported = state.registered_count;
        if state.first_pass.is_empty() {
            // Each service was sent over this connection, so the previous one can close.
            *previous_connection = None;
            task.status.lock().is_complete = true;
        }
        tokio::task::yield_now().await;
    }
}

/// What one connection has registered, and what it still has to send.
#[derive(Default)]
struct ExportState {
    /// The services that have instances in Nacos, or wait for a retry.
    services: BTreeMap<Arc<ServiceKey>, ExportedService>,
    /// The number of instances that all services have in Nacos.
    registered_count: usize,
    /// The services that the first pass has not reached yet.
    first_pass: BTreeSet<Arc<ServiceKey>>,
    /// The services that have changed.
    due: DelayedTasks<Arc<ServiceKey>, ()>,
    /// The services that back off after a failure.
    retries: DelayedTasks<Arc<ServiceKey>, ()>,
}

impl ExportState {
    /// Makes the services due whose backoff is over. Their refused instances get another try.
    fn queue_retries(&mut self, now: Tick) {
        while let Some((key, ())) = self.retries.pop_due(now) {
            if let Some(service) = self.services.get_mut(&key) {
                service.refused.clear();
            }
            self.due.add(key, (), now);
        }
    }

    /// Updates some services in Nacos, concurrently, and schedules retries for those that fail.
    async fn send_next(&mut self, task: &BridgeTask, nacos: &NacosConnection, now: Tick) {
        // Changes and the first pass get equal shares, so that neither waits for the other.
        let mut keys = BTreeSet::new();
        for _ in 0..PARALLEL {
            keys.extend(self.due.pop_due(now).map(|(key, ())| key));
            keys.extend(self.first_pass.pop_first());
        }

        // The updates run concurrently, so each takes its service out of `services` and out of the
        // count. The second loop puts it back.
        let mut updates = Vec::new();
        for key in keys {
            let mut service = self.services.remove(&key).unwrap_or_default();
            self.registered_count -= service.registered.len();
            updates.push(async move {
                let error = service.update(task, nacos, &key).boxed().await.err();
                (key, service, error)
            });
        }

        for (key, mut service, error) in join_all(updates).await {
            let problems = service.describe_problems(error.as_ref());
            let needs_retry = !problems.is_empty();
            task.set_notes(SourceItem::Service(key.clone()), problems);

            if needs_retry {
                service.pause = service.next_pause();
                self.retries.add(key.clone(), (), now + service.pause);
            } else {
                service.pause = 0;
            }

            self.registered_count += service.registered.len();
            if needs_retry || !service.registered.is_empty() {
                self.services.insert(key, service);
            }
        }
    }
}

/// The instances of a service that Nacos should have.
fn wanted_batch(task: &BridgeTask, key: &ServiceKey) -> ExportBatch {
    let mut batch = ExportBatch::new();
    if let Some(service) = task.views().find(key) {
        for instance in mirrored(&service.view(), &task.origin.mark) {
            batch.insert(address(&instance), instance);
        }
    }
    batch
}

/// Encodes an instance for a batch. It has no `serviceName`, because Nacos refuses the one that its
/// own lists have.
fn encode_instance(key: &ServiceKey, instance: &Instance) -> Value {
    json!({
        "instanceId": instance.display_id(key).to_string(),
        "ip": instance.ip,
        "port": instance.port,
        "clusterName": instance.cluster,
        "weight": instance.weight,
        "healthy": instance.healthy,
        "enabled": instance.enabled,
        "ephemeral": true,
        "metadata": instance.metadata,
    })
}

impl ExportedService {
    /// Tells the operator which instances Nacos refuses, and why the last update has failed.
    fn describe_problems(&self, error: Option<&BridgeError>) -> Vec<String> {
        let mut problems = Vec::new();
        for (address, (_, why)) in &self.refused {
            let address = address.host_port();
            problems.push(format!("Nacos refuses the instance {address}: {why}"));
        }
        if let Some(error) = error {
            problems.push(format!("its instances are not mirrored to Nacos: {error}"));
        }
        problems
    }

    /// The backoff after a failure. It grows only if Nacos has clearly refused something.
    fn next_pause(&self) -> Millis {
        if self.is_outcome_unknown {
            1_000
        } else {
            (self.pause * 2).clamp(250, REFUSED_MILLIS)
        }
    }

    /// Makes the batch of a service in Nacos equal to Roster's instances. One bad instance makes
    /// Nacos refuse a whole batch, so after a refusal the new instances are bisected to find it.
    async fn update(
        &mut self,
        task: &BridgeTask,
        nacos: &NacosConnection,
        key: &ServiceKey,
    ) -> Result<(), BridgeError> {
        // Leave out what Nacos has refused, unless it has changed since.
        let mut wanted = wanted_batch(task, key);
        self.refused
            .retain(|address, (instance, _)| wanted.get(address) == Some(instance));
        wanted.retain(|address, _| !self.refused.contains_key(address));
        if wanted == self.registered && !self.is_outcome_unknown {
            return Ok(());
        }

        let sent = self.send(task, nacos, key, wanted.clone()).await;
        // Only a clear refusal points to a bad instance.
        if sent.is_ok() || self.is_outcome_unknown {
            return sent;
        }

        self.fall_back_to_accepted(task, nacos, key, &wanted)
            .await?;
        self.bisect(task, nacos, key, &wanted).await?;

        // Nacos may still have the old version of an instance whose change it has refused.
        wanted.retain(|address, _| !self.refused.contains_key(address));
        if wanted == self.registered {
            Ok(())
        } else {
            self.send(task, nacos, key, wanted).await
        }
    }

    /// After a refusal, registers only the wanted instances that Nacos has accepted before. Fails
    /// if Nacos refuses even these: then the fault is with the service, and a search for a bad
    /// instance is futile.
    async fn fall_back_to_accepted(
        &mut self,
        task: &BridgeTask,
        nacos: &NacosConnection,
        key: &ServiceKey,
        wanted: &ExportBatch,
    ) -> Result<(), BridgeError> {
        let mut staying = self.registered.clone();
        staying.retain(|address, _| wanted.contains_key(address));
        let has_removals = staying != self.registered;

        // Without an accepted instance, an empty batch tests the service itself. That is worth a
        // request only if it can save a search among several instances.
        let probes_with_empty_batch = staying.is_empty() && wanted.len() > 1;
        if has_removals || probes_with_empty_batch {
            self.send(task, nacos, key, staying).await?;
        }
        Ok(())
    }

    /// Registers as many of the new and changed instances in `wanted` as Nacos accepts, and records
    /// the others in `refused`.
    async fn bisect(
        &mut self,
        task: &BridgeTask,
        nacos: &NacosConnection,
        key: &ServiceKey,
        wanted: &ExportBatch,
    ) -> Result<(), BridgeError> {
        let suspects: Vec<_> = wanted
            .iter()
            .filter(|(address, instance)| self.registered.get(address) != Some(instance))
            .collect();
        if suspects.is_empty() {
            return Ok(());
        }

        // Try each part. A refused part is halved, until the bad instance is alone in it.
        let mut parts = vec![suspects.as_slice()];
        while let Some(part) = parts.pop() {
            // A batch replaces the previous batch, so it includes all accepted instances.
            let mut batch = self.registered.clone();
            for &(address, instance) in part {
                batch.insert(address.clone(), instance.clone());
            }
            let Err(error) = self.send(task, nacos, key, batch).await else {
                continue;
            };
            if self.is_outcome_unknown {
                return Err(error);
            }

            if let &[(address, instance)] = part {
                let refusal = (instance.clone(), error.to_string());
                self.refused.insert(address.clone(), refusal);
            } else {
                let (first_half, second_half) = part.split_at(part.len() / 2);
                parts.extend([first_half, second_half]);
            }
        }
        Ok(())
    }

    /// Registers `batch` in place of the previous batch. Sets `is_outcome_unknown` unless Nacos has
    /// clearly accepted or refused it.
    async fn send(
        &mut self,
        task: &BridgeTask,
        nacos: &NacosConnection,
        key: &ServiceKey,
        batch: ExportBatch,
    ) -> Result<(), BridgeError> {
        let instances: Value = batch
            .values()
            .map(|instance| encode_instance(key, instance))
            .collect();
        let body = json!({"type": "batchRegisterInstance", "instances": instances});

        let sent = nacos
            .call_for_service("BatchInstanceRequest", key, body)
            .await;
        self.is_outcome_unknown = match &sent {
            Ok(()) => false,
            // Only an invalid parameter (400) or a failed handler (500) is a clear refusal.
            Err(BridgeError::Refused { code, .. }) => !matches!(code, 400 | 500),
            Err(_) => true,
        };
        sent?;

        self.registered = batch;
        task.exports.increment(1);
        Ok(())
    }
}
