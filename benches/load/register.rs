//! `roster bench register`: registers instances over gRPC again and again.
//!
//! By default the same few instances get new metadata each time, which is the cheapest real change.
//! With `--new-services` each call is the first registration of a service, as in the cold start of
//! a fleet.

use std::sync::Arc;

use anyhow::{Result, ensure};
use roster_harness::client::{CallError, ClientInstance, NacosClient, ignore_pushes};

use super::{
    closed_loop::{self, GrpcLoad, LoopWorker},
    report::RunResult,
    session::BenchSession,
};

#[derive(clap::Args)]
pub struct RegisterWorkload {
    #[command(flatten)]
    pub load: GrpcLoad,
    /// Number of services that the registrations are spread over [default: --in-flight, which is
    /// the smallest possible]
    #[arg(long)]
    services: Option<usize>,
    /// Register a new service with each call. They all stay until the end, so limit the run with
    /// --count
    #[arg(long, conflicts_with = "services", requires = "count")]
    new_services: bool,
}

/// Measures gRPC registrations in a closed loop, with `--in-flight` workers on each connection.
pub async fn run(session: &BenchSession, args: &RegisterWorkload) -> Result<RunResult> {
    let GrpcLoad {
        connections,
        in_flight,
        ..
    } = args.load;
    args.load.check()?;

    // A connection has one entry for each service, so calls in flight at the same time need
    // different services.
    let services = args.services.unwrap_or(in_flight);
    ensure!(
        services >= in_flight,
        "--services must be at least --in-flight"
    );

    let clients = session
        .connect_all(connections, |_| ignore_pushes())
        .await?;
    let mut workers = Vec::with_capacity(connections * in_flight);
    for (client_number, client) in clients.into_iter().enumerate() {
        let client = Arc::new(client);
        for slot in 0..in_flight {
            let worker_number = client_number * in_flight + slot;
            // With `--new-services` the name is only a prefix, which no two workers may share.
            let service_number = if args.new_services {
                worker_number
            } else {
                worker_number % services
            };
            workers.push(GrpcRegisterWorker {
                client: Arc::clone(&client),
                service: session.service(service_number),
                new_services: args.new_services,
                client_number,
                version: 0,
            });
        }
    }

    closed_loop::measure(session, &args.load.length, workers).await
}

struct GrpcRegisterWorker {
    client: Arc<NacosClient>,
    service: String,
    /// Whether each call has a service of its own, whose name begins with `service`.
    new_services: bool,
    client_number: usize,
    version: u64,
}

impl LoopWorker for GrpcRegisterWorker {
    /// Registers this worker's instance with a new version in its metadata, or for a new service,
    /// so that each call is a real change.
    async fn step(&mut self) -> Result<(), CallError> {
        self.version += 1;
        // All versions have seven digits, so that all requests have the same size.
        let instance = ClientInstance::new(self.client_number, 8080, 1_000_000 + self.version);
        if self.new_services {
            return self
                .client
                .register(&format!("{}-{:07}", self.service, self.version), &instance)
                .await;
        }
        self.client.register(&self.service, &instance).await
    }
}
