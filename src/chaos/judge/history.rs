//! What was broken when. All times are in seconds since the start of the run.

use serde::Serialize;

use crate::promise::Timing;

/// Two reports of a node that are at most this far apart describe one period.
const REPORT_GAP: f64 = 2.5;

/// A span of time. `until` is infinite while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Period {
    pub from: f64,
    pub until: f64,
}

impl Period {
    pub(crate) fn new(from: f64, until: f64) -> Self {
        Self { from, until }
    }

    pub(crate) fn length(self) -> f64 {
        self.until - self.from
    }

    pub(crate) fn contains(self, at: f64) -> bool {
        self.from <= at && at <= self.until
    }

    /// The time that both periods share. `None` if they do not touch.
    pub(crate) fn intersect(self, other: Self) -> Option<Self> {
        let shared = Self::new(self.from.max(other.from), self.until.min(other.until));
        (shared.from <= shared.until).then_some(shared)
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.intersect(other).is_some()
    }

    /// This period, and so many seconds after it.
    pub(crate) fn extend(self, seconds: f64) -> Self {
        Self::new(self.from, self.until + seconds)
    }

    /// The parts of this period that lie in none of the `holes`.
    pub(crate) fn subtract(self, holes: &[Self]) -> Vec<Self> {
        let mut holes = holes.to_vec();
        holes.retain(|hole| hole.overlaps(self));
        holes.sort_unstable_by(|a, b| a.from.total_cmp(&b.from));

        let mut parts = Vec::new();
        let mut from = self.from;
        for hole in holes {
            if hole.from > from {
                parts.push(Self::new(from, hole.from));
            }
            from = from.max(hole.until);
        }
        if from < self.until {
            parts.push(Self::new(from, self.until));
        }
        parts
    }
}

/// What a fault does to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub(crate) enum Effect {
    /// The node refuses connections, or is not ready.
    #[strum(to_string = "down")]
    Down,
    /// The node is down, and must join as a new member.
    #[strum(to_string = "without its data")]
    DataLost,
    /// The node answers nobody.
    #[strum(to_string = "frozen")]
    Frozen,
    /// Clients reach the node, but the other nodes do not.
    #[strum(to_string = "cut off")]
    CutOff,
    /// The node or its links are saturated.
    #[strum(to_string = "overloaded")]
    Slow,
    /// The node serves, but takes no part in Raft.
    #[strum(to_string = "without a vote")]
    NoVote,
    /// The disk of the node hangs or has failed. It must stay current, and forward writes.
    #[strum(to_string = "without its disk")]
    NoDisk,
    /// The node is dead, and no longer a member.
    #[strum(to_string = "removed")]
    Removed,
}

impl Effect {
    /// Whether ephemeral instances work as if there were no fault.
    pub(super) fn hits_only_raft(self) -> bool {
        matches!(self, Self::NoVote | Self::NoDisk)
    }
}

/// The time in which a fault affects one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub node: usize,
    pub effect: Effect,
    pub period: Period,
}

/// The periods in which a node has kept reporting something, such as that it leads.
#[derive(Clone, Default)]
pub(crate) struct ReportedPeriods {
    pub periods: Vec<Period>,
    was_true: bool,
}

impl ReportedPeriods {
    /// Adds a report, which extends the last period if it follows closely on a true report.
    pub(crate) fn report(&mut self, at: f64, is_true: bool) {
        if is_true {
            match self.periods.last_mut() {
                Some(last) if self.was_true && at - last.until <= REPORT_GAP => last.until = at,
                _ => self.periods.push(Period::new(at, at)),
            }
        }
        self.was_true = is_true;
    }
}

/// What one node has said about itself.
#[derive(Clone, Default)]
pub(crate) struct NodeHistory {
    pub votes: bool,
    pub leading: ReportedPeriods,
    /// When this node reported the cluster as healthy.
    pub claims_health: ReportedPeriods,
}

/// All facts that may justify a late or wrong answer.
#[derive(Clone)]
pub(crate) struct FaultHistory {
    pub nodes: Vec<NodeHistory>,
    pub outages: Vec<Outage>,
    /// When the machine of this command stood still.
    pub stalls: Vec<Period>,
    /// Whether the nodes run on that machine, and so stall with it.
    pub is_local: bool,
    /// False for another registry, which has wider limits.
    pub is_roster: bool,
    pub timing: Timing,
}

impl FaultHistory {
    /// An empty history. `votes` says of each node whether it is a voter.
    pub(crate) fn new(votes: &[bool]) -> Self {
        let nodes = votes.iter().map(|&votes| NodeHistory {
            votes,
            ..NodeHistory::default()
        });
        Self {
            nodes: nodes.collect(),
            outages: Vec::new(),
            stalls: Vec::new(),
            is_local: false,
            is_roster: true,
            timing: Timing::Judged,
        }
    }

    /// The seconds of `period` in which the machine did not stall.
    pub(crate) fn observed_seconds(&self, period: Period) -> f64 {
        period
            .subtract(&self.stalls)
            .into_iter()
            .map(Period::length)
            .sum()
    }

    /// The outages of a node at one moment.
    pub(crate) fn outages_at(&self, node: usize, at: f64) -> impl Iterator<Item = &Outage> {
        self.outages.iter().filter(move |outage| {
            outage.node == node && outage.period.from <= at && at < outage.period.until
        })
    }

    /// Whether a node had an outage at some time in `period`.
    pub(crate) fn had_fault(&self, node: usize, period: Period) -> bool {
        let mut outages = self.outages.iter();
        outages.any(|outage| outage.node == node && outage.period.overlaps(period))
    }

    /// The parts of `period` in which no majority of the voters was free of faults.
    pub(crate) fn without_quorum(&self, period: Period) -> Vec<Period> {
        // The quorum changes only where an outage begins or ends.
        let mut edges = vec![period.from, period.until];
        for outage in &self.outages {
            if let Some(shared) = outage.period.intersect(period) {
                edges.extend([shared.from, shared.until]);
            }
        }
        edges.sort_unstable_by(f64::total_cmp);

        let parts = edges.windows(2).map(|pair| Period::new(pair[0], pair[1]));
        parts.filter(|part| !self.has_quorum(part.from)).collect()
    }

    fn has_quorum(&self, at: f64) -> bool {
        let voters = (0..self.nodes.len()).filter(|node| self.nodes[*node].votes);
        let healthy = voters
            .clone()
            .filter(|node| self.outages_at(*node, at).next().is_none());
        2 * healthy.count() > voters.count()
    }

    /// Whether the node of an outage may have been the leader. It was not if it never said so, and
    /// another node was known to lead when the outage began.
    pub(super) fn may_hit_leader(&self, outage: &Outage) -> bool {
        let own = &self.nodes[outage.node];
        let has_led = own
            .leading
            .periods
            .iter()
            .any(|period| period.overlaps(outage.period));
        let is_leader_known = self
            .nodes
            .iter()
            .flat_map(|node| &node.leading.periods)
            .any(|period| period.contains(outage.period.from));
        own.votes && (has_led || !is_leader_known)
    }
}
