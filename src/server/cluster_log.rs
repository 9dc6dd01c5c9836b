//! Logs and records changes of the cluster: members that come and go, wrong clocks, and expiries that are delayed by `self_preservation`.
//!
//! This is done from outside, because the core is pure and does not log.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use compact_str::CompactString;
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    engine::membership::{Cluster, Peer},
    model::{EventKind, MemberChange, limits},
    ops::recorder::FlightRecorder,
    runtime::Runtime,
    wire::peer::Regard,
};

/// Interval for checking whether expiries are delayed. The node retries them more often, so each check sees all that are still
/// delayed.
const LOOK: Duration = Duration::from_millis(2 * limits::SELF_PRESERVATION_RETRY_MILLIS);

/// A change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Event {
    Suspect(CompactString),
    Down(CompactString),
    Up(CompactString),
    Restarted(CompactString),
    ClockDiffers(CompactString),
    ClockAgrees(CompactString),
    /// Expiries are being delayed. Contains the number of delayed attempts since the last check.
    HoldingBack(u64),
    LetGo,
    /// A node joined the cluster.
    Added(CompactString),
    /// A node was removed from the cluster.
    Removed(CompactString),
}

impl Event {
    fn log(&self) {
        match self {
            Event::Suspect(peer) => {
                tracing::warn!(%peer, "a node is suspect: no heartbeats arrive from it, or it gets none from this node");
            }
            Event::Down(peer) => tracing::warn!(%peer, "a node is down"),
            Event::Up(peer) => tracing::warn!(%peer, "a node is up again"),
            Event::Restarted(peer) => tracing::warn!(%peer, "a node restarted or was replaced by another one"),
            Event::ClockDiffers(peer) => {
                tracing::warn!(%peer, "the clock of a node differs from the clock of this node; correct the wrong one");
            }
            Event::ClockAgrees(peer) => tracing::warn!(%peer, "the clock of a node is right again"),
            Event::HoldingBack(tries) => {
                tracing::warn!(tries, "expiries are delayed: too many instances of a service would expire at once");
            }
            Event::Added(peer) => tracing::info!(%peer, "a node joined the cluster"),
            Event::Removed(peer) => tracing::info!(%peer, "a node was removed from the cluster"),
            Event::LetGo => tracing::warn!("expiries are no longer delayed"),
        }
    }

    /// The event for the flight recorder, if that keeps it.
    fn recorded(&self) -> Option<EventKind> {
        let (peer, change) = match self {
            Event::Suspect(peer) => (peer, MemberChange::Suspect),
            Event::Down(peer) => (peer, MemberChange::Down),
            Event::Up(peer) => (peer, MemberChange::Up),
            Event::Restarted(peer) => (peer, MemberChange::Restarted),
            Event::Added(peer) => (peer, MemberChange::Joined),
            Event::Removed(peer) => (peer, MemberChange::Removed),
            Event::ClockDiffers(_) | Event::ClockAgrees(_) | Event::HoldingBack(_) | Event::LetGo => return None,
        };
        Some(EventKind::Member(peer.clone(), change))
    }
}

/// The last known state, to find what changed.
struct ClusterLog {
    cluster: Arc<Cluster>,
    /// Members that were up at least once, by configured address. Before that, changes of a member are not logged, because
    /// nodes that start do not know each other for a moment.
    known: BTreeSet<CompactString>,
    held_back: u64,
    holding: bool,
}

impl ClusterLog {
    fn new(cluster: Arc<Cluster>, held_back: u64) -> Self {
        let is_up = |peer: &&Peer| peer.state == Regard::Up;
        let known = cluster.peers.iter().filter(is_up).map(|peer| peer.told.clone()).collect();
        Self { cluster, known, held_back, holding: false }
    }

    fn members(&mut self, cluster: Arc<Cluster>) -> Vec<Event> {
        let mut events = Vec::new();
        let found = |among: &Cluster, one: &Peer| among.peers.iter().position(|peer| peer.told == one.told);
        for gone in self.cluster.peers.iter().filter(|before| found(&cluster, before).is_none()) {
            self.known.remove(&gone.told);
            events.push(Event::Removed(gone.address.clone()));
        }
        for now in &cluster.peers {
            let peer = || now.address.clone();
            let was_known = self.known.contains(&now.told);
            if now.state == Regard::Up {
                self.known.insert(now.told.clone());
            }
            let Some(before) = found(&self.cluster, now).map(|place| &self.cluster.peers[place]) else {
                events.push(Event::Added(peer()));
                continue;
            };
            if was_known && before.incarnation != now.incarnation {
                events.push(Event::Restarted(peer()));
            } else if was_known && before.state != now.state {
                events.push(match now.state {
                    Regard::Suspect => Event::Suspect(peer()),
                    Regard::Down => Event::Down(peer()),
                    Regard::Up => Event::Up(peer()),
                });
            }
            match (before.skewed, now.skewed) {
                (false, true) => events.push(Event::ClockDiffers(peer())),
                (true, false) => events.push(Event::ClockAgrees(peer())),
                _ => {}
            }
        }
        self.cluster = cluster;
        events
    }

    fn held_back(&mut self, all: u64) -> Option<Event> {
        let tries = all - std::mem::replace(&mut self.held_back, all);
        let was = std::mem::replace(&mut self.holding, tries > 0);
        match (was, self.holding) {
            (false, true) => Some(Event::HoldingBack(tries)),
            (true, false) => Some(Event::LetGo),
            _ => None,
        }
    }
}

/// Logs changes of the cluster, and has them recorded. Completes when the runtime is dropped.
pub(super) async fn log_changes(runtime: Arc<Runtime>, recorder: Option<Arc<FlightRecorder>>) {
    let mut changes = runtime.cluster_changes();
    // In its own statement, so that the borrow ends here. Whoever changes the value holds the node's lock, which `stats` needs
    // too.
    let cluster = changes.borrow_and_update().clone();
    let mut log = ClusterLog::new(cluster, runtime.stats().held_back);
    let mut looks = interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            changed = changes.changed() => {
                // This task holds the runtime, so the sender still exists.
                let Ok(()) = changed else { return };
                let cluster = changes.borrow_and_update().clone();
                let events = log.members(cluster);
                events.iter().for_each(Event::log);
                if let Some(recorder) = &recorder {
                    recorder.note(events.iter().filter_map(Event::recorded).collect()).await;
                }
            }
            _ = looks.tick() => log.held_back(runtime.stats().held_back).iter().for_each(Event::log),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{Incarnation, NodeId},
        wire::peer::Phase,
    };

    fn cluster(life: Option<u64>, state: Regard, skewed: bool) -> Arc<Cluster> {
        let incarnation = life.map(|since| Incarnation { node: NodeId(2), since });
        let peer = Peer { incarnation, state, phase: Phase::Serving, skewed, ..Peer::unheard("n2:1".into()) };
        let this = Incarnation { node: NodeId(1), since: 1 };
        Arc::new(Cluster { this, address: "n1:1".into(), phase: Phase::Serving, peers: vec![peer] })
    }

    #[test]
    fn each_change_of_a_member_is_logged_once() {
        let mut log = ClusterLog::new(cluster(None, Regard::Down, false), 0);
        let peer = || CompactString::from("n2:1");
        let steps = [
            (cluster(Some(1), Regard::Down, false), vec![]),
            (cluster(Some(1), Regard::Suspect, false), vec![]),
            (cluster(Some(1), Regard::Up, false), vec![]),
            (cluster(Some(1), Regard::Up, false), vec![]),
            (cluster(Some(1), Regard::Suspect, true), vec![Event::Suspect(peer()), Event::ClockDiffers(peer())]),
            (cluster(Some(1), Regard::Down, true), vec![Event::Down(peer())]),
            (cluster(Some(1), Regard::Up, false), vec![Event::Up(peer()), Event::ClockAgrees(peer())]),
            (cluster(Some(2), Regard::Down, false), vec![Event::Restarted(peer())]),
            (cluster(Some(2), Regard::Up, false), vec![Event::Up(peer())]),
        ];
        for (step, (now, events)) in steps.into_iter().enumerate() {
            assert_eq!(log.members(now), events, "step {step}");
        }
    }

    #[test]
    fn added_and_removed_members_are_logged() {
        let with = |peers: &[(&str, Regard)]| {
            let mut cluster = (*cluster(None, Regard::Down, false)).clone();
            let peer = |(told, state): &(&str, Regard)| Peer { state: *state, ..Peer::unheard((*told).into()) };
            cluster.peers = peers.iter().map(peer).collect();
            Arc::new(cluster)
        };
        let mut log = ClusterLog::new(with(&[("n2:1", Regard::Up), ("n3:1", Regard::Suspect)]), 0);
        let events = log.members(with(&[("n3:1", Regard::Suspect), ("n4:1", Regard::Down)]));
        assert_eq!(events, [Event::Removed("n2:1".into()), Event::Added("n4:1".into())]);
        let events = log.members(with(&[("n3:1", Regard::Down), ("n4:1", Regard::Up), ("n2:1", Regard::Down)]));
        assert_eq!(events, [Event::Added("n2:1".into())], "none of them was up before");
        let events = log.members(with(&[("n4:1", Regard::Down), ("n2:1", Regard::Up)]));
        assert_eq!(events, [Event::Removed("n3:1".into()), Event::Down("n4:1".into())]);
    }

    #[test]
    fn delayed_expiries_are_logged_at_the_start_and_at_the_end() {
        let mut log = ClusterLog::new(cluster(None, Regard::Down, false), 3);
        let told = [3, 3, 7, 9, 12, 12, 12, 13].map(|all| log.held_back(all));
        let expected = [
            None,
            None,
            Some(Event::HoldingBack(4)),
            None,
            None,
            Some(Event::LetGo),
            None,
            Some(Event::HoldingBack(1)),
        ];
        assert_eq!(told, expected);
    }
}
