//! `roster bench http-register`: registers instances over HTTP and deregisters them at the end.
//!
//! Each registration is new or has other metadata than before, unless `--same` is given.

use std::sync::Arc;

use anyhow::{Result, ensure};
use roster_harness::client::CallError;

use super::{
    closed_loop::{self, LoopWorker},
    http::{
        HttpCaller, HttpLoad,
        instance_cycle::{InstanceCycle, publication},
        message::HttpInstance,
        write_all,
    },
    report::RunResult,
    session::BenchSession,
};

#[derive(clap::Args)]
pub struct HttpRegisterWorkload {
    #[command(flatten)]
    load: HttpLoad,
    /// Number of different instances. They are registered in turn
    #[arg(long, default_value_t = 10_000)]
    instances: usize,
    /// Number of services that the instances are spread over
    #[arg(long, default_value_t = 1000)]
    services: usize,
    /// Register the same instances again without a change
    #[arg(long)]
    same: bool,
}

/// Measures registrations over HTTP in a closed loop, and then deregisters all instances.
pub async fn run(session: &BenchSession, args: &HttpRegisterWorkload) -> Result<RunResult> {
    args.load.check()?;
    let step = args.load.connections;
    ensure!(args.services > 0, "--services must be at least 1");
    ensure!(
        args.instances >= step,
        "--instances must be at least --connections"
    );
    let names = session.services(args.services);
    let published = |number: usize| publication(&names, number, 0);
    let all: Arc<Vec<HttpInstance>> = Arc::new((0..args.instances).map(published).collect());
    if args.same {
        write_all(
            session,
            "registering",
            args.load.callers(session),
            &all,
            HttpInstance::register,
        )
        .await?;
    }
    let registering = |(first, caller)| HttpRegisterWorker {
        caller,
        cycle: InstanceCycle::new(&names, first, step, args.instances),
        same: args.same,
    };
    let workers = args
        .load
        .callers(session)
        .into_iter()
        .enumerate()
        .map(registering)
        .collect();
    let run = closed_loop::measure(session, &args.load.length, workers).await?;
    write_all(
        session,
        "taking back",
        args.load.callers(session),
        &all,
        HttpInstance::deregister,
    )
    .await?;
    Ok(run)
}

struct HttpRegisterWorker {
    caller: HttpCaller,
    cycle: InstanceCycle,
    same: bool,
}

impl LoopWorker for HttpRegisterWorker {
    /// Registers the next instance of this worker's cycle. Its metadata changes with each round,
    /// unless `--same` is given.
    async fn step(&mut self) -> Result<(), CallError> {
        let ask = self.cycle.next(!self.same).register();
        self.caller.write(ask).await
    }
}
