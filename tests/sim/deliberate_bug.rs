//! Deliberate bugs, which prove that the properties can fail. The first five are bugs of Nacos, as
//! far as they are possible here.

use std::{collections::BTreeMap, sync::Arc};

use roster_engine::node::{Input, NodeSettings};
use roster_model::{
    CloseReason, HybridTime, PublicationId, PublicationState, Sdk, SteadyTime, Tick,
};
use roster_wire::peer::{Heartbeat, Message};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliberateBug {
    /// A removal is overtaken by an earlier change, and the comparison of nodes does not find
    /// additional publications.
    OvertakenDelete,
    /// When two nodes connect, what one knows about the other's clients replaces what the owner
    /// knows.
    SnapshotOverNative,
    /// A removal is lost, and the comparison of nodes only finds missing publications.
    VerifyWithoutAbsence,
    /// A sent change counts as received, and nodes do not compare.
    LostDirtyFlag,
    /// A loading node answers queries.
    AnswersWhileLoading,
    /// Lost changes are never repaired.
    NeverRepairs,
    /// Nodes do not follow the fastest clock.
    OwnTime,
    /// A stopping node does not tell the others.
    LeavesSilently,
    /// A node does not read the publications on its disk.
    KeepsNothing,
    /// The stored limit of the clock is lost at a restart.
    ForgetsCeiling,
    /// The result of a forwarded write is not applied on the node that forwarded it.
    LearnsNothing,
    /// Missing heartbeats of nodes are not noticed.
    MissesNobody,
    /// A starting node does not get the publications of nodes that it cannot reach.
    TellsOfNobody,
    /// Changes of members have no effect.
    KeepsItsMembers,
    /// A node does not send the results of its health checks to the others.
    SendsNoHealthStatuses,
    /// A removal is sent without its successor.
    RemovalComesAlone,
    /// Nodes do not share a steady clock.
    OwnSteadyTime,
    /// After a pause, a node takes each closed connection for the end of its client.
    TrustsClosedConnections,
    /// Java and Python have a node lease of 15 s, less than they need to leave a silent node.
    ShortLease,
    /// Java has a node lease of 40 s instead of 30 s.
    LongNodeLease,
    /// Java has a reconnect lease of 17 s instead of 10 s.
    LongReconnectLease,
    /// A single connection that is reset counts as a failure of the proxy.
    HoldsLoneResets,
    /// A connection that a proxy has reset counts as a dead client.
    IgnoresProxies,
    /// A connection that the client has closed because it was asked to move counts as a dead
    /// client.
    ForgetsResets,
    /// A node that is cut off does not move its clients.
    KeepsItsClients,
    /// A node that is cut off pushes no empty list, even after a deregistration.
    WithholdsEmptyLists,
    /// A provider is suspected after 3 s instead of 8 s.
    SuspectsEarly,
    /// A provider is suspected after 20 s.
    SuspectsLate,
    /// A provider stays suspected although it answers again.
    KeepsSuspicions,
}

/// The last state of each publication that was sent.
pub type SentStates = BTreeMap<PublicationId, Arc<PublicationState>>;

impl DeliberateBug {
    /// Bugs that a few seeds find.
    pub const COMMON: [DeliberateBug; 10] = [
        DeliberateBug::OvertakenDelete,
        DeliberateBug::SnapshotOverNative,
        DeliberateBug::VerifyWithoutAbsence,
        DeliberateBug::LostDirtyFlag,
        DeliberateBug::AnswersWhileLoading,
        DeliberateBug::LeavesSilently,
        DeliberateBug::KeepsNothing,
        DeliberateBug::LearnsNothing,
        DeliberateBug::KeepsItsMembers,
        DeliberateBug::SendsNoHealthStatuses,
    ];
    /// Bugs that need a rare coincidence.
    pub const RARE: [DeliberateBug; 13] = [
        DeliberateBug::LongNodeLease,
        DeliberateBug::LongReconnectLease,
        DeliberateBug::ShortLease,
        DeliberateBug::IgnoresProxies,
        DeliberateBug::ForgetsResets,
        DeliberateBug::TrustsClosedConnections,
        DeliberateBug::RemovalComesAlone,
        DeliberateBug::OwnSteadyTime,
        DeliberateBug::NeverRepairs,
        DeliberateBug::OwnTime,
        DeliberateBug::ForgetsCeiling,
        DeliberateBug::MissesNobody,
        DeliberateBug::TellsOfNobody,
    ];

    /// Changes the settings of a node according to the bug.
    pub fn misconfigure(self, settings: &mut NodeSettings) {
        let leases = &mut settings.leases;
        match self {
            Self::ShortLease => {
                leases.node = leases
                    .node
                    .with(Sdk::Java, 15_000)
                    .with(Sdk::Python, 15_000);
            }
            Self::LongNodeLease => leases.node = leases.node.with(Sdk::Java, 40_000),
            Self::LongReconnectLease => leases.reconnect = leases.reconnect.with(Sdk::Java, 17_000),
            _ => {}
        }
    }

    /// Changes a message according to the bug. `None` if it is lost.
    pub fn carry(self, message: Message, sent_states: &mut SentStates) -> Option<Message> {
        use DeliberateBug::{
            LostDirtyFlag, MissesNobody, NeverRepairs, OvertakenDelete, OwnSteadyTime, OwnTime,
            RemovalComesAlone, SendsNoHealthStatuses, TellsOfNobody, VerifyWithoutAbsence,
        };
        match (self, message) {
            (OwnTime, Message::Heartbeat(heartbeat)) => Some(Message::Heartbeat(Heartbeat {
                time: 0,
                ..heartbeat
            })),
            (MissesNobody, Message::Heartbeat(heartbeat)) => Some(Message::Heartbeat(Heartbeat {
                missed: Vec::new(),
                ..heartbeat
            })),
            (TellsOfNobody, Message::Heartbeat(heartbeat)) => Some(Message::Heartbeat(Heartbeat {
                lacks: Vec::new(),
                known: Vec::new(),
                ..heartbeat
            })),
            (OwnSteadyTime, Message::Heartbeat(heartbeat)) => Some(Message::Heartbeat(Heartbeat {
                steady: SteadyTime(0),
                ..heartbeat
            })),
            (RemovalComesAlone, Message::Sync { number, states }) => {
                let is_carried = |at: &usize| {
                    states
                        .get(at + 1)
                        .is_some_and(|next| next.successor.is_some())
                };
                let states = (0..states.len())
                    .filter(|at| !is_carried(at))
                    .map(|at| states[at].clone())
                    .collect();
                Some(Message::Sync { number, states })
            }
            (SendsNoHealthStatuses, Message::HealthStatuses(_)) => None,
            (NeverRepairs | LostDirtyFlag, Message::Contents { .. } | Message::Want { .. }) => None,
            (VerifyWithoutAbsence | OvertakenDelete, Message::Contents { buckets, .. }) => {
                Some(Message::Contents {
                    at: HybridTime(0),
                    buckets,
                })
            }
            (VerifyWithoutAbsence, Message::Sync { number, states }) => {
                let states = states
                    .into_iter()
                    .filter(|state| state.publication.is_some())
                    .collect();
                Some(Message::Sync { number, states })
            }
            (OvertakenDelete, Message::Sync { number, states }) => Some(Message::Sync {
                number,
                states: overtake(states, sent_states),
            }),
            (_, message) => Some(message),
        }
    }

    /// What the node gets before this input.
    pub fn precedes(self, input: &Input) -> Vec<Input> {
        let Input::Disconnect(client, reason) = input else {
            return Vec::new();
        };
        match (self, reason) {
            (Self::TrustsClosedConnections, _) => {
                // The first input lets the node notice its pause.
                let answer = Input::DetectionAnswered {
                    client: client.clone(),
                    sent: Tick(u64::MAX),
                };
                vec![Input::Disconnect("nobody".into(), *reason), answer]
            }
            (Self::IgnoresProxies, CloseReason::ProxiedTransportBroke)
            | (Self::ForgetsResets, CloseReason::Moved) => {
                vec![Input::Disconnect(
                    client.clone(),
                    CloseReason::TransportBroke,
                )]
            }
            (Self::HoldsLoneResets, CloseReason::ProxiedTransportBroke) => {
                vec![Input::Disconnect(client.clone(), CloseReason::ProxyOutage)]
            }
            _ => Vec::new(),
        }
    }

    /// Whether the node does not get this input.
    pub fn withholds(self, input: &Input) -> bool {
        match input {
            Input::ClearSuspicion(_) => self == DeliberateBug::KeepsSuspicions,
            Input::Leave => self == DeliberateBug::LeavesSilently,
            Input::Learn(_) => self == DeliberateBug::LearnsNothing,
            Input::Restore { .. } => self == DeliberateBug::KeepsNothing,
            Input::Membership { .. } => self == DeliberateBug::KeepsItsMembers,
            _ => false,
        }
    }
}

/// Repeats the earlier state of each publication after its removal.
fn overtake(
    states: Vec<Arc<PublicationState>>,
    sent_states: &mut SentStates,
) -> Vec<Arc<PublicationState>> {
    let mut all = Vec::new();
    for state in states {
        all.push(state.clone());
        if state.publication.is_some() {
            sent_states.insert(state.id.clone(), state);
        } else if let Some(before) = sent_states.remove(&state.id) {
            // The versions are removed, so the last message counts.
            let version = state.version.after_timeout(state.version.node);
            all.push(Arc::new(PublicationState {
                version,
                ..(*before).clone()
            }));
        }
    }
    all
}
