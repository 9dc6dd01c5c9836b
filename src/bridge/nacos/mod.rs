//! A migration from Nacos 2.x or 3.x, or from r-nacos (`docs/design/origins.md`). This file
//! connects to one server.
//!
//! - `connection.rs` is gRPC. `catalog.rs`, `configs.rs`, `accounts.rs` and `clients.rs` know the
//!   HTTP API of each version, and `responses.rs` has its JSON.
//! - `session.rs` compares one service or config with Roster, and `follow.rs` decides when, with
//!   `queue.rs`.
//! - `export.rs` registers Roster's instances in Nacos.
//! - `check.rs` answers the commands of the operator. It changes nothing.

mod accounts;
mod catalog;
pub mod check;
pub mod clients;
mod configs;
pub(crate) mod connection;
pub(super) mod export;
pub(super) mod follow;
mod queue;
mod responses;
mod session;

use reqwest::Method;
use roster_model::Migration;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::responses::Page;
use crate::{
    blocker::{BlockerKind, Difference},
    remote::{BridgeError, RemoteServer, parse},
};

/// The most entries of one list.
const MAX_LIST_ENTRIES: usize = 1_000_000;
/// The codes with which Nacos 3 says that something does not exist.
const RESOURCE_NOT_FOUND: u64 = 20_004;
const SERVICE_NOT_FOUND: u64 = 21_008;

/// The HTTP API that a server has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Nacos2,
    Nacos3,
    RNacos,
}

/// One server of the source.
struct NacosServer {
    remote: RemoteServer,
    dialect: Dialect,
    /// Product and version, for people.
    version: String,
    grpc_tls: bool,
    /// False for versions that lack batches, and for r-nacos, where a write can remove the instance
    /// of a living client.
    is_writable: bool,
    /// Whether it lists its clients over HTTP. Nacos does since 2.2.
    has_client_list: bool,
    /// Whether the history of a config shows its gray releases by tag. It does since Nacos 2.5.
    has_gray_history: bool,
}

impl NacosServer {
    /// Detects the product, version and context path of the server at `url`, and logs in. Fails
    /// unless it is Nacos 2, Nacos 3 or r-nacos. `mark` is the origin label of this cluster, and
    /// `rate` the limit in requests per second.
    async fn open(
        mark: &str,
        migration: &Migration,
        url: &str,
        rate: u32,
    ) -> Result<Self, BridgeError> {
        let mut remote = RemoteServer::new(mark, &migration.remote, url, "/v1/auth/login", rate)?;
        let mut found = None;
        // A slash at the end may or may not mean that there is no context path.
        for context in remote
            .url
            .path
            .take()
            .filter(|path| !path.is_empty())
            .map_or(vec!["/nacos".into(), String::new()], |path| vec![path])
        {
            if found.is_none() {
                remote.url.path = Some(context);
                found = identify(&remote).await?;
            }
        }
        let unsupported = |what: &str| {
            BridgeError::Invalid(format!(
                "{url} is {what}; a migration needs Nacos 2.x or 3.x, or r-nacos"
            ))
        };
        let version =
            found.ok_or_else(|| unsupported("no Nacos at its main port and context path"))?;
        let numbers: Vec<u32> = version
            .trim_start_matches("Nacos ")
            .split(['.', '-'])
            .map_while(|part| part.parse().ok())
            .collect();
        let dialect = match numbers.first() {
            Some(2) => Dialect::Nacos2,
            Some(3) => Dialect::Nacos3,
            _ if version == "r-nacos" => Dialect::RNacos,
            Some(1) => {
                return Err(unsupported(&format!(
                    "{version}, which can only be exported and imported (docs/guides/migrate.md)"
                )));
            }
            _ => return Err(unsupported(&version)),
        };
        remote.token().await?;
        let grpc_tls = migration.grpc_tls.unwrap_or(remote.url.is_tls);
        let since_2_2 = numbers[..] >= [2, 2][..];
        Ok(Self {
            remote,
            dialect,
            version,
            grpc_tls,
            is_writable: since_2_2,
            has_client_list: since_2_2,
            has_gray_history: numbers[..] >= [2, 5][..],
        })
    }

    /// Connects to the first reachable server of the migration. Any other error, such as a wrong
    /// password, ends the search.
    async fn any(mark: &str, migration: &Migration) -> Result<Self, BridgeError> {
        let mut result = Err(BridgeError::Invalid("name an address of Nacos".into()));
        for url in &migration.remote.urls {
            result = Self::open(mark, migration, url, migration.rate).await;
            if !matches!(result, Err(BridgeError::Unreachable(_))) {
                break;
            }
        }
        result
    }

    /// Fails, with advice for the operator, if a migration cannot safely write to this product or
    /// version.
    fn require_writable(&self) -> Result<(), BridgeError> {
        let why = match self.dialect {
            _ if self.is_writable => return Ok(()),
            Dialect::RNacos => "a write can remove living instances there",
            Dialect::Nacos2 | Dialect::Nacos3 => "it takes no batches of instances before 2.2",
        };
        Err(BridgeError::Invalid(format!(
            "{} can only be read, because {why}; use --read-only",
            self.version
        )))
    }

    /// Returns a blocker for each thing that this version of Nacos cannot show (gray releases by
    /// tag, clients over HTTP), with advice on how to check it by hand. Empty for r-nacos: it has
    /// no gray releases, and listing its clients fails anyway.
    fn blind_spots(&self) -> Vec<Difference> {
        let mut all = Vec::new();
        if self.dialect == Dialect::RNacos {
            return all;
        }
        if !self.has_gray_history {
            all.push(BlockerKind::UncheckedGrayReleases.because(
                "Nacos before 2.5 does not show gray releases by tag; look in the table \
                 config_info_tag of its database, and repeat them with `roster config set --tag`",
            ));
        }
        if !self.has_client_list {
            all.push(BlockerKind::UncheckedClients.because(
                "Nacos before 2.2 does not list its clients over HTTP; look for \
                 /v1/ns/instance/list in the access log of each member",
            ));
        }
        all
    }

    /// Returns `since_3` for Nacos 3, which renamed most paths and parameters, and `before_3` for
    /// other servers.
    fn pick<T>(&self, before_3: T, since_3: T) -> T {
        if self.dialect == Dialect::Nacos3 {
            since_3
        } else {
            before_3
        }
    }

    /// Sends a GET request, and returns None if Nacos says that the resource does not exist. Only
    /// its exact codes and words count: proxies answer 404, too, and a broken database says that a
    /// table "does not exist".
    async fn find<T: DeserializeOwned>(
        &self,
        path: &str,
        params: &[(&str, &str)],
    ) -> Result<Option<T>, BridgeError> {
        let says_absent = |text: &str| {
            let code = serde_json::from_str::<Value>(text).unwrap_or_default()["code"].as_u64();
            matches!(code, Some(RESOURCE_NOT_FOUND | SERVICE_NOT_FOUND))
                || (path.contains("/ns/") && text.contains(" is not found!"))
        };
        match self.remote.get(path, params).await {
            Ok(Value::Null) if path.starts_with("/v1/cs/") => Ok(None),
            Ok(value) => parse(path, value).map(Some),
            Err(BridgeError::Refused {
                code: 400 | 404 | 500,
                message,
                ..
            }) if says_absent(&message) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Passes each entry of a paged list to `take`, and returns the highest total that a page has
    /// reported. Stops at that total, because Nacos 2.5.1 repeats the last page for ever.
    async fn pages<T: DeserializeOwned>(
        &self,
        path: &str,
        params: &[(&str, &str)],
        size: usize,
        take: &mut (dyn FnMut(T) + Send),
    ) -> Result<usize, BridgeError> {
        let mut read = 0;
        let mut max_count = 0;
        let size = size.to_string();
        for page in (1..).map(|page: usize| page.to_string()) {
            let Page {
                total_count: count,
                page_items,
            } = self
                .remote
                .get(
                    path,
                    &[params, &[("pageNo", &page), ("pageSize", &size)]].concat(),
                )
                .await?;
            if count > MAX_LIST_ENTRIES {
                return Err(BridgeError::Malformed(format!(
                    "{path} has more than {MAX_LIST_ENTRIES} entries"
                )));
            }
            let is_empty = page_items.is_empty();
            read += page_items.len();
            max_count = count.max(max_count);
            for item in page_items {
                take(item);
            }
            if read >= count || is_empty {
                break;
            }
        }
        Ok(max_count)
    }
}

/// Returns the blocker `unchecked-data` if a paged list of `what` had fewer `distinct` entries than
/// its `count`, and None otherwise. A change between two pages can cause that, so the next listing
/// may be complete.
fn skipped_entries(
    what: &str,
    namespace: &str,
    distinct: usize,
    count: usize,
) -> Option<Difference> {
    (distinct < count).then(|| {
        BlockerKind::UncheckedData.because(format_args!(
            "Nacos has listed only {distinct} of {count} {what} in the namespace {namespace}; try \
             again"
        ))
    })
}

/// Asks a server for its product and version, such as `Nacos 2.5.1`. None if no Nacos is at this
/// context path.
async fn identify(remote: &RemoteServer) -> Result<Option<String>, BridgeError> {
    for path in ["/v1/console/server/state", "/v3/admin/core/state"] {
        let (status, body) = remote.exchange(Method::GET, path, &[], None).await?;
        let state: Value = match status.as_u16() {
            401 | 403 => remote.get(path, &[]).await.or_else(|error| match error {
                BridgeError::Refused { code: 404, .. } => Ok(Value::Null),
                error => Err(error),
            })?,
            500.. => {
                return Err(BridgeError::Unreachable(format!(
                    "{} answers {status}",
                    remote.url.root()
                )));
            }
            _ => serde_json::from_slice(&body).unwrap_or_default(),
        };
        if let Some(version) = state["version"]
            .as_str()
            .or(state["data"]["version"].as_str())
        {
            return Ok(Some(format!("Nacos {version:.32}")));
        }
    }
    let (status, body) = remote
        .exchange(Method::GET, "/v1/console/health/readiness", &[], None)
        .await?;
    Ok((status.is_success() && body.len() < 32).then(|| "r-nacos".to_owned()))
}
