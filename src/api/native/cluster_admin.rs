//! `/roster/v1/cluster/…`: operations on the members of the cluster, snapshots and backups.

use axum::{
    body::Body,
    http::{StatusCode, header},
    response::IntoResponse,
};
use base64::prelude::{BASE64_STANDARD, Engine};
use roster_cluster::raft::{Backup, GroupError, MemberChange};
use roster_model::{ChangedBy, HostPort, Suffrage};
use roster_ops::configs::batch::{BatchError, BatchSender};
use roster_wire::raft::decode;
use serde::Deserialize;
use serde_json::json;

use crate::http::{Api, ApiError, ApiResult, bad_request, context::Context, json_response};

#[derive(Deserialize)]
struct AddressBody {
    address: Option<String>,
}

/// Validates and normalizes the `host:port` of a node.
fn address(text: &str) -> Result<String, ApiError> {
    let address: HostPort = text.parse().map_err(bad_request)?;
    Ok(address.to_string())
}

/// The `address` that the JSON body of a request must have.
fn address_in_body(context: &Context) -> Result<String, ApiError> {
    let named: AddressBody = context.body()?;
    address(&named.address.unwrap_or_default())
}

/// `POST /roster/v1/cluster/members` with `{"address": "host:port"}`: adds the new node at this address to the cluster.
pub(crate) async fn join(context: &Context) -> ApiResult {
    change(&context.api, MemberChange::Join(address_in_body(context)?)).await
}

/// `POST /roster/v1/cluster/promote` with `{"address": "host:port"}`: makes this member a voter.
pub(crate) async fn promote(context: &Context) -> ApiResult {
    change(&context.api, MemberChange::SetSuffrage(address_in_body(context)?, Suffrage::Voter)).await
}

/// `POST /roster/v1/cluster/demote` with `{"address": "host:port"}`: makes this member a non-voter.
pub(crate) async fn demote(context: &Context) -> ApiResult {
    change(&context.api, MemberChange::SetSuffrage(address_in_body(context)?, Suffrage::NonVoter)).await
}

/// `DELETE /roster/v1/cluster/members?address=host:port`: removes a node from the cluster.
pub(crate) async fn remove(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    change(api, MemberChange::Remove(address(params.required("address")?)?)).await
}

/// `POST /roster/v1/cluster/leader` with `{"address": "host:port"}`, or `{}` for any node: makes another node the Raft
/// leader.
pub(crate) async fn transfer(context: &Context) -> ApiResult {
    let named: AddressBody = context.body()?;
    let to = named.address.as_deref().map(address).transpose()?;
    change(&context.api, MemberChange::Transfer(to)).await
}

/// Performs a change of the Raft group's members or leader, and answers with the id of the member concerned.
async fn change(api: &Api, change: MemberChange) -> ApiResult {
    let id = api.group.change_members(change).await.map_err(|failure| match failure {
        // The text of the error itself is about persistent instances.
        GroupError::Unavailable(why) => {
            ApiError(StatusCode::SERVICE_UNAVAILABLE, format!("{why}; nothing was changed"))
        }
        other => other.into(),
    })?;
    Ok(json_response(&json!({"id": id})))
}

/// `POST /roster/v1/cluster/rebalance`: moves clients until all nodes have about as many connections, or until that
/// stops helping, and answers with a report. Fails with status 503 if a node that is not down is silent or not ready.
pub(crate) async fn rebalance(context: &Context) -> ApiResult {
    let report =
        context.api.rebalance().await.map_err(|error| ApiError(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    Ok(json_response(&json!(report)))
}

/// `POST /roster/v1/cluster/snapshot`: starts writing a Raft snapshot on this node, so that its log can be purged. Does
/// not wait until the snapshot is written.
pub(crate) async fn snapshot(context: &Context) -> ApiResult {
    context.api.group.snapshot().await?;
    Ok(json_response(&json!({"begun": true})))
}

/// `GET /roster/v1/cluster/backup`: streams the applied Raft state of this node as a snapshot file. If it may lack
/// acknowledged changes, the header `Roster-Warning` says why.
pub(crate) async fn backup(context: &Context) -> ApiResult {
    let Backup { chunks, warning } = context.api.group.backup().await.map_err(no_backup)?;
    let warning = warning.map(|why| [(Backup::WARNING_HEADER, why.replace(char::is_control, " "))]);
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], warning, Body::from_stream(chunks)).into_response())
}

#[derive(Deserialize)]
struct RestoreNamespaceBody {
    namespace: String,
    content: String,
    #[serde(default)]
    apply: bool,
}

/// `POST /roster/v1/cluster/restore`: compares the values of one namespace from a backup with the cluster, and with
/// `apply` writes those that differ. If a write fails, the restore stops there.
pub(crate) async fn restore(context: &Context) -> ApiResult {
    let RestoreNamespaceBody { namespace, content, apply } = context.body()?;
    let values = decode(&BASE64_STANDARD.decode(content).map_err(bad_request)?).map_err(bad_request)?;
    let by = ChangedBy { message: "restored from a backup".into(), ..context.principal.author() };
    let sender = BatchSender { principal: context.principal.clone(), agent: context.caller.agent.as_str().into(), by };
    let results =
        context.api.restore_values(&sender, &namespace, values, apply).await.map_err(|error| match error {
            BatchError::Group(error) => ApiError(error.status(), format!("the restore stopped at one value: {error}")),
            other => bad_request(other),
        })?;
    Ok(json_response(&json!({"values": results})))
}

/// The error of a failed backup. The texts of [`GroupError`] are about changes and do not fit.
fn no_backup(failure: GroupError) -> ApiError {
    let why = match failure {
        GroupError::Busy => "this node is writing another backup; try again later".to_owned(),
        GroupError::Unavailable(why) => why,
        other => return other.into(),
    };
    ApiError(StatusCode::SERVICE_UNAVAILABLE, format!("no backup was made: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_backup_at_the_same_time_is_refused() {
        let ApiError(status, message) = no_backup(GroupError::Busy);
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(message.contains("writing another backup") && !message.contains("change"), "{message}");
    }
}
