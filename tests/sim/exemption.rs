//! The reasons for which a checker accepts what would otherwise be a violation.
//!
//! An exemption that is too wide hides bugs, so each use is counted. A checker first finds
//! something wrong, such as a missing instance, and only then asks for an exemption. Each exemption
//! needs a control in `needed_exemptions.rs`.

use std::{collections::BTreeMap, fmt};

use strum::IntoEnumIterator;

use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::EnumIter)]
pub enum Exemption {
    // A change is late.
    /// The network of this run loses single messages, which only anti-entropy repairs.
    LostMessages,
    /// A fault lies, or just lay, between the node and the owner of the instance.
    OwnerUnreachable,
    /// A clock has jumped.
    ClockJumped,

    // A living instance is missing.
    /// The client needed longer than its lease, or its node was cut off for that long.
    LeaseRanOut,
    /// The connection that published the instance was reset, and that of no other provider.
    LoneReset,
    /// An SDK connected twice while its instance was missing. Its node saw a new registration and
    /// no reconnect, so the end of the first connection left no lease.
    ConnectedTwice,
    /// A proxy failed, but the reports of the other nodes may have taken more than 250 ms.
    LateOutageReport,
    /// A node without other members does not notice that clients left it during a pause.
    SingleNodePaused,
    /// The node has restarted, and may have had no source for the instance.
    NodeRestarted,
    /// The node stopped before the instance was on its disk.
    NotYetStored,
    /// The only disk with the instance was lost.
    DiskLost,
    /// An HTTP client has not had the time to register again since the last fault or change.
    HttpClientUnsettled,
    /// An imported instance left and returned, and its removal may have arrived last.
    ImportReturned,
    /// Imports need not be complete during faults other than restarts.
    ImportDuringFault,

    // A dead instance is listed.
    /// Another member was out of reach during the lease. The client may have turned to it, which
    /// adds up to a node lease.
    LeaseExtended,
    /// No other member was out of reach during the lease, but less than a node lease ago the node
    /// lost one, or a node resumed from a pause. The client may first have turned to that one.
    MemberRecentlyLost,
    /// The same after a one-way cut. The node receives the member until that gives up its stream,
    /// so the loss counts from then, and not from the start of the cut.
    StreamRecentlyLost,
    /// Another fault has delayed the start of the lease, or has stopped its clock.
    LeaseBeganLate,
    /// No majority can confirm the death of the owner.
    NoQuorum,
    /// The node is or was cut off, and cannot see whether the client has reached the others.
    CutOff,
    /// A member was silent or most were down, and the heartbeats of a client may have gone there.
    HeartbeatLease,
    /// A node without a quorum takes an HTTP client over after 3 minutes, and then still gives it
    /// the heartbeat lease.
    HeartbeatLeaseAlone,
    /// Another node has taken an HTTP client over, which restarts its timeouts.
    HttpTakeover,
    /// The client deregistered before its new node knew that the old connection was lost.
    PredecessorUnknown,
    /// The lost node had two connections of the client, which count as two programs.
    TwinConnections,
    /// Half of the instances are already taken out by suspicion.
    SuspicionLimit,
    /// The provider has come back from an earlier silence, so it has more time to answer.
    SuspicionDamped,
    /// Other clients of the node were silent too, so the node may have suspected its own network.
    SilentTogether,

    // An older state follows a newer one.
    /// No clock orders two writes that reached two nodes over HTTP within the delay of a message.
    ConcurrentWrites,
    /// The older state came over a connection that was opened while the nodes had different steady
    /// clocks, because one had begun to serve without reaching any other.
    SteadyClockSplit,
    /// Another client publishes the same address.
    SharedAddress,
    /// A node has forgotten a removal, and now has another version of that removal.
    ForgottenRemoval,

    // A subscriber lags.
    /// The subscriber's new node has not heard the clock of its previous node.
    ClockNotReceived,
    /// The clocks are too far apart to be followed, or all who knew the fastest one are gone.
    ClockOutOfReach,
    /// The subscriber's node has lost its disk, and all nodes that could tell it the time are down.
    ClockForgotten,
    /// The subscriber moved faster than a message between its two nodes.
    SubscriberOvertook,
    /// The subscriber did not acknowledge pushes.
    SubscriberMute,
    /// The node is cut off, and does not push a list whose last healthy instance has timed out.
    EmptyListWithheld,

    // Others
    /// During a fault, the nodes may disagree on which of them probes an instance.
    ProberUnsettled,
    /// All nodes have restarted since the last probe. The times of probes follow the hybrid clock,
    /// which jumps then.
    ProbesRescheduled,
    /// The cluster cannot converge, because a shrunk plan leaves a member down.
    MemberNeverReturns,
}

/// How many checks each exemption has let pass in one run.
pub type ExemptionCounts = BTreeMap<Exemption, u64>;

impl World {
    /// Counts one use of an exemption. Returns false, and counts nothing, if this run denies it.
    pub fn exemption(&self, exemption: Exemption) -> bool {
        self.try_exemptions(&[(exemption, true)])
    }

    /// Whether any of these exemptions applies, and is not denied. Counts the first such exemption.
    pub fn try_exemptions(&self, candidates: &[(Exemption, bool)]) -> bool {
        let valid = candidates
            .iter()
            .find(|(exemption, applies)| *applies && self.denied_exemption != Some(*exemption));
        let Some((exemption, _)) = valid else {
            return false;
        };

        *self.exemptions.borrow_mut().entry(*exemption).or_default() += 1;
        true
    }
}

/// The exemptions of many runs. It prints as a table, which also names the unused ones.
#[derive(Debug, Default)]
pub struct ExemptionTotals {
    runs: ExemptionCounts,
    checks: ExemptionCounts,
}

impl ExemptionTotals {
    pub fn add(&mut self, run: &ExemptionCounts) {
        for (exemption, checks) in run {
            *self.runs.entry(*exemption).or_default() += 1;
            *self.checks.entry(*exemption).or_default() += checks;
        }
    }
}

impl fmt::Display for ExemptionTotals {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{:<24}{:>8}{:>10}", "exemption", "runs", "checks")?;
        for exemption in Exemption::iter() {
            let name = format!("{exemption:?}");
            let runs = self.runs.get(&exemption).unwrap_or(&0);
            let checks = self.checks.get(&exemption).unwrap_or(&0);
            writeln!(out, "{name:<24}{runs:>8}{checks:>10}")?;
        }
        Ok(())
    }
}
