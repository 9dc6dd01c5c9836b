//! Nodes as processes, clients of several kinds, and checks of what nodes show.
//!
//! The test programs `cluster` and `slow` both include this module.

#![allow(dead_code, unused_imports, reason = "each program uses only a part")]

pub mod certificates;
mod commands;
mod configs;
pub mod evacuation;
mod freezable;
mod nodes;
mod persistent;
mod poller;
mod running_node;
mod sdk;

use std::time::Duration;

pub use commands::{doctor, first_finding, path, run_at, run_backup, run_cluster, run_command};
pub use configs::{config, has_config, publish, publish_with_retries, random_text};
pub use freezable::{FreezableClient, SUSPICION_SETTINGS, wait_for_healthy};
pub use nodes::{
    Cluster, LONG_WRITE_TIMEOUT, Launch, NodeProcess, SHORT_ELECTION_TIMEOUT,
    SHORT_SUSPECT_TIMEOUT, SHORT_WRITE_TIMEOUT,
};
pub use persistent::{
    WriteOutcome, delete, group, leader, put, put_done, read, same_state, voters, wait_for_voters,
};
pub use poller::Poller;
pub use roster_test_support::{
    DEADLINE, Node, POLL_PAUSE, Ports, Watch, call_within, eventually, grpc::FakeSdk, metric,
    shown, until,
};
pub use running_node::{RunningNode, send_lines};
pub use sdk::{
    Listener, client, connect_to_all, instance, register, register_all, subscribe, subscribe_to_all,
};
use serde_json::Value;
use tokio::{
    sync::RwLock,
    time::{Instant, sleep},
};

use crate::TIMERS;

/// Tests that measure time take the write lock. Other slow tests take the read lock.
pub static MACHINE: RwLock<()> = RwLock::const_new(());
/// How long the other nodes may take to confirm that a node is down.
pub const CONFIRMATION: Duration = Duration::from_secs(5);
/// The factor by which promised times may be exceeded, because all processes share one machine.
pub const TIMEOUT_FACTOR: u32 = 3;
/// The parameter with which an instance over HTTP needs no heartbeats, so that it outlives a slow
/// test. As in Nacos, the name `enableClientBeat` says the opposite.
pub const NO_EXPIRY: &str = "metadata=%7B%22enableClientBeat%22%3A%22true%22%7D";

/// Sends a request, and returns the status and the body. Fails if no node answers in time.
pub async fn call(
    address: &str,
    method: &str,
    target: &str,
    body: &str,
) -> reqwest::Result<(u16, String)> {
    call_within(TIMERS.request_timeout(), address, method, target, body).await
}

/// Asserts that a condition holds at each check for the time [`CONFIRMATION`].
pub async fn throughout(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + CONFIRMATION;
    while Instant::now() < end {
        assert!(holds().await, "no longer true: {what}");
        sleep(POLL_PAUSE).await;
    }
}

/// Waits until all these nodes show exactly these instances of a service.
pub async fn all_show(nodes: &[&NodeProcess], service: &str, ports: &Ports, within: Duration) {
    for node in nodes {
        let mut last = None;
        let end = Instant::now() + within;
        loop {
            let now = node.ports(service).await;
            if now.as_ref() == Some(ports) {
                break;
            }
            last = now.or(last);
            assert!(
                Instant::now() < end,
                "{} shows {last:?} of {service}, not {ports:?}",
                node.address
            );
            sleep(POLL_PAUSE).await;
        }
    }
}

/// Waits until all these nodes show the same data for a service.
pub async fn same_hosts(nodes: &[&NodeProcess], service: &str, within: Duration) {
    let end = Instant::now() + within;
    loop {
        let mut all: Vec<Option<Value>> = Vec::new();
        for node in nodes {
            all.push(node.instances(service).await);
        }
        if all.iter().all(|hosts| hosts.is_some() && *hosts == all[0]) {
            return;
        }
        assert!(Instant::now() < end, "nodes differ in {service}: {all:#?}");
        sleep(POLL_PAUSE).await;
    }
}

/// The program that Cargo built for these tests.
pub fn roster() -> std::process::Command {
    roster_test_support::roster_command(env!("CARGO_BIN_EXE_roster"))
}
