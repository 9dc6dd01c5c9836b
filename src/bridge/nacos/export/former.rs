//! The connections over which a node has exported before, and whose instances Nacos may still list.

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use roster_model::Millis;
use tokio::time::{Instant, sleep};

use crate::{
    nacos::{connection::NacosConnection, members::MEMBER_CHECK_INTERVAL},
    task::{BridgeTask, CHECK_INTERVAL},
};

/// How long the other members keep the connections of a member that has ended or is cut off
/// (`nacos.naming.client.expired.time`).
const EXPIRY_MILLIS: Millis = 180_000;
/// The most connections that are remembered.
const MAX_CONNECTIONS: usize = 8;

struct FormerConnection {
    id: String,
    /// None once Roster has closed it.
    open: Option<NacosConnection>,
    expires: Instant,
    /// The same time in milliseconds since 1970, for operators.
    expires_wall: Millis,
    /// Whether Nacos has listed it after its end.
    is_frozen: bool,
}

impl FormerConnection {
    /// Whether the connection works. Closes it otherwise.
    async fn is_alive(&mut self) -> bool {
        if let Some(nacos) = &self.open
            && nacos.ensure_not_restarted().await.is_ok()
        {
            return true;
        }
        self.open = None;
        false
    }

    /// Whether callers at its member would lose the instances without this connection, because the
    /// member has not heard of `successor`. A member that is cut off thus keeps Roster's instances
    /// as long as those of its peers.
    async fn is_needed(&self, successor: &NacosConnection) -> bool {
        let (Some(nacos), Some(id)) = (&self.open, &successor.stream.connection_id) else {
            return false;
        };
        Instant::now() < self.expires
            && nacos
                .server
                .client_ids()
                .await
                .is_ok_and(|listed| !listed.contains(id))
    }
}

/// The former connections of one exporting node, the oldest first.
#[derive(Default)]
pub(super) struct FormerConnections(VecDeque<FormerConnection>);

impl FormerConnections {
    /// Takes over a connection whose session has ended. It stays open, so that Nacos lists its
    /// instances until the next connection has registered them.
    pub(super) fn add(&mut self, task: &BridgeTask, nacos: NacosConnection) {
        let status = task.status.lock();
        if status.exported == 0 {
            return;
        }
        if self.0.len() == MAX_CONNECTIONS {
            // The older connections may have instances that this one has not reached.
            if !status.is_complete {
                return;
            }
            self.0.pop_front();
        }

        self.0.push_back(FormerConnection {
            id: nacos.stream.connection_id.clone().unwrap_or_default(),
            open: Some(nacos),
            expires: Instant::now() + Duration::from_millis(EXPIRY_MILLIS),
            expires_wall: task.runtime().clock().now().wall + EXPIRY_MILLIS,
            is_frozen: false,
        });
    }

    /// Forgets the closed connections that Nacos should have dropped by now. For times when it
    /// cannot be asked.
    pub(super) fn expire(&mut self, task: &BridgeTask) {
        self.0
            .retain(|former| former.open.is_some() || Instant::now() < former.expires);
        self.report(task);
    }

    fn report(&self, task: &BridgeTask) {
        let frozen = self.0.iter().filter(|former| former.is_frozen);
        task.status.lock().frozen_until = frozen.map(|former| former.expires_wall).max();
    }

    /// Closes the connections when `successor` has replaced them, and warns while Nacos still lists
    /// them. Never completes.
    ///
    /// Waiting is the only remedy for such frozen instances: nobody can deregister them, and
    /// disabling them would also hide a provider that returns to Nacos.
    pub(super) async fn retire(
        &mut self,
        task: &BridgeTask,
        successor: &NacosConnection,
        is_standalone: bool,
    ) -> Infallible {
        while !self.0.is_empty() {
            let is_replaced = task.status.lock().is_complete;
            if !is_standalone {
                // Nacos needs a second to replicate the last batch, or the end of a connection.
                sleep(MEMBER_CHECK_INTERVAL).await;
                self.check(task, successor, is_replaced).await;
            } else if is_replaced {
                self.0.clear();
            } else {
                sleep(CHECK_INTERVAL / 20).await;
            }
            self.report(task);
        }
        std::future::pending().await
    }

    /// One round of [`Self::retire`] in a cluster.
    async fn check(&mut self, task: &BridgeTask, successor: &NacosConnection, is_replaced: bool) {
        match successor.server.client_ids().await {
            Ok(listed) => {
                let mut index = 0;
                while let Some(former) = self.0.get_mut(index) {
                    if former.is_alive().await || listed.contains(&former.id) {
                        index += 1;
                    } else {
                        self.0.remove(index);
                    }
                }
            }
            Err(_) => self.expire(task),
        }

        let has_exports = task.status.lock().exported > 0;
        for former in &mut self.0 {
            if former.open.is_none() {
                former.is_frozen = true;
            } else if is_replaced {
                if has_exports && former.is_needed(successor).await {
                    former.is_frozen = true;
                } else {
                    former.open = None;
                }
            }
        }
    }
}
