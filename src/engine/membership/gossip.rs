//! What nodes tell each other of members that one of them does not hear (decision 24).

use compact_str::CompactString;
use roster_model::{Incarnation, NodeId, Tick};
use roster_wire::peer::{MemberGossip, MemberState, Phase};

use crate::{
    distro::progress::StreamState,
    membership::{Member, Members},
};

impl Members {
    /// What a heartbeat to this member says of the other members.
    pub(super) fn gossip_for(&self, to: &Member) -> Vec<MemberGossip> {
        // Said at once, so that the member does not take clients of a living node for orphans.
        let serves = |life: &Incarnation| {
            self.all.iter().any(|member| member.peer.incarnation == Some(*life) && member.peer.takes_clients())
        };
        let answer = |lack: &MemberGossip| MemberGossip { life: lack.life.filter(serves), ..lack.clone() };
        let mut gossip: Vec<_> = to.progress.lacks.iter().map(answer).collect();
        // It misses a node that is unknown here, so a machine may have come back with an empty disk. Unless it learns the new id,
        // the two never confirm the death of that member.
        let is_unknown = |node: &NodeId| self.all.iter().all(|member| member.peer.id() != Some(*node));
        if to.misses.iter().any(|node| *node != self.cluster().this.node && is_unknown(node)) {
            let is_lacked = |member: &Member| to.progress.lacks.iter().any(|lack| lack.address == member.peer.told);
            let heard = self.all.iter().filter(|member| member.is_heard() && member.peer.takes_clients());
            gossip.extend(heard.filter(|member| member.peer.told != to.peer.told && !is_lacked(member)).map(
                |member| MemberGossip { address: member.peer.told.clone(), life: member.peer.incarnation, told: false },
            ));
        }
        gossip
    }

    /// Notes the members that another one knows to serve, and that this node lacks or takes for another node. They count as heard now and
    /// silent since. So their clients have an owner, and others pass on their changes.
    pub(super) fn hear_of(&mut self, now: Tick, known: &[MemberGossip]) {
        let lacks = self.lacks();
        for MemberGossip { address, life, .. } in known {
            let Some(life) = *life else { continue };
            let is_unheard = |member: &&Member| member.peer.incarnation != Some(life) || member.heard.is_none();
            let found = self.find(address, life).map(|index| &self.all[index]).filter(is_unheard);
            let Some(found) = found.filter(|member| member.peer.told == address) else { continue };
            let is_replaced = found.missed_since.is_some() && found.peer.id() != Some(life.node);
            if !lacks.contains(address) && !is_replaced {
                continue;
            }
            let said = found.peer.address.clone();
            let Some(member) = self.meet(&said, life) else { continue };
            (member.heard, member.missed_since) = (Some(now), Some(now));
            let returned = member.show(MemberState::Suspect, Phase::Serving);
            self.transitions.extend(returned);
        }
    }

    /// What is known here of the members that another lacks. A node that loads itself knows nothing for certain.
    pub(super) fn look_up(&self, addresses: &[CompactString]) -> Vec<MemberGossip> {
        let life =
            |address: &CompactString| self.all.iter().find(|member| member.peer.told == address)?.peer.incarnation;
        let known =
            |address: &CompactString| MemberGossip { address: address.clone(), life: life(address), told: false };
        if self.phase == Phase::Serving { addresses.iter().map(known).collect() } else { Vec::new() }
    }

    /// The addresses of the members that this node lacks: it neither reaches nor hears them, and has not loaded their data or
    /// never knew them. It could not confirm the death of a member that it does not know, nor agree on responsible nodes.
    pub(crate) fn lacks(&self) -> Vec<CompactString> {
        let is_unloaded = |member: &Member| self.phase == Phase::Loading && member.has_all.is_none();
        let lacks = |member: &&Member| member.is_away() && (is_unloaded(member) || member.heard.is_none());
        self.all.iter().filter(lacks).map(|member| member.peer.told.clone()).collect()
    }

    /// Whether this node may serve without having heard from a member itself. All who serve must have told what they know of
    /// it. When nobody serves, only a member that is not there can be done without: another may be alive,
    /// and this node may be the one that is cut off.
    pub(crate) fn can_do_without(&self, member: &Member) -> bool {
        let helps = |other: &&Member| other.peer.phase == Phase::Serving && other.progress.is_linked();
        let told = |known: &MemberGossip| known.told && known.address == member.peer.told;
        let mut helpers = self.all.iter().filter(helps).peekable();
        member.is_away()
            && match helpers.peek() {
                None => member.progress.link == StreamState::Refused && member.heard.is_none(),
                Some(_) => helpers.all(|other| other.known.iter().any(told)),
            }
    }
}
