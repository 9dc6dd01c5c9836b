//! Persistent data whose changes must be pushed. Each node's writer keeps changing one config,
//! which has a listener at the next node, and one instance, which all subscribers get.

use std::{convert::Infallible, sync::Arc, time::Duration};

use compact_str::format_compact;
use parking_lot::Mutex;
use reqwest::Method;
use roster_harness::client::{CallError, NacosClient, ignore_pushes};
use roster_model::md5_of;
use tokio::time::timeout;

use super::{
    PushChecker,
    beats::instance_query,
    pending::{Change, PendingChanges},
    writer::{FIRST_PORT, Writer},
};
use crate::promise::Deadline;

/// The service of the instances, and the group of the configs.
pub(super) const WATCHED: &str = "chaos-watched";
/// Longer than the deadline of a push, so that the next change cannot hide a lost notification.
const CHANGE_INTERVAL: Duration = Duration::from_millis(2_500);
/// How soon a listener notices the end of its connection, and how soon it connects again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

/// Changes a persistent instance. Never completes.
pub(super) async fn change_instance(writer: Writer, checker: Arc<PushChecker>) {
    let instance = (
        WATCHED.into(),
        format_compact!("127.0.6.{}", writer.node + 1),
        FIRST_PORT,
    );
    for version in 1.. {
        let target = format!(
            "/v1/ns/instance?ephemeral=false&{}",
            instance_query(&instance, version)
        );
        writer
            .write(Deadline::PersistentWrite, Method::POST, &target)
            .await;
        checker.note_change(&instance, Deadline::PersistentPush, version, writer.node);
        writer.target.pause(CHANGE_INTERVAL).await;
    }
}

/// A config whose content is its version.
pub(super) struct WatchedConfig {
    writer: Writer,
    id: String,
    listener_node: usize,
    pending: Mutex<PendingChanges>,
}

impl WatchedConfig {
    pub(super) fn new(writer: Writer) -> Self {
        let listener_node = (writer.node + 1) % writer.target.nodes.len();
        Self {
            id: format!("node-{}", writer.node + 1),
            pending: Mutex::new(PendingChanges::new("a config", listener_node)),
            listener_node,
            writer,
        }
    }

    /// Changes the config, and listens to it. Never completes.
    pub(super) async fn run(self) {
        tokio::join!(self.change(), async {
            loop {
                // The deadline of a change goes on while the listener has no connection.
                let Err(_) = self.listen().await;
                self.writer.target.pause(RECONNECT_PAUSE).await;
            }
        });
    }

    async fn change(&self) {
        let Writer { journal, node, .. } = &self.writer;
        for version in 1.. {
            let target = format!(
                "/v1/cs/configs?group={WATCHED}&dataId={}&content={version}",
                self.id
            );
            self.writer
                .write(Deadline::ConfigWrite, Method::POST, &target)
                .await;

            let change = Change {
                deadline: Deadline::ConfigPush,
                version,
                source: *node,
                since: journal.seconds(),
            };
            self.pending.lock().expect(journal, change);
            self.writer.target.pause(CHANGE_INTERVAL).await;
        }
    }

    /// Listens over one connection. Like an SDK, it reads the config only when the node reports a
    /// change.
    async fn listen(&self) -> Result<Infallible, CallError> {
        let endpoint = &self.writer.target.nodes[self.listener_node].grpc;
        let client = NacosClient::connect(endpoint, Arc::default(), ignore_pushes()).await?;
        client.listen(WATCHED, &self.id, "").await?;

        while client.is_connected() {
            if timeout(RECONNECT_PAUSE, client.config_changed())
                .await
                .is_ok()
            {
                let content = client.query_config(WATCHED, &self.id).await?;
                self.pending
                    .lock()
                    .arrive(&self.writer.journal, content.parse().unwrap_or(0));
                client.listen(WATCHED, &self.id, &md5_of(&content)).await?;
            }
        }
        Err(CallError::Failed("the connection has ended".to_owned()))
    }
}

impl Drop for WatchedConfig {
    fn drop(&mut self) {
        self.pending.get_mut().abandon(&self.writer.journal);
    }
}
