//! `roster bench recorder`: compares the CPU time of a registration with the flight recorder and without it.
//!
//! Two temporary nodes differ only in that setting. They get the same load in turn, because the speed of a machine changes within
//! minutes. The report has the round with the median ratio.

use anyhow::{Result, ensure};

use super::{http_register, persist::TemporaryCluster, register, report::RunResult, session::BenchSession};

#[derive(clap::Args)]
#[group(id = "recorder")]
pub struct RecorderWorkload {
    #[command(flatten)]
    register: register::RegisterWorkload,
    /// Register over HTTP and not over gRPC
    #[arg(long)]
    http: bool,
    /// Number of measurements of each node
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

/// Returns one run without the recorder, and one with it.
pub async fn run(session: &BenchSession, args: &RecorderWorkload) -> Result<Vec<RunResult>> {
    ensure!(args.rounds > 0, "--rounds must be at least 1");
    let over_http = http_register::HttpRegisterWorkload::of(args.register.load.length.clone());
    let measure = async |side: &BenchSession| match args.http {
        true => http_register::run(side, &over_http).await,
        false => register::run(side, &args.register).await,
    };
    let (off, _) = session.with_node(0, TemporaryCluster::single(&["--recorder-bytes".into(), "0".into()])?).await?;
    let (on, _) = session.with_node(1, TemporaryCluster::single(&[])?).await?;
    let mut rounds = Vec::new();
    for round in 0..args.rounds {
        // Who is first changes, so that a machine that becomes slower prefers nobody.
        rounds.push(if round % 2 == 0 {
            let off = measure(&off).await?;
            (off, measure(&on).await?)
        } else {
            let on = measure(&on).await?;
            (measure(&off).await?, on)
        });
    }
    let ratio = |(off, on): &(RunResult, RunResult)| on.cpu_per_operation() / off.cpu_per_operation();
    rounds.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
    let (off, on) = rounds.swap_remove(args.rounds / 2);
    Ok(vec![off.headed("recorder off".to_owned()), on.headed("recorder on".to_owned())])
}
