//! Writes and reads persistent instances over HTTP.

use std::time::Duration;

use serde_json::{Value, json};

use super::{DEADLINE, Node, NodeProcess, call, eventually, until};

/// The address of all persistent instances in these tests.
const IP: &str = "10.0.0.9";

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write succeeded.
    Done,
    /// The write failed, and nothing was changed.
    NotDone(String),
    /// The change may have been made.
    Unknown(String),
}

/// Registers an instance with this version, or changes it. `node` is a main address.
pub async fn put(node: &str, service: &str, port: u16, version: u64) -> WriteOutcome {
    let metadata = json!({"version": version.to_string()}).to_string();
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs([
            ("serviceName", service),
            ("ip", IP),
            ("ephemeral", "false"),
            ("metadata", &metadata),
        ])
        .append_pair("port", &port.to_string())
        .finish();
    outcome(call(node, "POST", &format!("/nacos/v2/ns/instance?{query}"), "").await)
}

/// The same for a write that must succeed.
pub async fn put_done(node: &Node, service: &str, port: u16, version: u64) {
    assert_eq!(
        put(&node.address, service, port, version).await,
        WriteOutcome::Done,
        "at {}",
        node.address
    );
}

/// Deregisters an instance.
pub async fn delete(node: &str, service: &str, port: u16) -> WriteOutcome {
    let target =
        format!("/nacos/v2/ns/instance?serviceName={service}&ip={IP}&port={port}&ephemeral=false");
    outcome(call(node, "DELETE", &target, "").await)
}

fn outcome(answer: reqwest::Result<(u16, String)>) -> WriteOutcome {
    match answer {
        Ok((200, _)) => WriteOutcome::Done,
        Ok((503, body)) => WriteOutcome::NotDone(body),
        Ok((504, body)) => WriteOutcome::Unknown(body),
        Ok((status, body)) => panic!("{status}: {body}"),
        Err(error) if roster_net::is_refused(&error) => WriteOutcome::NotDone(error.to_string()),
        Err(error) => WriteOutcome::Unknown(error.to_string()),
    }
}

/// The version of an instance by a strong read. `None` if there is no such instance. Fails if the
/// strong read fails.
pub async fn read(node: &str, service: &str, port: u16) -> Result<Option<u64>, String> {
    let target = format!("/nacos/v2/ns/instance/list?serviceName={service}&consistency=strong");
    let (status, body) = call(node, "GET", &target, "")
        .await
        .map_err(|error| error.to_string())?;
    if status != 200 {
        return Err(format!("{status}: {body}"));
    }
    let answer: Value = serde_json::from_str(&body).expect("JSON");
    let hosts = answer["data"]["hosts"].as_array().expect("hosts");
    let host = hosts.iter().find(|host| host["port"] == port);
    Ok(host.map(|host| {
        host["metadata"]["version"]
            .as_str()
            .expect("a version")
            .parse()
            .expect("a number")
    }))
}

/// The state of the Raft group, as a node sees it.
pub async fn group(node: &Node) -> Option<Value> {
    Some(node.cluster().await?["raft"].clone())
}

/// The number of voters, as a node sees it.
pub async fn voters(node: &Node) -> Option<usize> {
    Some(
        group(node).await?["members"]
            .as_array()?
            .iter()
            .filter(|voter| voter["suffrage"] == "voter")
            .count(),
    )
}

/// Waits for a leader, and returns its index in `nodes`.
pub async fn leader(nodes: &[NodeProcess]) -> usize {
    until("there is a leader", DEADLINE, async || {
        for (index, node) in nodes.iter().enumerate() {
            if group(node)
                .await
                .is_some_and(|raft| raft["role"] == "leader")
            {
                return Some(index);
            }
        }
        None
    })
    .await
}

/// Waits until all these nodes have applied the same log entries, and checks that they have the
/// same state.
pub async fn same_state(nodes: &[&NodeProcess], within: Duration) {
    until(
        "all nodes have applied the same entries",
        within,
        async || {
            let mut seen = Vec::new();
            for node in nodes {
                let raft = group(node).await?;
                seen.push((
                    raft["appliedIndex"].as_u64()?,
                    raft["stateHash"].as_str()?.to_owned(),
                ));
            }
            let same_index = seen.iter().all(|(applied, _)| *applied == seen[0].0);
            if same_index {
                assert!(
                    seen.iter().all(|(_, hash)| *hash == seen[0].1),
                    "nodes differ after the same entry: {seen:?}"
                );
            }
            same_index.then_some(())
        },
    )
    .await;
}

/// Waits until all these nodes see `count` voters.
pub async fn wait_for_voters(nodes: &[&NodeProcess], count: usize) {
    for node in nodes {
        let what = format!("{} sees {count} voters", node.address);
        eventually(&what, async || voters(node).await == Some(count)).await;
    }
}
