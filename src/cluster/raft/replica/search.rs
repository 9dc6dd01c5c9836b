//! A read replica searches for the member from which it fetches.

use std::{collections::BTreeSet, time::Duration};

use compact_str::CompactString;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::raft::{
    directory::identity::MemberIdentity,
    node::LocalNode,
    requests::{reads::Reads, route::Route},
    supervisor::{Event, PeerStatus, Query},
    transport::poller::Poller,
};

/// A search that takes longer than this is hedged by another one.
const SEARCH_HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The head start that a better source has over the next one. The leader is best, then come relays,
/// and last comes a member that is only ahead.
const HEAD_START: Duration = Duration::from_millis(350);

/// A member from which a read replica can get committed data.
pub(super) enum Source {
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
        status: Box<PeerStatus>,
    },
    Found(Source),
}

type SearchRequest<'a> = BoxFuture<'a, Option<SearchStep>>;

/// The search for a source.
pub(super) struct Search<'a> {
    pub(super) node: &'a LocalNode,
    pub(super) reads: &'a Reads,
    /// The id of this node's Raft group. If that is lost, the search trusts any node that accepts
    /// this one as a member.
    pub(super) group: Option<u128>,
    pub(super) replaces_raft: bool,
}

impl Search<'_> {
    /// Searches like [`Self::search_once`]. A search that began before an election may wait for a
    /// silent node until its timeout, although the others know the new leader by then. So further
    /// searches start meanwhile, and the first result counts.
    pub(super) async fn find_source(&self) -> Option<Source> {
        let mut searches = FuturesUnordered::new();
        loop {
            searches.push(self.search_once());
            if let Ok(Some(found)) = timeout(SEARCH_HEDGE_DELAY, searches.next()).await {
                return found;
            }
        }
    }

    /// Asks members and seeds for the best source. `None` if there is no source, or the cluster
    /// version is too new. Then also reports the nodes that belong to another group.
    async fn search_once(&self) -> Option<Source> {
        let members = self.node.runtime.members();
        let mut addresses = BTreeSet::new();
        addresses.extend(self.node.profile.bootstrap.seeds.iter().cloned());
        addresses.extend(members.iter().map(|one| one.peer.listed_address.clone()));
        let mut requests = FuturesUnordered::new();
        addresses.insert(self.node.profile.address.clone());
        for address in addresses
            .iter()
            .filter(|other| **other != self.node.profile.address)
        {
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

            let is_own_group = match self.group {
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
            has_quorum |= other.group_facts().is_some_and(|own| own.has_quorum);

            // Raft may have failed here on an entry of a newer release.
            if other.version > self.node.profile.settings.newest_version {
                self.node.observe(Event::ClusterVersion(other.version));
                return None;
            }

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
        if let Some(group) = self.group
            && self.replaces_raft
        {
            self.node.observe(Event::NoSource {
                group,
                has_quorum,
                foreign,
                usage: self.node.usage(),
            });
        }
        None
    }

    /// Asks the node at `address` for its status, because of the member or seed at `asked`.
    fn request_status(&self, asked: CompactString, address: CompactString) -> SearchRequest<'_> {
        Box::pin(async move {
            let answer = Poller(&self.node.clients).ask(&Query::to(&address)).await;
            let status = Box::new(answer.ok()?);
            Some(SearchStep::Status { asked, status })
        })
    }

    /// Finds out whether a member that does not lead is a source: as a relay, or else because it is
    /// ahead.
    async fn try_as_source(&self, other: PeerStatus) -> Option<SearchStep> {
        let identity = other.offers_state_as?;
        let address = other.address;
        let fallback_at = Instant::now() + HEAD_START * 3;

        if !other.relays_to.is_empty() && other.relays_to != self.node.profile.address {
            // A relay that is a read replica itself has no log to fetch entries from.
            sleep(HEAD_START * (1 + u32::from(other.is_leaderless))).await;

            // A member that hears the leader may still be unable to call it.
            let route = Route {
                identity,
                address: address.clone(),
                relays_to: Some(other.relays_to.into()),
            };
            if let Ok(point) = self.reads.request_read_index(&route).await {
                let read_index = point.index;
                return Some(SearchStep::Found(Source::Led { route, read_index }));
            }
        }

        let applied = self.node.applied()?.checkpoint().last?;
        if other.applied.last <= Some(applied) {
            return None;
        }
        sleep_until(fallback_at).await;
        Some(SearchStep::Found(Source::Ahead { identity, address }))
    }
}
