//! A node in the process of the test, and clients that can send anything.
//!
//! The test programs `server` and `slow` both include this module.

#![allow(dead_code, unused_imports, reason = "each program uses only a part")]

pub mod auth;
mod certificates;
pub mod dns;
pub mod flood;
mod http;
mod issuer;
mod node;
pub mod openapi;
mod udp;
pub mod xds;
pub mod zip;

use std::{path::Path, time::Duration};

pub use certificates::Certificates;
pub use http::{HttpAnswer, HttpConnection, HttpRequest, read_head};
pub use issuer::Issuer;
pub use node::EmbeddedNode;
pub use roster_test_support::{
    DEADLINE, Node, Watch, eventually,
    grpc::{BiStream, Message, Outcome, RawClient, SETUP, Session, acknowledge, named, payload},
    until,
};
use serde_json::{Value, json};
use tempfile::TempDir;
pub use udp::{Datagram, JAVA, Subscriber, member_order};

/// The type of the endpoints of a service in xDS.
pub const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

/// Moves the clock of a test and its node forward, so that their timers fire without a wait.
///
/// The test must have a single-threaded runtime. Raft has a thread of its own, whose clock stays
/// behind, so write no persistent data afterwards.
pub async fn skip_time(span: Duration) {
    tokio::time::pause();
    tokio::time::advance(span).await;
    tokio::time::resume();
}

/// A directory for the data of a node, in memory if the system offers that. On a disk, a node
/// spends most of its start in `fsync`.
pub fn data_directory() -> TempDir {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    directory.expect("a directory for the node")
}

pub fn parsed(body: &str) -> Value {
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {body}"))
}

/// Encodes parameters for a form or a query.
pub fn encoded(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

pub fn instance(port: u16) -> Value {
    json!({"ip": "10.7.7.7", "port": port})
}

/// The program that Cargo built for these tests.
pub fn roster() -> std::process::Command {
    roster_test_support::roster_command(env!("CARGO_BIN_EXE_roster"))
}

/// Runs a command against `node`, in `dir`. Returns its output, as an error if it has failed.
pub async fn run_cli(node: &Node, dir: &Path, words: &str) -> Result<String, String> {
    let output = tokio::process::Command::from(roster())
        .args(words.split(' '))
        .args(["--server", &node.address])
        .current_dir(dir)
        .output()
        .await
        .expect("it starts");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}
