//! The index of pushes in flight: sent, and not yet acknowledged.

use std::collections::BTreeMap;

use crate::{
    engine::{
        push::PushNo,
        registry::{ClientNo, Topic},
        task::DelayedTasks,
    },
    model::Tick,
};

/// All pushes without an ack: at most one of each subscription.
#[derive(Debug, Default)]
pub(super) struct InFlightPushes {
    by_client: BTreeMap<(ClientNo, PushNo), Topic>,
    /// Those over UDP. Their acks contain only the number.
    udp: BTreeMap<PushNo, ClientNo>,
    timeouts: DelayedTasks<(Topic, ClientNo), ()>,
}

impl InFlightPushes {
    pub(super) fn mark_in_flight(&mut self, topic: Topic, client: ClientNo, number: PushNo, until: Tick, udp: bool) {
        self.by_client.insert((client, number), topic);
        self.timeouts.add((topic, client), (), until);
        if udp {
            self.udp.insert(number, client);
        }
    }

    pub(super) fn end_in_flight(&mut self, topic: Topic, client: ClientNo, number: PushNo) {
        self.by_client.remove(&(client, number));
        self.udp.remove(&number);
        self.timeouts.remove((topic, client));
    }

    /// The topic of a push to a client. Without a number that of the oldest push.
    pub(super) fn topic(&self, client: ClientNo, number: Option<PushNo>) -> Option<Topic> {
        let (first, last) = number.map_or((PushNo(0), PushNo(u64::MAX)), |number| (number, number));
        self.by_client.range((client, first)..=(client, last)).next().map(|(_, topic)| *topic)
    }

    /// The subscriber that a UDP push was sent to.
    pub(super) fn udp_subscriber(&self, number: PushNo) -> Option<ClientNo> {
        self.udp.get(&number).copied()
    }

    /// The subscription whose ack is overdue for the longest time.
    pub(super) fn pop_overdue(&mut self, now: Tick) -> Option<(Topic, ClientNo)> {
        self.timeouts.pop_due(now).map(|(subscription, ())| subscription)
    }

    pub(super) fn next_due(&self) -> Option<Tick> {
        self.timeouts.next_due()
    }

    /// Panics unless there are `expected` pushes, each found in all ways.
    pub(super) fn assert_invariants(&self, expected: usize) {
        assert_eq!((self.by_client.len(), self.timeouts.len()), (expected, expected), "books of pushes in flight");
        for ((client, _), topic) in &self.by_client {
            assert!(self.timeouts.get((*topic, *client)).is_some(), "every push in flight times out");
        }
        for (number, client) in &self.udp {
            assert!(self.by_client.contains_key(&(*client, *number)), "a UDP push is a push in flight");
        }
        self.timeouts.assert_invariants();
    }

    #[cfg(test)]
    pub(super) fn all(&self) -> Vec<(ClientNo, PushNo)> {
        self.by_client.keys().copied().collect()
    }
}
