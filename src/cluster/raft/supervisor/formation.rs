//! The rules for founding a group, joining one, and yielding to another one, as pure functions.
//!
//! They promise, in this order:
//! 1. A group with a quorum and users' data never stops because of a foreign node.
//! 2. A group without a quorum yields to the group that was recovered from it.
//! 3. Empty nodes found no group while they are in contact with a node that has data.
//!
//! `joining.rs` and `foreign_nodes.rs` collect the facts. `tests/formation.rs` checks the
//! promises with a model checker, and `docs/design/membership.md` has the reasons.

use std::collections::BTreeMap;

use thiserror::Error;

/// The id of a group has three parts: 64 bits that all its recovered groups inherit, a generation
/// of 16 bits, and these random bits. So each member knows the lineage of its group.
const RANDOM_BITS: u32 = 48;

fn lineage(group: u128) -> u128 {
    group >> u64::BITS
}

fn generation(group: u128) -> u16 {
    (group >> RANDOM_BITS) as u16
}

/// The id of a group that is recovered from the data of `predecessor`.
pub(crate) fn successor_id(predecessor: u128, random: u128) -> u128 {
    let next_generation = u128::from(generation(predecessor).wrapping_add(1));
    (lineage(predecessor) << u64::BITS)
        | (next_generation << RANDOM_BITS)
        | (random % (1 << RANDOM_BITS))
}

/// Whether `group` has the lineage of `other`, and has been recovered more often.
fn is_successor(group: u128, other: u128) -> bool {
    // The first generation is random, so the count may wrap around.
    let distance = generation(group).wrapping_sub(generation(other));
    lineage(group) == lineage(other) && (1..u16::MAX / 2).contains(&distance)
}

/// Whether a node that advertises `current` may act as the member with the address `stored`. At
/// another address its directory may be a copy, which matters only if there are other members.
pub(crate) fn may_act_as_member(stored: &str, current: &str, other_members: usize) -> bool {
    stored == current || other_members == 0
}

/// What a member says of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GroupFacts {
    pub(crate) id: u128,
    /// Whether it has a leader, or enough voters answer to elect one.
    pub(crate) has_quorum: bool,
    /// Whether it has instances, or persistent data that a new cluster lacks.
    pub(crate) has_user_data: bool,
}

/// A node of another group, as a member sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ForeignNode {
    pub(crate) group: GroupFacts,
    /// Whether it answers at the address of a member, and so has taken that member's place.
    pub(crate) replaces_member: bool,
    /// Whether its group was already there while the own group had a quorum. Then it was not made
    /// to replace the own group: it is a rehearsal or a mistake.
    pub(crate) has_coexisted: bool,
}

impl ForeignNode {
    /// The foreign node after it has answered with `group`. `before` is its previous state.
    pub(crate) fn observed(
        before: Option<Self>,
        own: GroupFacts,
        group: GroupFacts,
        replaces_member: bool,
    ) -> Self {
        let had_coexisted =
            before.is_some_and(|before| before.group.id == group.id && before.has_coexisted);
        Self {
            group,
            replaces_member,
            has_coexisted: had_coexisted || own.has_quorum,
        }
    }
}

/// Whether a member of the group `own` must stop serving because of `foreign_node`. The answer is
/// never stored, so a group that regains its quorum serves again.
pub(crate) fn must_yield(own: GroupFacts, foreign_node: ForeignNode) -> bool {
    let other = foreign_node.group;
    if is_successor(own.id, other.id) {
        return false;
    }
    if is_successor(other.id, own.id) {
        let is_rehearsal = foreign_node.has_coexisted && !foreign_node.replaces_member;
        return !own.has_quorum && !is_rehearsal;
    }

    if !other.has_user_data {
        return false;
    }
    if !own.has_user_data {
        return true;
    }

    // A backup does not name its group, so a restored group is recognized only by its place.
    let is_replacement =
        other.has_quorum && foreign_node.replaces_member && !foreign_node.has_coexisted;
    !own.has_quorum && is_replacement
}

/// What a node without data has found at one of its seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeedState<'a> {
    /// No answer, for this reason.
    Silent(&'a str),
    /// A node without data, which was started with these initial members.
    Empty(&'a [String]),
    /// A node with data on which Raft does not run.
    Stopped,
    Member {
        group: GroupFacts,
        /// Whether the address of the asking node is that of a member.
        lists_this_node: bool,
    },
}

/// A node with data that has lately called this node or one of its seeds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller<'a> {
    pub(crate) address: &'a str,
    /// Whether it was recovered, and waits for this node as one of its former members.
    pub(crate) invites: bool,
}

/// All that a node without data knows.
pub(crate) struct EmptyNode<'a> {
    pub(crate) address: &'a str,
    /// Sorted, and with this node. Empty if it may only join.
    pub(crate) initial_members: &'a [String],
    /// The other seeds, by address.
    pub(crate) seeds: Vec<(&'a str, SeedState<'a>)>,
    pub(crate) callers: Vec<Caller<'a>>,
}

/// How a node without data becomes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision<'a> {
    /// It founds a group of the initial members.
    Found,
    /// It joins the group of the node at this address.
    Join(&'a str),
}

/// Why a node without data neither founds nor joins a group yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum WaitReason<'a> {
    #[error(
        "{0} and {1} belong to different clusters; stop the nodes of the one that you do not keep"
    )]
    SeveralGroups(&'a str, &'a str),
    #[error(
        "{0} has data of this cluster, so no new cluster is founded. To join it, set `join` to \
         {0}. To found another cluster, set another name in `cluster_name`"
    )]
    DataElsewhere(&'a str),
    #[error("none of the nodes in `join` is a member of a group")]
    NoGroup,
    #[error("none of the nodes in `join` is a member of a group, and {0} does not answer: {1}")]
    NoGroupAnswers(&'a str, &'a str),
    #[error("the cluster has not formed yet, because {0} does not respond: {1}")]
    Silent(&'a str, &'a str),
    #[error(
        "all nodes must be started with the same peers, and {address} was started with {}",
        .peers.join(", ")
    )]
    OtherPeers {
        address: &'a str,
        peers: &'a [String],
    },
    #[error("{0} bootstraps the group")]
    OtherFounder(&'a str),
}

impl<'a> EmptyNode<'a> {
    /// Decides whether this node joins a group, founds one, or waits.
    pub(crate) fn decide(&self) -> Result<Decision<'a>, WaitReason<'a>> {
        if let Some(address) = self.choose_among_seeds()? {
            return Ok(Decision::Join(address));
        }

        // A silent seed may have the real group. Then even an invitation may be from a rehearsal.
        let founder = self.initial_members.first();
        let silent = self.seeds.iter().find_map(|&(address, state)| match state {
            SeedState::Silent(why) => Some((address, why)),
            _ => None,
        });
        if silent.is_none() {
            let mut inviting = self.callers.iter().filter(|caller| caller.invites);
            match (inviting.next(), inviting.next()) {
                (Some(only), None) => return Ok(Decision::Join(only.address)),
                (Some(first), Some(second)) => {
                    return Err(WaitReason::SeveralGroups(first.address, second.address));
                }
                (None, _) => {}
            }
        }
        if let Some(caller) = self.callers.first() {
            return Err(WaitReason::DataElsewhere(caller.address));
        }

        match (founder, silent) {
            (None, None) => Err(WaitReason::NoGroup),
            (None, Some((address, why))) => Err(WaitReason::NoGroupAnswers(address, why)),
            (Some(_), Some((address, why))) => Err(WaitReason::Silent(address, why)),
            (Some(founder), None) => self.decide_founding(founder),
        }
    }

    /// Decides after all initial members have answered that they have no data.
    fn decide_founding(&self, founder: &'a str) -> Result<Decision<'a>, WaitReason<'a>> {
        for &(address, state) in &self.seeds {
            if let SeedState::Empty(peers) = state
                && peers != self.initial_members
            {
                return Err(WaitReason::OtherPeers { address, peers });
            }
        }

        // All nodes have the same list, so they choose the same founder.
        if founder != self.address {
            return Err(WaitReason::OtherFounder(founder));
        }
        Ok(Decision::Found)
    }

    /// The seed whose group this node joins. `None` if no seed has data.
    fn choose_among_seeds(&self) -> Result<Option<&'a str>, WaitReason<'a>> {
        // One seed speaks for each group, if possible one that is in contact with a quorum.
        let mut groups = BTreeMap::new();
        let mut expecting = BTreeMap::new();
        let mut stopped = None;
        for &(address, state) in &self.seeds {
            match state {
                SeedState::Member {
                    group,
                    lists_this_node,
                } => {
                    if group.has_quorum || !groups.contains_key(&group.id) {
                        groups.insert(group.id, (address, group));
                    }
                    if group.has_quorum && lists_this_node {
                        expecting.insert(group.id, address);
                    }
                }
                SeedState::Stopped => stopped = Some(address),
                SeedState::Silent(_) | SeedState::Empty(_) => {}
            }
        }

        // No foreign node keeps a working group from replacing one of its members.
        if expecting.len() == 1 {
            return Ok(expecting.into_values().next());
        }

        let mut serving = groups.values().filter(|(_, own)| {
            let mut others = groups.values();
            !others.any(|(_, other)| {
                must_yield(*own, ForeignNode::observed(None, *own, *other, false))
            })
        });
        match (serving.next(), serving.next()) {
            (Some(&(first, _)), Some(&(second, _))) => {
                Err(WaitReason::SeveralGroups(first, second))
            }
            (Some(&(only, _)), None) => Ok(Some(only)),
            // A stopped seed rejects the request to join, and says why.
            (None, _) => Ok(groups
                .values()
                .map(|(address, _)| *address)
                .next()
                .or(stopped)),
        }
    }
}
