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
        instance_cycle::{InstanceCycle, numbered_instance},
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
    // The instances are dealt out in turn: worker `n` has `n`, `n + step`, and so on.
    let step = args.load.connections;
    ensure!(args.services > 0, "--services must be at least 1");
    ensure!(
        args.instances >= step,
        "--instances must be at least --connections"
    );

    let names = session.services(args.services);
    let instances = (0..args.instances).map(|number| numbered_instance(&names, number, 0));
    let instances = Arc::new(Vec::from_iter(instances));
    // `--same` measures registrations that change nothing, so the instances must exist before.
    if args.same {
        args.load.register_all(session, &instances).await?;
    }

    let mut workers = Vec::new();
    for number in 0..args.load.connections {
        workers.push(HttpRegisterWorker {
            caller: HttpCaller::new(session, number),
            cycle: InstanceCycle::new(&names, number, step, args.instances),
            same: args.same,
        });
    }
    let run = closed_loop::measure(session, &args.load.length, workers).await?;

    args.load.deregister_all(session, &instances).await?;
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
