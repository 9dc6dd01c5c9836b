//! `roster bench listen`: asks over gRPC whether a config has changed, as SDKs do after each notification and reconnect.

use std::{iter::repeat_n, sync::Arc};

use anyhow::Result;

use super::{
    closed_loop::{self, GrpcLoad, LoopWorker},
    config::content,
    report::RunResult,
    session::BenchSession,
};
use crate::chaos::client::{CallError, NacosClient, ignore_pushes};

#[derive(clap::Args)]
pub struct ListenWorkload {
    #[command(flatten)]
    load: GrpcLoad,
    /// Bytes of the config
    #[arg(long, default_value_t = 1_000)]
    bytes: usize,
}

pub async fn run(session: &BenchSession, args: &ListenWorkload) -> Result<RunResult> {
    args.load.check()?;
    let configs = [session.service(0)];
    session.connect().await?.publish_config(&configs[0], &content(args.bytes, 0)).await?;
    let clients = session.connect_all(args.load.connections, |_| ignore_pushes()).await?;
    let clients = clients.into_iter().flat_map(|client| repeat_n(Arc::new(client), args.load.in_flight));
    let workers = clients.map(|client| ListenWorker { client, configs: configs.clone() });
    closed_loop::measure(session, &args.load.length, workers.collect()).await
}

struct ListenWorker {
    client: Arc<NacosClient>,
    configs: [String; 1],
}

impl LoopWorker for ListenWorker {
    async fn step(&mut self) -> Result<(), CallError> {
        self.client.listen(&self.configs).await
    }
}
