//! `roster bench http-query`: queries one service over HTTP, without subscribing to it. Every
//! response is parsed, and its instances are counted.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use roster_harness::client::{CallError, ClientInstance, ListedService};
use tokio::time;

use super::{
    closed_loop::{self, LoopWorker},
    http::{
        HttpCaller, HttpLoad,
        message::{self, HttpInstance},
    },
    query::check_count,
    report::RunResult,
    session::BenchSession,
};

/// Pause before the node is asked again whether it has the new instances.
const POLL: Duration = Duration::from_millis(20);

#[derive(clap::Args)]
pub struct HttpQueryWorkload {
    #[command(flatten)]
    load: HttpLoad,
    /// Number of instances of the service
    #[arg(long, default_value_t = 10)]
    instances: usize,
}

/// Registers one service over HTTP, measures queries for it once all nodes list it, and deregisters
/// it.
pub async fn run(session: &BenchSession, args: &HttpQueryWorkload) -> Result<RunResult> {
    args.load.check()?;

    let service = session.service(0);
    let instances = (0..args.instances).map(|number| HttpInstance {
        service: service.clone(),
        instance: ClientInstance::new(number, 8080, 1),
    });
    let instances = Arc::new(Vec::from_iter(instances));
    args.load.register_all(session, &instances).await?;

    let mut workers = Vec::new();
    for caller in args.load.callers(session) {
        workers.push(HttpQueryWorker {
            caller,
            service: service.clone(),
            hosts: args.instances,
        });
    }

    // Wait until every node lists the instances. Workers are assigned to the nodes in turn, so with
    // `n` nodes the first `n` workers cover them all.
    for worker in workers.iter_mut().take(session.target.size()) {
        worker.wait_for_list(session).await?;
    }
    let run = closed_loop::measure(session, &args.load.length, workers).await?;

    args.load.deregister_all(session, &instances).await?;
    Ok(run)
}

struct HttpQueryWorker {
    caller: HttpCaller,
    service: String,
    hosts: usize,
}

impl HttpQueryWorker {
    /// Waits until this caller's node has the instances that were registered at other nodes. Fails
    /// after the session's timeout.
    async fn wait_for_list(&mut self, session: &BenchSession) -> Result<()> {
        let deadline = time::Instant::now() + session.target.timeout;
        loop {
            match check_count(
                &self.service,
                count_listed(&mut self.caller, &self.service, false).await?,
                self.hosts,
            ) {
                Err(_) if time::Instant::now() < deadline => time::sleep(POLL).await,
                checked => return Ok(checked?),
            }
        }
    }
}

impl LoopWorker for HttpQueryWorker {
    /// Queries the service once. Fails unless the list has the expected number of instances.
    async fn step(&mut self) -> Result<(), CallError> {
        check_count(
            &self.service,
            count_listed(&mut self.caller, &self.service, false).await?,
            self.hosts,
        )
    }
}

/// Queries a service over HTTP, and returns the number of listed instances. A malformed list, or
/// that of another service, is an error.
pub async fn count_listed(
    caller: &mut HttpCaller,
    service: &str,
    healthy_only: bool,
) -> Result<usize, CallError> {
    let body = caller.call(message::list(service, healthy_only)).await?;
    let view: ListedService = serde_json::from_slice(&body)
        .map_err(|error| CallError::Wrong(format!("a list cannot be read: {error}")))?;
    if view.name != message::grouped(service) {
        return Err(CallError::Wrong(format!(
            "asked for {service}, got {}",
            view.name
        )));
    }
    Ok(view.hosts.len())
}
