//! A node in its own process.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::{Child, Stdio},
    sync::mpsc::{Receiver, sync_channel},
    time::Duration,
};

use super::roster;

/// How long anything may take. It usually takes milliseconds.
const DEADLINE: Duration = Duration::from_secs(30);

/// A node that is killed when dropped.
pub struct RunningNode {
    pub child: Child,
    pub log: Receiver<String>,
    pub address: String,
}

impl RunningNode {
    /// Starts a node on a free port and waits until it is ready. `settings` are more flags.
    pub fn start(data: &Path, settings: &[&str]) -> Self {
        let mut command = roster();
        command.args(["server", "--port", "0", "--data"]).arg(data).args(settings);
        let mut child = command.stderr(Stdio::piped()).spawn().expect("starts");
        let stderr = BufReader::new(child.stderr.take().expect("piped"));
        let (send, log) = sync_channel(1_000);
        std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| send.send(line)));
        let mut node = Self { child, log, address: String::new() };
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

impl Drop for RunningNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
