//! A migration from Nacos 2.x or 3.x, or from r-nacos (decision 55). This file connects to one server.
//!
//! - `connection.rs` is gRPC. `catalog.rs`, `configs.rs` and `accounts.rs` know the HTTP API of each version.
//! - `session.rs` compares one service or config with Roster, and `follow.rs` decides when, with `queue.rs`.
//! - `export.rs` registers Roster's instances in Nacos.
//! - `check.rs` answers the commands of the operator. It changes nothing.

mod accounts;
mod catalog;
pub mod check;
mod configs;
pub(crate) mod connection;
pub(super) mod export;
pub(super) mod follow;
mod queue;
mod session;

use reqwest::Method;
use roster_model::{Metadata, Migration};
use serde_json::Value;

use crate::remote::{BridgeError, RemoteServer};

/// The most entries of one list.
const LISTED: usize = 1_000_000;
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
    /// False for versions that lack batches, and for r-nacos, where a write can remove the instance of a living client.
    is_writable: bool,
}

impl NacosServer {
    /// Finds out what runs at `url`, and logs in.
    async fn open(migration: &Migration, url: &str, rate: u32) -> Result<Self, BridgeError> {
        let mut remote = RemoteServer::new(&migration.remote, url, "/v1/auth/login", rate)?;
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
        let unsupported =
            |what| BridgeError::Invalid(format!("{url} is {what}; a migration needs Nacos 2.x or 3.x, or r-nacos"));
        let version = found.ok_or_else(|| unsupported("no Nacos at its main port and context path"))?;
        let numbers: Vec<u32> =
            version.trim_start_matches("Nacos ").split(['.', '-']).map_while(|part| part.parse().ok()).collect();
        let dialect = match numbers.first() {
            Some(2) => Dialect::Nacos2,
            Some(3) => Dialect::Nacos3,
            _ if version == "r-nacos" => Dialect::RNacos,
            _ => return Err(unsupported(&version)),
        };
        remote.token().await?;
        let grpc_tls = migration.grpc_tls.unwrap_or(remote.url.is_tls);
        Ok(Self { remote, dialect, version, grpc_tls, is_writable: numbers[..] >= [2, 2][..] })
    }

    /// The first server that answers.
    async fn any(migration: &Migration) -> Result<Self, BridgeError> {
        let mut result = Err(BridgeError::Invalid("name an address of Nacos".into()));
        for url in &migration.remote.urls {
            result = Self::open(migration, url, migration.rate).await;
            if !matches!(result, Err(BridgeError::Unreachable(_))) {
                break;
            }
        }
        result
    }

    fn require_writable(&self) -> Result<(), BridgeError> {
        let why = match self.dialect {
            _ if self.is_writable => return Ok(()),
            Dialect::RNacos => "a write can remove living instances there",
            Dialect::Nacos2 | Dialect::Nacos3 => "it takes no batches of instances before 2.2",
        };
        Err(BridgeError::Invalid(format!("{} can only be read, because {why}; use --read-only", self.version)))
    }

    /// Chooses a path or a name.
    fn pick<T>(&self, before_3: T, since_3: T) -> T {
        if self.dialect == Dialect::Nacos3 { since_3 } else { before_3 }
    }

    /// Reads something that may not exist. Only the exact words of Nacos prove that: proxies answer 404, too, and a broken database
    /// says that a table "does not exist".
    async fn find(&self, path: &str, params: &[(&str, &str)]) -> Result<Option<Value>, BridgeError> {
        let says_absent = |text: &str| {
            let code = serde_json::from_str::<Value>(text).unwrap_or_default()["code"].as_u64();
            matches!(code, Some(RESOURCE_NOT_FOUND | SERVICE_NOT_FOUND))
                || (path.contains("/ns/") && text.contains(" is not found!"))
        };
        match self.remote.get(path, params).await {
            Ok(Value::Null) if path.starts_with("/v1/cs/") => Ok(None),
            Ok(value) => Ok(Some(value)),
            Err(BridgeError::Refused { code: 400 | 404 | 500, message, .. }) if says_absent(&message) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads all pages of a list. It stops by the count, because 2.5.1 repeats the last page. Returns the highest count.
    async fn pages(
        &self,
        path: &str,
        params: &[(&str, &str)],
        size: usize,
        take: &mut (dyn FnMut(&Value) + Send),
    ) -> Result<u64, BridgeError> {
        let (mut read, mut most, size) = (0, 0, size.to_string());
        for page in (1..).map(|page: usize| page.to_string()) {
            let answer = self.remote.get(path, &[params, &[("pageNo", &page), ("pageSize", &size)]].concat()).await?;
            let count =
                answer["totalCount"].as_u64().or(answer["count"].as_u64()).filter(|count| *count <= LISTED as u64);
            let count = count.ok_or_else(|| BridgeError::Malformed(format!("{path} has no count up to {LISTED}")))?;
            let entries = items(answer.get("pageItems").unwrap_or(&answer["serviceList"]));
            entries.iter().for_each(&mut *take);
            (read, most) = (read + entries.len() as u64, count.max(most));
            if read >= count || entries.is_empty() {
                break;
            }
        }
        Ok(most)
    }
}

/// Product and version. None if no Nacos is at this context path.
async fn identify(remote: &RemoteServer) -> Result<Option<String>, BridgeError> {
    for path in ["/v1/console/server/state", "/v3/admin/core/state"] {
        let (status, body) = remote.exchange(Method::GET, path, &[], None).await?;
        let state: Value = match status.as_u16() {
            401 | 403 => remote.get(path, &[]).await.or_else(|error| match error {
                BridgeError::Refused { code: 404, .. } => Ok(Value::Null),
                error => Err(error),
            })?,
            500.. => return Err(BridgeError::Unreachable(format!("{} answers {status}", remote.url.root()))),
            _ => serde_json::from_slice(&body).unwrap_or_default(),
        };
        if let Some(version) = state["version"].as_str().or(state["data"]["version"].as_str()) {
            return Ok(Some(format!("Nacos {version:.32}")));
        }
    }
    let (status, body) = remote.exchange(Method::GET, "/v1/console/health/readiness", &[], None).await?;
    Ok((status.is_success() && body.len() < 32).then(|| "r-nacos".to_owned()))
}

/// The first of these members that is a text. The versions have different names for the same.
fn text<'a>(object: &'a Value, names: &[&str]) -> &'a str {
    names.iter().find_map(|name| object[name].as_str()).unwrap_or_default()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The entries of a list that must be there. Anything else must not look like an empty one.
fn required<'a>(list: &'a Value, what: &str) -> Result<&'a [Value], BridgeError> {
    list.as_array().map(Vec::as_slice).ok_or_else(|| BridgeError::Malformed(format!("it has no list of {what}")))
}

fn labels(object: &Value) -> Metadata {
    let pairs = object.as_object().into_iter().flatten();
    Metadata::from_pairs(pairs.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect())
}
