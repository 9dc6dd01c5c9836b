//! The checks after all faults are repaired, and the result for each promise.

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::Result;
use clap::ValueEnum;
use roster_harness::client::{ListedInstance, ListedService};
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    fault::{FaultKind, name},
    incident::Incident,
    journal::{InjectedFault, Promise, RunJournal},
    nodes::ChaosCluster,
    persistent::{PersistentWorkload, service},
    push_checker::CheckedSubscriber,
    workload::ExpectedLists,
};

/// Longest wait until all nodes agree: the lease of lost connections, and half as much again.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The log targets of Raft.
const RAFT_TARGETS: [&str; 2] = ["openraft", "roster_cluster::raft"];
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Whether a promise was kept.
#[derive(Serialize)]
pub(crate) struct PromiseResult {
    pub promise: Promise,
    pub kept: bool,
    /// The summary of each incident.
    pub says: Vec<String>,
}

/// Waits until all nodes and subscribers have the expected lists, and all nodes have the same Raft
/// state. Returns how long that took. After a timeout it records the differences as violations, and
/// returns None.
pub(crate) async fn converge(
    nodes: &ChaosCluster,
    watches: &[Arc<CheckedSubscriber>],
    expected: &ExpectedLists,
    journal: &RunJournal,
) -> Option<Duration> {
    let began = Instant::now();
    loop {
        let mut node_errors = compare_lists(nodes, expected).await;
        let subscriber_errors = compare_pushes(watches, expected);
        node_errors.extend(compare_raft_states(nodes).await);
        if node_errors.is_empty() && subscriber_errors.is_empty() {
            return Some(began.elapsed());
        }

        if began.elapsed() > CONVERGENCE_TIMEOUT {
            for error in node_errors {
                journal.violated(Promise::OneView, error);
            }
            for error in subscriber_errors {
                journal.violated(Promise::FinalPush, error);
            }
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Queries each expected service at each node. Returns a description of each list that differs from
/// `expected` or cannot be read.
async fn compare_lists(nodes: &ChaosCluster, expected: &ExpectedLists) -> Vec<String> {
    let mut errors = Vec::new();
    for node in &nodes.all {
        for (service, hosts) in expected {
            let target = format!("/nacos/v1/ns/instance/list?serviceName={service}");
            let who = format!("node {}", node.number + 1);
            let response = nodes.http.get(&node.main, &target).await;
            let Some(Ok(view)) = response.map(serde_json::from_value::<ListedService>) else {
                errors.push(format!("{who} does not list {service}"));
                continue;
            };

            let listed = view.sorted_hosts();
            if listed != *hosts {
                errors.push(describe_difference(&who, service, &listed, hosts));
            }
        }
    }
    errors
}

/// Returns a description of each list that a subscriber holds and that differs from `expected`. The
/// lists of a subscriber without a connection count as empty.
fn compare_pushes(watches: &[Arc<CheckedSubscriber>], expected: &ExpectedLists) -> Vec<String> {
    let mut errors = Vec::new();
    for watch in watches {
        for (service, hosts) in expected {
            let shown = watch.hosts(service).unwrap_or_default();
            if shown != *hosts {
                errors.push(describe_difference(
                    &watch.describe(),
                    service,
                    &shown,
                    hosts,
                ));
            }
        }
    }
    errors
}

/// Describes a wrong list of the node or subscriber `who`: its unexpected instances, and its
/// missing instances.
fn describe_difference(
    who: &str,
    service: &str,
    shown: &[ListedInstance],
    expected: &[ListedInstance],
) -> String {
    let only = |these: &[ListedInstance], those: &[ListedInstance]| {
        let only = these.iter().filter(|host| !those.contains(host));
        only.map(|host| format!("{}:{}@{}", host.ip, host.port, host.metadata.version))
            .collect::<Vec<_>>()
            .join(" ")
    };
    format!(
        "{who} lists {service} with the wrong instances [{}] and without [{}]",
        only(shown, expected),
        only(expected, shown)
    )
}

/// Compares the applied Raft index and the state hash of all nodes. `None` if they agree. Otherwise
/// describes the difference, or names a node that reports no state.
async fn compare_raft_states(nodes: &ChaosCluster) -> Option<String> {
    let mut seen = BTreeSet::new();
    for number in 0..nodes.all.len() {
        let cluster = nodes.cluster(number).await;
        let group = cluster.map(|cluster| cluster.raft).unwrap_or_default();
        let Some(member) = group.member else {
            let why = Value::from(group.why);
            return Some(format!("node {} is not a member: {why}", number + 1));
        };
        seen.insert((member.applied, member.hash));
    }
    (seen.len() > 1).then(|| format!("nodes hold different states: {seen:?}"))
}

/// Reads the final persistent instances and configs of the open eras at every node, and records a
/// violation for each history that is not linearizable. Also checks at the first node that, in
/// these eras, each acknowledged compare-and-set took effect exactly once, and no refused one did.
/// Returns the approximate number of operations of both checks.
pub(crate) async fn check_histories(
    callers: Arc<PersistentWorkload>,
    nodes: &ChaosCluster,
    journal: &RunJournal,
) -> Result<usize> {
    // These final reads become part of the histories, so their results are checked below.
    let first_open = callers.first_open.load(Ordering::Acquire);
    for node in &nodes.all {
        callers.read_eras(&node.main, first_open..).await?;
    }

    callers
        .check_appends(&nodes.all[0].main, first_open..)
        .await?;
    let appends = callers.appends.count();

    let (counts, broken) = tokio::task::spawn_blocking(move || callers.histories.check()).await?;
    for ((kind, era, number), _) in broken {
        let what = format!(
            "the history of {kind:?} {number} of {} in era {era} is not linearizable",
            service(era)
        );
        journal.violated(Promise::Linearizable, what);
    }
    Ok(counts.values().sum::<usize>() + appends)
}

/// Records a violation for each panic and each unexpected error in the logs of the nodes.
pub(crate) fn check_logs(nodes: &ChaosCluster, journal: &RunJournal) {
    let injected = journal.read().injected;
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
    let injected = journal.read().injected;
    for kind in asked {
        if !injected
            .iter()
            .any(|injection| injection.fault.kind == *kind && injection.evidence.is_some())
        {
            journal.violated(Promise::Covered, format!("{} did not happen", name(kind)));
        }
    }
}

/// Returns the verdict on each promise for the report. A promise is kept if none of the `incidents`
/// is about it.
pub(crate) fn verdicts(incidents: &[Incident]) -> Vec<PromiseResult> {
    let mut verdicts = Vec::new();
    for &promise in Promise::value_variants() {
        let says: Vec<String> = incidents
            .iter()
            .filter(|incident| incident.promise == promise)
            .map(Incident::summary)
            .collect();
        verdicts.push(PromiseResult {
            promise,
            kept: says.is_empty(),
            says,
        });
    }
    verdicts
}
