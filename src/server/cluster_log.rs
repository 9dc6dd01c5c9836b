//! Logs and records changes of the cluster: members that come and go, and wrong clocks.
//!
//! This is done from outside, because the core is pure and does not log.

use std::{collections::BTreeSet, sync::Arc};

use compact_str::CompactString;
use roster_engine::membership::{Cluster, Peer};
use roster_model::{EventKind, MemberEvent};
use roster_ops::recorder::FlightRecorder;
use roster_runtime::Runtime;
use roster_wire::peer::MemberState;

/// A change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ClusterEvent {
    Suspect(CompactString),
    Down(CompactString),
    Up(CompactString),
    Restarted(CompactString),
    ClockDiffers(CompactString),
    ClockAgrees(CompactString),
    /// A node joined the cluster.
    Added(CompactString),
    /// A node was removed from the cluster.
    Removed(CompactString),
}

impl ClusterEvent {
    fn log(&self) {
        match self {
            ClusterEvent::Suspect(peer) => {
                tracing::warn!(
                    %peer,
                    "a node is suspect: no heartbeats arrive from it, or it gets none from this \
                     node"
                );
            }
            ClusterEvent::Down(peer) => tracing::warn!(%peer, "a node is down"),
            ClusterEvent::Up(peer) => tracing::warn!(%peer, "a node is up again"),
            ClusterEvent::Restarted(peer) => {
                tracing::warn!(%peer, "a node restarted or was replaced by another one");
            }
            ClusterEvent::ClockDiffers(peer) => {
                tracing::warn!(
                    %peer,
                    "the clock of a node differs from the clock of this node; correct the wrong one"
                );
            }
            ClusterEvent::ClockAgrees(peer) => {
                tracing::warn!(%peer, "the clock of a node is right again");
            }
            ClusterEvent::Added(peer) => tracing::info!(%peer, "a node joined the cluster"),
            ClusterEvent::Removed(peer) => {
                tracing::info!(%peer, "a node was removed from the cluster");
            }
        }
    }

    /// Converts the event for the flight recorder. `None` for events that are only logged.
    fn recorded(&self) -> Option<EventKind> {
        let (peer, change) = match self {
            ClusterEvent::Suspect(peer) => (peer, MemberEvent::Suspect),
            ClusterEvent::Down(peer) => (peer, MemberEvent::Down),
            ClusterEvent::Up(peer) => (peer, MemberEvent::Up),
            ClusterEvent::Restarted(peer) => (peer, MemberEvent::Restarted),
            ClusterEvent::Added(peer) => (peer, MemberEvent::Joined),
            ClusterEvent::Removed(peer) => (peer, MemberEvent::Removed),
            ClusterEvent::ClockDiffers(_) | ClusterEvent::ClockAgrees(_) => return None,
        };
        Some(EventKind::Member(peer.clone(), change))
    }
}

/// The last known state, to find what changed.
struct ClusterLog {
    cluster: Arc<Cluster>,
    /// Members that were up at least once, by configured address. Before that, changes of a member
    /// are not logged, because nodes that start do not know each other for a moment.
    seen_up: BTreeSet<CompactString>,
    /// Whether the node has caught up since its start. Until then its list of members goes from
    /// that of its settings through those in its Raft log, and these changes happened long ago.
    has_caught_up: bool,
}

impl ClusterLog {
    /// Takes the current members as the state with which later ones are compared.
    fn new(cluster: Arc<Cluster>) -> Self {
        let is_up = |peer: &&Peer| peer.state == MemberState::Up;
        let seen_up = cluster
            .peers
            .iter()
            .filter(is_up)
            .map(|peer| peer.listed_address.clone())
            .collect();
        Self {
            cluster,
            seen_up,
            has_caught_up: false,
        }
    }

    /// Compares the members with their previous state, remembers the new state, and returns the
    /// differences as events. Restarts and changes of state count only for a member that has been
    /// up before, so that a cluster's start is quiet. Added and removed members count only after
    /// this node has caught up.
    ///
    /// A member is identified by its `listed_address`, which never changes. Events show the
    /// `address` that it reports itself.
    fn update_members(&mut self, cluster: Arc<Cluster>) -> Vec<ClusterEvent> {
        let mut events = Vec::new();
        for before in &self.cluster.peers {
            if find_peer(&cluster, before).is_none() {
                self.seen_up.remove(&before.listed_address);
                if self.has_caught_up {
                    events.push(ClusterEvent::Removed(before.address.clone()));
                }
            }
        }

        for peer in &cluster.peers {
            let has_been_up = self.seen_up.contains(&peer.listed_address);
            if peer.state == MemberState::Up {
                self.seen_up.insert(peer.listed_address.clone());
            }

            let Some(before) = find_peer(&self.cluster, peer) else {
                if self.has_caught_up {
                    events.push(ClusterEvent::Added(peer.address.clone()));
                }
                continue;
            };
            if has_been_up {
                events.extend(state_change(before, peer));
            }
            if peer.skewed && !before.skewed {
                events.push(ClusterEvent::ClockDiffers(peer.address.clone()));
            } else if before.skewed && !peer.skewed {
                events.push(ClusterEvent::ClockAgrees(peer.address.clone()));
            }
        }

        self.cluster = cluster;
        events
    }
}

/// The member of `cluster` that is listed under the same address as `wanted`.
fn find_peer<'a>(cluster: &'a Cluster, wanted: &Peer) -> Option<&'a Peer> {
    cluster
        .peers
        .iter()
        .find(|peer| peer.listed_address == wanted.listed_address)
}

/// The event for a member that has restarted or changed its state. `None` if it has done neither.
fn state_change(before: &Peer, now: &Peer) -> Option<ClusterEvent> {
    let address = now.address.clone();
    if before.incarnation != now.incarnation {
        return Some(ClusterEvent::Restarted(address));
    }
    if before.state == now.state {
        return None;
    }
    Some(match now.state {
        MemberState::Suspect => ClusterEvent::Suspect(address),
        MemberState::Down => ClusterEvent::Down(address),
        MemberState::Up => ClusterEvent::Up(address),
    })
}

/// Logs changes of the members, and gives them to the flight recorder. Never completes.
pub(super) async fn log_changes(runtime: Arc<Runtime>, recorder: Option<Arc<FlightRecorder>>) {
    let mut changes = runtime.cluster_changes();
    let mut policies = runtime.policy_changes();
    let mut last_seen = ClusterLog::new(changes.borrow_and_update().clone());

    loop {
        // The policy is read first, so that the members have all changes from before it.
        let has_caught_up = policies.borrow_and_update().persistent.is_served();
        let cluster = changes.borrow_and_update().clone();
        let events = last_seen.update_members(cluster);
        last_seen.has_caught_up |= has_caught_up;

        for event in &events {
            event.log();
        }
        if !events.is_empty()
            && let Some(recorder) = &recorder
        {
            let recorded = events.iter().filter_map(ClusterEvent::recorded).collect();
            recorder.note(recorded).await;
        }

        // This task holds the runtime, so the senders still exist and neither call fails.
        tokio::select! {
            _ = changes.changed() => {}
            _ = policies.changed(), if !last_seen.has_caught_up => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use roster_model::{Incarnation, NodeId, Suffrage};
    use roster_wire::peer::Phase;

    use super::*;

    fn cluster(incarnation: Option<u64>, state: MemberState) -> Arc<Cluster> {
        let incarnation = incarnation.map(|since| Incarnation {
            node: NodeId(2),
            since,
        });
        let peer = Peer {
            incarnation,
            state,
            phase: Phase::Serving,
            ..Peer::from_address("n2:1".into())
        };
        let this = Incarnation {
            node: NodeId(1),
            since: 1,
        };
        Arc::new(Cluster {
            this,
            address: "n1:1".into(),
            phase: Phase::Serving,
            suffrage: Suffrage::Voter,
            peers: vec![peer],
        })
    }

    fn with_skewed_clock(mut cluster: Arc<Cluster>) -> Arc<Cluster> {
        Arc::make_mut(&mut cluster).peers[0].skewed = true;
        cluster
    }

    #[test]
    fn each_change_of_a_member_is_logged_once() {
        let mut log = ClusterLog::new(cluster(None, MemberState::Down));
        let peer = || CompactString::from("n2:1");
        let steps = [
            (cluster(Some(1), MemberState::Down), vec![]),
            (cluster(Some(1), MemberState::Suspect), vec![]),
            (cluster(Some(1), MemberState::Up), vec![]),
            (cluster(Some(1), MemberState::Up), vec![]),
            (
                with_skewed_clock(cluster(Some(1), MemberState::Suspect)),
                vec![
                    ClusterEvent::Suspect(peer()),
                    ClusterEvent::ClockDiffers(peer()),
                ],
            ),
            (
                with_skewed_clock(cluster(Some(1), MemberState::Down)),
                vec![ClusterEvent::Down(peer())],
            ),
            (
                cluster(Some(1), MemberState::Up),
                vec![ClusterEvent::Up(peer()), ClusterEvent::ClockAgrees(peer())],
            ),
            (
                cluster(Some(2), MemberState::Down),
                vec![ClusterEvent::Restarted(peer())],
            ),
            (
                cluster(Some(2), MemberState::Up),
                vec![ClusterEvent::Up(peer())],
            ),
        ];
        for (step, (now, events)) in steps.into_iter().enumerate() {
            assert_eq!(log.update_members(now), events, "step {step}");
        }
    }

    #[test]
    fn a_starting_node_does_not_repeat_old_changes_of_the_members() {
        let from_settings = cluster(None, MemberState::Down);
        let mut from_raft = from_settings.clone();
        Arc::make_mut(&mut from_raft).peers = vec![Peer::from_address("n4:1".into())];

        let mut log = ClusterLog::new(from_settings.clone());
        assert_eq!(log.update_members(from_raft), []);

        log.has_caught_up = true;
        assert_eq!(log.update_members(from_settings).len(), 2);
    }

    #[test]
    fn added_and_removed_members_are_logged() {
        let with = |peers: &[(&str, MemberState)]| {
            let mut cluster = (*cluster(None, MemberState::Down)).clone();
            let peer = |(told, state): &(&str, MemberState)| Peer {
                state: *state,
                ..Peer::from_address((*told).into())
            };
            cluster.peers = peers.iter().map(peer).collect();
            Arc::new(cluster)
        };
        let mut log = ClusterLog::new(with(&[
            ("n2:1", MemberState::Up),
            ("n3:1", MemberState::Suspect),
        ]));
        log.has_caught_up = true;
        let events = log.update_members(with(&[
            ("n3:1", MemberState::Suspect),
            ("n4:1", MemberState::Down),
        ]));
        assert_eq!(
            events,
            [
                ClusterEvent::Removed("n2:1".into()),
                ClusterEvent::Added("n4:1".into())
            ]
        );
        let events = log.update_members(with(&[
            ("n3:1", MemberState::Down),
            ("n4:1", MemberState::Up),
            ("n2:1", MemberState::Down),
        ]));
        assert_eq!(
            events,
            [ClusterEvent::Added("n2:1".into())],
            "none of them was up before"
        );
        let events = log.update_members(with(&[
            ("n4:1", MemberState::Down),
            ("n2:1", MemberState::Up),
        ]));
        assert_eq!(
            events,
            [
                ClusterEvent::Removed("n3:1".into()),
                ClusterEvent::Down("n4:1".into())
            ]
        );
    }
}
