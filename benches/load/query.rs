//! `roster bench query`: queries one service over gRPC, without subscribing to it. Every response
//! is parsed, and its instances are counted.

use std::sync::Arc;

use anyhow::Result;
use roster_harness::client::{CallError, ClientInstance, NacosClient, ignore_pushes};

use super::{
    closed_loop::{self, GrpcLoad, LoopWorker},
    report::RunResult,
    session::BenchSession,
};

#[derive(clap::Args)]
pub struct QueryWorkload {
    #[command(flatten)]
    pub load: GrpcLoad,
    /// Number of instances of the service
    #[arg(long, default_value_t = 10)]
    pub instances: usize,
}

/// Registers one service, waits until it is visible, and measures gRPC queries for it in a closed
/// loop.
pub async fn run(session: &BenchSession, args: &QueryWorkload) -> Result<RunResult> {
    args.load.check()?;

    let service = session.service(0);
    let publisher = session.connect().await?;
    let instances: Vec<ClientInstance> = (0..args.instances)
        .map(|number| ClientInstance::new(number, 8080, 1))
        .collect();
    publisher.batch(&service, &instances).await?;

    let clients = session
        .connect_all(args.load.connections, |_| ignore_pushes())
        .await?;
    // Wait until each node in use lists all instances. Clients are placed round-robin, so the
    // first few cover their nodes.
    for client in clients.iter().take(session.target.size()) {
        session
            .wait_for_list(client, &service, args.instances)
            .await?;
    }
    session
        .wait_for_list(&publisher, &service, args.instances)
        .await?;

    let mut workers = Vec::new();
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
    /// Queries the service once. Fails unless the list has the expected number of instances.
    async fn step(&mut self) -> Result<(), CallError> {
        check_count(
            &self.service,
            self.client.query(&self.service).await?.hosts.len(),
            self.hosts,
        )
    }
}

/// Fails with a wrong answer unless a query of `service` has `found` exactly the `expected` number
/// of instances.
pub(crate) fn check_count(service: &str, found: usize, expected: usize) -> Result<(), CallError> {
    if found == expected {
        return Ok(());
    }
    Err(CallError::Wrong(format!(
        "{service} shows {found} of {expected} instances"
    )))
}
