//! `roster dev` with real processes. One of them is killed, and none keeps running after the test.

use std::{
    net::{TcpListener, TcpStream},
    path::Path,
    process::Stdio,
    sync::mpsc::{Receiver, sync_channel},
};

use roster_process::{ChildProcess, free_ports};
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    TIMERS,
    support::{DEADLINE, WriteOutcome, eventually, put, roster, run_command, send_lines},
};

/// A cluster of three processes. It is killed when dropped.
struct Dev {
    child: ChildProcess,
    lines: Receiver<String>,
    port: u16,
}

/// The first main port of three nodes, ten ports apart, whose ports are all free.
fn first_port() -> u16 {
    // Ports come in runs of eight, three apart. A whole run covers the ports of the three nodes.
    let ports = free_ports(24).expect("free ports");
    let run = ports.windows(8).find(|run| run[7] == run[0] + 21);
    run.expect("a run of free ports")[0]
}

fn restart(data: &Path, node: &str) -> Result<String, String> {
    run_command(roster().args(["dev", "restart", node, "--data"]).arg(data))
}

fn kill(pid: i32) {
    kill_process(Pid::from_raw(pid).expect("not 0"), Signal::KILL).expect("a process");
}

impl Dev {
    fn start(data: &Path) -> Self {
        let port = first_port();
        let mut command = roster();
        command
            .args(["dev", "--nodes", "3", "--port", &port.to_string(), "--data"])
            .arg(data);
        // The nodes inherit these. Several tests kill nodes, and the others must notice that.
        command
            .envs(TIMERS.variables())
            .env("ROSTER_PEER_SUSPECT_TIMEOUT", "2s");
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
        }
    }

    /// Skips lines until one contains this text.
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

    /// The main address of a node. Nodes count from 1.
    fn address(&self, number: u16) -> String {
        format!("127.0.0.1:{}", self.port + 10 * (number - 1))
    }

    /// Waits for a table in which all nodes are ready, and returns their process ids.
    fn wait_until_ready(&self) -> [i32; 3] {
        [1, 2, 3].map(|number| {
            let row = self.line(&format!("{}  ready", self.address(number)));
            let pid = row.split_whitespace().nth(3).expect("a process id");
            pid.parse().expect("a number")
        })
    }

    fn is_served(&self, number: u16) -> bool {
        TcpStream::connect(self.address(number)).is_ok()
    }

    async fn wait_until_stopped(&self) {
        eventually("no node listens", async || {
            (1..=3).all(|number| !self.is_served(number))
        })
        .await;
    }
}

#[tokio::test]
async fn ready_nodes_take_writes_and_the_suggested_command_works() {
    let data = tempfile::tempdir().expect("a directory");
    let dev = Dev::start(data.path());
    dev.wait_until_ready();

    // A write would wait for a leader, so only the status shows that there already is one.
    let addresses = [1, 2, 3].map(|number| dev.address(number));
    for (address, port) in addresses.iter().zip(1..) {
        let status = run_command(roster().args(["status", "--server", address]));
        let status = status.unwrap_or_else(|printed| printed);
        assert!(status.contains(": leader 127.0.0.1:"), "{status}");
        assert_eq!(put(address, "ledger", port, 1).await, WriteOutcome::Done);
    }

    assert!(
        dev.line("clients connect to")
            .contains(&addresses.join(","))
    );
    assert_eq!(
        dev.line("web console"),
        format!("web console: http://{}", addresses[0])
    );

    let suggestion = dev.line("try in another terminal: ");
    let (_, arguments) = suggestion.split_once(" instance ").expect("a command");
    let printed = run_command(roster().arg("instance").args(arguments.split(' ')));
    assert_eq!(
        printed.as_deref(),
        Ok("registered 127.0.0.5:8080 for orders\n")
    );
}

#[tokio::test]
async fn the_others_keep_running_after_a_kill_and_stop_on_a_signal() {
    let data = tempfile::tempdir().expect("a directory");
    let mut dev = Dev::start(data.path());
    let pids = dev.wait_until_ready();
    assert!(data.path().join("node3").is_dir());

    kill(pids[1]);
    let ended = dev.line("node 2 ended");
    assert!(ended.contains("signal: 9"), "{ended}");
    assert!(dev.is_served(1) && !dev.is_served(2) && dev.is_served(3));

    dev.child.signal(Signal::TERM).expect("a process");
    assert_eq!(dev.child.0.wait().expect("ends").code(), Some(0));
    let log = std::fs::read_to_string(data.path().join("node1.log")).expect("a log");
    assert!(log.contains("stopping: closing"), "{log}");
    dev.wait_until_stopped().await;
}

#[tokio::test]
async fn all_nodes_stop_when_the_command_is_killed() {
    let data = tempfile::tempdir().expect("a directory");
    let dev = Dev::start(data.path());
    dev.wait_until_ready();

    dev.child.signal(Signal::KILL).expect("a process");
    dev.wait_until_stopped().await;
}

#[test]
fn a_taken_port_is_reported_before_a_node_starts() {
    let data = tempfile::tempdir().expect("a directory");
    let port = first_port();
    let _taken = TcpListener::bind(("127.0.0.1", port + 1_010)).expect("free");

    let mut command = roster();
    command
        .args(["dev", "--port", &port.to_string(), "--data"])
        .arg(data.path().join("none"));
    let rejection = run_command(&mut command).expect_err("is rejected");

    assert!(
        rejection.contains(&format!("port {} cannot", port + 1_010)),
        "{rejection}"
    );
    assert!(!data.path().join("none").exists());
}

#[test]
fn the_command_ends_when_all_nodes_have_ended() {
    let data = tempfile::tempdir().expect("a directory");
    for name in ["node1", "node2", "node3"] {
        std::fs::write(data.path().join(name), "").expect("written");
    }

    let mut dev = Dev::start(data.path());
    dev.line("node 1 ended: exit status: 1");
    dev.line("  roster: ");
    dev.line("no node is left");
    assert_eq!(dev.child.0.wait().expect("ends").code(), Some(1));
}

#[test]
fn a_directory_of_nodes_at_other_addresses_gets_a_warning() {
    let data = tempfile::tempdir().expect("a directory");
    std::fs::write(data.path().join("peers"), "127.0.0.1:1").expect("written");

    Dev::start(data.path()).line("was last used by nodes at 127.0.0.1:1.");
}

#[test]
fn it_is_quiet_and_restarts_nodes_on_request() {
    let data = tempfile::tempdir().expect("a directory");
    let too_early = restart(data.path(), "2").expect_err("is rejected");
    assert!(too_early.contains("no `roster dev` runs"), "{too_early}");

    let dev = Dev::start(data.path());
    if cfg!(debug_assertions) {
        assert!(dev.line("").starts_with("this is a debug build"));
    }
    let first_line = dev.line("");
    assert!(first_line.starts_with(" NODE"), "{first_line}");
    let before = dev.wait_until_ready();
    let no_node = restart(data.path(), "4").expect_err("is rejected");
    assert!(no_node.contains("1 to 3"), "{no_node}");

    kill(before[1]);
    dev.line("roster dev restart 2");
    restart(data.path(), "2").expect("starts a killed node");
    assert!(dev.is_served(2));
    assert_ne!(dev.wait_until_ready()[1], before[1]);

    restart(data.path(), "3").expect("restarts a running node");
    let after = dev.wait_until_ready();
    assert!(after[0] == before[0] && after[2] != before[2]);
}

#[test]
fn a_node_without_a_quorum_is_not_called_ready() {
    let data = tempfile::tempdir().expect("a directory");
    let dev = Dev::start(data.path());
    for pid in dev.wait_until_ready() {
        kill(pid);
        dev.line(" ended: ");
    }

    let alone = restart(data.path(), "1").expect("starts");
    assert!(alone.contains("has no quorum"), "{alone}");
    dev.line(&format!("{}  no quorum", dev.address(1)));
    dev.line("persistent writes do not work");

    let second = restart(data.path(), "2").expect("starts");
    assert!(second.contains("is ready"), "{second}");
    dev.line(&format!("{}  ready", dev.address(1)));
}
