//! `/roster/v1/cluster/…`: operations on the members of the cluster, snapshots and backups.

use axum::{
    body::Body,
    http::{StatusCode, header},
    response::IntoResponse,
};
use roster_cluster::raft::{GroupError, MemberChange};
use roster_model::HostPort;
use serde::Deserialize;
use serde_json::json;

use crate::http::{Api, ApiError, ApiResult, bad_request, context::Context, json_response};

#[derive(Deserialize)]
struct AddressBody {
    address: Option<String>,
}

fn address(text: &str) -> Result<String, ApiError> {
    let address: HostPort = text.parse().map_err(bad_request)?;
    Ok(address.to_string())
}

/// `POST /roster/v1/cluster/members` with `{"address": "host:port"}`: adds the new node at this address to the cluster.
pub(crate) async fn join(context: &Context) -> ApiResult {
    let named: AddressBody = context.body()?;
    let joining = address(&named.address.unwrap_or_default())?;
    change(&context.api, MemberChange::Join(joining)).await
}

/// `DELETE /roster/v1/cluster/members?address=host:port`: removes a node from the cluster.
pub(crate) async fn remove(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    change(api, MemberChange::Remove(address(params.required("address")?)?)).await
}

/// `POST /roster/v1/cluster/leader` with `{"address": "host:port"}`, or `{}` for any node: makes another node the Raft leader.
pub(crate) async fn transfer(context: &Context) -> ApiResult {
    let named: AddressBody = context.body()?;
    let to = named.address.as_deref().map(address).transpose()?;
    change(&context.api, MemberChange::Transfer(to)).await
}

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

/// `POST /roster/v1/cluster/snapshot`: writes a Raft snapshot on this node.
pub(crate) async fn snapshot(context: &Context) -> ApiResult {
    context.api.group.snapshot().await?;
    Ok(json_response(&json!({"begun": true})))
}

/// `GET /roster/v1/cluster/backup`: returns the applied Raft state of this node as a snapshot file.
pub(crate) async fn backup(context: &Context) -> ApiResult {
    let failed = |error: std::io::Error| ApiError(StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    let file = tokio::fs::File::from_std(context.api.group.backup().await.map_err(no_backup)?);
    let length = file.metadata().await.map_err(failed)?.len();
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream".to_owned()), (header::CONTENT_LENGTH, length.to_string())];
    let body = Body::from_stream(tokio_util::io::ReaderStream::new(file));
    Ok((headers, body).into_response())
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
