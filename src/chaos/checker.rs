//! The checks after all faults are repaired.

use std::{collections::BTreeMap, fs, time::Duration};

use futures_util::future::join_all;
use roster_harness::client::{ListedInstance, ListedService};
use serde_json::Value;
use tokio::time::Instant;

use crate::{
    fault::{FaultKind, name},
    journal::{InjectedFault, RunJournal},
    nodes::ChaosCluster,
    promise::Promise,
    target::Target,
    workload::{ChaosWorkload, DYING_PORT, ExpectedLists, PushChecker, SUBSCRIBERS_A_NODE},
};

/// Longest wait until all nodes agree: the lease of lost connections, and half as much again.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest wait, for the changes that providers have made just now.
const LAST_CHANGES: Duration = Duration::from_secs(15);
/// The log targets of Raft and its store.
const RAFT_TARGETS: [&str; 3] = ["openraft", "roster_cluster::raft", "roster_store"];
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until all nodes and subscribers have the expected lists. After the timeout, which counts
/// from the last repair, it records the differences as violations.
pub(crate) async fn converge_lists(target: &Target, load: &ChaosWorkload, repaired: Instant) {
    let journal = &load.checker.journal;
    let limit = target.timing.timeout(CONVERGENCE_TIMEOUT);
    let until = (repaired + limit).max(Instant::now() + LAST_CHANGES);
    loop {
        let expected = load.expected_lists();
        let node_errors = compare_lists(target, &expected).await;
        let subscriber_errors = compare_pushes(target, &load.checker, &expected);
        if node_errors.is_empty() && subscriber_errors.is_empty() {
            return;
        }

        if Instant::now() > until {
            for error in node_errors {
                journal.violated(Promise::OneView, error);
            }
            for error in subscriber_errors {
                journal.violated(Promise::FinalPush, error);
            }
            return;
        }
        target.pause(POLL_INTERVAL).await;
    }
}

/// Waits until all nodes have the same Raft state, and records a violation after a timeout.
pub(crate) async fn converge_raft(target: &Target, journal: &RunJournal) {
    let began = Instant::now();
    let mut goal = None;
    while let Some(difference) = compare_raft_states(target, &mut goal).await {
        if began.elapsed() > target.timing.timeout(CONVERGENCE_TIMEOUT) {
            journal.violated(Promise::OneView, difference);
            return;
        }
        target.pause(POLL_INTERVAL).await;
    }
}

/// Queries each expected service at each node. Returns a description of each list that differs from
/// `expected` or cannot be read.
async fn compare_lists(target: &Target, expected: &ExpectedLists) -> Vec<String> {
    let mut errors = Vec::new();
    for node in 0..target.nodes.len() {
        let who = format!("node {}", node + 1);
        for (service, hosts) in expected {
            let Ok(list) = target.list(node, service).await else {
                errors.push(format!("{who} does not list {service}"));
                break;
            };
            errors.extend(describe_difference(&who, service, &list, hosts));
        }
    }
    errors
}

/// Returns a description of each list that a subscriber lacks, or that differs from `expected`.
fn compare_pushes(target: &Target, checker: &PushChecker, expected: &ExpectedLists) -> Vec<String> {
    let mut errors = Vec::new();
    for (service, hosts) in expected {
        let lists = checker.held_lists(service);
        if lists.len() < SUBSCRIBERS_A_NODE * target.nodes.len() {
            errors.push("a subscriber has no connection".to_owned());
        }
        for (node, list) in lists {
            let who = format!("a subscriber at node {}", node + 1);
            errors.extend(describe_difference(&who, service, &list, hosts));
        }
    }
    errors
}

/// Describes a list of the node or subscriber `who` if it is wrong.
fn describe_difference(
    who: &str,
    service: &str,
    list: &ListedService,
    expected: &[ListedInstance],
) -> Option<String> {
    // Dying providers have deadlines of their own.
    let mut listed = list.sorted_hosts();
    listed.retain(|host| host.port != DYING_PORT);
    if listed == expected {
        return None;
    }

    Some(format!(
        "{who} lists {service} with the wrong instances [{}] and without [{}]",
        name_extra_instances(&listed, expected),
        name_extra_instances(expected, &listed)
    ))
}

/// Names the instances of `list` that `other` lacks.
fn name_extra_instances(list: &[ListedInstance], other: &[ListedInstance]) -> String {
    let mut names = Vec::new();
    for host in list.iter().filter(|host| !other.contains(host)) {
        let health = if host.healthy { "" } else { " (unhealthy)" };
        names.push(format!(
            "{}:{}@{}{health}",
            host.ip, host.port, host.metadata.version
        ));
    }
    names.join(" ")
}

/// Describes a node that is behind, or whose state hash differs from another's at the same index.
///
/// Other applications may go on writing. So the nodes need only reach `goal`, which the first call
/// sets to the highest applied index.
async fn compare_raft_states(target: &Target, goal: &mut Option<u64>) -> Option<String> {
    let statuses = join_all((0..target.nodes.len()).map(|node| target.cluster(node))).await;

    let mut hash_by_index = BTreeMap::new();
    for (node, status) in statuses.into_iter().enumerate() {
        let group = status.map(|status| status.raft).unwrap_or_default();
        let Some(member) = group.member else {
            return Some(format!(
                "node {} is not a member: {}",
                node + 1,
                Value::from(group.message)
            ));
        };
        let index = member.applied_index.unwrap_or(0);
        if *hash_by_index
            .entry(index)
            .or_insert_with(|| member.state_hash.clone())
            != member.state_hash
        {
            return Some(format!(
                "node {} has another state than the others at index {index}",
                node + 1
            ));
        }
    }

    let lowest = *hash_by_index.keys().min()?;
    let goal = *goal.get_or_insert(*hash_by_index.keys().max()?);
    (lowest < goal).then(|| format!("a node has applied only {lowest} of {goal} entries"))
}

/// Records a violation for each panic and each unexpected error in the logs of the nodes.
pub(crate) fn check_logs(nodes: &ChaosCluster, journal: &RunJournal) {
    let injected = journal.records().injected.clone();
    for node in &nodes.all {
        let name = format!("node {}", node.number + 1);
        let is_broken = |injection: &InjectedFault| {
            matches!(
                injection.fault.kind,
                FaultKind::FullDisk | FaultKind::FailingSync | FaultKind::DamagedFile
            ) && injection.target == name
        };
        let disk_broke = injected.iter().any(is_broken);
        let text = fs::read_to_string(&node.log).unwrap_or_default();
        for line in text.lines().filter(|line| is_alarming(line, disk_broke)) {
            journal.violated(Promise::Healthy, format!("{name} logged: {line}"));
        }
    }
}

/// Whether a log line is a panic or an error. If a fault broke the node's disk (`disk_broke`),
/// errors of Raft are expected and do not count.
fn is_alarming(line: &str, disk_broke: bool) -> bool {
    let said: Value = serde_json::from_str(line).unwrap_or_default();
    let from = said["target"].as_str().unwrap_or_default();
    let expected = disk_broke && RAFT_TARGETS.iter().any(|target| from.starts_with(target));
    line.contains("panicked at") || (said["level"] == "ERROR" && !expected)
}

/// Records a violation for each requested kind of fault that has no injection with evidence. So a
/// run cannot pass because its faults had no effect.
pub(crate) fn check_coverage(asked: &[FaultKind], journal: &RunJournal) {
    let injected = journal.records().injected.clone();
    for kind in asked {
        if !injected
            .iter()
            .any(|injection| injection.fault.kind == *kind && injection.evidence.is_some())
        {
            journal.violated(Promise::Covered, format!("{} did not happen", name(kind)));
        }
    }
}
