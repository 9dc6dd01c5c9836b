//! The scratch namespace of a run.
//!
//! A namespace belongs to this command if both its id and its display name say so. Within it, only
//! the services and configs with the workload's names are removed.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use reqwest::Method;
use roster_model::{SCRATCH_NAMESPACE_PREFIX, is_scratch_namespace};
use roster_process::terminal::{say, warn};
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    http_client::{HttpClient, encode},
    target::Target,
    workload::{NAME_PREFIX, deployed_services},
};

const PATH: &str = "/v1/console/namespaces";
/// The display name is this text and the id.
const NAME_MARK: &str = "scratch-of-";
const OTHER_RUN: &str = "another `roster chaos` is testing this cluster, in the namespace";
/// A living run changes its configs within so many seconds, even during an election.
const ACTIVITY_SECONDS: usize = 12;
/// The pause before the cleanup, for the last writes and the ends of connections to arrive.
const SETTLE: Duration = Duration::from_secs(1);
/// How often the cleanup is tried at each node.
const ATTEMPTS: usize = 3;
/// More than the number of configs that a run has at a time.
const PAGE_SIZE: usize = 10_000;

/// One namespace at one node.
struct NamespaceClient<'a> {
    http: HttpClient,
    main: &'a str,
}

/// An id that no other run has.
pub(super) fn new_id() -> String {
    let seed = std::time::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_nanos() as u64;
    format!(
        "{SCRATCH_NAMESPACE_PREFIX}{:08x}",
        fastrand::Rng::with_seed(seed).u32(..)
    )
}

pub(super) async fn create(target: &Target, id: &str) -> Result<()> {
    let form = encode(&[
        ("customNamespaceId", id),
        ("namespaceName", &format!("{NAME_MARK}{id}")),
        (
            "namespaceDesc",
            "Test data of roster chaos. Its next run removes what is left.",
        ),
    ]);
    let response = target
        .http
        .require(Method::POST, &target.nodes[0].main, PATH, &form)
        .await;
    response.context("cannot create a namespace; ROSTER_LOGIN must be the login of an admin")?;
    say(format_args!("all test data goes into the namespace {id}"));
    Ok(())
}

/// The ids of all namespaces of this command.
async fn list_own(target: &Target) -> Result<Vec<String>> {
    let list = target.http.get(&target.nodes[0].main, PATH).await;
    let list =
        list.context("cannot list the namespaces; ROSTER_LOGIN must be the login of an admin")?;

    let mut ids = Vec::new();
    for entry in items(&list["data"]) {
        let id = text(&entry["namespace"]);
        if is_scratch_namespace(id) && entry["namespaceShowName"] == format!("{NAME_MARK}{id}") {
            ids.push(id.to_owned());
        }
    }
    Ok(ids)
}

/// Fails if another run has begun at the same time as the run with the namespace `own`.
pub(super) async fn check_alone(target: &Target, own: &str, abandoned: &[String]) -> Result<()> {
    for id in list_own(target).await? {
        ensure!(id == own || abandoned.contains(&id), "{OTHER_RUN} {id}");
    }
    Ok(())
}

/// Removes the namespaces of runs that were killed, and returns their ids. Fails if another run is
/// in progress, because two runs together could stop a majority.
pub(super) async fn remove_abandoned(target: &Target) -> Result<Vec<String>> {
    let ids = list_own(target).await?;
    for id in &ids {
        say(format_args!(
            "checking whether another run still uses the namespace {id}"
        ));
        let client = NamespaceClient::new(target, &target.nodes[0].main, id);
        let before = client.list_configs().await?;
        for _ in 0..ACTIVITY_SECONDS {
            sleep(Duration::from_secs(1)).await;
            ensure!(client.list_configs().await? == before, "{OTHER_RUN} {id}");
        }

        match remove(target, id).await {
            Ok(()) => say(format_args!("removed the namespace {id} of an earlier run")),
            Err(error) => warn(format_args!(
                "the namespace {id} of an earlier run stays: {error:#}"
            )),
        }
    }
    Ok(ids)
}

/// Removes a namespace with its data, through any node that works.
pub(super) async fn remove(target: &Target, id: &str) -> Result<()> {
    let mut last_error = anyhow!("there is no node");
    for node in target
        .nodes
        .iter()
        .cycle()
        .take(ATTEMPTS * target.nodes.len())
    {
        sleep(SETTLE).await;
        match NamespaceClient::new(target, &node.main, id).remove().await {
            Ok(()) => return Ok(()),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

impl<'a> NamespaceClient<'a> {
    fn new(target: &Target, main: &'a str, id: &str) -> Self {
        let mut http = target.http.clone();
        http.namespace = Some(id.to_owned());
        Self { http, main }
    }

    /// The namespace itself goes last, so that a later run still finds what is left.
    async fn remove(&self) -> Result<()> {
        for config in self.list_configs().await? {
            let group = text(&config["group"]);
            if group.starts_with(NAME_PREFIX) {
                self.delete(
                    "/v1/cs/configs",
                    &[("group", group), ("dataId", text(&config["dataId"]))],
                )
                .await?;
            }
        }
        for service in deployed_services() {
            self.remove_service(&service).await?;
        }

        if let Some(config) = self.list_configs().await?.first() {
            bail!("it still has the config {}", config["dataId"]);
        }
        self.delete(PATH, &[]).await
    }

    async fn remove_service(&self, service: &str) -> Result<()> {
        let target = format!("/v1/ns/instance/list?serviceName={service}");
        let list = self.http.get(self.main, &target).await?;
        for host in items(&list["hosts"]) {
            let params = [
                ("serviceName", service),
                ("ip", text(&host["ip"])),
                ("port", &host["port"].to_string()),
                ("ephemeral", &host["ephemeral"].to_string()),
            ];
            self.delete("/v1/ns/instance", &params).await?;
        }

        // This fails if the service does not exist, or if an instance over gRPC still has a lease.
        // The registry removes such a service by itself.
        let _ = self
            .delete("/v1/ns/service", &[("serviceName", service)])
            .await;
        Ok(())
    }

    async fn list_configs(&self) -> Result<Vec<Value>> {
        let target =
            format!("/v1/cs/configs?search=blur&dataId=&group=&pageNo=1&pageSize={PAGE_SIZE}");
        let page = self.http.get(self.main, &target).await?;
        Ok(items(&page["pageItems"]).to_vec())
    }

    async fn delete(&self, path: &str, params: &[(&str, &str)]) -> Result<()> {
        let target = format!("{path}?{}", encode(params));
        self.http
            .require(Method::DELETE, self.main, &target, "")
            .await
            .with_context(|| format!("DELETE {path}"))?;
        Ok(())
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
