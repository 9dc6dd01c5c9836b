//! Bridges to other registries. Each follows an origin and feeds an `roster_engine::import::Importer`. Start at [`Bridges::run`].
//!
//! - `task.rs`: what all bridges share: the importer, retries, and the report for operators.
//! - `remote.rs`: HTTP, gRPC, TLS, login and rate limit towards another server.
//! - `nacos/`: a migration. `site.rs`: a linked site. `kubernetes/`: Services in both directions (feature `kubernetes`).

#[cfg(feature = "kubernetes")]
mod kubernetes;
pub mod nacos;
pub mod remote;
pub mod site;
pub mod task;

use std::{collections::BTreeMap, str::FromStr, sync::Arc, time::Duration};

use compact_str::{CompactString, format_compact};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use roster_cluster::raft::{Consensus, GroupError};
use roster_model::{Origin, OriginOperation, OriginSettings, Proposal};
use roster_runtime::connection::Connections;
use thiserror::Error;
use tokio::{task::JoinSet, time::sleep};

use self::task::{BridgeReport, BridgeTask, Direction};

/// Pause between two looks at which bridges this node has to run.
const PAUSE: Duration = Duration::from_millis(200);
/// So many nodes register Roster's instances in Nacos. It lists equal ones once, and keeps them while one connection lives.
const EXPORTERS: usize = 2;
/// The instances from Kubernetes stay so long after its setting was removed. Other nodes may still have it in a rolling update.
const UNSET_GRACE: Duration = Duration::from_secs(300);

/// The Kubernetes namespaces whose Services are bridged: `*`, or names with commas between them. Empty means no bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesScope(pub Vec<String>);

/// Why a text is no [`KubernetesScope`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum KubernetesScopeError {
    /// The cargo feature is off.
    #[error(
        "this build has no bridge to Kubernetes; use a package or the image, or build with `--features kubernetes`"
    )]
    NotBuilt,
    /// A name is illegal.
    #[error("must be * or names of Kubernetes namespaces, separated by commas")]
    Illegal,
}

impl FromStr for KubernetesScope {
    type Err = KubernetesScopeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self(Vec::new()));
        }
        let mut names: Vec<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
        names.sort();
        names.dedup();
        let is_name = |name: &String| {
            !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        };
        if names != ["*"] && !names.iter().all(is_name) {
            return Err(KubernetesScopeError::Illegal);
        }
        if cfg!(feature = "kubernetes") { Ok(Self(names)) } else { Err(KubernetesScopeError::NotBuilt) }
    }
}

/// The bridges that this node runs.
pub struct Bridges {
    connections: Arc<Connections>,
    group: Arc<dyn Consensus>,
    running: Mutex<Vec<Arc<BridgeTask>>>,
}

impl Bridges {
    /// No bridge runs until [`Bridges::run`] is called.
    pub fn new(connections: Arc<Connections>, group: Arc<dyn Consensus>) -> Arc<Self> {
        Arc::new(Self { connections, group, running: Mutex::default() })
    }

    /// The origins that have not ended, by name.
    pub fn origins(&self) -> Vec<Origin> {
        let all = self.connections.runtime().reader().origins();
        all.values().filter(|origin| origin.settings.is_some()).cloned().collect()
    }

    /// One of them.
    pub fn origin(&self, name: &str) -> Option<Origin> {
        self.connections.runtime().reader().origins().get(name).filter(|origin| origin.settings.is_some()).cloned()
    }

    /// An origin that is about to start.
    pub fn new_origin(&self, name: &str, settings: OriginSettings) -> Result<Origin, GroupError> {
        let status = self.group.status();
        let mark =
            format_compact!("roster-{:08x}", status.member.ok_or(GroupError::Unavailable(status.why))?.group as u32);
        Ok(Origin { name: name.into(), settings: Some(settings), mark, stale_since: None, configs_switched: false })
    }

    /// Whether this node has instances of an origin.
    pub fn has_imports(&self, name: &str) -> bool {
        self.connections.runtime().reader().complete().is_ok_and(|views| views.has_imports(name))
    }

    /// The state of each bridge of this node.
    pub fn reports(&self) -> Vec<BridgeReport> {
        let running = self.running.lock().clone();
        running
            .iter()
            .filter(|task| task.origin.settings.is_some() && task.is_current())
            .map(|task| task.report())
            .collect()
    }

    /// Runs the bridges that are this node's turn. Never completes.
    pub fn run(self: Arc<Self>, kubernetes: Option<KubernetesScope>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.group.recovered().await;
            let supervise = async {
                // Dropping a set aborts its task.
                let mut tasks: BTreeMap<(CompactString, Direction), (Arc<BridgeTask>, JoinSet<()>)> = BTreeMap::new();
                loop {
                    let wanted = self.wanted();
                    tasks.retain(|key, (task, set)| {
                        wanted.contains_key(key) && task.is_current() && set.try_join_next().is_none()
                    });
                    for ((name, direction), origin) in wanted {
                        tasks.entry((name, direction)).or_insert_with(|| {
                            let task = Arc::new(BridgeTask::new(&self, origin, direction));
                            (task.clone(), JoinSet::from_iter([run_task(task, kubernetes.clone())]))
                        });
                    }
                    *self.running.lock() = tasks.values().map(|(task, _)| task.clone()).collect();
                    sleep(PAUSE).await;
                }
            };
            tokio::join!(supervise, self.announce_kubernetes(kubernetes.is_some()));
        })
    }

    fn wanted(&self) -> BTreeMap<(CompactString, Direction), Origin> {
        let (runtime, mut wanted) = (self.connections.runtime(), BTreeMap::new());
        for (name, origin) in runtime.reader().origins().iter() {
            let Some(rank) = runtime.cluster().rank_for(name) else { break };
            if rank == 0 && (origin.settings.is_some() || self.has_imports(name)) {
                wanted.insert((name.clone(), Direction::Import), origin.clone());
            }
            if rank < EXPORTERS && origin.migration().is_some_and(|migration| !migration.read_only) {
                wanted.insert((name.clone(), Direction::Export), origin.clone());
            }
        }
        wanted
    }

    /// Kubernetes is in the settings. It becomes an origin when all members understand those.
    async fn announce_kubernetes(&self, is_set: bool) {
        if !is_set {
            return;
        }
        loop {
            if self.origin(Origin::KUBERNETES).is_none()
                && let Ok(origin) = self.new_origin(Origin::KUBERNETES, OriginSettings::Kubernetes)
                && let Err(error) = self.group.propose(Proposal::Origin(OriginOperation::Start(Box::new(origin)))).await
            {
                tracing::debug!(%error, "the bridge to Kubernetes does not start yet; trying again");
            }
            sleep(task::BEAT).await;
        }
    }
}

async fn run_task(task: Arc<BridgeTask>, kubernetes: Option<KubernetesScope>) {
    let work = async {
        match (&task.origin.settings, kubernetes) {
            (Some(OriginSettings::Nacos(_)), _) if task.direction == Direction::Export => {
                nacos::export::run(&task).await;
            }
            (Some(OriginSettings::Nacos(migration)), _) => nacos::follow::run(&task, migration).await,
            (Some(OriginSettings::Site(link)), _) => site::run(&task, link).await,
            #[cfg(feature = "kubernetes")]
            (Some(OriginSettings::Kubernetes), Some(scope)) => kubernetes::run(&task, &scope).await,
            (Some(OriginSettings::Kubernetes), _) => {
                task.fail(&"this node lacks the setting kubernetes_namespaces, so the bridge ends in 5 minutes");
                sleep(UNSET_GRACE).await;
                if let Err(error) = task.propose(OriginOperation::End(Origin::KUBERNETES.into())).await {
                    task.fail(&error);
                }
            }
            // An origin that has ended lists nothing.
            (None, _) => loop {
                task.confirm().await;
                sleep(PAUSE).await;
            },
        }
    };
    tokio::select! {
        () = work => {}
        () = task.publish_staleness(), if task.direction == Direction::Import && task.origin.settings.is_some() => {}
    }
}
