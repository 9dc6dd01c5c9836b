//! The cluster as readers see it, without the node's lock.

use compact_str::CompactString;
use roster_model::{Address, ClientId, Incarnation, NodeId, Suffrage};
use roster_wire::peer::{MemberState, Phase};

use crate::{
    distro::responsible_node::{responsible, weight},
    serving::ServingPolicy,
};

/// This node and the other members. A new one is made after each change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The incarnation of this node.
    pub this: Incarnation,
    /// The main address of this node.
    pub address: CompactString,
    /// Whether this node loads, serves or leaves.
    pub phase: Phase,
    /// Whether this node counts towards majorities.
    pub suffrage: Suffrage,
    /// The other members, in the order in which this node learned of them.
    pub peers: Vec<Peer>,
}

/// Another member, as readers see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The address in the list of members. It identifies the member as long as it is one.
    pub listed_address: CompactString,
    /// Its main address, `host:port`, as it says itself.
    pub address: CompactString,
    /// The member's node id and start time. None until this node has learned them.
    pub incarnation: Option<Incarnation>,
    /// The verdict of the failure detector.
    pub state: MemberState,
    /// Whether it loads, serves or leaves.
    pub phase: Phase,
    /// Whether it counts towards majorities.
    pub suffrage: Suffrage,
    /// Whether its clock differs much from the clock of this node.
    pub skewed: bool,
    /// Whether it last reported that it does not answer from its persistent data.
    pub lacks_data: bool,
}

impl Peer {
    /// A member of which only the address in the list of members is known.
    pub fn from_address(listed_address: CompactString) -> Self {
        Self {
            address: listed_address.clone(),
            listed_address,
            ..Self::default()
        }
    }

    /// Whether the member can be responsible for HTTP clients. Dead, loading and leaving members
    /// cannot.
    pub(super) fn takes_clients(&self) -> bool {
        self.state != MemberState::Down && self.phase == Phase::Serving
    }

    /// The member's node id. `None` until this node has learned it.
    pub fn id(&self) -> Option<NodeId> {
        self.incarnation.map(|incarnation| incarnation.node)
    }
}

impl Cluster {
    /// The node that should own the publications of an HTTP client, by rendezvous hashing over the
    /// serving nodes. This node, if no node serves.
    pub fn responsible(&self, client: &ClientId) -> NodeId {
        let this = (self.phase == Phase::Serving).then_some(self.this.node);
        let others = self
            .peers
            .iter()
            .filter(|peer| peer.takes_clients())
            .filter_map(Peer::id);
        responsible(client, others.chain(this)).unwrap_or(self.this.node)
    }

    /// The position of this node in the order in which the reachable serving nodes take on the work
    /// for an origin. The node with rank 0 imports from the origin. In a partition, each side has
    /// such a node. `None` unless this node serves.
    ///
    /// The origins are persistent data, so nodes that answer from it go first. If all are fenced,
    /// they go on with the origins that they know. Otherwise their exports would end.
    pub fn rank_for(&self, origin: &str, policy: &ServingPolicy) -> Option<usize> {
        if self.phase != Phase::Serving || !policy.ephemeral.is_served() {
            return None;
        }

        let client = ClientId::imported(origin, &Address::default());
        let has_data = policy.persistent.is_served();
        let heard = self.peers.iter().filter(|peer| {
            peer.state == MemberState::Up && peer.takes_clients() && !(has_data && peer.lacks_data)
        });
        let before = heard
            .filter_map(Peer::id)
            .filter(|node| weight(&client, *node) > weight(&client, self.this.node));
        Some(before.count())
    }

    /// Whether an incarnation still owns its publications: its node is neither down nor leaving,
    /// and has not restarted.
    pub(crate) fn is_alive(&self, incarnation: Incarnation) -> bool {
        let is_up =
            |peer: &Peer| peer.incarnation == Some(incarnation) && peer.state != MemberState::Down;
        incarnation == self.this
            || self
                .peers
                .iter()
                .any(|peer| is_up(peer) && peer.phase != Phase::Leaving)
    }

    /// Whether both views agree on which incarnations are alive and which nodes are responsible. If
    /// not, replicas need leases or new owners.
    pub(crate) fn has_same_owners(&self, other: &Self) -> bool {
        let of = |peer: &Peer| {
            (
                peer.incarnation,
                peer.state == MemberState::Down,
                peer.phase,
            )
        };
        self.phase == other.phase && self.peers.iter().map(of).eq(other.peers.iter().map(of))
    }

    /// Whether a member is up in this view that was not up in `before`. Until now that member and
    /// this node did not forward writes to each other, so each may have accepted writes of the same
    /// HTTP client.
    pub(crate) fn has_regained_member(&self, before: &Self) -> bool {
        let is_up = |peer: &Peer| peer.state == MemberState::Up;
        self.peers
            .iter()
            .zip(&before.peers)
            .any(|(now, before)| is_up(now) && !is_up(before))
    }

    /// Whether a majority of the voters is up, as this node sees them. At most one side of a
    /// partition is.
    pub fn reaches_majority(&self) -> bool {
        let others = self
            .peers
            .iter()
            .map(|peer| (peer.suffrage, peer.state == MemberState::Up));
        is_majority(others.chain([(self.suffrage, true)]))
    }

    /// Whether the voters that are not up could form a quorum without this node. If they run, they
    /// take this node for dead. They may as well be dead themselves: this node cannot tell.
    ///
    /// False if exactly half of the voters are missing, because then no side has a quorum.
    pub fn is_cut_off(&self) -> bool {
        let others = self
            .peers
            .iter()
            .map(|peer| (peer.suffrage, peer.state != MemberState::Up));
        is_majority(others.chain([(self.suffrage, false)]))
    }

    /// The other member with this id. `None` for this node's own id, or an unknown one.
    pub fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id() == Some(id))
    }

    /// The member to which a write of this HTTP client must be forwarded. `None` if this node
    /// handles the write, because it is responsible itself or the responsible member is not up. The
    /// node that handles a write becomes the owner.
    pub fn forward_to(&self, client: &ClientId) -> Option<NodeId> {
        if self.peers.is_empty() {
            return None;
        }
        let responsible = self.responsible(client);
        let peer = self.peer(responsible)?;
        (peer.state == MemberState::Up).then_some(responsible)
    }
}

/// Whether more than half of the voters agree. `members` has the suffrage of each member, and
/// whether it agrees.
pub(super) fn is_majority(members: impl Iterator<Item = (Suffrage, bool)> + Clone) -> bool {
    let voters = members.filter(|(suffrage, _)| suffrage.is_voter());
    2 * voters.clone().filter(|(_, agrees)| *agrees).count() > voters.count()
}
