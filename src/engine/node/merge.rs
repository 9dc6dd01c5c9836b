//! The merge rule of Distro: what a node does with the state of a publication that another node has
//! sent.
//!
//! The newer version wins, with seven exceptions. `docs/design/distro.md` numbers and explains
//! them, and `node/tests/merge.rs` has a scenario for each. Those that need only the record are in
//! `Distro::compare_state`.

use roster_model::{Cause, Incarnation, Instance, Now, PublicationState, Tick, limits};

use crate::{distro::StateComparison, membership::Contact, node::Node};

impl Node {
    /// Merges a state that the member `from` has sent. A newer state is applied, and relayed to
    /// members that cannot reach its owner. An older one is answered with the local state.
    pub(super) fn receive_state(&mut self, now: Now, from: Incarnation, state: &PublicationState) {
        let from_owner = state.owner == from;
        match self.distro.compare_state(state, from_owner, &self.registry) {
            StateComparison::Newer => {
                if self.is_forgotten_removal(now, from, state) {
                    return;
                }
                if self.keep_after_later_heartbeat(now, state) {
                    return;
                }

                let owner = self.owner_overruled_by_expiry(state);
                if owner.is_some_and(|owner| self.leaves_expiry_to_owner(now.tick, owner, from)) {
                    return;
                }
                let was_owner = owner == Some(self.cluster().this);

                // A client's new node ends its old publication, so that removal is not the owner's.
                let is_replaced = state.ended.as_ref().is_some_and(Cause::is_of_predecessor);

                self.apply_replica(now, state);
                self.send_state(now.tick, &state.id, |member| {
                    was_owner
                        || member.needs_relay_of(state.owner.node)
                        || (is_replaced && member.needs_relay_of(from.node))
                });
            }
            StateComparison::Older => {
                if let Some(member) = self.members.get_mut(from.node) {
                    self.distro.send_correction(now.tick, member, &state.id);
                }
            }
            StateComparison::Known => {
                // The content is the same, but the state may still extend or end a lease.
                // Compare nodes, not incarnations: a restarted owner sends leases from its journal.
                let is_from_owner_node = state.owner.node == from.node;
                if is_from_owner_node && state.lease.is_some() {
                    self.distro.renew_lease(now.tick, state);
                } else if self.is_replaced_elsewhere(state) {
                    self.apply_replica(now, state);
                }
            }
            // The state is about a client of this node, which no other node can know better.
            StateComparison::Ours => {}
        }
    }

    /// The owner of a living publication, if `state` says that another node has expired it for lack
    /// of heartbeats. Both sides of a partition may own an HTTP client.
    fn owner_overruled_by_expiry(&self, state: &PublicationState) -> Option<Incarnation> {
        if !self.is_expiry(state) {
            return None;
        }
        self.distro
            .owner(&state.id)
            .filter(|owner| *owner != state.owner)
    }

    /// Whether a state would remove an instance here, or make it unhealthy, for lack of heartbeats.
    pub(super) fn is_expiry(&self, state: &PublicationState) -> bool {
        if !matches!(state.ended, Some(Cause::Silence(_))) {
            return false;
        }
        let Some(publication) = &state.publication else {
            return true;
        };

        let is_healthy = |instances: &[Instance]| instances.iter().any(|instance| instance.healthy);
        let local = self
            .registry
            .numbers(&state.id.service, &state.id.client)
            .and_then(|(service, client)| self.registry.publisher(service, client));
        !is_healthy(publication.content.instances())
            && local.is_some_and(|publisher| is_healthy(publisher.instances()))
    }

    /// The other half of exception 2: whether to ignore an expiry that the member `from` has sent,
    /// and that is not the decision of the `owner`.
    ///
    /// Only the owner knows of later heartbeats, and it passes on an expiry that it accepts. If the
    /// owner is lost too, its successor needs time to receive a heartbeat. So an expiry from a
    /// member that has just returned from a cut does not count for one heartbeat lease.
    fn leaves_expiry_to_owner(&self, now: Tick, owner: Incarnation, from: Incarnation) -> bool {
        let has_just_returned = self
            .members
            .since_confirmed_down(now, from)
            .is_some_and(|millis| millis < self.distro.leases.heartbeat);
        let is_in_contact = self.members.contact(owner) == Some(Contact::Current);
        owner != from && (is_in_contact || has_just_returned)
    }

    /// Whether a received state of the known version must be applied all the same, because it says
    /// that the client has moved away from an owner that is silent here. If the owner returns and
    /// still has the client, it restores the publication. This is exception 6 of the merge rule,
    /// for a publication whose lease has not begun.
    fn is_replaced_elsewhere(&self, state: &PublicationState) -> bool {
        state.is_replaced()
            && self.distro.end_cause(&state.id).is_none()
            && self
                .members
                .contact(state.owner)
                .is_some_and(Contact::is_silent)
    }

    /// Whether a relayed state must be ignored, because it would bring back a removed publication
    /// whose tombstone this node has already forgotten (exception 3 of the merge rule). The sign is
    /// that the state is far older than the owner's last matching digest, which did not include it.
    fn is_forgotten_removal(
        &mut self,
        now: Now,
        from: Incarnation,
        state: &PublicationState,
    ) -> bool {
        if state.owner == from || self.distro.version(&state.id).is_some() {
            return false;
        }
        let age = self.time(now).saturating_sub(state.version.heard.millis());
        let owner = self
            .members
            .all
            .iter()
            .find(|member| member.peer.incarnation == Some(state.owner));
        owner
            .and_then(|owner| owner.replicas_verified)
            .is_some_and(|at| age > now.tick.since(at) + limits::TOMBSTONE_MILLIS)
    }

    /// Exception 2: keeps the local state of an HTTP client against a newer version, if this node
    /// has received a later heartbeat. The local state then gets a still newer version. Returns
    /// whether the local state stays.
    ///
    /// Heartbeats make no versions, so a node that did not get them may have the newest version.
    fn keep_after_later_heartbeat(&mut self, now: Now, state: &PublicationState) -> bool {
        if !state.id.client.is_address() {
            return false;
        }
        // A later write wins, but not the expiry that has followed it.
        let theirs = state.version;
        let Some(ours) = self.distro.version(&state.id) else {
            return false;
        };
        let has_missed_write = ours.time != theirs.time;
        if has_missed_write && !self.is_expiry(state) {
            return false;
        }

        let Some(location) = self.registry.numbers(&state.id.service, &state.id.client) else {
            return false;
        };
        let Some(silence) = self.beats.silence(now.tick, location, &self.registry) else {
            return false;
        };
        let last_heartbeat = self.time(now).saturating_sub(silence);
        if last_heartbeat <= theirs.heard.millis() {
            return false;
        }

        // The local content may be older than the missed write, so it must not spread before the
        // client has registered again. Anti-entropy then brings the expiry back here.
        if has_missed_write && self.beats.may_be_stale(location.0, location.1) {
            return true;
        }

        // This node heard the client last. Publish the local copy with a version above theirs.
        let node = self.cluster().this.node;
        let version = theirs.after_heartbeat(self.clock.lock().issue(now, theirs.heard), node);
        self.distro.record_write(
            now.tick,
            location,
            &self.registry,
            &mut self.members,
            |_| version,
        );
        true
    }
}
