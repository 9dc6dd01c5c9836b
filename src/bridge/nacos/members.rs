//! Finds the members of a Nacos cluster, and chooses the one to connect to.
//!
//! A member that is cut off from its peers still answers and accepts registrations. What gives it
//! away is its own list of members, in which the others are no longer `UP`.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use roster_model::Migration;
use tokio::time::{Instant, timeout};

use super::{NacosServer, connection::NacosConnection, responses::MemberEntry};
use crate::remote::{BridgeError, ServerUrl};

/// The most members that are asked.
const MAX_MEMBERS: usize = 64;
/// The pause between two checks of the members.
pub(super) const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a check waits for one member.
pub(super) const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long other endpoints are preferred to one that has failed.
pub(super) const FAILURE_BACKOFF: Duration = Duration::from_secs(30);

/// The cluster as one member sees it.
pub(super) struct MemberList {
    /// The main addresses of all members, whatever their state.
    pub(super) addresses: BTreeSet<String>,
    /// Whether more than half of the members are up.
    pub(super) has_majority: bool,
}

impl NacosServer {
    /// Asks Nacos for the members of its cluster. Fails if it names more than [`MAX_MEMBERS`].
    pub(super) async fn members(&self) -> Result<MemberList, BridgeError> {
        let path = self.by_version("/v1/core/cluster/nodes", "/v3/admin/core/cluster/node/list");
        let members: Vec<MemberEntry> = self.remote.get(path, &[]).await?;
        if members.len() > MAX_MEMBERS {
            return Err(BridgeError::Malformed(format!(
                "Nacos names more than {MAX_MEMBERS} members"
            )));
        }

        let up_count = members.iter().filter(|member| member.state == "UP").count();
        Ok(MemberList {
            has_majority: members.len() <= 1 || 2 * up_count > members.len(),
            addresses: members.into_iter().map(|member| member.address).collect(),
        })
    }

    /// Whether this server says that it reaches at most half of its cluster.
    pub(super) async fn is_in_minority(&self) -> bool {
        self.members()
            .await
            .is_ok_and(|members| !members.has_majority)
    }

    /// Asks for the address under which the lists of members have this server.
    pub(super) async fn member_address(&self) -> Result<String, BridgeError> {
        let path = self.by_version("/v1/core/cluster/self", "/v3/admin/core/cluster/node/self");
        let member: MemberEntry = self.remote.get(path, &[]).await?;
        Ok(member.address)
    }

    /// The URL of another member. Nacos announces only hosts and ports, so the scheme and the
    /// context path are those of this server.
    pub(super) fn url_of_member(&self, address: &str) -> String {
        let url = &self.remote.url;
        let scheme = if url.is_tls { "https" } else { "http" };
        format!(
            "{scheme}://{address}{}",
            url.path.as_deref().unwrap_or_default()
        )
    }
}

/// Whether a URL has the host and the port of a member's address.
pub(super) fn names_member(url: &str, address: &str) -> bool {
    ServerUrl::parse(url).is_ok_and(|url| format!("{}:{}", url.host, url.port) == address)
}

/// A URL that leads to the source: one that the operator has given, or that a member announces.
#[derive(Default)]
pub(super) struct SourceEndpoint {
    pub(super) url: String,
    /// The address of the member that has answered last. Empty before the first answer.
    pub(super) member: String,
    /// Whether different members have answered here, as they do behind a load balancer.
    pub(super) is_balanced: bool,
    /// The client and its result, if the last check has succeeded.
    answer: Option<(NacosServer, MemberList)>,
    /// Set after a rejection, so that checks do not repeat a wrong password every few seconds.
    next_check: Option<Instant>,
    avoided_until: Option<Instant>,
}

impl SourceEndpoint {
    fn new(url: String) -> Self {
        Self {
            url,
            ..Self::default()
        }
    }

    /// The client for this endpoint, if the last check has succeeded.
    pub(super) fn server(&self) -> Option<&NacosServer> {
        self.answer.as_ref().map(|(server, _)| server)
    }

    /// Whether the last check has found a member that reaches most of its cluster.
    pub(super) fn has_majority(&self) -> bool {
        self.answer
            .as_ref()
            .is_some_and(|(_, members)| members.has_majority)
    }

    /// Whether this endpoint has failed recently.
    pub(super) fn is_avoided(&self) -> bool {
        self.avoided_until.is_some()
    }

    /// Whether the URL is the address that its member announces, so that no proxy is in between.
    fn is_direct(&self) -> bool {
        names_member(&self.url, &self.member)
    }

    /// Finds out which member answers here, and how it sees its cluster.
    async fn check(&mut self, mark: &str, migration: &Migration) {
        let now = Instant::now();
        self.avoided_until.take_if(|until| *until <= now);
        if self.next_check.is_some_and(|due| now < due) {
            return;
        }

        if let Ok(Err(error)) = timeout(MEMBER_TIMEOUT, self.ask(mark, migration)).await {
            tracing::debug!(url = %self.url, %error, "a member of Nacos cannot be checked");
            if !matches!(
                error,
                BridgeError::Unreachable(_) | BridgeError::Rejected { code: 502.., .. }
            ) {
                self.next_check = Some(now + FAILURE_BACKOFF);
            }
        }
    }

    /// Discards the last answer unless it names two of the `announced` members. An announced
    /// address may lead to another Nacos: behind NAT, or after its machine has left the cluster.
    fn require_member_of(&mut self, announced: &BTreeSet<String>) {
        let foreign = self
            .answer
            .take_if(|(_, members)| members.addresses.intersection(announced).count() < 2);
        if foreign.is_some() {
            tracing::debug!(url = %self.url, "an announced address leads to another Nacos");
            self.next_check = Some(Instant::now() + FAILURE_BACKOFF);
        }
    }

    async fn ask(&mut self, mark: &str, migration: &Migration) -> Result<(), BridgeError> {
        let mut server = match self.answer.take() {
            Some((server, _)) => server,
            None => NacosServer::open(mark, migration, &self.url, migration.rate).await?,
        };
        // A load balancer shows its other members only to new connections.
        if !self.is_direct() {
            server.remote.close_connections()?;
        }

        let member = server.member_address().await?;
        let members = server.members().await?;
        self.is_balanced |= !self.member.is_empty() && self.member != member;
        self.member = member;
        self.answer = Some((server, members));
        Ok(())
    }
}

/// From which end of the sorted members a bridge chooses. Bridges with different orders choose
/// different members while two are usable, without asking each other.
#[derive(Clone, Copy)]
pub(super) enum MemberOrder {
    Ascending,
    Descending,
}

/// All known ways to the source, with what the last check has found.
pub(super) struct SourceEndpoints<'a> {
    /// The origin label of this cluster.
    mark: &'a str,
    migration: &'a Migration,
    pub(super) all: Vec<SourceEndpoint>,
    /// The size of the cluster. None until a member has named it.
    pub(super) member_count: Option<usize>,
    /// The addresses of the members, as last announced.
    announced: BTreeSet<String>,
}

impl<'a> SourceEndpoints<'a> {
    /// Begins with the URLs that the operator has given.
    pub(super) fn new(mark: &'a str, migration: &'a Migration) -> Self {
        let mut all: Vec<SourceEndpoint> = Vec::new();
        for url in &migration.remote.urls {
            if all.iter().all(|endpoint| endpoint.url != *url) {
                all.push(SourceEndpoint::new(url.clone()));
            }
        }
        Self {
            mark,
            migration,
            all,
            member_count: None,
            announced: BTreeSet::new(),
        }
    }

    /// Whether the source is known to be a single server.
    pub(super) fn is_standalone(&self) -> bool {
        self.member_count.is_some_and(|count| count <= 1)
    }

    /// The endpoint with this URL, unless its member has left the cluster.
    pub(super) fn get(&self, url: &str) -> Option<&SourceEndpoint> {
        self.all.iter().find(|endpoint| endpoint.url == url)
    }

    /// Checks all endpoints, and then those of the members that this has revealed.
    pub(super) async fn check(&mut self) {
        self.check_from(0).await;

        let discovered = self.update_members();
        let first_new = self.all.len();
        self.all.extend(discovered);
        self.check_from(first_new).await;
    }

    async fn check_from(&mut self, first: usize) {
        let mut checks = Vec::new();
        for endpoint in &mut self.all[first..] {
            checks.push(endpoint.check(self.mark, self.migration));
        }
        join_all(checks).await;

        for endpoint in &mut self.all[first..] {
            if !self.migration.remote.urls.contains(&endpoint.url) {
                endpoint.require_member_of(&self.announced);
            }
        }
    }

    /// Forgets the members that have left the cluster, and returns endpoints for the new ones.
    fn update_members(&mut self) -> Vec<SourceEndpoint> {
        let Some((server, members)) = self
            .all
            .iter()
            .find_map(|endpoint| endpoint.answer.as_ref())
        else {
            return Vec::new();
        };
        let addresses = members.addresses.clone();
        self.member_count = Some(addresses.len());

        // An operator who names each member may have a reason, such as NAT.
        let given = &self.migration.remote.urls;
        let named_count = self
            .all
            .iter()
            .filter(|endpoint| given.contains(&endpoint.url) && !endpoint.is_balanced)
            .count();
        let mut discovered = Vec::new();
        if addresses.len() > named_count.max(1) {
            for address in &addresses {
                if !self
                    .all
                    .iter()
                    .any(|endpoint| names_member(&endpoint.url, address))
                {
                    discovered.push(SourceEndpoint::new(server.url_of_member(address)));
                }
            }
        }

        self.all.retain(|endpoint| {
            given.contains(&endpoint.url)
                || addresses
                    .iter()
                    .any(|address| names_member(&endpoint.url, address))
        });
        self.announced = addresses;
        discovered
    }

    /// All endpoints, the best first. None is left out: a member without a majority may be the last
    /// one alive.
    pub(super) fn ranked(&self, order: MemberOrder) -> Vec<&SourceEndpoint> {
        let mut ranked: Vec<_> = self.all.iter().collect();
        ranked.sort_by(|a, b| match order {
            MemberOrder::Ascending => a.member.cmp(&b.member),
            MemberOrder::Descending => b.member.cmp(&a.member),
        });
        // The sort is stable, so `order` decides among equally good endpoints.
        ranked.sort_by_key(|endpoint| {
            (
                !endpoint.has_majority(),
                endpoint.answer.is_none(),
                endpoint.avoided_until,
                endpoint.is_balanced,
                !endpoint.is_direct(),
            )
        });
        ranked
    }

    /// Prefers other endpoints to this one for a while.
    pub(super) fn avoid(&mut self, url: &str, duration: Duration) {
        if let Some(endpoint) = self.all.iter_mut().find(|endpoint| endpoint.url == url) {
            endpoint.avoided_until = Some(Instant::now() + duration);
        }
    }

    /// Connects to the best endpoint that accepts a connection, and returns its URL too. `rate` is
    /// the limit in requests per second, and `receive` gets each push.
    pub(super) async fn connect(
        &mut self,
        order: MemberOrder,
        rate: u32,
        receive: impl Fn(&[u8]) + Clone + Send + Sync + 'static,
    ) -> Result<(String, NacosConnection), BridgeError> {
        self.check().await;
        let mut urls = Vec::new();
        for endpoint in self.ranked(order) {
            // Only a check shows that an announced address belongs to the source.
            if endpoint.answer.is_some() || self.migration.remote.urls.contains(&endpoint.url) {
                urls.push(endpoint.url.clone());
            }
        }

        let mut failure = BridgeError::Invalid("name an address of Nacos".into());
        for url in urls {
            match self.connect_to(&url, rate, receive.clone()).await {
                Ok(nacos) => return Ok((url, nacos)),
                Err(error) => {
                    // The operator can act on errors at the given URLs. Announced addresses may
                    // never have worked. A wrong password is not tried at further servers.
                    if self.migration.remote.urls.contains(&url) {
                        failure = error;
                    }
                    if matches!(failure, BridgeError::Login(_)) {
                        break;
                    }
                }
            }
        }
        Err(failure)
    }

    /// Connects to one endpoint, and avoids it if that fails.
    pub(super) async fn connect_to(
        &mut self,
        url: &str,
        rate: u32,
        receive: impl Fn(&[u8]) + Send + Sync + 'static,
    ) -> Result<NacosConnection, BridgeError> {
        let connected = match NacosServer::open(self.mark, self.migration, url, rate).await {
            Ok(server) => NacosConnection::open(server, Box::new(receive)).await,
            Err(error) => Err(error),
        };
        if connected.is_err() {
            self.avoid(url, FAILURE_BACKOFF);
        }
        connected
    }
}
