//! Reads Nacos for the commands of the operator. Nothing here changes either side.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream,
};
use roster_cluster::raft::GroupError;
use roster_model::{CommittedKey, Migration};
use serde::Serialize;

use crate::{
    nacos::{
        Dialect, NacosServer,
        connection::NacosConnection,
        queue::{ItemSummary, SourceItem},
        session::{MigrationSession, PARALLEL},
    },
    remote::BridgeError,
    task::{BridgeTask, NAMED},
};

/// What a Nacos has.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SourceInventory {
    /// Product and version.
    source: String,
    is_writable: bool,
    /// Also those that nobody created.
    namespaces: usize,
    services: usize,
    ephemeral_instances: usize,
    persistent_instances: usize,
    configs: usize,
    users: usize,
    /// Pairs of a role and a user.
    roles: usize,
    permissions: usize,
    /// The first things that cannot move, or are different in Roster.
    differences: Vec<String>,
    difference_count: usize,
}

async fn open<'a>(task: &'a BridgeTask, migration: &'a Migration) -> Result<MigrationSession<'a>, BridgeError> {
    let nacos = NacosConnection::open(NacosServer::any(migration).await?, Box::new(|_| {})).await?;
    Ok(MigrationSession::new(task, migration, nacos, true))
}

/// Fails unless a migration can connect, log in, and read all lists. Returns product and version.
pub fn verify<'a>(task: &'a BridgeTask, migration: &'a Migration) -> BoxFuture<'a, Result<String, BridgeError>> {
    Box::pin(async move {
        let session = open(task, migration).await?;
        if !migration.read_only {
            session.nacos.server.require_writable()?;
        }
        session.list().await?;
        if !migration.skip_users {
            let failed = |error| {
                BridgeError::Invalid(format!("cannot read the users: {error}. Or leave them out with --skip-users"))
            };
            session.nacos.server.accounts().await.map_err(failed)?;
        }
        Ok(session.nacos.server.version)
    })
}

/// Reads everything that a migration would copy.
pub fn inventory<'a>(
    task: &'a BridgeTask,
    migration: &'a Migration,
) -> BoxFuture<'a, Result<SourceInventory, BridgeError>> {
    Box::pin(async move {
        let session = &open(task, migration).await?;
        let server = &session.nacos.server;
        if server.dialect == Dialect::Nacos3 {
            session.scan_clients(server.client_ids().await?.into_iter().collect()).await?;
        }
        let (listing, mut namespaces) = (session.list().await?, BTreeSet::new());
        let mut all = SourceInventory {
            source: server.version.clone(),
            is_writable: server.is_writable,
            ..SourceInventory::default()
        };
        for item in listing.keys() {
            let (count, namespace) = match item {
                SourceItem::Service(key) => (&mut all.services, &key.namespace),
                SourceItem::Config(key) => (&mut all.configs, &key.namespace),
                SourceItem::Namespaces | SourceItem::Accounts => continue,
            };
            *count += 1;
            namespaces.insert(namespace.clone());
        }
        let compare = |(item, summary): (SourceItem, Option<ItemSummary>)| async move {
            let read = session.synchronize(&item, summary.unwrap_or_default().counts, None, &mut None).await;
            task.note(item, read.unwrap_or_else(|error| vec![error.to_string()]));
        };
        stream::iter(listing).for_each_concurrent(PARALLEL, compare).await;
        session.nacos.check().await?;
        for key in session.seen.lock().iter() {
            match key {
                CommittedKey::Namespace(id) => namespaces.extend([id.clone()]),
                CommittedKey::Instance(..) => all.persistent_instances += 1,
                CommittedKey::User(_) => all.users += 1,
                CommittedKey::RoleMember(_) => all.roles += 1,
                CommittedKey::Permission(_) => all.permissions += 1,
                _ => {}
            }
        }
        (all.differences, all.difference_count) = task.differences(100 * NAMED);
        Ok(SourceInventory {
            namespaces: namespaces.len(),
            ephemeral_instances: task.importer.lock().counts().instances,
            ..all
        })
    })
}

/// The configs whose text is not the same on both sides now. Those that only Roster has count once they are copied to Nacos.
pub fn unequal_configs<'a>(
    task: &'a BridgeTask,
    migration: &'a Migration,
) -> BoxFuture<'a, Result<Vec<String>, BridgeError>> {
    Box::pin(async move {
        let listing = open(task, migration).await?.list().await?;
        let (own, state) =
            (task.runtime().reader().committed_configs().map_err(GroupError::from)?, task.group.state()?);
        let mut unequal = Vec::new();
        for (item, summary) in &listing {
            if let SourceItem::Config(key) = item
                && own.get(key, "").map(|one| &one.md5) != summary.as_ref().map(|one| &one.md5)
            {
                unequal.push(item.to_string());
            }
        }
        for key in own.keys() {
            let item = SourceItem::Config(key.clone());
            let is_copied = state.copied(&CommittedKey::Config(key.clone(), "".into())).is_some();
            if (task.origin.configs_switched || is_copied) && !listing.contains_key(&item) {
                unequal.push(item.to_string());
            }
        }
        Ok(unequal)
    })
}

/// The clients of all servers, by id, each with its SDK and application if that is known. Fails if one server does not tell.
pub fn clients(migration: &Migration) -> BoxFuture<'_, Result<BTreeMap<String, String>, BridgeError>> {
    Box::pin(async move {
        let mut all = BTreeMap::new();
        let servers: Vec<_> =
            migration.remote.urls.iter().map(|url| NacosServer::open(migration, url, migration.rate)).collect();
        for server in join_all(servers).await {
            server?.clients(&mut all).await?;
        }
        Ok(all.into_iter().filter_map(|(id, about)| Some((id, about?))).collect())
    })
}
