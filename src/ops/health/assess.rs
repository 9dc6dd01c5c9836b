//! The pure function from what a node has observed to the health of the cluster.

use compact_str::CompactString;
use roster_model::{HealthReport, LeaderContact, Millis, StoreState};
use roster_schema::{ClusterHealth, ClusterVerdict, HealthState, NodeHealth};
use roster_wire::peer::{MemberState, Phase};

/// The address server names a dead node for so long. SDKs leave a node that their list has lost,
/// and keep a list for 30 s, so a restart or a short cut must not change it.
pub(super) const UNLIST_MILLIS: Millis = 30_000;

/// A silent voter may be back within this time, so a rollout that has halted stays halted.
const RETURN_MILLIS: Millis = 30_000;

/// What the observing node knows of one member, or of itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    /// The main address of the member.
    pub address: CompactString,
    /// What the observer's failure detector says.
    pub liveness: MemberState,
    /// Whether the member loads, serves or leaves.
    pub phase: Phase,
    /// For how long no message of the member has arrived. `None` while its messages arrive.
    pub silent_for: Option<Millis>,
    /// The member's current report. `None` if it is silent, or has sent none that is known here.
    pub report: Option<HealthReport>,
    /// The main addresses of the members that it does not hear. Empty if it is silent.
    pub unreachable: Vec<CompactString>,
}

impl Observation {
    /// The state of the member. The other `nodes` tell a broken link from a lost node.
    fn state(&self, nodes: &[Observation]) -> HealthState {
        // A node that loads may not have noticed yet whom it misses.
        let mut witnesses = nodes
            .iter()
            .skip(1)
            .filter(|other| other.silent_for.is_none() && other.phase == Phase::Serving);
        let is_heard = self.silent_for.is_none()
            || polled_leader(nodes) == Some(&self.address)
            || (self.phase == Phase::Serving
                && witnesses.any(|other| !other.unreachable.contains(&self.address)));

        let reported = self.reported_state();
        match self.liveness {
            MemberState::Up => reported,
            // A member that is heard, but does not hear the observer, still sends its reports.
            _ if !can_vote(reported) => reported,
            _ if is_heard => HealthState::Suspect,
            MemberState::Suspect => HealthState::Unreachable,
            MemberState::Down => HealthState::Down,
        }
    }

    /// The state of a member that is in contact with the observer. Causes outrank consequences.
    pub(super) fn reported_state(&self) -> HealthState {
        let report = match (self.phase, &self.report) {
            (Phase::Leaving, _) => return HealthState::Stopping,
            (Phase::Loading, None) => return HealthState::Starting,
            (Phase::Serving, None) => return HealthState::Unknown,
            (_, Some(report)) => report,
        };

        if report.is_untrusted {
            HealthState::Untrusted
        } else if matches!(report.store, StoreState::Failed | StoreState::FailedAtStart) {
            HealthState::StoreFailed
        } else if report.store == StoreState::Stalled {
            HealthState::StoreStalled
        } else if report.is_starved {
            HealthState::Starved
        } else if self.phase == Phase::Loading {
            HealthState::Starting
        } else if !report.has_joined {
            HealthState::Joining
        } else if !report.blocked_ports.is_empty() {
            HealthState::PortBlocked
        } else if report.is_cut_off {
            HealthState::CutOff
        } else if !report.has_leader() {
            HealthState::NoLeader
        } else if report.is_lagging || !report.is_recovered {
            HealthState::CatchingUp
        } else if report.is_read_replica {
            HealthState::ReadReplica
        } else {
            HealthState::Healthy
        }
    }

    /// Whether the member is heard, and its serving policy makes it ready for clients.
    fn is_ready(&self) -> bool {
        self.silent_for.is_none()
            && self.phase == Phase::Serving
            && self.report.as_ref().is_none_or(|report| report.is_ready)
    }
}

/// The leader from which the observer fetches entries as a read replica. A leader answers those
/// requests only while it has a quorum, even if the observer receives no heartbeat of any voter.
fn polled_leader(nodes: &[Observation]) -> Option<&CompactString> {
    let report = nodes.first()?.report.as_ref()?;
    match &report.leader {
        LeaderContact::Follows(leader) if report.is_read_replica => Some(leader),
        _ => None,
    }
}

/// Computes the state of each member and the verdict. The first of the `nodes` is the observer.
pub(super) fn assess(nodes: &[Observation], voter_sets: Vec<Vec<CompactString>>) -> ClusterHealth {
    let mut health = ClusterHealth {
        voter_sets,
        ..ClusterHealth::default()
    };
    for node in nodes {
        let state = node.state(nodes);
        health.nodes.push(NodeHealth {
            address: node.address.clone(),
            state,
            can_vote: health.is_voter(&node.address) && can_vote(state),
            has_leader: node.report.as_ref().is_some_and(HealthReport::has_leader),
            unreachable: node.unreachable.clone(),
            blocked_ports: node
                .report
                .as_ref()
                .map(|report| report.blocked_ports.clone())
                .unwrap_or_default(),
            ..NodeHealth::default()
        });
    }

    let own_report = nodes.first().and_then(|this| this.report.as_ref());
    let is_cut_off = own_report.is_some_and(|report| report.is_cut_off);
    let leader = find_leader(nodes, &health);
    let has_quorum = match &leader {
        Some(leader) if polled_leader(nodes) == Some(leader) => true,
        Some(_) => is_quorum(&health, may_support_leader),
        None => !is_cut_off && is_quorum(&health, |node| node.can_vote),
    };
    health.verdict = find_verdict(&health, has_quorum, leader.is_some());
    if !health.verdict.is_read_only() {
        let spare = spare_voters(&health, |node| node.state == HealthState::Healthy);
        health.failure_tolerance = spare.unwrap_or_default();
        health.leader = leader;
    }

    // A minority cannot tell who is dead, and would draw all clients to itself.
    let is_minority = is_cut_off || health.verdict == ClusterVerdict::NoQuorum;
    for (node, observed) in health.nodes.iter_mut().zip(nodes) {
        node.ready = observed.is_ready();
        node.listed = is_listed(node, observed) || (is_minority && node.state == HealthState::Down);
    }

    if !health.nodes.iter().any(|node| node.listed) {
        for node in &mut health.nodes {
            node.listed = true;
        }
    }
    health
}

/// Whether a voter in this state may acknowledge entries.
fn can_vote(state: HealthState) -> bool {
    !matches!(
        state,
        HealthState::Down
            | HealthState::Unreachable
            | HealthState::Untrusted
            | HealthState::StoreFailed
            | HealthState::StoreStalled
            | HealthState::Joining
    )
}

/// Whether a member counts towards the quorum of a leader that is heard. The report of a member
/// that has just joined is older than that contact.
fn may_support_leader(node: &NodeHealth) -> bool {
    can_vote(node.state) || node.state == HealthState::Joining
}

/// The first leader that a member is in contact with, and that is not known to have failed.
fn find_leader(nodes: &[Observation], health: &ClusterHealth) -> Option<CompactString> {
    for node in nodes {
        let address = match node.report.as_ref().map(|report| &report.leader) {
            Some(LeaderContact::Leads) => &node.address,
            Some(LeaderContact::Follows(leader)) => leader,
            _ => continue,
        };
        let Some(index) = nodes.iter().position(|other| other.address == *address) else {
            continue;
        };

        let denies_it = match nodes[index].report.as_ref().map(|report| &report.leader) {
            None | Some(LeaderContact::Leads) => false,
            Some(LeaderContact::LostQuorum) => true,
            // The report of a peer may be from before its election. The observer's is current.
            Some(_) => index == 0,
        };
        if !denies_it && may_support_leader(&health.nodes[index]) {
            return Some(address.clone());
        }
    }
    None
}

fn find_verdict(health: &ClusterHealth, has_quorum: bool, has_leader: bool) -> ClusterVerdict {
    let is_whole = health
        .nodes
        .iter()
        .all(|node| node.state == HealthState::Healthy && node.unreachable.is_empty());

    if !has_quorum {
        ClusterVerdict::NoQuorum
    } else if !has_leader {
        ClusterVerdict::NoLeader
    } else if is_whole {
        ClusterVerdict::Healthy
    } else {
        ClusterVerdict::Degraded
    }
}

/// Whether the member at `address`, which cannot vote, is a voter that the others do without.
///
/// A short cut or a slow sync does not end that. A moment of readiness would let a rollout go on.
pub(super) fn has_quorum_without(
    nodes: &[Observation],
    health: &ClusterHealth,
    address: &str,
) -> bool {
    let may_vote_soon = |voter: &NodeHealth| {
        let observed = nodes.iter().find(|node| node.address == voter.address);
        let silence = observed.and_then(|node| node.silent_for);
        voter.can_vote
            || voter.state == HealthState::StoreStalled
            || silence.is_some_and(|silence| silence < RETURN_MILLIS)
    };
    health.is_voter(address) && is_quorum(health, may_vote_soon)
}

/// Whether clients should know the member. A state that passes by itself does not change the list.
fn is_listed(node: &NodeHealth, observed: &Observation) -> bool {
    match node.state {
        HealthState::Down => observed.silent_for < Some(UNLIST_MILLIS),
        HealthState::Untrusted | HealthState::StoreFailed | HealthState::Joining => node.ready,
        _ => node.ready || node.blocked_ports.is_empty(),
    }
}

/// Whether the selected members are a majority of each set of voters.
pub(super) fn is_quorum(health: &ClusterHealth, select: impl Fn(&NodeHealth) -> bool) -> bool {
    let selected: Vec<_> = health.nodes.iter().filter(|node| select(node)).collect();
    surplus(health, &selected).is_some()
}

/// How many of the selected voters can fail, so that the rest is still a quorum whose members all
/// reach each other. `None` if there is no such quorum now. With broken links this is a lower bound.
pub(super) fn spare_voters(
    health: &ClusterHealth,
    select: impl Fn(&NodeHealth) -> bool,
) -> Option<usize> {
    let voters = health
        .nodes
        .iter()
        .filter(|node| node.can_vote && select(node));
    let mut voters: Vec<_> = voters.collect();
    voters.sort_by_key(|node| node.unreachable.len());

    let mut connected = Vec::<&NodeHealth>::new();
    for node in voters {
        let reaches_all = connected.iter().all(|other| {
            !node.unreachable.contains(&other.address) && !other.unreachable.contains(&node.address)
        });
        if reaches_all {
            connected.push(node);
        }
    }
    surplus(health, &connected)
}

/// By how many voters `nodes` exceed a majority, in the set of voters where that is least. `None`
/// if they are no majority of some set.
fn surplus(health: &ClusterHealth, nodes: &[&NodeHealth]) -> Option<usize> {
    let surpluses = health.voter_sets.iter().map(|voters| {
        let present = nodes.iter().filter(|node| voters.contains(&node.address));
        present.count().checked_sub(voters.len() / 2 + 1)
    });
    surpluses.min().flatten()
}
