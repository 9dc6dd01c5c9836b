//! A client that stays at one node, and repeats each write until it succeeds. The time that this
//! takes is how long the node was unavailable for that kind of write.

use std::{sync::Arc, time::Duration};

use compact_str::format_compact;
use reqwest::Method;
use roster_harness::client::{CallError, ClientInstance, NacosClient, ignore_pushes};

use super::beats::instance_query;
use crate::{
    journal::RunJournal,
    judge::{Delay, Observation, Period},
    promise::Deadline,
    target::Target,
};

/// The service of the ephemeral instances that writers register and deregister.
pub(super) const WRITER_SERVICE: &str = "chaos-writes";
/// Persistent instances have loopback addresses, and ports from this one on. Nodes that have lost
/// all data have forgotten not to probe them, and must then hit nothing.
pub(super) const FIRST_PORT: u16 = 61_000;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause between two rounds of ephemeral writes.
const EPHEMERAL_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Writer {
    pub target: Arc<Target>,
    pub journal: Arc<RunJournal>,
    pub node: usize,
    /// False if the registry would probe the made-up addresses of persistent instances.
    pub may_persist_instances: bool,
}

/// Times a write. It reports the delay when it is dropped, so also if the run ends first.
struct WriteTimer<'a> {
    writer: &'a Writer,
    deadline: Deadline,
    what: String,
    began: f64,
    last_error: Option<String>,
    is_done: bool,
}

impl Drop for WriteTimer<'_> {
    fn drop(&mut self) {
        let Writer { journal, node, .. } = self.writer;
        let mut what = format!("{} at node {}", self.what, node + 1);
        if let Some(error) = &self.last_error {
            what += &format!(" ({error})");
        }
        journal.observe(Observation::Delay(Delay {
            deadline: self.deadline,
            period: Period::new(self.began, journal.seconds()),
            source: *node,
            node: *node,
            is_done: self.is_done,
            what,
        }));
    }
}

impl Writer {
    /// Repeats a request over HTTP until the node accepts it.
    pub(super) async fn write(&self, deadline: Deadline, method: Method, target: &str) {
        let path = target.split('?').next().unwrap_or_default();
        let mut timer = self.start_timer(deadline, format!("{method} {path}"));

        let main = &self.target.nodes[self.node].main;
        while let Err(error) = self
            .target
            .http
            .require(method.clone(), main, target, "")
            .await
        {
            timer.last_error = Some(error.root_cause().to_string());
            self.target.pause(RETRY_PAUSE).await;
        }
        timer.is_done = true;
    }

    /// Registers and deregisters an ephemeral instance over gRPC. Never completes.
    pub(super) async fn register_over_grpc(self) {
        let mut connection = None;
        loop {
            let mut timer =
                self.start_timer(Deadline::GrpcWrite, "a registration over gRPC".to_owned());
            while let Err(error) = self.try_grpc(&mut connection).await {
                timer.last_error = Some(error.to_string());
                self.target.pause(RETRY_PAUSE).await;
            }
            timer.is_done = true;
            drop(timer);
            self.target.pause(EPHEMERAL_PAUSE).await;
        }
    }

    /// Makes one attempt. `connection` is kept for the next one only after a success.
    async fn try_grpc(&self, connection: &mut Option<NacosClient>) -> Result<(), CallError> {
        let endpoint = &self.target.nodes[self.node].grpc;
        let client = match connection.take() {
            Some(client) if client.is_connected() => client,
            _ => NacosClient::connect(endpoint, Arc::default(), ignore_pushes()).await?,
        };

        let instance = ClientInstance::new(2_000 + self.node, self.fresh_port(), 1);
        client.register(WRITER_SERVICE, &instance).await?;
        client.deregister(WRITER_SERVICE, &instance).await?;
        *connection = Some(client);
        Ok(())
    }

    /// Registers and deregisters an ephemeral instance over HTTP. Never completes.
    pub(super) async fn register_over_http(self) {
        loop {
            let ip = format_compact!("127.0.5.{}", self.node + 1);
            let query = instance_query(&(WRITER_SERVICE.into(), ip, self.fresh_port()), 1);
            let target = format!("/v1/ns/instance?{query}");
            self.write(Deadline::HttpWrite, Method::POST, &target).await;
            self.write(Deadline::HttpWrite, Method::DELETE, &target)
                .await;
            self.target.pause(EPHEMERAL_PAUSE).await;
        }
    }

    /// A port that changes each second. So each node is responsible for some writes, and `doctor`
    /// finds no flapping instance.
    fn fresh_port(&self) -> u16 {
        1 + (self.journal.elapsed().as_secs() % 60_000) as u16
    }

    fn start_timer(&self, deadline: Deadline, what: String) -> WriteTimer<'_> {
        WriteTimer {
            writer: self,
            deadline,
            what,
            began: self.journal.seconds(),
            last_error: None,
            is_done: false,
        }
    }
}
