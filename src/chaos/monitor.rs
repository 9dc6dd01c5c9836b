//! Asks each node how it is: whether it is ready, whether it leads, and what its verdict is.
//!
//! In a deployed cluster, this is also how faults of the operator are noticed. In a local cluster,
//! only injected faults count, so that a node cannot exempt itself by not being ready.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use roster_model::{ProblemKind, RaftRole};
use roster_schema::{ClusterStatus, PeerState};
use tokio::time::timeout;

use crate::{
    journal::{OutageGuard, RunJournal},
    judge::{Effect, Observation, Outage, Period},
    promise::Promise,
    target::{Target, TargetKind},
};

const READINESS_INTERVAL: Duration = Duration::from_millis(200);
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// A node that does not answer within this time counts as frozen.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How many seconds the nodes need to report a cut, or to hear a node that has returned.
const PEER_DELAY: f64 = 3.5;
/// How many seconds a node must look cut off. Nodes report a cut one after the other, and the first
/// report blames both ends of the link.
const CUT_CONFIRMATION: f64 = 1.5;

/// The latest answers of one node.
#[derive(Clone, Default)]
struct NodeState {
    /// When the node became ready. `None` while it is not.
    ready_since: Option<f64>,
    /// When the node last failed a probe, or turned out to have restarted.
    last_failure: f64,
    is_out_of_raft: bool,
    /// The nodes that it does not hear.
    unreachable: Vec<usize>,
}

/// A value that a node has reported, and when it last did so.
#[derive(Clone, Copy)]
struct Reported {
    value: u64,
    at: f64,
}

pub(crate) struct Monitor {
    target: Arc<Target>,
    journal: Arc<RunJournal>,
    states: Mutex<Vec<NodeState>>,
}

impl Monitor {
    pub(crate) fn new(target: Arc<Target>, journal: Arc<RunJournal>) -> Self {
        let ready = NodeState {
            ready_since: Some(0.0),
            ..NodeState::default()
        };
        let states = Mutex::new(vec![ready; target.nodes.len()]);
        Self {
            target,
            journal,
            states,
        }
    }

    /// The number of nodes that have passed their last readiness probe.
    pub(crate) fn ready_count(&self) -> usize {
        self.states
            .lock()
            .iter()
            .filter(|state| state.ready_since.is_some())
            .count()
    }

    /// Whether a node has failed a probe or has restarted since this time.
    pub(crate) fn has_failed_since(&self, node: usize, since: f64) -> bool {
        self.states.lock()[node].last_failure >= since
    }

    /// Watches one node. Never completes.
    pub(crate) async fn watch(self: Arc<Self>, node: usize) {
        if self.target.kind == TargetKind::Foreign {
            self.watch_readiness(node).await;
        } else {
            tokio::join!(self.watch_readiness(node), self.watch_status(node));
        }
    }

    async fn watch_readiness(&self, node: usize) {
        let mut outage: Option<OutageGuard> = None;
        let mut last_probe = self.journal.seconds();
        let mut last_connected = last_probe;
        loop {
            let began = self.journal.seconds();
            let effect = self.probe(node).await;
            if effect != Some(Effect::CutOff) {
                last_connected = began;
            }

            let is_unconfirmed_cut =
                effect == Some(Effect::CutOff) && began - last_connected < CUT_CONFIRMATION;
            let has_changed = effect != outage.as_ref().map(|outage| outage.effect);
            if has_changed && !is_unconfirmed_cut && self.target.kind != TargetKind::Local {
                outage = self.notice(node, effect, last_probe);
            }
            last_probe = began;
            self.target.pause(READINESS_INTERVAL).await;
        }
    }

    /// Probes the readiness of a node, and returns what is wrong with it, if anything.
    async fn probe(&self, node: usize) -> Option<Effect> {
        let limit = self.target.timing.timeout(PROBE_TIMEOUT);
        let answer = timeout(limit, self.target.is_ready(node)).await;
        let now = self.journal.seconds();

        let mut states = self.states.lock();
        if answer == Ok(true) {
            states[node].ready_since.get_or_insert(now);
            return diagnose(&states, node, now);
        }

        states[node] = NodeState {
            last_failure: now,
            ..NodeState::default()
        };
        match answer {
            Ok(_) => Some(Effect::Down),
            Err(_) => Some(Effect::Frozen),
        }
    }

    /// Prints a change of a node that happened after `last_probe`, and begins its outage.
    fn notice(&self, node: usize, effect: Option<Effect>, last_probe: f64) -> Option<OutageGuard> {
        let name = format!("node {} ({})", node + 1, self.target.nodes[node].main);
        let Some(effect) = effect else {
            self.journal.say(format_args!("{name} is back"));
            return None;
        };
        self.journal.say(format_args!("{name} is {effect}"));

        let from = match effect {
            Effect::CutOff => last_probe - CUT_CONFIRMATION - PEER_DELAY,
            _ => last_probe,
        };
        Some(self.journal.outage_since(node, effect, from))
    }

    /// Follows the role, the verdict, the incarnation and the Raft id of a node.
    async fn watch_status(&self, node: usize) {
        let mut incarnation = None;
        let mut member_id = None;
        let mut had_quarantine = false;
        loop {
            if let Some(status) = self.target.cluster(node).await {
                let now = self.journal.seconds();
                self.record_status(node, &status, now);
                if let Some(period) =
                    detect_change(&mut incarnation, status.local_node.incarnation, now)
                {
                    self.record_restart(node, period);
                }
                if let Some(member) = &status.raft.member {
                    let has_quarantine = status
                        .raft
                        .problems
                        .iter()
                        .any(|problem| problem.kind == ProblemKind::Quarantine);
                    if let Some(period) = detect_change(&mut member_id, member.member_id, now) {
                        // A node that discards its data keeps it in quarantine.
                        let has_discarded = has_quarantine && !had_quarantine;
                        if self.target.kind == TargetKind::Local || has_discarded {
                            self.journal.observe(Observation::Rejoin { node, period });
                        } else {
                            self.record_empty_start(node, period);
                        }
                    }
                    had_quarantine = has_quarantine;
                }
            }
            self.target.pause(STATUS_INTERVAL).await;
        }
    }

    fn record_status(&self, node: usize, status: &ClusterStatus, now: f64) {
        let role = status.raft.member.as_ref().map(|member| member.role);
        let claims_health = self.target.check_status(node, status).is_ok();
        {
            let history = &mut self.journal.records().history.nodes[node];
            history.leading.report(now, role == Some(RaftRole::Leader));
            history.claims_health.report(now, claims_health);
        }

        let state = &mut self.states.lock()[node];
        state.is_out_of_raft = role.is_none();
        state.unreachable.clear();
        for peer in status
            .peers
            .iter()
            .filter(|peer| peer.state != PeerState::Up)
        {
            let index = self
                .target
                .nodes
                .iter()
                .position(|node| node.advertised == peer.address);
            state.unreachable.extend(index);
        }
    }

    /// Records a restart. If a deployed node restarted between two readiness probes, this is also
    /// the only record of its outage.
    fn record_restart(&self, node: usize, period: Period) {
        let outage = Outage {
            node,
            effect: Effect::Down,
            period,
        };
        self.journal.records().restarts.push(outage);

        if self.target.kind == TargetKind::Local || self.has_failed_since(node, period.from) {
            return;
        }
        self.states.lock()[node].last_failure = period.until;
        self.journal.records().history.outages.push(outage);
        self.journal
            .say(format_args!("node {} has restarted", node + 1));
    }

    /// Records that a deployed node has started with an empty directory. An operator may empty it
    /// on purpose, but a mere restart must not.
    fn record_empty_start(&self, node: usize, period: Period) {
        let what = format!("node {} has started without its data", node + 1);
        let was_restarted = self.journal.records().was_stopped(node, period);
        if was_restarted {
            self.journal
                .violated(Promise::Honest, format!("{what}; does it have a volume?"));
            return;
        }

        let outage = Outage {
            node,
            effect: Effect::DataLost,
            period,
        };
        self.journal.records().history.outages.push(outage);
        self.journal.say(format_args!("{what}"));
        self.journal.observe(Observation::Rejoin { node, period });
    }
}

/// Stores a reported value. If it is a new one, returns the period in which it has changed.
fn detect_change(last: &mut Option<Reported>, value: u64, now: f64) -> Option<Period> {
    let previous = last.replace(Reported { value, at: now })?;
    (previous.value != value).then_some(Period::new(previous.at, now))
}

/// What is wrong with a node that is ready. It is cut off if it has a broken link to a node that
/// has no more broken links than itself. So of a lone node and its former peers, only the lone one
/// is.
fn diagnose(states: &[NodeState], node: usize, now: f64) -> Option<Effect> {
    let peers = broken_links(states, node, now);
    if peers
        .iter()
        .any(|peer| broken_links(states, *peer, now).len() <= peers.len())
    {
        return Some(Effect::CutOff);
    }
    states[node].is_out_of_raft.then_some(Effect::NoVote)
}

/// The nodes that `node` does not hear, or that do not hear it, although both have long been ready.
fn broken_links(states: &[NodeState], node: usize, now: f64) -> Vec<usize> {
    let mut peers = Vec::new();
    for (peer, state) in states.iter().enumerate() {
        if let Some(own_since) = states[node].ready_since
            && let Some(peer_since) = state.ready_since
            && now - own_since.max(peer_since) > PEER_DELAY
            && (states[node].unreachable.contains(&peer) || state.unreachable.contains(&node))
        {
            peers.push(peer);
        }
    }
    peers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lone_node_is_cut_off_and_a_dead_peer_is_no_cut() {
        let mut states = [vec![2], vec![2], vec![0, 1]].map(|unreachable| NodeState {
            ready_since: Some(0.0),
            unreachable,
            ..NodeState::default()
        });
        let effects = [0, 1, 2].map(|node| diagnose(&states, node, 60.0));
        assert_eq!(effects, [None, None, Some(Effect::CutOff)]);

        states[1].ready_since = None;
        states[2].ready_since = None;
        assert_eq!(diagnose(&states, 0, 60.0), None);
    }
}
