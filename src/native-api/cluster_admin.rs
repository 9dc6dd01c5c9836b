//! `/roster/v1/cluster/…`: operations on the members of the cluster, snapshots and backups.

use axum::{body::Body, http::header, response::IntoResponse};
use base64::prelude::{BASE64_STANDARD, Engine};
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_cluster::raft::{Backup, GroupError, MemberChange};
use roster_model::{HostPort, Proposal, Suffrage};
use roster_ops::plan::Change;
use roster_schema::{
    CHANGED, ChangeResponse, MemberRequest, MemberResponse, NoInput, RebalanceReport,
    RemoveNodeParams, RestoreNamespaceRequest, RestoreNamespaceResponse, TransferRequest,
    UpgradeResponse,
};
use roster_wire::raft::decode_values;

use crate::{
    RawResponse,
    config_copies::batch_sender,
    plans::{Prepared, commit},
};

/// Validates and normalizes the `host:port` of a node.
fn address(text: &str) -> Result<String, ApiError> {
    let address: HostPort = text.parse().map_err(bad_request)?;
    Ok(address.to_string())
}

/// `POST /roster/v1/cluster/members` with `{"address": "host:port"}`: adds the new node at this
/// address to the cluster.
pub(crate) async fn join(context: &Context, node: MemberRequest) -> ApiResult<MemberResponse> {
    change(context, MemberChange::Join(address(&node.address)?)).await
}

/// `POST /roster/v1/cluster/promote` with `{"address": "host:port"}`: makes this member a voter.
pub(crate) async fn promote(context: &Context, node: MemberRequest) -> ApiResult<MemberResponse> {
    change(
        context,
        MemberChange::SetSuffrage(address(&node.address)?, Suffrage::Voter),
    )
    .await
}

/// `POST /roster/v1/cluster/demote` with `{"address": "host:port"}`: makes this member a non-voter.
pub(crate) async fn demote(context: &Context, node: MemberRequest) -> ApiResult<MemberResponse> {
    change(
        context,
        MemberChange::SetSuffrage(address(&node.address)?, Suffrage::NonVoter),
    )
    .await
}

/// `DELETE /roster/v1/cluster/members?address=host:port`: removes a node from the cluster.
pub(crate) async fn remove(
    context: &Context,
    params: RemoveNodeParams,
) -> ApiResult<MemberResponse> {
    let member = address(params.address.required()?)?;
    change(context, MemberChange::Remove(member)).await
}

/// `POST /roster/v1/cluster/leader` with `{"address": "host:port"}`, or `{}` for any node: makes
/// another node the Raft leader.
pub(crate) async fn transfer(
    context: &Context,
    named: TransferRequest,
) -> ApiResult<MemberResponse> {
    let to = named.address.as_deref().map(address).transpose()?;
    change(context, MemberChange::Transfer(to)).await
}

/// Performs a change of the Raft group's members or leader, and answers with the id of the member
/// concerned.
async fn change(context: &Context, change: MemberChange) -> ApiResult<MemberResponse> {
    let request = context.audit_member_change(&change);
    let member_id = context
        .api
        .group
        .change_members(change, request)
        .await
        .map_err(|failure| not_changed(context, failure))?;
    Ok(MemberResponse { member_id })
}

/// `POST /roster/v1/cluster/upgrade/finish`: raises the cluster version, if all members run the
/// same release.
pub(crate) async fn finish_upgrade(context: &Context, _: NoInput) -> ApiResult<UpgradeResponse> {
    let finished = context
        .api
        .group
        .change_members(MemberChange::FinishUpgrade, None);
    let cluster_version = finished
        .await
        .map_err(|failure| not_changed(context, failure))?;
    Ok(UpgradeResponse { cluster_version })
}

/// The error of a failed change of the Raft group.
fn not_changed(context: &Context, failure: GroupError) -> ApiError {
    let GroupError::Unavailable(why) = &failure else {
        return failure.into();
    };

    // The error itself says that Raft is unavailable. With a leader, Raft is available, and only a
    // node that this change needs is missing.
    let text = format!("{why}; nothing was changed");
    if context.api.group.has_leader() {
        ApiError::unavailable(text)
    } else {
        ApiError::of_group(&failure).because(text)
    }
}

/// `POST /roster/v1/cluster/rebalance`: moves clients until all nodes have about as many
/// connections, or until that stops helping, and answers with a report. Fails with status 503 if a
/// node that is not down is silent or not healthy.
pub(crate) async fn rebalance(context: &Context, _: NoInput) -> ApiResult<RebalanceReport> {
    context.api.rebalance().await.map_err(ApiError::unavailable)
}

/// `POST /roster/v1/cluster/snapshot`: starts writing a Raft snapshot on this node, so that its log
/// can be purged. Does not wait until the snapshot is written.
pub(crate) async fn snapshot(context: &Context, _: NoInput) -> ApiResult<ChangeResponse> {
    context.api.group.snapshot().await?;
    Ok(CHANGED)
}

/// `GET /roster/v1/cluster/backup`: streams the applied Raft state of this node as a snapshot file.
/// If it may lack acknowledged changes, the header `Roster-Warning` says why.
pub(crate) async fn backup(context: &Context, _: NoInput) -> ApiResult<RawResponse> {
    let Backup { chunks, warning } = context.api.group.backup().await.map_err(no_backup)?;
    let warning = warning.map(|why| [(Backup::WARNING_HEADER, why.replace(char::is_control, " "))]);
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    let response = (content_type, warning, Body::from_stream(chunks)).into_response();
    Ok(RawResponse(response))
}

/// `POST /roster/v1/cluster/backup/confirm`: records on all nodes that a backup was checked and
/// stored just now. A node cannot know that from a download.
pub(crate) async fn confirm_backup(context: &Context, _: NoInput) -> ApiResult<ChangeResponse> {
    let now = context.api.connections.runtime().clock().now().wall;
    commit(context, Proposal::ConfirmBackup(now)).await
}

/// `POST /roster/v1/namespaces/restore`: compares the values of one namespace from a backup with
/// the cluster, and with `apply` creates the missing ones. If a write fails, the restore stops
/// there.
pub(crate) async fn restore(
    context: &Context,
    request: RestoreNamespaceRequest,
) -> ApiResult<Prepared<'_, RestoreNamespaceResponse>> {
    let encoded = BASE64_STANDARD
        .decode(request.content)
        .map_err(bad_request)?;
    let values = decode_values(&encoded).map_err(bad_request)?;

    let mut sender = batch_sender(context, "restored from a backup");
    sender.by.changeset_id = request.changeset_id;
    let api = &context.api;
    let (mut restore, proposals) = api
        .prepare_restore(&sender, &request.namespace, values, request.overwrite)
        .await?;
    let change = Change {
        proposals,
        is_copy: true,
        is_restore: true,
        unreverted: restore.skipped_changes(),
        ..Change::default()
    };

    Ok(Prepared::new(change, move |proposals| async move {
        // The plan decides which values are rejected, with or without `apply`.
        let mut planner = api.planner(&context.principal)?;
        let change = Change {
            is_restore: true,
            ..proposals.clone().into()
        };
        let planning = api.work_on_configs(&context.principal, move || planner.rehearse(change));
        restore.note_rejections(planning.await?);

        if request.apply {
            api.apply_restore(&sender.writer, &mut restore, proposals)
                .await?;
        }
        Ok(RestoreNamespaceResponse {
            values: restore.into_results(),
        })
    }))
}

/// The error of a failed backup. The texts of [`GroupError`] are about changes and do not fit.
fn no_backup(failure: GroupError) -> ApiError {
    let why = match failure {
        GroupError::Busy => "this node is writing another backup; try again later".to_owned(),
        GroupError::Unavailable(why) => why,
        other => return other.into(),
    };
    ApiError::unavailable(format!("no backup was made: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_backup_at_the_same_time_is_rejected() {
        let roster_schema::ErrorResponse { code, message, .. } =
            no_backup(GroupError::Busy).body(Default::default());
        assert_eq!(code, 503);
        assert!(
            message.contains("writing another backup") && !message.contains("change"),
            "{message}"
        );
    }
}
