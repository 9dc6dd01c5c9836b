//! What a cluster of three nodes costs: CPU time per persistent write, memory and disk.

use std::{fs, path::Path, thread, time::Duration};

use anyhow::{Context, Result, ensure};
use roster::chaos::{ProcessStats, free_ports};

use crate::{Options, floor::servers::Server, run_bench};

/// The figures of one build.
pub type Measurement = fn(&Path, &Options) -> Result<Vec<f64>>;

/// The name, the unit, and the target for the ratio.
pub type Figure = (&'static str, &'static str, Option<f64>);

/// Each measurement with its figures.
pub const MEASUREMENTS: [(Measurement, &[Figure]); 3] = [
    (writes, &[("persistent write, 64 clients", "CPU µs of all nodes", Some(0.5))]),
    (
        replicas,
        &[("memory: 200,000 replicas", "bytes per instance", None), ("memory: 2 min after they left", "× idle", None)],
    ),
    (restart, &[("restart: 96,000 persistent", "MiB of memory", Some(0.5)), ("restart: disk", "MB", Some(0.5))]),
];

const SETTLE: Duration = Duration::from_secs(5);

struct Cluster {
    nodes: Vec<Server>,
    ports: Vec<u16>,
    data: tempfile::TempDir,
}

impl Cluster {
    fn start(program: &Path) -> Result<Self> {
        let mut cluster = Self { nodes: Vec::new(), ports: free_ports(3)?, data: tempfile::tempdir()? };
        cluster.restart(program)?;
        Ok(cluster)
    }

    fn peers(&self) -> String {
        self.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
    }

    fn restart(&mut self, program: &Path) -> Result<()> {
        self.nodes.clear();
        for port in &self.ports {
            self.nodes.push(Server::member(program, *port, &self.peers(), &self.data.path().join(port.to_string()))?);
        }
        thread::sleep(SETTLE);
        Ok(())
    }

    /// The mean of the two nodes that get no clients in [`replicas`].
    fn resident_bytes(&self) -> Result<f64> {
        let bytes = |node: &Server| Ok(ProcessStats::take(node.pid())?.resident_bytes as f64 / 2.0);
        self.nodes[1..].iter().map(bytes).sum()
    }

    /// Returns the number of writes, and the CPU time of each.
    fn write(&self, options: &Options, arguments: &str) -> Result<[f64; 2]> {
        let pids: String = self.nodes.iter().map(|node| format!(" --server-pid {}", node.pid())).collect();
        let run = run_bench(options, &format!("persist {arguments} --servers {}{pids}", self.peers()), None)?;
        let figure = |name: &str| run[name].as_f64().with_context(|| format!("no {name} in {run}"));
        Ok([figure("ops")?, figure("server_cpu_us_per_op")?])
    }
}

fn writes(program: &Path, options: &Options) -> Result<Vec<f64>> {
    Ok(vec![Cluster::start(program)?.write(options, "--writers 64")?[1]])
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

fn restart(program: &Path, options: &Options) -> Result<Vec<f64>> {
    let mut cluster = Cluster::start(program)?;
    let [writes, _] = cluster.write(options, "--writers 256 --instances 96000 --services 960 --count 96000")?;
    ensure!(writes >= 96_000.0, "only {writes} instances were written");
    cluster.restart(program)?;
    Ok(vec![cluster.resident_bytes()? / 1_048_576.0, disk_bytes(cluster.data.path())? as f64 / 3e6])
}

fn disk_bytes(path: &Path) -> Result<u64> {
    if !path.is_dir() {
        // A node may have deleted the file meanwhile.
        return Ok(path.metadata().map_or(0, |file| file.len()));
    }
    fs::read_dir(path)?.map(|entry| disk_bytes(&entry?.path())).sum()
}
