//! Counts the connected clients of all nodes, and rebalances them (`docs/design/load.md`).
//!
//! A node can only ask a client to reconnect. Where the client goes depends on its SDK, its list of
//! servers and any proxy. So rebalancing works in rounds, and stops when they do not help.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use roster_model::limits::OPERATION_TIMEOUT;
use roster_runtime::metrics::{MachineUsage, resident_bytes};
use roster_schema::{ClusterHealth, EncryptionReport, HealthState, NodeReport, RebalanceReport};
use roster_store::encryption::KeyId;
use roster_wire::{
    peer::MemberState,
    proto::operator::{ConnectionsAnswer, ConnectionsRequest, KeyUsage},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{Ops, scatter_gather::NodeResponses};

/// The report of a node waits so long for its key file.
const KEY_FILE_TIMEOUT: Duration = Duration::from_secs(1);
/// Rebalancing stops after so many rounds in a row that did not help.
const FUTILE_ROUNDS: u32 = 3;
/// The pause between the rounds of `roster cluster rebalance`. Java registers again within 4 s.
const ROUND: Duration = Duration::from_secs(5);
/// How long a report waits for the number of instances. The rest of it must still arrive in time.
const COUNT_TIMEOUT: Duration = Duration::from_millis(300);

/// How eagerly clients are moved.
#[derive(Clone, Copy)]
struct RebalancePolicy {
    /// How far a node may be above the average, as a fraction of the average.
    tolerance: f64,
    /// The lower bound of that tolerance, in connections.
    min_tolerance: f64,
    /// The share of its connections that the fullest node moves in one round.
    step: f64,
}

impl RebalancePolicy {
    const AUTOMATIC: Self = Self {
        tolerance: 0.1,
        min_tolerance: 1.0,
        step: 0.1,
    };
    const MANUAL: Self = Self {
        tolerance: 0.05,
        min_tolerance: 0.0,
        step: 0.25,
    };

    /// How many connections a node may keep in the next round, given the counts of all nodes.
    /// `None` if they are balanced.
    fn connections_to_keep(self, counts: &[u64]) -> Option<u64> {
        let average = average(counts);
        let limit = (average + (average * self.tolerance).max(self.min_tolerance)).ceil() as u64;
        let fullest = *counts.iter().max()?;
        if fullest <= limit {
            return None;
        }
        Some(limit.max((fullest as f64 * (1.0 - self.step)) as u64))
    }
}

fn average(counts: &[u64]) -> f64 {
    counts.iter().sum::<u64>() as f64 / counts.len() as f64
}

/// Whether the rounds so far have helped.
#[derive(Default)]
struct RebalanceProgress {
    /// The smallest sum of squared distances from the average so far.
    best: Option<f64>,
    futile_rounds: u32,
}

impl RebalanceProgress {
    /// Records the nodes' connection counts before a round, and returns whether the round is worth
    /// trying. After [`FUTILE_ROUNDS`] rounds in a row without a better balance, the answer stays
    /// false.
    fn is_promising(&mut self, counts: &[u64]) -> bool {
        let average = average(counts);
        let imbalance: f64 = counts
            .iter()
            .map(|count| (*count as f64 - average).powi(2))
            .sum();
        if self.futile_rounds < FUTILE_ROUNDS && self.best.is_none_or(|best| imbalance < best) {
            *self = Self {
                best: Some(imbalance),
                futile_rounds: 0,
            };
        } else {
            self.futile_rounds = self.futile_rounds.saturating_add(1);
        }
        self.futile_rounds < FUTILE_ROUNDS
    }
}

/// Clients are not moved now, because they might reach a node that cannot serve them.
#[derive(Debug, thiserror::Error)]
#[error("{0} does not answer, or is not healthy; try again when `roster doctor` finds no problem")]
pub struct RebalanceError(CompactString);

impl Ops {
    /// Returns this node's number of connections, its load and state, and whether it can take
    /// clients. If the request has `keep`, first asks the clients beyond that number to reconnect
    /// elsewhere.
    pub(super) async fn local_connections(
        self: &Arc<Self>,
        request: &ConnectionsRequest,
    ) -> ConnectionsAnswer {
        // A request of a rebalancing also moves the connections beyond `keep` to other nodes.
        if let Some(keep) = request.keep {
            let targets: Vec<_> = request
                .targets
                .iter()
                .filter_map(|address| address.rsplit_once(':'))
                .collect();
            self.shed_connections(usize::try_from(keep).unwrap_or(usize::MAX), &targets);
        }

        let mut instances = None;
        let mut encryption = None;
        if request.detailed {
            instances = self.listed_instances().await;
            encryption = Some(self.key_usage().await);
        }

        let MachineUsage { cpu, load, .. } = self.metrics.usage();
        let cluster = self.cluster();
        let unreachable = cluster
            .peers
            .iter()
            .filter(|peer| peer.state != MemberState::Up);
        ConnectionsAnswer {
            count: self.connections.len() as u64,
            cpu,
            load,
            can_rebalance: self.own_health() == HealthState::Healthy,
            release: Some(env!("CARGO_PKG_VERSION").to_owned()),
            instances,
            encryption,
            resident_bytes: resident_bytes(),
            applied: self.group.status().member.and_then(|member| member.applied),
            unreachable: unreachable.map(|peer| peer.address.to_string()).collect(),
        }
    }

    /// Asks the clients beyond the number `keep` to connect to the `targets`, or to any other node.
    /// Clients that might not get in again stay, because they would lose their instances.
    pub fn shed_connections(&self, keep: usize, targets: &[(&str, &str)]) {
        let expiries = BTreeMap::from_iter(self.metrics.certificate_expiries());
        let tls_expires = expiries.get("clients").copied();
        self.connections.reset_surplus(keep, targets, |connection| {
            self.authorizer.can_log_in_again(connection, tls_expires)
        });
    }

    async fn key_usage(&self) -> KeyUsage {
        let usage = self.group.key_usage();
        let old_data = usage.old_data.iter().map(|(dir, key)| {
            (
                dir.display().to_string(),
                key.map(|id| id.to_string()).unwrap_or_default(),
            )
        });
        KeyUsage {
            key: usage.primary.map(|id| id.to_string()),
            old_data: old_data.collect(),
            key_file_error: self.find_key_file_error(usage.in_use).await,
        }
    }

    /// Why this node could not start again with its key file. The file is read anew each time, because
    /// an operator asks right after replacing it.
    async fn find_key_file_error(&self, key_in_use: Option<KeyId>) -> Option<String> {
        let key = key_in_use?;
        let check = self.key_file_check.get()?.clone();

        let checking = self.key_file_reads.run(move || check(key));
        match timeout(KEY_FILE_TIMEOUT, checking).await {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(_) => Some("its key file cannot be read in time".to_owned()),
        }
    }

    /// The number of instances in all lists. Unlike the size of the registry, it counts an instance
    /// once while both its old and its new connection publish it. `None` while the node loads, or
    /// still builds its search index.
    async fn listed_instances(self: &Arc<Self>) -> Option<u64> {
        let node = self.authorizer.node();
        let totals = self.with_index(&node, false, |search, _| search.totals(&|_| true));
        Some(
            timeout(COUNT_TIMEOUT, totals)
                .await
                .ok()?
                .ok()?
                .instance_count as u64,
        )
    }

    /// What each node says about itself, sorted by address. Nodes that are down or do not respond
    /// are left out.
    pub async fn node_reports(self: &Arc<Self>) -> Vec<NodeReport> {
        let request = ConnectionsRequest {
            detailed: true,
            ..ConnectionsRequest::default()
        };
        let answers = self.ask_nodes(request).await;
        answers
            .into_iter()
            .map(|(address, answer)| decode_report(address, answer))
            .collect()
    }

    /// Asks all nodes, including this one, for their number of client connections and their load.
    /// The responses are sorted by address. Nodes that are down or do not respond are left out.
    pub async fn connection_counts(self: &Arc<Self>) -> NodeResponses<ConnectionsAnswer> {
        self.ask_nodes(ConnectionsRequest::default()).await
    }

    /// Asks all nodes, including this one, for their connections, and has them move surplus clients
    /// if the request has `keep`. Returns the responses that arrive, sorted by address.
    fn ask_nodes(
        self: &Arc<Self>,
        request: ConnectionsRequest,
    ) -> BoxFuture<'_, NodeResponses<ConnectionsAnswer>> {
        Box::pin(async move {
            let own = (
                self.cluster().address.clone(),
                self.local_connections(&request).await,
            );
            let mut nodes = self.other_nodes().gather(request).await;
            nodes.push(own);
            nodes.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            nodes
        })
    }

    /// The number of connections of each node that is not down. Fails if one of these nodes is
    /// silent or not healthy, because a moved client might end up there.
    async fn movable_counts(
        self: &Arc<Self>,
    ) -> Result<BTreeMap<CompactString, u64>, RebalanceError> {
        let nodes = self.connection_counts().await;
        let silent = self.other_nodes().missing_from(&nodes);
        if let Some(node) = silent.into_iter().next() {
            return Err(RebalanceError(node));
        }

        let mut counts = BTreeMap::new();
        for (node, answer) in nodes {
            if !answer.can_rebalance {
                return Err(RebalanceError(node));
            }
            counts.insert(node, answer.count);
        }
        Ok(counts)
    }

    /// Runs one round of rebalancing: nodes with too many connections ask clients to reconnect
    /// elsewhere. Returns false without doing so if the nodes are balanced or the last rounds did
    /// not help.
    async fn move_surplus(
        self: &Arc<Self>,
        nodes: &BTreeMap<CompactString, u64>,
        policy: RebalancePolicy,
        progress: &mut RebalanceProgress,
    ) -> bool {
        let counts: Vec<u64> = nodes.values().copied().collect();
        let Some(keep) = policy.connections_to_keep(&counts) else {
            *progress = RebalanceProgress::default();
            return false;
        };

        if !progress.is_promising(&counts) {
            // Log only when rebalancing stops, not in each later round.
            if progress.futile_rounds == FUTILE_ROUNDS {
                tracing::info!(
                    connections = ?nodes,
                    "stopped rebalancing: the clients do not move to other nodes"
                );
            }
            return false;
        }

        let targets = choose_targets(nodes, average(&counts));
        tracing::info!(
            connections = ?nodes,
            keep,
            "rebalancing: asking clients to connect to other nodes"
        );
        self.ask_nodes(ConnectionsRequest {
            keep: Some(keep),
            targets,
            detailed: false,
        })
        .await;
        true
    }

    /// Rebalances in a single round, for the loader API of Nacos. Each node that is more than
    /// `factor` (a fraction of the average) above the average number of connections asks all its
    /// surplus clients at once to connect to another node. Does not wait until the clients have
    /// moved. Fails if a node that is not down is silent or not healthy.
    pub async fn balance_connections(self: &Arc<Self>, factor: f64) -> Result<(), RebalanceError> {
        let policy = RebalancePolicy {
            tolerance: factor,
            min_tolerance: 0.0,
            step: 1.0,
        };
        self.move_surplus(
            &self.movable_counts().await?,
            policy,
            &mut RebalanceProgress::default(),
        )
        .await;
        Ok(())
    }

    /// Moves clients until the nodes are balanced, or until that stops helping. It takes less than
    /// [`OPERATION_TIMEOUT`]. Fails if a node that is not down is silent or not healthy, even after
    /// some clients have moved.
    pub async fn rebalance(self: &Arc<Self>) -> Result<RebalanceReport, RebalanceError> {
        let before = self.movable_counts().await?;

        let began = Instant::now();
        let mut after = before.clone();
        let mut progress = RebalanceProgress::default();
        // Begin a round only if there is time for it and as much to spare, so that the report
        // arrives before the operation times out.
        while began.elapsed() + 2 * ROUND < OPERATION_TIMEOUT {
            let is_moving = self
                .move_surplus(&after, RebalancePolicy::MANUAL, &mut progress)
                .await;
            if !is_moving {
                break;
            }
            sleep(ROUND).await;
            after = self.movable_counts().await?;
        }

        let counts: Vec<u64> = after.values().copied().collect();
        let balanced = RebalancePolicy::MANUAL
            .connections_to_keep(&counts)
            .is_none();
        Ok(RebalanceReport {
            balanced,
            connections_before: before,
            connections_after: after,
        })
    }

    /// Runs a small round of rebalancing after each `interval` in which the members did not change.
    /// Only the node with the lowest address does so, and only while all voters are healthy. Never
    /// completes.
    pub async fn rebalance_regularly(self: Arc<Self>, interval: Duration) {
        let mut progress = RebalanceProgress::default();
        loop {
            let cluster = self.cluster();
            sleep(interval).await;
            if !Arc::ptr_eq(&cluster, &self.cluster()) {
                progress = RebalanceProgress::default();
            } else if coordinates(&cluster.address, &self.health())
                && let Ok(nodes) = self.movable_counts().await
            {
                self.move_surplus(&nodes, RebalancePolicy::AUTOMATIC, &mut progress)
                    .await;
            }
        }
    }
}

/// Converts the detailed answer of the node at `address` into its report.
fn decode_report(address: CompactString, answer: ConnectionsAnswer) -> NodeReport {
    NodeReport {
        address,
        connections: answer.count,
        host_cpu_ratio: answer.cpu,
        host_load1: answer.load,
        release: answer.release,
        instance_count: answer.instances,
        resident_bytes: answer.resident_bytes,
        applied_index: answer.applied,
        unreachable: answer.unreachable,
        encryption: answer.encryption.map(decode_key_usage),
    }
}

/// Converts the keys that a node uses. In the message, an empty id stands for unencrypted data.
fn decode_key_usage(usage: KeyUsage) -> EncryptionReport {
    let mut old_data = BTreeMap::new();
    for (dir, id) in usage.old_data {
        let key = if id.is_empty() { None } else { Some(id) };
        old_data.insert(dir, key);
    }
    EncryptionReport {
        key: usage.key,
        old_data,
        key_file_error: usage.key_file_error,
    }
}

/// The nodes to which clients are sent: those with fewer connections than the average.
fn choose_targets(nodes: &BTreeMap<CompactString, u64>, average: f64) -> Vec<String> {
    // SDKs look up a target in their list by its host alone, so that works only if each node has
    // its own host. Without a target they take the next server.
    let mut hosts = BTreeSet::new();
    for node in nodes.keys() {
        if let Some((host, _port)) = node.rsplit_once(':') {
            hosts.insert(host);
        }
    }
    if hosts.len() != nodes.len() {
        return Vec::new();
    }

    nodes
        .iter()
        .filter(|(_, count)| (**count as f64) < average)
        .map(|(node, _)| node.to_string())
        .collect()
}

/// Whether the node at `own` runs the automatic rounds: it has the lowest address, and all members
/// are healthy. Non-voters that are down do not count, because a large cluster may be without some
/// of them for long. A node whose health is unknown says in each round whether it takes clients.
fn coordinates(own: &str, health: &ClusterHealth) -> bool {
    health.nodes.iter().all(|node| match node.state {
        HealthState::Healthy | HealthState::Unknown => own <= node.address.as_str(),
        HealthState::Down => !health.is_voter(&node.address),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use roster_schema::NodeHealth;

    use super::*;

    /// Rebalances clients that go from each node to its `next` one. Returns the counts in the end,
    /// and the number of rounds.
    fn rebalanced(
        mut counts: [u64; 3],
        policy: RebalancePolicy,
        next: [usize; 3],
    ) -> ([u64; 3], u32) {
        let (mut progress, mut rounds) = (RebalanceProgress::default(), 0);
        while let Some(keep) = policy
            .connections_to_keep(&counts)
            .filter(|_| progress.is_promising(&counts))
        {
            for (node, moved) in counts
                .map(|count| count.saturating_sub(keep))
                .into_iter()
                .enumerate()
            {
                counts[node] -= moved;
                counts[next[node]] += moved;
            }
            rounds += 1;
        }
        (counts, rounds)
    }

    #[test]
    fn clients_that_take_the_next_server_end_up_balanced() {
        for policy in [RebalancePolicy::AUTOMATIC, RebalancePolicy::MANUAL] {
            for counts in [[0, 13, 1], [9_000, 0, 0], [500, 500, 0]] {
                let (after, _) = rebalanced(counts, policy, [1, 2, 0]);
                assert_eq!(
                    policy.connections_to_keep(&after),
                    None,
                    "{counts:?} became {after:?}"
                );
            }
        }
    }

    #[test]
    fn clients_that_know_one_address_are_soon_left_alone() {
        assert_eq!(
            rebalanced([0, 13, 1], RebalancePolicy::AUTOMATIC, [0, 1, 2]),
            ([0, 13, 1], FUTILE_ROUNDS)
        );
    }

    #[test]
    fn an_automatic_round_is_small_and_tolerates_small_differences() {
        assert_eq!(
            RebalancePolicy::AUTOMATIC.connections_to_keep(&[9_000, 0, 0]),
            Some(8_100)
        );
        assert_eq!(
            RebalancePolicy::AUTOMATIC.connections_to_keep(&[2, 0, 0]),
            None
        );
        assert_eq!(
            RebalancePolicy::AUTOMATIC.connections_to_keep(&[1_050, 1_000, 950]),
            None
        );
    }

    #[test]
    fn a_non_voter_that_is_down_does_not_stop_automatic_rebalancing() {
        let with = |address: &str, state| {
            let nodes =
                [("n2:1", HealthState::Healthy), (address, state)].map(|(address, state)| {
                    NodeHealth {
                        address: address.into(),
                        state,
                        ..NodeHealth::default()
                    }
                });
            let health = ClusterHealth {
                nodes: nodes.into(),
                voter_sets: vec![vec!["n2:1".into(), "n3:1".into()]],
                ..ClusterHealth::default()
            };
            coordinates("n2:1", &health)
        };
        assert!(with("n3:1", HealthState::Healthy));
        assert!(with("n1:1", HealthState::Down));
        assert!(!with("n1:1", HealthState::Healthy));
        assert!(!with("n4:1", HealthState::Suspect));
        assert!(!with("n3:1", HealthState::Down));
        assert!(!with("n3:1", HealthState::StoreFailed));
    }
}
