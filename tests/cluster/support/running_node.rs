//! A node in its own process.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::Stdio,
    sync::mpsc::{Receiver, SyncSender, sync_channel},
};

use roster::chaos::ChildProcess;

use super::{DEADLINE, roster};

/// Sends the lines of a process's output to a channel.
pub fn send_lines(from: impl Read + Send + 'static, into: SyncSender<String>) {
    let lines = BufReader::new(from).lines();
    std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| into.send(line)));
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
        let mut command = roster();
        command.args(["server", "--port", "0", "--data"]).arg(data).args(settings);
        let mut child = command.stderr(Stdio::piped()).spawn().expect("starts");
        let (send, log) = sync_channel(1_000);
        send_lines(child.stderr.take().expect("piped"), send);
        let mut node = Self { child: ChildProcess(child), log, address: String::new() };
        let ready = node.wait_for_log("is ready: ");
        let address = ready.split("is ready: ").nth(1).and_then(|rest| rest.split(' ').next());
        node.address = address.expect("an address").to_owned();
        node
    }

    /// Waits for a log line that contains this text.
    pub fn wait_for_log(&self, text: &str) -> String {
        loop {
            let line = self.log.recv_timeout(DEADLINE).unwrap_or_else(|_| panic!("no log line with `{text}`"));
            if line.contains(text) {
                return line;
            }
        }
    }

    /// Sends an HTTP request without a body. Returns the status and the body of the response.
    pub fn ask(&self, method: &str, target: &str) -> (String, String) {
        let mut socket = TcpStream::connect(&self.address).expect("the node accepts");
        socket.set_read_timeout(Some(DEADLINE)).expect("a socket");
        let host = &self.address;
        let request =
            format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).expect("sent");
        let mut answer = String::new();
        socket.read_to_string(&mut answer).expect("answered");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
        (head.split(' ').nth(1).expect("a status").to_owned(), body.to_owned())
    }
}
