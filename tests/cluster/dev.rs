//! `roster dev` with real processes. One of them is killed, and none keeps running after the test.

#![expect(
    clippy::disallowed_methods,
    reason = "the test waits for real processes"
)]

use std::{
    net::{TcpListener, TcpStream},
    path::Path,
    process::Stdio,
    sync::mpsc::{Receiver, sync_channel},
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use roster_process::{ChildProcess, free_ports, is_free_port};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{roster, run_command, send_lines};

const DEADLINE: Duration = Duration::from_secs(60);

/// A cluster of three processes. It is killed when dropped.
struct Dev {
    child: ChildProcess,
    lines: Receiver<String>,
    port: u16,
    /// Only one test at a time, because two would find the same free ports.
    _one_at_a_time: MutexGuard<'static, ()>,
}

static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The first main port of three nodes, ten ports apart, whose ports are all free.
fn first_port() -> u16 {
    let all_free = |first: &u16| {
        [0, 10, 20].iter().all(|node| {
            [0, 1_000, 1_001]
                .iter()
                .all(|above| is_free_port(first + node + above))
        })
    };
    // Eight ports span those of the three nodes, so no other test gets one in between.
    (0..100)
        .map(|_| free_ports(8).expect("free ports")[0])
        .find(all_free)
        .expect("free ports")
}

impl Dev {
    fn start(data: &Path) -> Self {
        let one_at_a_time = ONE_AT_A_TIME.lock();
        let port = first_port();
        let mut command = roster();
        command
            .args(["dev", "--nodes", "3", "--port", &port.to_string(), "--data"])
            .arg(data);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("starts");
        let (send, lines) = sync_channel(10_000);
        send_lines(child.stdout.take().expect("piped"), send.clone());
        send_lines(child.stderr.take().expect("piped"), send);
        Self {
            child: ChildProcess(child),
            lines,
            port,
            _one_at_a_time: one_at_a_time,
        }
    }

    fn line(&self, containing: &str) -> String {
        let mut seen = String::new();
        loop {
            let Ok(line) = self.lines.recv_timeout(DEADLINE) else {
                panic!("no line with `{containing}` in:\n{seen}")
            };
            if line.contains(containing) {
                return line;
            }
            seen.push_str(&line);
            seen.push('\n');
        }
    }

    /// Waits for the table of nodes, and returns their process ids.
    fn pids(&self) -> Vec<i32> {
        let rows =
            (0..3).map(|node| self.line(&format!("127.0.0.1:{}  ready", self.port + 10 * node)));
        rows.map(|row| {
            row.split_whitespace()
                .nth(3)
                .and_then(|pid| pid.parse().ok())
                .expect("a process id")
        })
        .collect()
    }

    fn is_served(&self, node: u16) -> bool {
        TcpStream::connect(("127.0.0.1", self.port + 10 * node)).is_ok()
    }

    /// Waits until no node listens any more.
    fn wait_until_stopped(&self) {
        let until = Instant::now() + DEADLINE;
        while (0..3).any(|node| self.is_served(node)) {
            assert!(Instant::now() < until, "a node is still running");
            std::thread::yield_now();
        }
    }
}

#[test]
fn the_others_keep_running_after_a_kill_and_stop_on_a_signal() {
    let data = tempfile::tempdir().expect("a directory");
    let mut dev = Dev::start(data.path());
    let pids = dev.pids();
    let told = dev.line("clients connect to");
    let addresses: Vec<String> = (0..3)
        .map(|node| format!("127.0.0.1:{}", dev.port + 10 * node))
        .collect();
    assert!(told.contains(&addresses.join(",")), "{told}");
    assert!(data.path().join("node3").is_dir());
    kill_process(Pid::from_raw(pids[1]).expect("not 0"), Signal::KILL).expect("a process");
    let ended = dev.line("node 2 ended");
    assert!(ended.contains("signal: 9"), "{ended}");
    assert!(dev.is_served(0) && !dev.is_served(1) && dev.is_served(2));
    dev.child.signal(Signal::TERM).expect("a process");
    assert_eq!(dev.child.0.wait().expect("ends").code(), Some(0));
    let log = std::fs::read_to_string(data.path().join("node1.log")).expect("a log");
    assert!(log.contains("stopping: closing"), "{log}");
    dev.wait_until_stopped();
}

#[test]
fn all_nodes_stop_when_the_command_is_killed() {
    let data = tempfile::tempdir().expect("a directory");
    let dev = Dev::start(data.path());
    dev.pids();
    dev.child.signal(Signal::KILL).expect("a process");
    dev.wait_until_stopped();
}

#[test]
fn a_taken_port_is_reported_before_a_node_starts() {
    let data = tempfile::tempdir().expect("a directory");
    let _one_at_a_time = ONE_AT_A_TIME.lock();
    let port = first_port();
    let _taken = TcpListener::bind(("127.0.0.1", port + 1_010)).expect("free");
    let mut command = roster();
    let output = command
        .args(["dev", "--port", &port.to_string(), "--data"])
        .arg(data.path().join("none"))
        .output();
    let output = output.expect("runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && text.contains(&format!("port {} cannot", port + 1_010)),
        "{text}"
    );
    assert!(!data.path().join("none").exists());
}

#[test]
fn the_command_ends_when_all_nodes_have_ended() {
    let data = tempfile::tempdir().expect("a directory");
    for name in ["node1", "node2", "node3"] {
        std::fs::write(data.path().join(name), "").expect("written");
    }
    let mut child = Dev::start(data.path());
    child.line("node 1 ended: exit status: 1");
    child.line("  roster: ");
    child.line("no node is left");
    assert_eq!(child.child.0.wait().expect("ends").code(), Some(1));
}

#[test]
fn it_is_quiet_and_restarts_nodes_on_request() {
    let data = tempfile::tempdir().expect("a directory");
    let restart = |node: &str| {
        run_command(
            roster()
                .args(["dev", "restart", node, "--data"])
                .arg(data.path()),
        )
    };
    assert!(
        restart("2")
            .expect_err("too early")
            .contains("no `roster dev` runs")
    );

    let dev = Dev::start(data.path());
    let first_line = dev.line("");
    assert!(first_line.starts_with(" NODE"), "{first_line}");
    let before = dev.pids();
    assert!(restart("4").expect_err("a slip").contains("1 to 3"));

    kill_process(Pid::from_raw(before[1]).expect("not 0"), Signal::KILL).expect("a process");
    dev.line("roster dev restart 2");
    restart("2").expect("starts a killed node");
    assert!(dev.is_served(1));
    assert_ne!(dev.pids()[1], before[1]);

    restart("3").expect("restarts a running node");
    let after = dev.pids();
    assert!(after[0] == before[0] && after[2] != before[2]);
}
