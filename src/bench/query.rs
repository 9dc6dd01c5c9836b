//! `roster bench query`: queries one service over gRPC, without subscribing to it. Every response is parsed, and its instances
//! are counted.

use std::sync::Arc;

use anyhow::Result;

use super::{
    closed_loop,
    closed_loop::{GrpcLoad, LoopWorker},
    report::RunResult,
    session::BenchSession,
};
use crate::chaos::client::{NacosClient, message::ClientInstance, stream::ignore_pushes, tally::CallError};

#[derive(Clone, Debug, clap::Args)]
pub struct QueryWorkload {
    #[command(flatten)]
    pub load: GrpcLoad,
    /// Number of instances of the service
    #[arg(long, default_value_t = 10)]
    pub instances: usize,
}

pub async fn run(session: &BenchSession, args: &QueryWorkload) -> Result<RunResult> {
    args.load.check()?;
    let service = session.service(0);
    let publisher = session.connect(ignore_pushes()).await?;
    let instances: Vec<ClientInstance> =
        (0..args.instances).map(|number| ClientInstance::new(number, 8080, 1)).collect();
    publisher.batch(&service, &instances).await?;
    let clients = session.connect_all(args.load.connections, |_| ignore_pushes()).await?;
    // Check each node, because the readers are spread over them.
    for client in clients.iter().take(session.target.size()).chain([&publisher]) {
        session.visible(client, &service, args.instances).await?;
    }
    let mut workers = Vec::with_capacity(args.load.connections * args.load.in_flight);
    for client in clients {
        let client = Arc::new(client);
        for _ in 0..args.load.in_flight {
            workers.push(GrpcQueryWorker {
                client: Arc::clone(&client),
                service: service.clone(),
                hosts: args.instances,
            });
        }
    }
    closed_loop::measure(session, &args.load.length, workers).await
}

struct GrpcQueryWorker {
    client: Arc<NacosClient>,
    service: String,
    hosts: usize,
}

impl LoopWorker for GrpcQueryWorker {
    async fn step(&mut self) -> Result<(), CallError> {
        let found = self.client.query(&self.service).await?.hosts.len();
        if found == self.hosts {
            return Ok(());
        }
        Err(CallError::Wrong(format!("{} shows {found} of {} instances", self.service, self.hosts)))
    }
}
