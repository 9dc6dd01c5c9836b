//! Finds the clients of a Nacos cluster. A connection is known only to its own member.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{BoxFuture, try_join_all};
use roster_model::Migration;

use super::{Dialect, NacosServer, responses::ConnectionEntry};
use crate::remote::{AGENT, BridgeError};

impl NacosServer {
    /// Asks this member for its own gRPC connections, by id.
    pub(super) async fn connections(
        &self,
    ) -> Result<BTreeMap<String, ConnectionEntry>, BridgeError> {
        let path = self.by_version("/v2/core/loader/current", "/v3/admin/core/loader/current");
        self.remote.get(path, &[]).await
    }

    /// Asks Nacos for the ids of all clients that register or subscribe, at any member. Each
    /// persistent instance also has an id. The connections of a member that has ended stay listed
    /// for about three minutes.
    pub(super) async fn client_ids(&self) -> Result<BTreeSet<String>, BridgeError> {
        self.remote
            .get(
                self.by_version("/v2/ns/client/list", "/v3/admin/ns/client/list"),
                &[],
            )
            .await
    }

    /// Lists who still uses this member of Nacos: the clients over HTTP by id, and the open gRPC
    /// connections as `id SDK application`. Connections of bridges and of other members are left
    /// out. Nacos before 2.2 does not show its clients over HTTP.
    async fn clients(&self) -> Result<BTreeSet<String>, BridgeError> {
        let mut clients = if self.has_client_list {
            self.client_ids().await?
        } else {
            BTreeSet::new()
        };
        // Keep only the clients over HTTP. Their ids look like `10.0.0.1:80#true`, where `true`
        // means ephemeral.
        clients.retain(|id| id.ends_with("#true"));

        let connections = self.connections().await?;
        for (id, connection) in &connections {
            let about = &connection.meta_info;
            let agent = about.version.as_deref().unwrap_or_default();
            let app = about.app_name.as_deref().unwrap_or_default();
            let source = about
                .labels
                .as_ref()
                .and_then(|labels| labels.get("source"))
                .and_then(|source| source.as_deref());

            let is_bridge = agent.starts_with(AGENT);
            let is_member = source == Some("cluster");
            if !is_bridge && !is_member {
                clients.insert(format!("{id} {agent} {app}").trim().to_owned());
            }
        }
        Ok(clients)
    }
}

/// Connects to all these servers concurrently. Fails if any of them fails.
async fn open_all(
    mark: &str,
    migration: &Migration,
    urls: &[String],
) -> Result<Vec<NacosServer>, BridgeError> {
    try_join_all(Vec::from_iter(
        urls.iter()
            .map(|url| NacosServer::open(mark, migration, url, migration.rate)),
    ))
    .await
}

/// Connects to the URLs that the operator has given. None unless they all answer and cover exactly
/// `members`. They are preferred because behind NAT the addresses that Nacos reports do not work.
async fn named_members(
    mark: &str,
    migration: &Migration,
    members: &BTreeSet<String>,
) -> Option<Vec<NacosServer>> {
    if migration.remote.urls.len() < members.len() {
        return None;
    }
    let servers = open_all(mark, migration, &migration.remote.urls)
        .await
        .ok()?;

    // Ask each server which member it is.
    let mut reached = BTreeSet::new();
    for server in &servers {
        reached.insert(server.member_address().await.ok()?);
    }
    if reached == *members {
        Some(servers)
    } else {
        None
    }
}

/// Connects to every member of the Nacos cluster: by the operator's URLs if possible, or else by
/// the addresses that Nacos reports.
async fn open_members(mark: &str, migration: &Migration) -> Result<Vec<NacosServer>, BridgeError> {
    let first = NacosServer::first_reachable(mark, migration).await?;
    if first.dialect == Dialect::RNacos {
        return Err(BridgeError::Invalid(
            "r-nacos does not list its clients".into(),
        ));
    }

    let members = first.members().await?.addresses;
    // A standalone Nacos has no other member, so the operator's URLs reach all of it.
    if members.len() <= 1 {
        return open_all(mark, migration, &migration.remote.urls).await;
    }
    if let Some(named) = named_members(mark, migration, &members).await {
        return Ok(named);
    }

    let urls: Vec<_> = members
        .iter()
        .map(|address| first.url_of_member(address))
        .collect();
    open_all(mark, migration, &urls).await.map_err(|error| {
        BridgeError::Unreachable(format!(
            "Nacos has {} members, and one cannot be asked: {error}. Start it, or give `migrate \
             start` an address for each",
            urls.len()
        ))
    })
}

/// The clients of all members of the Nacos cluster, without bridges: each id, with its SDK and
/// application if they are known. Fails if any member cannot be asked. `mark` is the origin label
/// of this cluster.
pub fn list<'a>(
    mark: &'a str,
    migration: &'a Migration,
) -> BoxFuture<'a, Result<BTreeSet<String>, BridgeError>> {
    Box::pin(async move {
        let mut clients = BTreeSet::new();
        for member in open_members(mark, migration).await? {
            clients.extend(member.clients().await?);
        }
        Ok(clients)
    })
}
