//! A member checks its own data against what the other nodes say (`docs/design/storage.md`).
//!
//! Raft assumes that a disk keeps what it has acknowledged, and that all nodes are in one group.
//! These checks find where that is false. A node only ever takes itself out of service, so a stray
//! node cannot stop a healthy cluster.

use compact_str::CompactString;
use roster_store::state::checkpoint::{Checkpoint, Comparison};

use super::{
    facts::MemberFacts,
    peers::{PeerStatus, PeerTable},
};

/// What the newest membership among the answers says of this node.
pub(super) enum Verdict<'a> {
    Member,
    /// It has not received today's members yet.
    Joining,
    /// It must ask the leader of this peer to add it again. It was evicted as a dead non-voter, or
    /// the entry that added it was lost with a former leader.
    Unlisted(&'a PeerStatus),
    /// Another member has its address, so it runs on a directory from before it was replaced.
    Replaced,
    Removed,
}

/// Whether the node at `address` is still a member. The others send nothing to a former member, so
/// it finds out only here.
pub(super) fn judge_membership<'a>(
    facts: &MemberFacts,
    address: &str,
    peers: &'a PeerTable,
) -> Verdict<'a> {
    let own = facts.identity;
    let committed = &facts.committed_members;
    let own_members_at = committed.log_id().map_or(0, |at| at.index);

    let dropping = peers.newest_of_group(own.group).filter(|peer| {
        !peer.members.is_empty()
            && peer.members_at >= own_members_at
            && !peer.members.contains(&own.id)
    });
    let Some(peer) = dropping else {
        return match facts.own_record() {
            Some(_) => Verdict::Member,
            None => Verdict::Joining,
        };
    };

    let was_member = committed.get_node(&own.id).is_some() || facts.applied.eviction.is_some();
    let is_replaced = peer.addresses.iter().any(|other| other == address);
    if peer.evicted.contains(&own.id) && !is_replaced {
        Verdict::Unlisted(peer)
    } else if !was_member && facts.is_led() {
        Verdict::Joining
    } else if !was_member {
        Verdict::Unlisted(peer)
    } else if is_replaced {
        Verdict::Replaced
    } else {
        Verdict::Removed
    }
}

/// For a non-voter at a new `address`: whether its group has a leader, and so no need for the data
/// of this node. Never true if an operator has removed the node.
pub(super) fn is_replaceable(facts: &MemberFacts, address: &str, peers: &PeerTable) -> bool {
    let own = facts.identity;
    let Some(peer) = peers.newest_of_group(own.group) else {
        return false;
    };

    // Joining replaces the member at this address, which must not cost the group a voter.
    let replaces_non_voter = facts
        .member_at(address)
        .is_some_and(|(_, member)| member.suffrage.is_non_voter());
    let is_address_free = peer.addresses.iter().all(|other| other != address);

    !peer.is_leaderless
        && (replaces_non_voter || is_address_free)
        && (peer.members.contains(&own.id) || peer.evicted.contains(&own.id))
}

/// Whether the member `id` is this node, or has answered.
fn is_present(facts: &MemberFacts, peers: &PeerTable, id: u64) -> bool {
    id == facts.identity.id || peers.member(facts.identity.group, id).is_some()
}

/// Whether some member has a leader, or enough voters answer to elect one. So an election is no
/// loss of the quorum.
pub(super) fn has_quorum(facts: &MemberFacts, peers: &PeerTable) -> bool {
    let mut members = peers.of_group(facts.identity.group);
    facts.is_led()
        || facts.is_quorum(|id| is_present(facts, peers, id))
        || members.any(|peer| !peer.is_leaderless)
}

/// The result of comparing the state of this node with those of the other voters.
pub(super) struct StateVerdict {
    /// Whether a quorum differs from this node, so that its own state is the wrong one.
    pub(super) is_diverged: bool,
    /// The main addresses of the voters that differ, if they outnumber those that agree.
    pub(super) differing: Vec<CompactString>,
}

/// Compares the states. `checked` is the state that this node had at the previous check. The
/// members in `previous`, the result of that check, count as differing until they are known to
/// agree or have no data.
pub(super) fn compare_states(
    facts: &MemberFacts,
    peers: &PeerTable,
    checked: Checkpoint,
    previous: &[CompactString],
) -> StateVerdict {
    let group = facts.identity.group;
    let comparison_with = |id| Some(compare_state(peers.member(group, id)?, checked));

    let mut differing = Vec::new();
    let mut agreeing = Vec::new();
    for (id, _) in facts.other_voters() {
        let Some(peer) = peers.member(group, id) else {
            continue;
        };
        match compare_state(peer, checked) {
            Comparison::Different => differing.push(peer.address.clone()),
            Comparison::Equal => agreeing.push(&peer.address),
            Comparison::Unknown => {}
        }
    }

    for address in previous {
        let is_emptied = matches!(peers.get(address), Some(Ok(peer)) if !peer.has_data);
        let is_decided = agreeing.contains(&address) || differing.contains(address);
        if facts.member_at(address).is_some() && !is_emptied && !is_decided {
            differing.push(address.clone());
        }
    }
    if differing.len() <= agreeing.len() {
        differing.clear();
    }

    // Earlier findings never stop Raft.
    let is_diverged = facts.is_quorum(|id| {
        id != facts.identity.id && comparison_with(id) == Some(Comparison::Different)
    });
    StateVerdict {
        is_diverged,
        differing,
    }
}

/// Whether another member has the state of this node. Either may be ahead, so each compares the
/// other's checkpoint with its own history.
///
/// A member that has not reached `checked` yet proves no agreement, because a difference may have
/// begun in the entries that it is missing.
fn compare_state(peer: &PeerStatus, checked: Checkpoint) -> Comparison {
    // A read replica may have copied its state, which must not give that state a second vote.
    if peer.is_ahead_of_store {
        return Comparison::Unknown;
    }

    match (peer.compared_here, peer.compared_there) {
        (Comparison::Different, _) | (_, Comparison::Different) => Comparison::Different,
        (Comparison::Equal, _) if peer.applied.last >= checked.last => Comparison::Equal,
        (_, there) => there,
    }
}

/// The main addresses of the voters that came back with an empty data directory, if too few voters
/// answer to form a quorum.
pub(super) fn find_lost_disks(facts: &MemberFacts, peers: &PeerTable) -> Vec<CompactString> {
    if facts.is_quorum(|id| is_present(facts, peers, id)) {
        return Vec::new();
    }

    let mut emptied = Vec::new();
    for (id, member) in facts.other_voters() {
        if !is_present(facts, peers, id)
            && let Some(Ok(peer)) = peers.get(&member.address)
            && peer.disk_id != member.node
        {
            emptied.push(member.address.clone());
        }
    }
    emptied
}
