//! Relaying for members that cannot reach each other (`docs/design/distro.md`).
//!
//! If node A cannot reach node B, it names B in its heartbeats. Node C then tells A the incarnation
//! of B, relays B's publications, and confirms when all are sent. So A can serve complete lists
//! without ever having reached B. For as long as C names that incarnation, A knows that B is alive.

use compact_str::CompactString;
use roster_model::{NodeId, Tick};
use roster_wire::peer::{MemberGossip, MemberState, Phase};

use crate::{
    distro::progress::StreamState,
    membership::{Contact, Member, Members},
};

impl Members {
    /// The reports about third members for the next heartbeat to `to`: the incarnations of those
    /// that it cannot reach or knows by an old id. Unless `to` has asked for a report, it is proof
    /// that this node receives the messages of that incarnation.
    pub(super) fn gossip_for(&self, to: &Member) -> Vec<MemberGossip> {
        let requests = &to.progress.relay_requests;

        // Answer the requests, but name only incarnations that serve. They are named before the
        // relay is complete. Otherwise the receiver would take the relayed publications for
        // orphans.
        let mut gossip = requests.clone();
        for answer in &mut gossip {
            let serves = self.all.iter().any(|member| {
                member.peer.incarnation == answer.incarnation && member.peer.takes_clients()
            });
            if !serves {
                answer.incarnation = None;
            }
        }

        // If the receiver misses a node that is unknown here, a machine may have come back with an
        // empty disk. Unless the receiver learns the new id, the two never confirm the death of
        // that member.
        let misses_unknown_node = to.reports_silent.iter().any(|node| self.is_unknown(*node));
        for member in &self.all {
            let address = &member.peer.listed_address;
            let is_requested = requests.iter().any(|request| request.address == address);
            if is_requested || *address == to.peer.listed_address {
                continue;
            }

            let is_missed = misses_unknown_node
                || member
                    .peer
                    .id()
                    .is_some_and(|id| to.reports_silent.contains(&id));
            if is_missed && member.contact().is_receiving() && member.peer.takes_clients() {
                gossip.push(MemberGossip {
                    address: address.clone(),
                    incarnation: member.peer.incarnation,
                    is_relayed: false,
                });
            }
        }
        gossip
    }

    /// Whether a reachable member reports that it receives the messages of `member`.
    pub(super) fn is_reachable_for_others(&self, member: &Member) -> bool {
        let witnesses = self
            .all
            .iter()
            .filter(|other| other.contact().is_receiving());
        witnesses.flat_map(|witness| &witness.known).any(|report| {
            report.incarnation.is_some() && report.incarnation == member.peer.incarnation
        })
    }

    /// Whether neither this node nor any member has this id.
    pub(super) fn is_unknown(&self, node: NodeId) -> bool {
        node != self.cluster().this.node
            && self.all.iter().all(|member| member.peer.id() != Some(node))
    }

    /// Learns the incarnations of unreachable members from another member's report. They count as
    /// serving but silent from now on. So their publications have an owner, and other members relay
    /// their changes.
    pub(super) fn learn_incarnations_from_gossip(&mut self, now: Tick, reports: &[MemberGossip]) {
        let requested = self.relay_requests();
        for report in reports {
            let Some(incarnation) = report.incarnation else {
                continue;
            };
            let Some(index) = self.find(&report.address, incarnation) else {
                continue;
            };

            // A report adds nothing if this node already has news of that incarnation. It is also
            // ignored if the member list has the member at another address.
            let member = &self.all[index];
            let is_known = member.peer.incarnation == Some(incarnation)
                && member.contact() != Contact::Unknown;
            if is_known || member.peer.listed_address != report.address {
                continue;
            }

            // A report that this node did not ask for counts only if a silent member has restarted.
            let is_wanted = requested.contains(&report.address) || member.contact().is_silent();
            if !is_wanted {
                continue;
            }

            // Only another node hears the member, so here it is suspect, and silent from now on.
            let Some(member) = self.identify(&report.address, incarnation) else {
                continue;
            };
            member.heard = Some(now);
            member.silent_since = Some(now);
            let transition = member.set_status(MemberState::Suspect, Phase::Serving);
            self.transitions.extend(transition);
        }
    }

    /// The incarnations that this node knows for the `addresses` that another member cannot reach.
    /// Empty unless this node serves, because its own data may be incomplete.
    pub(super) fn known_incarnations(&self, addresses: &[CompactString]) -> Vec<MemberGossip> {
        let incarnation = |address: &CompactString| {
            self.all
                .iter()
                .find(|member| member.peer.listed_address == address)?
                .peer
                .incarnation
        };
        let known = |address: &CompactString| MemberGossip {
            address: address.clone(),
            incarnation: incarnation(address),
            is_relayed: false,
        };
        if self.phase == Phase::Serving {
            addresses.iter().map(known).collect()
        } else {
            Vec::new()
        }
    }

    /// The addresses of the members for which this node needs a relay: they are unreachable, and
    /// this node has not loaded their data or does not know their incarnation. Without the
    /// incarnation it could neither confirm their death nor agree on responsible nodes.
    pub(crate) fn relay_requests(&self) -> Vec<CompactString> {
        let is_unloaded =
            |member: &Member| self.phase == Phase::Loading && member.replicas_verified.is_none();
        let lacks = |member: &&Member| {
            member.is_unreachable() && (is_unloaded(member) || member.contact() == Contact::Unknown)
        };
        self.all
            .iter()
            .filter(lacks)
            .map(|member| member.peer.listed_address.clone())
            .collect()
    }

    /// Whether this node may finish loading without the unreachable `member`. All connected serving
    /// members must have relayed its publications.
    ///
    /// If none serves, the member must refuse connections. A member that merely does not answer may
    /// be alive, and this node may be the one that is cut off.
    pub(crate) fn can_serve_without(&self, member: &Member) -> bool {
        let helps =
            |other: &&Member| other.peer.phase == Phase::Serving && other.progress.is_linked();
        let confirms_relay =
            |known: &MemberGossip| known.is_relayed && known.address == member.peer.listed_address;
        let mut helpers = self.all.iter().filter(helps).peekable();
        member.is_unreachable()
            && match helpers.peek() {
                None => {
                    member.progress.link == StreamState::Rejected
                        && member.contact() == Contact::Unknown
                }
                Some(_) => helpers.all(|other| other.known.iter().any(confirms_relay)),
            }
    }
}
