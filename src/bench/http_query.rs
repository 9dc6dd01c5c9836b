//! `roster bench http-query`: queries one service over HTTP, without subscribing to it. Every response is parsed, and its
//! instances are counted.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use tokio::time;

use super::{
    closed_loop,
    closed_loop::Worker,
    http::{Caller, HttpLoad, message, message::Publication, write_all},
    report::Run,
    session::Session,
};
use crate::chaos::client::{
    message::{Instance, View},
    tally::CallError,
};

/// Pause before the node is asked again whether it has the new instances.
const POLL: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    load: HttpLoad,
    /// Number of instances of the service
    #[arg(long, default_value_t = 10)]
    instances: usize,
}

pub async fn run(session: &Session, args: &Args) -> Result<Run> {
    args.load.check()?;
    let service = session.service(0);
    let published = |number| Publication { service: service.clone(), instance: Instance::new(number, 8080, 1) };
    let all: Arc<Vec<Publication>> = Arc::new((0..args.instances).map(published).collect());
    write_all(session, "registering", args.load.callers(session), &all, Publication::register).await?;
    let reading = |caller| QueryWorker { caller, service: service.clone(), hosts: args.instances };
    let mut workers: Vec<QueryWorker> = args.load.callers(session).into_iter().map(reading).collect();
    for worker in workers.iter_mut().take(session.target.size()) {
        worker.visible(session).await?;
    }
    let run = closed_loop::measure(session, &args.load.length, workers).await?;
    write_all(session, "taking back", args.load.callers(session), &all, Publication::deregister).await?;
    Ok(session.finish(run))
}

struct QueryWorker {
    caller: Caller,
    service: String,
    hosts: usize,
}

impl QueryWorker {
    /// Waits until this caller's node has the instances that were registered at other nodes.
    async fn visible(&mut self, session: &Session) -> Result<()> {
        let deadline = time::Instant::now() + session.target.timeout;
        loop {
            let found = read(&mut self.caller, &self.service, false).await?;
            if found == self.hosts {
                return Ok(());
            }
            ensure!(time::Instant::now() < deadline, "{} shows {found} of {} instances", self.service, self.hosts);
            time::sleep(POLL).await;
        }
    }
}

impl Worker for QueryWorker {
    async fn step(&mut self) -> Result<(), CallError> {
        let found = read(&mut self.caller, &self.service, false).await?;
        if found == self.hosts {
            return Ok(());
        }
        Err(CallError::Wrong(format!("{} shows {found} of {} instances", self.service, self.hosts)))
    }
}

/// Returns the number of instances that a service has.
pub async fn read(caller: &mut Caller, service: &str, healthy_only: bool) -> Result<usize, CallError> {
    let body = caller.call(message::list(service, healthy_only)).await?;
    let view: View =
        serde_json::from_slice(&body).map_err(|error| CallError::Wrong(format!("a list cannot be read: {error}")))?;
    if view.name != message::grouped(service) {
        return Err(CallError::Wrong(format!("asked for {service}, got {}", view.name)));
    }
    Ok(view.hosts.len())
}
