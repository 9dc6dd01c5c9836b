//! A node in its own process.

use std::{
    io::{BufRead, BufReader, Read},
    path::Path,
    process::Stdio,
    sync::mpsc::{Receiver, SyncSender, sync_channel},
};

use roster_process::{ChildProcess, NodeLauncher};

use super::{DEADLINE, call_within, roster};
use crate::TIMERS;

/// Sends the lines of a process's output to a channel.
pub fn send_lines(from: impl Read + Send + 'static, into: SyncSender<String>) {
    let lines = BufReader::new(from).lines();
    std::thread::spawn(move || {
        lines
            .map_while(Result::ok)
            .try_for_each(|line| into.send(line))
    });
}

/// A node that is killed when dropped.
pub struct RunningNode {
    pub child: ChildProcess,
    pub log: Receiver<String>,
    pub address: String,
}

impl RunningNode {
    /// Starts a node on a free port and waits until it is ready. `settings` are more flags.
    pub fn start(data: &Path, settings: &[&str]) -> Self {
        let mut launcher = NodeLauncher::new(roster(), 0, data);
        launcher
            .command
            .envs(TIMERS.variables())
            .args(settings)
            .stderr(Stdio::piped());
        let mut child = launcher.start().expect("starts");
        let (send, log) = sync_channel(1_000);
        send_lines(child.0.stderr.take().expect("piped"), send);
        let mut node = Self {
            child,
            log,
            address: String::new(),
        };
        let ready = node.wait_for_log("is ready: ");
        let address = ready
            .split("is ready: ")
            .nth(1)
            .and_then(|rest| rest.split(' ').next());
        node.address = address.expect("an address").to_owned();
        node
    }

    /// Waits for a log line that contains this text.
    pub fn wait_for_log(&self, text: &str) -> String {
        loop {
            let line = self
                .log
                .recv_timeout(DEADLINE)
                .unwrap_or_else(|_| panic!("no log line with `{text}`"));
            if line.contains(text) {
                return line;
            }
        }
    }

    /// Sends an HTTP request without a body. Returns the status and the body of the response.
    pub fn ask(&self, method: &str, target: &str) -> (u16, String) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        runtime
            .block_on(call_within(DEADLINE, &self.address, method, target, ""))
            .expect("answered")
    }
}
