//! The leader adds a record to the audit trail for each change of the members.
//!
//! A log entry with a membership has no room for the record. So the record is an entry of its own,
//! which the leader commits after the change and before it answers.

use roster_engine::acl::OperationId;
use roster_model::{AuditedRequest, Proposal};
use roster_runtime::AUDIT_TARGET;
use tokio::time::Instant;

use crate::raft::{group::Group, members::membership::MemberChangeError};

impl Group {
    /// Commits the record of a change that was just made. `removed` is the address of the member
    /// that it has removed, if any. The error is `Unknown`, so that no change is acknowledged
    /// without its record.
    pub(super) async fn record_member_change(
        &self,
        request: AuditedRequest,
        removed: Option<&str>,
    ) -> Result<(), MemberChangeError> {
        let request = AuditedRequest {
            removed_node: removed.map(Into::into),
            ..request
        };
        let record = Proposal::RecordMemberChange(Box::new(request.bounded()));

        let deadline = Instant::now() + self.settings.write_timeout;
        match self.commit(&record.into(), deadline).await {
            Ok(_) => Ok(()),
            Err(error) => Err(MemberChangeError::Unknown(format!(
                "the members were changed, but the audit trail may not show it: {error}"
            ))),
        }
    }

    /// Records that the cluster has added or removed the member at `address` without a request of
    /// an operator. A failure is only logged, so that it does not interrupt the replacement of a
    /// member.
    pub(super) async fn record_own_member_change(&self, operation: OperationId, address: &str) {
        let cluster = self.runtime.cluster();
        let request = AuditedRequest {
            at: self.runtime.clock().now().wall,
            node: cluster.address.clone(),
            node_id: cluster.this.node.short(),
            operation: operation.name().into(),
            target: format!("node {address}").into(),
            ..AuditedRequest::default()
        };

        // No node writes this change to its own files, which would also log it.
        tracing::info!(
            target: AUDIT_TARGET,
            at = request.at,
            operation = operation.name(),
            about = request.target.as_str(),
            status = 200,
            "audit entry"
        );

        let removed = (operation == OperationId::RemoveNode).then_some(address);
        if let Err(error) = self.record_member_change(request, removed).await {
            tracing::warn!(peer = address, %error, "a change of the members has no audit record");
        }
    }
}
