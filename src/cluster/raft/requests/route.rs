//! How this node reaches the leader: directly, or through one other member (`docs/design/raft.md`).
//!
//! Usually Raft knows the leader, and requests go straight to it. A read replica cannot rely on that,
//! so it searches for a route itself. A *relay* passes requests on for one hop only, so they never
//! go round in a circle.

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use compact_str::CompactString;
use roster_model::Outcome;
use tokio::{sync::watch, time::timeout};

use crate::raft::{
    directory::identity::MemberIdentity,
    error::{GroupError, NotRunning},
    node::{LocalNode, RunningRaft},
    supervisor::{LATE, MemberEvent},
};

/// Pause before the first retry. It doubles up to the longest. An election takes about a second.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(10);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// Why a node rejects a request while it lacks committed changes.
pub(super) const BEHIND: &str = "this node has not caught up yet";

/// The result of sending a proposal, or another request, to the leader once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// The log entry with this index was committed, and the leader applied it.
    Committed(Outcome, u64),
    /// The node that was asked does not lead. It may know the id of the leader. Nothing was
    /// proposed.
    NotLeader(Option<u64>),
    /// The proposal may have been written to a log.
    Unknown(String),
    /// Nothing was proposed.
    Rejected(String),
    /// Nothing was proposed, because too many proposals are under way.
    Busy,
}

impl From<NotRunning> for Attempt {
    fn from(cause: NotRunning) -> Self {
        Self::Rejected(cause.to_string())
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Attempt::Committed(..) => out.write_str("committed"),
            Attempt::NotLeader(_) => out.write_str("no leader has a quorum"),
            Attempt::Unknown(why) | Attempt::Rejected(why) => out.write_str(why),
            Attempt::Busy => out.write_str("too many changes are under way"),
        }
    }
}

/// The member to which this node sends requests for the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) identity: MemberIdentity,
    /// Its main address.
    pub(crate) address: CompactString,
    /// The main address of the leader, if the member is only a relay.
    pub(crate) relays_to: Option<CompactString>,
}

impl Route {
    /// The main address of the leader.
    pub(crate) fn leader(&self) -> &CompactString {
        self.relays_to.as_ref().unwrap_or(&self.address)
    }

    pub(crate) fn is_relayed(&self) -> bool {
        self.relays_to.is_some()
    }
}

/// Knows the way to the leader.
pub(crate) struct Router {
    node: Arc<LocalNode>,
    /// The route that the read replica has found, while it has one.
    pub(crate) replica_route: watch::Sender<Option<Route>>,
}

impl Router {
    pub(crate) fn new(node: Arc<LocalNode>) -> Self {
        Self {
            node,
            replica_route: watch::Sender::default(),
        }
    }

    /// Whether this node fetches the entries of a leader, directly or through a relay.
    pub(crate) fn is_read_replica(&self) -> bool {
        self.replica_route.borrow().is_some()
    }

    /// The route to the leader that this node knows of, if any. That leader may be dead. The route
    /// of a read replica comes first, because Raft may have missed an election. Without one, fails
    /// with the reason if Raft does not run.
    pub(crate) fn route(&self) -> Result<Option<Route>, NotRunning> {
        if let Some(route) = self.replica_route.borrow().clone() {
            return Ok(Some(route));
        }

        let running = self.node.running()?;
        Ok(running.leader().map(|(id, address)| Route {
            identity: MemberIdentity {
                id,
                ..running.identity
            },
            address,
            relays_to: None,
        }))
    }

    /// The route on which this node passes on the request of a member that uses it as a relay.
    /// `None` if this node needs a relay itself, has no working leader, or leads.
    pub(crate) fn relay_route(&self, running: &RunningRaft) -> Option<Route> {
        let route = self.route().ok()??;
        let works = running.is_led() || self.is_read_replica();
        (works && !route.is_relayed() && route.identity != running.identity).then_some(route)
    }

    /// The running Raft, if `route` leads to this node itself.
    pub(crate) fn running_as(&self, route: &Route) -> Option<Arc<RunningRaft>> {
        self.node
            .running()
            .ok()
            .filter(|running| running.identity == route.identity)
    }

    /// Returns when this node learns of another route than `known`, either from Raft or as a read
    /// replica. For `None`, returns when either of the two begins to use a new one.
    pub(crate) async fn route_replaced(&self, known: Option<&Route>) {
        let mut routes = self.replica_route.subscribe();
        let known = known.cloned().or_else(|| routes.borrow().clone());
        let is_other = |route: &Option<Route>| route.is_some() && *route != known;

        let elected = async {
            match self.node.running() {
                Ok(running) if !self.is_read_replica() => {
                    let leader = known.as_ref().map(|route| route.identity.id);
                    running.wait_for_other_leader(leader).await;
                }
                // The Raft of a read replica may still name a former leader. But it can win an election.
                Ok(running) => running.wait_until_elected().await,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = elected => {}
            // This fails only without a sender, and `self` holds it.
            _ = routes.wait_for(is_other) => {}
        }
    }

    /// Waits for a `request` to the leader, and begins to suspect that leader if it is late.
    pub(crate) async fn suspect_leader_if_late<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Ok(result) = timeout(LATE, &mut request).await {
            return result;
        }

        self.node.note(MemberEvent::LeaderSuspected);
        request.await
    }

    /// Builds `GroupError::Unavailable` with the reason `why`. If there is no leader and this
    /// node's address differs from the one that the group has stored, says that too, because nobody
    /// would guess that cause.
    pub(crate) fn unavailable(&self, why: &str) -> GroupError {
        if let Ok(running) = self.node.running()
            && !running.is_led()
            && let Some(cause) = running.facts().address_change(&self.node.profile.address)
        {
            return GroupError::Unavailable(format!("{why}: {cause}"));
        }
        GroupError::Unavailable(why.to_owned())
    }

    /// The error of a node that lacks committed changes. If Raft does not run here, it says why.
    pub(crate) fn not_ready(&self) -> GroupError {
        match self.node.running() {
            Ok(_) => GroupError::Unavailable(BEHIND.into()),
            Err(cause) => cause.into(),
        }
    }
}
