//! Collects the facts for the serving policy, and passes each new policy to those who follow it.

use std::sync::Arc;

use roster_model::Tick;
use roster_wire::peer::{MemberState, Phase};

use crate::{
    membership::Member,
    node::{Input, Node, NodeError, Poll},
    serving::{NodeFacts, PeerSummary, ServingPolicy, serving_policy},
};

impl Node {
    /// What this node answers now. Each change makes a new `Arc`, so the runtime detects a change
    /// by comparing pointers.
    pub fn policy(&self) -> &Arc<ServingPolicy> {
        &self.policy
    }

    /// Fails if `input` is the request of a client that the policy does not allow.
    ///
    /// A forwarded write passes. It has come over a stream between members, so its result reaches
    /// the cluster.
    pub(super) fn check_policy(&self, input: &Input) -> Result<(), NodeError> {
        match input {
            Input::Write(_) | Input::DeregisterHeld { .. } => self.policy.check_write(),
            Input::Validate(_) => self.policy.persistent.check(),
            Input::Subscribe { service, .. } | Input::Poll(Poll { service, .. })
                if !self.policy.serves_everything() =>
            {
                self.reader.service(service).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Computes the policy from the current facts. If it has changed, readers follow it at once,
    /// and the pushes that the last policy withheld are due again.
    pub(super) fn update_policy(&mut self, now: Tick) {
        let lease = self.distro.leases.node.longest();
        let phase = self.members.phase;
        self.members
            .registration_wait
            .advance(now, self.raft_facts.is_restored, phase, lease);

        let cluster = self.members.cluster();
        let node = NodeFacts {
            phase: cluster.phase,
            raft: &self.raft_facts,
            ports: &self.ports,
            is_cut_off: cluster.is_cut_off(),
            awaits_registrations: self.members.registration_wait.is_active(),
        };
        let peers = PeerSummary {
            has_serving_peer: self.members.all.iter().any(serves_everything),
            has_quorum_without_this_node: self.has_quorum_without_this_node,
        };

        let policy = serving_policy(node, peers);
        if policy == *self.policy {
            return;
        }
        // An HTTP client may have turned to another node during an earlier fault. From now on this
        // node cannot learn that, so the client gets a whole lease.
        if policy.distrusts_empty_lists && !self.policy.distrusts_empty_lists {
            self.beats.restart_timeouts(now);
        }
        self.policy = Arc::new(policy);
        self.registry
            .set_cut_off(now, self.policy.distrusts_empty_lists);
        self.reader.set_policy(self.policy.clone());
        self.push
            .set_policy(now, self.policy.clone(), &self.registry);
        self.fuzzy_watches.policy_changed();
        self.evacuator
            .follow_policy(now, &self.policy, cluster.phase);
    }
}

/// Whether a member is reachable, and reports that it answers from its persistent data and has its
/// ports. A member without a report does not count, because unknown is not healthy.
fn serves_everything(member: &Member) -> bool {
    member.peer.state == MemberState::Up
        && member.peer.phase == Phase::Serving
        && member
            .health()
            .is_some_and(|report| report.is_recovered && report.blocked_ports.is_empty())
}
