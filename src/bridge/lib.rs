//! Bridges to other registries, called origins: a Nacos during a migration, a linked site, or
//! Kubernetes.
//!
//! Suppose an application registers an instance in Nacos during a migration. [`Bridges::run`] has
//! started an import task on the one node that is responsible for that origin. Nacos pushes the
//! service to the task, which queues the service (`nacos/follow.rs`) and reads it in full over HTTP
//! (`nacos/session/`). The task gives the list to its `roster_engine::import::Importer`, which
//! works out the writes that the registry needs, and passes these to the engine (`task.rs`). From
//! there Distro replicates the instance, and subscribers get a push. Persistent data, such as a
//! config, is proposed to Raft instead. Whatever cannot be copied is recorded as a difference,
//! which `roster migrate status` shows.
//!
//! - `task.rs`: what all bridges share: the importer, retries, and the report for operators.
//! - `blocker.rs`: what rejects a step that would lose data or callers.
//! - `export_gate.rs`: whether a restored cluster may write to its origins.
//! - `remote.rs`: HTTP, gRPC, TLS, login and rate limit towards another server.
//! - `nacos/`: a migration. `site.rs`: a linked site. `kubernetes/`: Services in both directions
//!   (feature `kubernetes`).

pub mod blocker;
mod export_gate;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod kubernetes_scope;
pub mod nacos;
pub mod remote;
pub mod site;
pub mod task;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use compact_str::CompactString;
pub use export_gate::ExportGate;
use futures_util::future::BoxFuture;
use hyper::{HeaderMap, Response, StatusCode, header::USER_AGENT};
pub use kubernetes_scope::{KubernetesScope, KubernetesScopeError};
use parking_lot::Mutex;
use roster_auth::Writer;
use roster_cluster::raft::{Consensus, GroupError};
use roster_model::{Origin, OriginOperation, OriginSettings, Proposal};
use roster_runtime::{Level, connection::Connections};
use tokio::{task::JoinSet, time::sleep};

use self::task::{BridgeReport, BridgeTask, Direction};

roster_model::catalog!("bridge");

/// Pause between two checks of which bridges this node has to run.
const PAUSE: Duration = Duration::from_millis(200);
/// The number of nodes that register Roster's instances in Nacos. Nacos lists equal instances once
/// and keeps them while any of their connections lives, so a second exporter covers the failure of
/// the first.
const EXPORTERS: usize = 2;
/// How long the instances from Kubernetes stay when the importing node lacks the setting
/// `kubernetes_namespaces`. During a rolling update other nodes may have the setting.
const UNSET_GRACE: Duration = Duration::from_secs(300);

/// The bridges that this node runs.
pub struct Bridges {
    connections: Arc<Connections>,
    group: Arc<dyn Consensus>,
    /// Whether this cluster may write to an origin.
    pub gate: Arc<ExportGate>,
    running: Mutex<Vec<Arc<BridgeTask>>>,
}

impl Bridges {
    /// Creates the supervisor of this node's bridges. No bridge runs until [`Bridges::run`] is
    /// called.
    pub fn new(connections: Arc<Connections>, group: Arc<dyn Consensus>) -> Arc<Self> {
        Arc::new(Self {
            connections,
            gate: Arc::new(ExportGate::new(group.clone())),
            group,
            running: Mutex::default(),
        })
    }

    /// The registries from which the cluster imports now (Nacos, sites, Kubernetes), sorted by
    /// name. Origins that have ended are left out.
    pub fn origins(&self) -> Vec<Origin> {
        let origins = self.connections.runtime().reader().origins();
        origins
            .values()
            .filter(|origin| origin.settings.is_some())
            .cloned()
            .collect()
    }

    /// The origin with this name. None if it is unknown or has ended.
    pub fn origin(&self, name: &str) -> Option<Origin> {
        self.connections
            .runtime()
            .reader()
            .origins()
            .get(name)
            .filter(|origin| origin.settings.is_some())
            .cloned()
    }

    /// The names of all sites that are linked or have been, so that the metrics of an unlinked site
    /// can be set to 0.
    pub fn site_names(&self) -> Vec<CompactString> {
        self.connections
            .runtime()
            .reader()
            .origins()
            .keys()
            .filter(|name| Origin::is_site(name))
            .cloned()
            .collect()
    }

    /// Builds the record of a new origin, for the caller to propose. Fails if this node is no
    /// member of the Raft group.
    pub fn new_origin(&self, name: &str, settings: OriginSettings) -> Result<Origin, GroupError> {
        let mark = self.gate.label()?.clone();
        Ok(Origin {
            name: name.into(),
            settings: Some(settings),
            mark,
            ..Origin::default()
        })
    }

    /// Returns a rejection if a bridge of this cluster has sent the HTTP or gRPC request, and None
    /// otherwise. That happens when the DNS name or the load balancer of an origin is pointed at
    /// this cluster, which would then copy itself.
    pub fn reject_own_request<B: Default>(&self, headers: &HeaderMap) -> Option<Response<B>> {
        let after_name = headers
            .get(USER_AGENT)?
            .as_bytes()
            .strip_prefix(remote::AGENT.as_bytes())?;
        let sent = str::from_utf8(after_name).ok()?.split_whitespace().next()?;

        // An origin from a backup has the label of the former cluster.
        let is_own = self.origins().iter().any(|origin| origin.mark == sent)
            || self.gate.label().is_ok_and(|mark| mark == sent);
        if !is_own {
            return None;
        }

        let mut response = tonic::Status::failed_precondition(remote::LOOP_MESSAGE).into_http();
        *response.status_mut() = StatusCode::LOOP_DETECTED;
        Some(response)
    }

    /// Whether the registry has instances that were imported from this origin. False while this
    /// node may lack committed data, for example during its start.
    pub fn has_imports(&self, name: &str) -> bool {
        self.connections
            .runtime()
            .reader()
            .complete()
            .is_ok_and(|views| views.has_imports(name))
    }

    /// The reports of the bridge tasks that run on this node, except those whose origin has ended
    /// or that are about to restart with new settings.
    pub fn reports(&self) -> Vec<BridgeReport> {
        let running = self.running.lock().clone();
        running
            .iter()
            .filter(|task| task.origin.settings.is_some() && task.is_current())
            .map(|task| task.report())
            .collect()
    }

    /// How much of its import budget each origin uses that this node follows.
    pub fn import_levels(&self) -> Vec<Level<CompactString>> {
        let running = self.running.lock().clone();
        running.iter().map(|task| task.import_level()).collect()
    }

    /// Starts and stops bridge tasks as origins and members change, so that this node runs exactly
    /// the tasks that it is responsible for. Restarts a task that has ended or has outdated
    /// settings. Never completes.
    pub fn run(self: Arc<Self>, kubernetes: Option<KubernetesScope>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(
                self.supervise(kubernetes.as_ref()),
                self.announce_kubernetes(kubernetes.is_some())
            );
        })
    }

    /// The loop of [`Self::run`] that starts and stops the tasks.
    async fn supervise(&self, kubernetes: Option<&KubernetesScope>) {
        let mut spawned = BTreeMap::<(CompactString, Direction), SpawnedBridge>::new();
        loop {
            let wanted = self.wanted();
            spawned.retain(|key, bridge| {
                wanted.contains_key(key) && bridge.task.is_current() && !bridge.has_ended()
            });

            for ((name, direction), origin) in wanted {
                spawned.entry((name, direction)).or_insert_with(|| {
                    let task = BridgeTask::new(self, origin, direction);
                    SpawnedBridge::spawn(task, kubernetes.cloned())
                });
            }

            *self.running.lock() = spawned.values().map(|bridge| bridge.task.clone()).collect();
            sleep(PAUSE).await;
        }
    }

    /// The tasks that this node should run now. The nodes are ranked for each origin: the first
    /// imports, and the first [`EXPORTERS`] export. An origin that has ended keeps its import task
    /// until its instances are removed.
    fn wanted(&self) -> BTreeMap<(CompactString, Direction), Origin> {
        let runtime = self.connections.runtime();
        let mut wanted = BTreeMap::new();
        for (name, origin) in runtime.reader().origins().iter() {
            let Some(rank) = runtime.rank_for(name) else {
                break;
            };
            if rank == 0 && (origin.settings.is_some() || self.has_imports(name)) {
                wanted.insert((name.clone(), Direction::Import), origin.clone());
            }
            if rank < EXPORTERS
                && origin
                    .migration()
                    .is_some_and(|migration| !migration.read_only)
                && self.gate.is_open(origin)
            {
                wanted.insert((name.clone(), Direction::Export), origin.clone());
            }
        }
        wanted
    }

    /// If the settings enable Kubernetes (`is_set`), proposes it as an origin whenever it is none,
    /// and never completes. The proposal is repeated because it is rejected until the cluster
    /// version supports origins.
    async fn announce_kubernetes(&self, is_set: bool) {
        if !is_set {
            return;
        }
        let runtime = self.connections.runtime();
        loop {
            runtime
                .wait_for_policy(|policy| policy.persistent.is_served())
                .await;
            if self.origin(Origin::KUBERNETES).is_none()
                && let Ok(origin) = self.new_origin(Origin::KUBERNETES, OriginSettings::Kubernetes)
                && let Err(error) = Writer::apply_for_node(
                    &*self.group,
                    Proposal::Origin(OriginOperation::Start(Box::new(origin))),
                )
                .await
            {
                tracing::debug!(
                    %error,
                    "the bridge to Kubernetes does not start yet; trying again"
                );
            }
            sleep(task::CHECK_INTERVAL).await;
        }
    }
}

/// A bridge that runs on this node. Dropping it aborts the bridge.
struct SpawnedBridge {
    task: Arc<BridgeTask>,
    handle: JoinSet<()>,
}

impl SpawnedBridge {
    fn spawn(task: BridgeTask, kubernetes: Option<KubernetesScope>) -> Self {
        let task = Arc::new(task);
        let mut handle = JoinSet::new();
        handle.spawn(run_task(task.clone(), kubernetes));
        Self { task, handle }
    }

    fn has_ended(&mut self) -> bool {
        self.handle.try_join_next().is_some()
    }
}

/// Runs a bridge until it ends. An import also publishes whether its data is stale.
async fn run_task(task: Arc<BridgeTask>, kubernetes: Option<KubernetesScope>) {
    let is_importing = task.direction == Direction::Import && task.origin.settings.is_some();
    tokio::select! {
        () = run_bridge(&task, kubernetes) => {}
        () = task.publish_staleness(), if is_importing => {}
    }
}

/// Runs the bridge that matches the task's origin and direction.
async fn run_bridge(task: &BridgeTask, kubernetes: Option<KubernetesScope>) {
    match &task.origin.settings {
        Some(OriginSettings::Nacos(migration)) => match task.direction {
            Direction::Import => nacos::follow::run(task, migration).await,
            Direction::Export => nacos::export::run(task).await,
        },
        Some(OriginSettings::Site(link)) => site::run(task, link).await,
        Some(OriginSettings::Kubernetes) => match kubernetes {
            #[cfg(feature = "kubernetes")]
            Some(scope) => kubernetes::run(task, &scope).await,
            _ => end_kubernetes(task).await,
        },
        // An origin that has ended lists nothing, so each confirmation removes instances.
        None => loop {
            task.confirm_full_copy().await;
            sleep(PAUSE).await;
        },
    }
}

/// Ends the origin Kubernetes after [`UNSET_GRACE`], because this node is not set up to follow it.
async fn end_kubernetes(task: &BridgeTask) {
    task.record_error(
        &"kubernetes_namespaces is not set on this node, so the bridge stops in 5 minutes",
    );
    sleep(UNSET_GRACE).await;

    let end = OriginOperation::End(Origin::KUBERNETES.into());
    if let Err(error) = task.propose(end).await {
        task.record_error(&error);
    }
}
