//! Lets a request see what other nodes have acknowledged, as long as that is possible.
//!
//! Behind a load balancer, a script creates a service at one node and changes it at the next. So an
//! administrative request first catches up with the Raft leader. Unlike a strong read it never
//! fails for that reason: without a quorum, the node answers with what it has.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use axum::http::HeaderMap;
use roster_engine::acl::{Need, OperationId};
use tokio::time::{sleep, timeout};

use crate::http::{Api, agent, caller::is_sdk, route::Route};

/// How long an administrative request waits.
const ADMIN_WAIT: Duration = Duration::from_millis(1_500);
/// How long an application waits when it reads a config.
const CONFIG_WAIT: Duration = Duration::from_millis(500);
/// The pause between the attempts of a node that could not catch up.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Why a request catches up before it is handled.
#[derive(Clone, Copy)]
pub(crate) enum CatchUp {
    /// A person or a tool has sent it.
    Administrative,
    /// It reads a config that its sender may just have written at another node.
    ConfigRead,
}

impl CatchUp {
    /// Classifies a request. `None` if it must not wait. A new operation is administrative.
    pub(crate) fn of(route: &Route, headers: &HeaderMap) -> Option<Self> {
        use OperationId::{
            BeatInstance, CommandRaft, DeregisterInstance, GetConfig, GetNode, GetNodeState,
            ListInstances, ListNodes, ListServiceNames, ListTargets, ListTargetsOfNamespace,
            ListenToConfigs, PublishConfig, RegisterInstance, RegisterOrBeatInstance, RemoveConfig,
            SetPassword, UpdateInstance, WatchServices,
        };

        match route.operation {
            SetPassword => Some(Self::Administrative),
            // Probes and logins, and what shows or repairs a cluster that does not work.
            operation if operation.need() == Need::Nothing || route.while_loading => None,
            GetNode | GetNodeState | ListNodes | CommandRaft => None,
            // These callers get later changes anyway.
            WatchServices | ListenToConfigs | ListTargets | ListTargetsOfNamespace => None,
            _ if route.is_for_tools() => Some(Self::Administrative),

            // The requests of applications.
            GetConfig => Some(Self::ConfigRead),
            RegisterInstance
            | DeregisterInstance
            | BeatInstance
            | RegisterOrBeatInstance
            | ListInstances
            | PublishConfig
            | RemoveConfig => None,
            // Scripts share these routes with the SDKs.
            ListServiceNames | UpdateInstance if is_sdk(agent(headers)) => None,
            _ => Some(Self::Administrative),
        }
    }

    /// Waits a limited time until this node has applied all that Raft has committed.
    ///
    /// A node may know a leader and still be unable to catch up. Then each of the many requests for
    /// a page of the console would wait in vain. So this is a circuit breaker: after one failure
    /// nobody waits, until an attempt in the background succeeds.
    pub(crate) async fn wait(self, api: &Arc<Api>) {
        if api.is_behind.load(Relaxed) || !api.group.has_leader() {
            return;
        }

        match self {
            Self::ConfigRead => {
                let _ = timeout(CONFIG_WAIT, api.group.catch_up()).await;
            }
            Self::Administrative => {
                let result = timeout(ADMIN_WAIT, api.group.catch_up()).await;
                if !matches!(result, Ok(Ok(()))) && !api.is_behind.swap(true, Relaxed) {
                    tracing::debug!("cannot catch up; requests get the data of this node");
                    tokio::spawn(retry(api.clone()));
                }
            }
        }
    }
}

/// Tries to catch up until that works or the node stops, and then lets requests wait again.
async fn retry(api: Arc<Api>) {
    let attempts = async {
        while api.group.catch_up().await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
        api.is_behind.store(false, Relaxed);
        tracing::debug!("caught up; requests wait for the leader again");
    };
    api.process.stopping.run_until_cancelled(attempts).await;
}
