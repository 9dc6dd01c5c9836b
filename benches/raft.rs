//! Measures the Raft group without HTTP and without processes.
//!
//! Three nodes run in this process, each with its own store and cluster port. The benchmark gives them proposals directly
//! (`Consensus::propose`). It then writes the same commands to bare openraft with the same log (`raft/bare.rs`). Before each size
//! it measures `fdatasync` on the same disk. The benchmark never fails because of a number. `roster bench persist` measures the
//! same with real nodes.
//!
//! `cargo bench --features load --bench raft`. Options: `cargo bench --features load --bench raft -- --help`.

#![expect(clippy::disallowed_methods, reason = "it measures real time")]

mod raft {
    pub mod bare;
    pub mod member;
}

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use clap::Parser;
use comfy_table::{CellAlignment, Table, presets};
use roster::{
    bench::{DiskSpeed, Latencies, PersistLoad, latencies, record},
    cluster::raft::{Consensus, Group, RaftSettings},
    model::{Instance, PersistentOperation, Proposal, ServiceKey},
};
use tokio::task::JoinSet;

use raft::{bare::Bare, member::Members};

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    load: PersistLoad,
    /// Duration of each run, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Log entries between two snapshots
    #[arg(long, default_value_t = RaftSettings::DEFAULT.snapshot_entries)]
    snapshot_entries: u64,
    /// Cargo passes this flag
    #[arg(long, hide = true)]
    bench: bool,
}

/// The results for one number of writers, in microseconds.
struct Row {
    writers: usize,
    group: Written,
    bare: Written,
    snapshot: u64,
    disk_speed: DiskSpeed,
}

/// The results of one run.
struct Written {
    per_second: f64,
    each: Latencies,
    errors: u64,
}

/// Something that takes proposals.
trait Proposer: Clone + Send + 'static {
    /// Whether the proposal was accepted.
    fn propose_one(&self, proposal: Proposal) -> impl Future<Output = bool> + Send;
}

impl Proposer for Arc<Group> {
    async fn propose_one(&self, proposal: Proposal) -> bool {
        self.propose(proposal).await.is_ok()
    }
}

fn main() -> Result<()> {
    let options = Options::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let rows = runtime.block_on(measure(&options))?;
    println!("{}", table(&rows));
    Ok(())
}

async fn measure(options: &Options) -> Result<Vec<Row>> {
    options.load.check()?;
    let dir = tempfile::tempdir_in(options.load.dir()).context("making a directory")?;
    let members = Members::start(dir.path(), options.snapshot_entries).await?;
    let leader = members.leader().await?;
    let bare = Bare::start(&dir.path().join("bare")).await?;
    let asked: Vec<Arc<Group>> = (0..members.groups.len())
        .filter(|place| options.load.at.asks(*place == leader))
        .map(|place| members.groups[place].clone())
        .collect();
    let mut rows = Vec::new();
    for (run, writers) in options.load.writers.iter().enumerate() {
        let path = dir.path().to_owned();
        let disk_speed = tokio::task::spawn_blocking(move || DiskSpeed::measure(&path)).await??;
        let alone = write(options, std::slice::from_ref(&bare.leader), *writers, run).await?;
        let group = write(options, &asked, *writers, run).await?;
        let snapshot = asked[0].status().member.and_then(|member| member.snapshot).unwrap_or_default();
        rows.push(Row { writers: *writers, group, bare: alone, snapshot, disk_speed });
    }
    bare.stop().await;
    members.stop().await;
    Ok(rows)
}

async fn write(options: &Options, asked: &[impl Proposer], writers: usize, run: usize) -> Result<Written> {
    let deadline = Instant::now() + Duration::from_secs(options.seconds);
    let began = Instant::now();
    let mut running = JoinSet::new();
    for first in 0..writers {
        let asked = asked[first % asked.len()].clone();
        let (services, instances) = (options.load.services, options.load.instances);
        running.spawn(async move {
            let (mut each, mut errors, mut number, mut version) = (latencies(), 0, first, 0);
            while Instant::now() < deadline {
                let proposal = proposal(run, number % services, number, version);
                let began = Instant::now();
                if asked.propose_one(proposal).await {
                    record(&mut each, began.elapsed());
                } else {
                    errors += 1;
                }
                number += writers;
                if number >= instances {
                    (number, version) = (first, version + 1);
                }
            }
            (each, errors)
        });
    }
    let (each, errors): (Vec<Latencies>, Vec<u64>) = running.join_all().await.into_iter().unzip();
    let (each, errors): (Latencies, u64) = (each.into_iter().sum(), errors.into_iter().sum());
    Ok(Written { per_second: each.len() as f64 / began.elapsed().as_secs_f64(), each, errors })
}

fn proposal(run: usize, service: usize, number: usize, version: u64) -> Proposal {
    let [_, b, c, d] = (number as u32).to_be_bytes();
    let labels = [("zone", "a".to_owned()), ("version", (1_000_000 + version).to_string())];
    let instance = Instance {
        ip: format!("127.{b}.{c}.{d}").into(),
        port: 8080,
        metadata: labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
        ..Instance::default()
    };
    let service = ServiceKey::new("public", "DEFAULT_GROUP", &format!("bench-{run}-{service:05}"));
    let service = service.expect("a legal name");
    Proposal::Instance(PersistentOperation::Register { service, instance: Box::new(instance) })
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "writers",
        "writes/s",
        "p50 µs",
        "p99 µs",
        "max µs",
        "errors",
        "snapshot at",
        "fdatasync p50 µs",
        "p99 µs",
        "p50 to p50",
        "bare/s",
        "p50 µs",
        "p99 µs",
        "writes to bare",
    ]);
    for Row { writers, group, bare, snapshot, disk_speed } in rows {
        let p50 = group.each.value_at_quantile(0.5);
        table.add_row([
            writers.to_string(),
            format!("{:.0}", group.per_second),
            p50.to_string(),
            group.each.value_at_quantile(0.99).to_string(),
            group.each.max().to_string(),
            (group.errors + bare.errors).to_string(),
            snapshot.to_string(),
            format!("{:.0}", disk_speed.p50()),
            disk_speed.p99().to_string(),
            format!("{:.1}", p50 as f64 / disk_speed.p50()),
            format!("{:.0}", bare.per_second),
            bare.each.value_at_quantile(0.5).to_string(),
            bare.each.value_at_quantile(0.99).to_string(),
            format!("{:.2}", group.per_second / bare.per_second),
        ]);
    }
    for column in table.column_iter_mut() {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}
