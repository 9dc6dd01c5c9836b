//! What a cluster of three nodes costs: CPU time per persistent write, and memory.

use std::{path::Path, thread, time::Duration};

use anyhow::{Context, Result};
use roster::chaos::{ProcessStats, free_ports};

use crate::{Options, floor::servers::Server, run_bench};

/// The figures of one build.
pub type Measurement = fn(&Path, &Options) -> Result<Vec<f64>>;

/// The name, the unit, and the target for the ratio.
pub type Figure = (&'static str, &'static str, Option<f64>);

/// Each measurement with its figures.
pub const MEASUREMENTS: [(Measurement, &[Figure]); 2] = [
    (writes, &[("persistent write, 64 clients", "CPU µs of all nodes", Some(0.5))]),
    (
        replicas,
        &[("memory: 200,000 replicas", "bytes per instance", None), ("memory: 2 min after they left", "× idle", None)],
    ),
];

const SETTLE: Duration = Duration::from_secs(5);

struct Cluster {
    nodes: Vec<Server>,
    peers: String,
    _data: tempfile::TempDir,
}

impl Cluster {
    fn start(program: &Path) -> Result<Self> {
        let (ports, data) = (free_ports(3)?, tempfile::tempdir()?);
        let peers = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
        let start = |port: u16| Server::member(program, port, &peers, &data.path().join(port.to_string()));
        let nodes = ports.into_iter().map(start).collect::<Result<_>>()?;
        thread::sleep(SETTLE);
        Ok(Self { nodes, peers, _data: data })
    }

    /// The mean of the two nodes that get no clients in [`replicas`].
    fn resident_bytes(&self) -> Result<f64> {
        let bytes = |node: &Server| Ok(ProcessStats::take(node.pid())?.resident_bytes as f64 / 2.0);
        self.nodes[1..].iter().map(bytes).sum()
    }
}

fn writes(program: &Path, options: &Options) -> Result<Vec<f64>> {
    let cluster = Cluster::start(program)?;
    let pids: String = cluster.nodes.iter().map(|node| format!(" --server-pid {}", node.pid())).collect();
    let run = run_bench(options, &format!("persist --writers 64 --servers {}{pids}", cluster.peers), None)?;
    Ok(vec![run["server_cpu_us_per_op"].as_f64().with_context(|| format!("no CPU time in {run}"))?])
}

fn replicas(program: &Path, options: &Options) -> Result<Vec<f64>> {
    let cluster = Cluster::start(program)?;
    let hold = "hold --connections 200 --instances-per-connection 1000 --services 20000 --settle 20s --duration 2s";
    let (idle, hold) = (cluster.resident_bytes()?, format!("{hold} --server {}", cluster.nodes[0].address()));
    let full = thread::scope(|scope| {
        let (holding, mut readings) = (scope.spawn(|| run_bench(options, &hold, None)), Vec::new());
        while !holding.is_finished() {
            readings.push(cluster.resident_bytes()?);
            thread::sleep(Duration::from_secs(1));
        }
        holding.join().ok().context("the load generator")??;
        // The last reading may be from after the clients left.
        readings.into_iter().nth_back(1).context("the instances were not held")
    })?;
    thread::sleep(Duration::from_secs(120));
    Ok(vec![(full - idle) / 200_000.0, cluster.resident_bytes()? / idle])
}
