//! How this node reaches the leader: directly, or through one other member (`docs/design/raft.md`).
//!
//! Usually Raft knows the leader, and requests go straight to it. A read replica cannot rely on that,
//! so it searches for a route itself. A *relay* passes requests on for one hop only, so they never
//! go round in a circle.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use compact_str::CompactString;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::raft::{
    error::NotRunning,
    group::{Group, RunningRaft},
    integrity::diagnosis::Check,
    members::{bootstrap::NodeStatus, identity::MemberIdentity},
};

/// A search that takes longer than this is hedged by another one.
const SEARCH_HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The head start that a better source has over the next one. The leader is best, then come relays,
/// and last comes a member that is only ahead.
const HEAD_START: Duration = Duration::from_millis(350);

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

/// A member from which a read replica can get committed data.
pub(crate) enum Source {
    /// The leader or a relay. `read_index` is what the leader had committed when the relay was
    /// tried, and 0 for the leader, which tells that itself.
    Led { route: Route, read_index: u64 },
    /// A member that has applied more than this node, although it may have no leader.
    Ahead {
        identity: MemberIdentity,
        address: CompactString,
    },
}

/// The result of one request of a search.
enum SearchStep {
    /// The status of a member or seed, or of the leader that it has named.
    Status {
        asked: CompactString,
        status: Box<NodeStatus>,
    },
    Found(Source),
}

type SearchRequest<'a> = BoxFuture<'a, Option<SearchStep>>;

impl Group {
    /// The route to the leader that this node knows of, if any. That leader may be dead. The route
    /// of a read replica comes first, because Raft may have missed an election. Without one, fails
    /// with the reason if Raft does not run.
    pub(crate) fn route(&self) -> Result<Option<Route>, NotRunning> {
        if let Some(route) = self.replica.route.borrow().clone() {
            return Ok(Some(route));
        }

        let running = self.running()?;
        Ok(running.leader().map(|(id, member)| Route {
            identity: MemberIdentity {
                id,
                ..running.identity
            },
            address: member.address,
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
        self.running()
            .ok()
            .filter(|running| running.identity == route.identity)
    }

    /// Returns when this node learns of another route than `known`, either from Raft or as a read
    /// replica. For `None`, returns when either of the two begins to use a new one.
    pub(crate) async fn route_replaced(&self, known: Option<&Route>) {
        let mut routes = self.replica.route.subscribe();
        let known = known.cloned().or_else(|| routes.borrow().clone());
        let is_other = |route: &Option<Route>| route.is_some() && *route != known;

        let elected = async {
            match self.running() {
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

    /// Searches like [`Self::search_once`]. A search that began before an election may wait for a
    /// silent node until its timeout, although the others know the new leader by then. So further
    /// searches start meanwhile, and the first result counts.
    pub(crate) async fn find_source(&self, group: Option<u128>) -> Option<Source> {
        let mut searches = FuturesUnordered::new();
        loop {
            searches.push(self.search_once(group));
            if let Ok(Some(found)) = timeout(SEARCH_HEDGE_DELAY, searches.next()).await {
                return found;
            }
        }
    }

    /// Asks members and seeds for the best source in the Raft group with the id `group`. If that id
    /// is lost, trusts any node that accepts this one as a member. `None` if there is no source, or
    /// the cluster version is too new. Then also records if nodes belong to another group.
    async fn search_once(&self, group: Option<u128>) -> Option<Source> {
        let members = self.runtime.members();
        let mut addresses = BTreeSet::new();
        addresses.extend(self.bootstrap.seeds.iter().cloned());
        addresses.extend(members.iter().map(|one| one.peer.listed_address.clone()));
        let mut requests = FuturesUnordered::new();
        addresses.insert(self.address());
        for address in addresses.iter().filter(|other| **other != self.address()) {
            requests.push(self.request_status(address.clone(), address.clone()));
        }

        let mut foreign = Vec::new();
        let mut has_quorum = false;
        while let Some(step) = requests.next().await {
            let (asked, other) = match step {
                Some(SearchStep::Status { asked, status }) => (asked, *status),
                Some(SearchStep::Found(source)) => return Some(source),
                None => continue,
            };
            let Some(identity) = other.identity.or(other.offers_state_as) else {
                continue;
            };

            let is_own_group = match group {
                Some(group) => group == identity.group,
                // The group id is lost. An open link shows that the node accepts this one.
                None => members
                    .iter()
                    .any(|member| member.peer.listed_address == asked && member.linked),
            };
            if !is_own_group {
                foreign.push(other);
                continue;
            }
            has_quorum |= other.facts().is_some_and(|own| own.has_quorum);

            // Raft may have failed here on an entry of a newer release. Then this check tells the
            // server to stop this node.
            self.check_binary(other.version).ok()?;

            let has_leader = !other.is_leaderless && !other.leader.is_empty();
            let leader = has_leader.then(|| CompactString::from(&other.leader));
            if leader.as_ref() == Some(&other.address) {
                let route = Route {
                    identity,
                    address: other.address,
                    relays_to: None,
                };
                return Some(Source::Led {
                    route,
                    read_index: 0,
                });
            }

            // The leader need not be a seed, and this node may not know it as a member yet.
            if let Some(leader) = &leader
                && addresses.insert(leader.clone())
            {
                requests.push(self.request_status(asked, leader.clone()));
            }
            requests.push(self.try_as_source(other).boxed());
        }

        // Without its own group id, this node cannot tell who is foreign. While Raft runs, the
        // regular check does this.
        if let Some(group) = group
            && self.running().is_err()
            && let Some(problem) = self.find_other_groups(group, has_quorum, &foreign)
            && problem.stops_serving()
        {
            self.diagnosis.report(Check::OtherGroups, Some(problem));
        }
        None
    }

    /// Asks the node at `address` for its status, because of the member or seed at `asked`.
    fn request_status(&self, asked: CompactString, address: CompactString) -> SearchRequest<'_> {
        Box::pin(async move {
            let status = Box::new(self.ask(&address).await.ok()?);
            Some(SearchStep::Status { asked, status })
        })
    }

    /// Finds out whether a member that does not lead is a source: as a relay, or else because it is
    /// ahead.
    async fn try_as_source(&self, other: NodeStatus) -> Option<SearchStep> {
        let identity = other.offers_state_as?;
        let address = other.address;
        let fallback_at = Instant::now() + HEAD_START * 3;

        if !other.relays_to.is_empty() && other.relays_to != self.address() {
            // A relay that is a read replica itself has no log to fetch entries from.
            sleep(HEAD_START * (1 + u32::from(other.is_leaderless))).await;

            // A member that hears the leader may still be unable to call it.
            let route = Route {
                identity,
                address: address.clone(),
                relays_to: Some(other.relays_to.into()),
            };
            if let Ok((read_index, _)) = self.request_read_index(&route).await {
                return Some(SearchStep::Found(Source::Led { route, read_index }));
            }
        }

        let applied = self.applied()?.checkpoint().last?;
        if other.applied.last <= Some(applied) {
            return None;
        }
        sleep_until(fallback_at).await;
        Some(SearchStep::Found(Source::Ahead { identity, address }))
    }
}
