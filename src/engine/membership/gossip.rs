//! Relaying for members that cannot reach each other (`docs/design/distro.md`).
//!
//! If node A cannot reach node B, it names B in its heartbeats. Node C then tells A the incarnation
//! of B, relays B's publications, and confirms when all are sent. So A can serve complete lists
//! without ever having reached B.

use compact_str::CompactString;
use roster_model::{Incarnation, NodeId, Tick};
use roster_wire::peer::{MemberGossip, MemberState, Phase};

use crate::{
    distro::progress::StreamState,
    membership::{Contact, Member, Members},
};

impl Members {
    /// The reports about third members for the next heartbeat to `to`: the incarnations of those
    /// that it cannot reach or knows by an old id.
    pub(super) fn gossip_for(&self, to: &Member) -> Vec<MemberGossip> {
        // The incarnation is reported before the relay is complete. Otherwise the receiver would
        // take the relayed publications for orphans.
        let serves = |incarnation: &Incarnation| {
            self.all.iter().any(|member| {
                member.peer.incarnation == Some(*incarnation) && member.peer.takes_clients()
            })
        };
        let answer = |request: &MemberGossip| MemberGossip {
            incarnation: request.incarnation.filter(serves),
            ..request.clone()
        };
        let mut gossip: Vec<_> = to.progress.relay_requests.iter().map(answer).collect();
        // It misses a node that is unknown here, so a machine may have come back with an empty
        // disk. Unless it learns the new id, the two never confirm the death of that member.
        let is_unknown = |node: &NodeId| {
            self.all
                .iter()
                .all(|member| member.peer.id() != Some(*node))
        };
        if to
            .reports_silent
            .iter()
            .any(|node| *node != self.cluster().this.node && is_unknown(node))
        {
            let is_lacked = |member: &Member| {
                to.progress
                    .relay_requests
                    .iter()
                    .any(|request| request.address == member.peer.listed_address)
            };
            let heard = self
                .all
                .iter()
                .filter(|member| member.contact().is_receiving() && member.peer.takes_clients());
            gossip.extend(
                heard
                    .filter(|member| {
                        member.peer.listed_address != to.peer.listed_address && !is_lacked(member)
                    })
                    .map(|member| MemberGossip {
                        address: member.peer.listed_address.clone(),
                        incarnation: member.peer.incarnation,
                        is_relayed: false,
                    }),
            );
        }
        gossip
    }

    /// Learns the incarnations of unreachable members from another member's report. They count as
    /// serving but silent from now on. So their publications have an owner, and other members relay
    /// their changes.
    pub(super) fn apply_gossip(&mut self, now: Tick, known: &[MemberGossip]) {
        let lacks = self.relay_requests();
        for MemberGossip {
            address,
            incarnation,
            ..
        } in known
        {
            let Some(incarnation) = *incarnation else {
                continue;
            };
            let is_unheard = |member: &&Member| {
                member.peer.incarnation != Some(incarnation) || member.contact() == Contact::Unknown
            };
            let found = self
                .find(address, incarnation)
                .map(|index| &self.all[index])
                .filter(is_unheard);
            let Some(found) = found.filter(|member| member.peer.listed_address == address) else {
                continue;
            };
            let is_replaced =
                found.contact().is_silent() && found.peer.id() != Some(incarnation.node);
            if !lacks.contains(address) && !is_replaced {
                continue;
            }
            let own_address = found.peer.address.clone();
            let Some(member) = self.identify(&own_address, incarnation) else {
                continue;
            };
            member.heard = Some(now);
            member.silent_since = Some(now);
            let returned = member.set_status(MemberState::Suspect, Phase::Serving);
            self.transitions.extend(returned);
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
                    member.progress.link == StreamState::Refused
                        && member.contact() == Contact::Unknown
                }
                Some(_) => helpers.all(|other| other.known.iter().any(confirms_relay)),
            }
    }
}
