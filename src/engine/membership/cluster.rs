//! The cluster as readers see it, without the node's lock.

use compact_str::CompactString;
use roster_model::{Address, ClientId, Incarnation, NodeId};
use roster_wire::peer::{MemberState, Phase};

use crate::distro::responsible_node::{responsible, weight};

/// This node and the other members. A new one is made after each change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// This node, in this life.
    pub this: Incarnation,
    /// The main address of this node.
    pub address: CompactString,
    /// Whether this node loads, serves or leaves.
    pub phase: Phase,
    /// The other members, in the order in which this node was told of them.
    pub peers: Vec<Peer>,
}

/// Another member, as readers see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The address in the list of members. It identifies the member as long as it is one.
    pub told: CompactString,
    /// Its main address, `host:port`, as it says itself.
    pub address: CompactString,
    /// Its id and life. None until it was heard of.
    pub incarnation: Option<Incarnation>,
    /// Whether this node hears it.
    pub state: MemberState,
    /// Whether it loads, serves or leaves.
    pub phase: Phase,
    /// Whether its clock differs much from the clock of this node.
    pub skewed: bool,
}

impl Peer {
    /// A member that was never heard of.
    pub fn unheard(told: CompactString) -> Self {
        Self { address: told.clone(), told, ..Self::default() }
    }

    /// Whether it can be responsible for clients. Dead, loading and leaving nodes cannot.
    pub(super) fn takes_clients(&self) -> bool {
        self.state != MemberState::Down && self.phase == Phase::Serving
    }

    /// Its id, once it is known.
    pub fn id(&self) -> Option<NodeId> {
        self.incarnation.map(|incarnation| incarnation.node)
    }
}

impl Cluster {
    /// The node that is responsible for a client known by its address. This node, if no other can be.
    pub fn responsible(&self, client: &ClientId) -> NodeId {
        let this = (self.phase == Phase::Serving).then_some(self.this.node);
        let others = self.peers.iter().filter(|peer| peer.takes_clients()).filter_map(Peer::id);
        responsible(client, others.chain(this)).unwrap_or(self.this.node)
    }

    /// The rank of this node for an origin, among the nodes that it hears. Rank 0 follows the origin. In a partition, each side has
    /// such a node. None unless this node serves.
    pub fn rank_for(&self, origin: &str) -> Option<usize> {
        let client = ClientId::imported(origin, &Address::default());
        let heard = self.peers.iter().filter(|peer| peer.state == MemberState::Up && peer.takes_clients());
        let before = heard.filter_map(Peer::id).filter(|node| weight(&client, *node) > weight(&client, self.this.node));
        (self.phase == Phase::Serving).then(|| before.count())
    }

    /// Whether a life of a node goes on: the node is neither down nor leaving, and did not restart.
    pub(crate) fn is_alive(&self, life: Incarnation) -> bool {
        let is_up = |peer: &Peer| peer.incarnation == Some(life) && peer.state != MemberState::Down;
        life == self.this || self.peers.iter().any(|peer| is_up(peer) && peer.phase != Phase::Leaving)
    }

    /// Whether all clients have the same owners in both clusters.
    pub(crate) fn owns_alike(&self, other: &Self) -> bool {
        let of = |peer: &Peer| (peer.incarnation, peer.state == MemberState::Down, peer.phase);
        self.phase == other.phase && self.peers.iter().map(of).eq(other.peers.iter().map(of))
    }

    /// Whether a member is up that was not before. Until now it and this node did not forward writes to each other.
    pub(crate) fn has_regained_member(&self, before: &Self) -> bool {
        let is_up = |peer: &Peer| peer.state == MemberState::Up;
        self.peers.iter().zip(&before.peers).any(|(now, before)| is_up(now) && !is_up(before))
    }

    /// The member with this id.
    pub fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id() == Some(id))
    }

    /// The member that must do a write of this client. None when this node does it: it is responsible, or the responsible
    /// member is not heard. Whoever does a write owns the client from then on.
    pub fn forward_to(&self, client: &ClientId) -> Option<NodeId> {
        if self.peers.is_empty() {
            return None;
        }
        let responsible = self.responsible(client);
        let peer = self.peer(responsible)?;
        (peer.state == MemberState::Up).then_some(responsible)
    }
}
