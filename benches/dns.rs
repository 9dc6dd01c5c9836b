//! Compares the answers per CPU second of Roster's DNS server with those of CoreDNS or unbound.
//!
//! All servers have one service with the same 20 instances. One load generator measures them in turn, several times, and checks
//! each answer. Only the CPU time of the servers counts.
//!
//! `cargo bench --features load --bench dns -- --coredns PATH --unbound PATH`. Without these flags it takes the programs from
//! `PATH`, as far as they are there. `micromamba create -p DIR -c conda-forge coredns` installs CoreDNS.

#![expect(clippy::disallowed_methods, reason = "it measures real processes")]

use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use domain::base::{Message, MessageBuilder, Name, Rtype, iana::Rcode};
use roster::chaos::{ChildProcess, ProcessStats, free_ports};
use tempfile::TempDir;

const NAME: &str = "orders.service.nacos";
const INSTANCES: u16 = 20;
/// Questions without an answer on each socket.
const IN_FLIGHT: usize = 32;
/// How long to wait for an answer or a start.
const DEADLINE: Duration = Duration::from_secs(10);
const ROSTER: &str = "Roster";
const COREDNS: &str = "CoreDNS";
/// Roster shall give this many times as many answers as CoreDNS.
const TARGET: f64 = 1.5;

#[derive(Parser)]
struct Options {
    /// Rounds for each server and type
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Sockets that ask at the same time, each in its own thread
    #[arg(long, default_value_t = 2)]
    sockets: usize,
    /// The `roster` binary
    #[arg(long, default_value = env!("CARGO_BIN_EXE_roster"))]
    roster: PathBuf,
    /// The `coredns` binary
    #[arg(long, default_value = "coredns")]
    coredns: PathBuf,
    /// The `unbound` binary
    #[arg(long, default_value = "unbound")]
    unbound: PathBuf,
    /// Cargo passes this flag
    #[arg(long, hide = true)]
    bench: bool,
}

/// A DNS server in its own process. It is killed when dropped.
struct Server {
    name: &'static str,
    child: ChildProcess,
    address: SocketAddr,
    _files: TempDir,
}

impl Server {
    /// Starts a server and waits until it answers. `None` if the program is not there.
    fn start(name: &'static str, mut command: Command, port: u16, files: TempDir) -> Result<Option<Self>> {
        let started = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let child = match started {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            other => ChildProcess(other.with_context(|| format!("starting {name}"))?),
        };
        Ok(Some(Self { name, child, address: SocketAddr::from(([127, 0, 0, 1], port)), _files: files }))
    }

    /// Waits until all instances are answered.
    fn wait(&mut self) -> Result<()> {
        let end = Instant::now() + DEADLINE;
        while let Err(error) = ask(self.address, Rtype::SRV, 1).and_then(|_| ask(self.address, Rtype::A, 1)) {
            ensure!(Instant::now() < end, "{} is not ready: {error:#}", self.name);
            if let Some(status) = self.child.0.try_wait()? {
                bail!("{} ended: {status}", self.name);
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Answers per CPU second.
    fn measure(&self, rtype: Rtype, sockets: usize, seconds: u64) -> Result<f64> {
        let before = ProcessStats::take(self.child.0.id())?;
        let end = Instant::now() + Duration::from_secs(seconds);
        let load = || load(self.address, rtype, end);
        let answers: Result<u64> = thread::scope(|scope| {
            let threads: Vec<_> = (0..sockets).map(|_| scope.spawn(load)).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
        });
        Ok(answers? as f64 / ProcessStats::take(self.child.0.id())?.cpu_since(&before).as_secs_f64())
    }
}

fn question(rtype: Rtype) -> Vec<u8> {
    let mut message = MessageBuilder::new_vec().question();
    message.push((Name::vec_from_str(NAME).expect("a name"), rtype)).expect("short");
    let mut message = message.additional();
    let size = message.opt(|opt| {
        opt.set_udp_payload_size(1_232);
        Ok(())
    });
    size.expect("short");
    message.finish()
}

/// A socket that has sent some questions.
fn ask(to: SocketAddr, rtype: Rtype, questions: usize) -> Result<UdpSocket> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(to)?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    for _ in 0..questions {
        socket.send(&question(rtype))?;
    }
    if questions == 1 {
        read(&socket, &mut [0; 4_096])?;
    }
    Ok(socket)
}

/// Reads an answer, and checks that it has all instances.
fn read(socket: &UdpSocket, space: &mut [u8]) -> Result<()> {
    let length = socket.recv(space).context("no answer")?;
    let message = Message::from_slice(&space[..length]).map_err(|_| anyhow::anyhow!("no message"))?;
    let (rcode, count) = (message.header().rcode(), message.header_counts().ancount());
    ensure!(rcode == Rcode::NOERROR && count == INSTANCES, "{rcode} with {count} records");
    Ok(())
}

/// Asks until `end`, with a fixed number of questions on their way. Returns the number of answers.
fn load(to: SocketAddr, rtype: Rtype, end: Instant) -> Result<u64> {
    let (question, mut space, mut answers) = (question(rtype), [0; 4_096], 0);
    let socket = ask(to, rtype, IN_FLIGHT)?;
    while Instant::now() < end {
        for _ in 0..IN_FLIGHT {
            read(&socket, &mut space)?;
            socket.send(&question)?;
        }
        answers += IN_FLIGHT as u64;
    }
    Ok(answers)
}

/// The records as lines of a zone file. `{n}` is in the addresses.
fn records() -> Vec<String> {
    let each = (1..=INSTANCES).flat_map(|n| {
        let target = format!("10-0-0-{n}-8080.i.nacos.");
        [
            format!("{NAME}. 1 IN SRV 0 256 8080 {target}"),
            format!("{NAME}. 1 IN A 10.0.0.{n}"),
            format!("{target} 1 IN A 10.0.0.{n}"),
        ]
    });
    each.collect()
}

fn roster(program: &Path) -> Result<Server> {
    let (files, port) = (tempfile::tempdir()?, free_ports(1)?[0]);
    let (mut command, dns) = (Command::new(program), free_ports(1)?[0]);
    command.args(["server", "--port", &port.to_string(), "--dns", &dns.to_string()]);
    command.args(["--probe-targets", "loopback"]);
    command.args(["--dns-queries-per-ip", "0", "--data"]).arg(files.path().join("data"));
    let server = Server::start(ROSTER, command, dns, files)?.context("there is no roster binary")?;
    let end = Instant::now() + DEADLINE;
    for n in 1..=INSTANCES {
        while let Err(error) = register(port, n) {
            ensure!(Instant::now() < end, "cannot register: {error:#}");
            thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(server)
}

/// Registers a persistent instance, which needs no heartbeats.
fn register(port: u16, n: u16) -> Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let target = format!("/nacos/v2/ns/instance?serviceName=orders&ip=10.0.0.{n}&port=8080&ephemeral=false");
    write!(stream, "POST {target} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    Ok(())
}

fn coredns(program: &Path) -> Result<Option<Server>> {
    let (files, port) = (tempfile::tempdir()?, free_ports(1)?[0]);
    let (zone, config) = (files.path().join("zone"), files.path().join("Corefile"));
    let apex = "nacos. 1 IN SOA nacos. hostmaster.nacos. 1 3600 3600 3600 1\nnacos. 1 IN NS ns.nacos.\n";
    fs::write(&zone, format!("{apex}{}\n", records().join("\n")))?;
    fs::write(&config, format!("nacos:{port} {{\n  bind 127.0.0.1\n  file {}\n}}\n", zone.display()))?;
    let mut command = Command::new(program);
    command.arg("-conf").arg(config);
    Server::start(COREDNS, command, port, files)
}

fn unbound(program: &Path) -> Result<Option<Server>> {
    let (files, port) = (tempfile::tempdir()?, free_ports(1)?[0]);
    let config = files.path().join("unbound.conf");
    let data: String = records().iter().map(|record| format!("  local-data: \"{record}\"\n")).collect();
    let threads = thread::available_parallelism()?;
    let text = format!(
        "server:\n  interface: 127.0.0.1\n  port: {port}\n  num-threads: {threads}\n  username: \"\"\n  chroot: \"\"\n  directory: \"\"\n  \
         do-daemonize: no\n  pidfile: \"\"\n  use-syslog: no\n  local-zone: \"nacos.\" static\n{data}\
         remote-control:\n  control-enable: no\n"
    );
    fs::write(&config, text)?;
    let mut command = Command::new(program);
    command.arg("-d").arg("-c").arg(config);
    Server::start("unbound", command, port, files)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() -> Result<()> {
    let options = Options::parse();
    let others = [coredns(&options.coredns)?, unbound(&options.unbound)?];
    let mut servers = vec![roster(&options.roster)?];
    servers.extend(others.into_iter().flatten());
    ensure!(servers.len() > 1, "there is neither coredns nor unbound; see --help");
    for server in &mut servers {
        server.wait()?;
    }
    println!("{INSTANCES} instances, answers per CPU second of the server, median of {} rounds", options.rounds);
    for rtype in [Rtype::SRV, Rtype::A] {
        let mut rounds = vec![Vec::new(); servers.len()];
        for _ in 0..options.rounds {
            for (server, results) in servers.iter().zip(&mut rounds) {
                results.push(server.measure(rtype, options.sockets, options.seconds)?);
            }
        }
        let medians: Vec<f64> = rounds.into_iter().map(median).collect();
        for (server, value) in servers.iter().zip(&medians) {
            let ratio = medians[0] / value;
            let verdict = match server.name {
                ROSTER => String::new(),
                COREDNS if ratio < TARGET => format!("  Roster gives {ratio:.2} times as many, below the target"),
                _ => format!("  Roster gives {ratio:.2} times as many"),
            };
            println!("{:<4} {:<8} {value:>9.0}{verdict}", rtype.to_string(), server.name);
        }
    }
    Ok(())
}
