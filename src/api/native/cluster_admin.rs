//! `/roster/v1/cluster/…`: operations on the members of the cluster, snapshots and backups.

use axum::{
    body::Body,
    http::{StatusCode, header},
    response::IntoResponse,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    api::http::{Api, ApiError, ApiResult, bad_request, context::Context, json_response},
    cluster::raft::{GroupError, KnownMember, MemberChange, MemberStatus, Status},
    model::HostPort,
};

/// State of the Raft group, which keeps persistent instances.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RaftGroupBody {
    part: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    why: String,
    #[serde(flatten)]
    member: Option<RaftMember>,
}

/// State of this node as a member of the Raft group. `last` to `purged` are log indexes, null for none.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RaftMember {
    group: String,
    id: u64,
    role: &'static str,
    term: u64,
    leader: Option<String>,
    /// Milliseconds since a majority last followed this leader. Null if this node is not the leader.
    quorum_ago: Option<u64>,
    /// Milliseconds since this node last heard from the leader that it follows. Null if it never did.
    leader_ago: Option<u64>,
    last: Option<u64>,
    committed: Option<u64>,
    applied: Option<u64>,
    snapshot: Option<u64>,
    purged: Option<u64>,
    /// Hash of the applied state. Nodes with the same `applied` index have the same hash.
    hash: String,
    pairs: usize,
    voters: Vec<Voter>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Voter {
    id: u64,
    address: String,
    node: String,
    votes: bool,
    /// The log index up to which this member has the log. Only the leader knows it.
    matched: Option<u64>,
}

impl From<Status> for RaftGroupBody {
    fn from(status: Status) -> Self {
        Self { part: status.part, why: status.why, member: status.member.map(RaftMember::from) }
    }
}

impl From<MemberStatus> for RaftMember {
    fn from(status: MemberStatus) -> Self {
        Self {
            group: format!("{:032x}", status.group),
            id: status.id,
            role: status.role,
            term: status.term,
            leader: status.leader,
            quorum_ago: status.quorum_ago,
            leader_ago: status.leader_ago,
            last: status.last,
            committed: status.committed,
            applied: status.applied,
            snapshot: status.snapshot,
            purged: status.purged,
            hash: format!("{:016x}", status.hash),
            pairs: status.pairs,
            voters: status.members.into_iter().map(Voter::from).collect(),
        }
    }
}

impl From<KnownMember> for Voter {
    fn from(one: KnownMember) -> Self {
        let KnownMember { id, address, node, votes, matched } = one;
        Self { id, address, node: node.to_string(), votes, matched }
    }
}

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
    let Context { api, .. } = context;
    let named: AddressBody = context.body()?;
    let joining = address(&named.address.unwrap_or_default())?;
    change(api, MemberChange::Join(joining)).await
}

/// `DELETE /roster/v1/cluster/members?address=host:port`: removes a node from the cluster.
pub(crate) async fn remove(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    change(api, MemberChange::Remove(address(params.required("address")?)?)).await
}

/// `POST /roster/v1/cluster/leader` with `{"address": "host:port"}`, or `{}` for any node: makes another node the Raft leader.
pub(crate) async fn transfer(context: &Context) -> ApiResult {
    let Context { api, .. } = context;
    let named: AddressBody = context.body()?;
    let to = named.address.as_deref().map(address).transpose()?;
    change(api, MemberChange::Transfer(to)).await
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
    let Context { api, .. } = context;
    api.group.snapshot().await?;
    Ok(json_response(&json!({"begun": true})))
}

/// `GET /roster/v1/cluster/backup`: returns the applied Raft state of this node as a snapshot file.
pub(crate) async fn backup(context: &Context) -> ApiResult {
    let Context { api, .. } = context;
    let failed = |error: std::io::Error| ApiError(StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    let file = tokio::fs::File::from_std(api.group.backup().await.map_err(no_backup)?);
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
