//! Reads the audit trails of all nodes. Each node has the changes that were requested from it.

use roster_auth::audit::{AuditEntry, AuditFilter};
use roster_wire::proto::operator::{AuditAnswer, AuditRequest};

use crate::{Gathered, Ops, OpsError};

impl Ops {
    /// The entries of all nodes, the newest first.
    pub async fn audit_trail(&self, filter: AuditFilter) -> Result<Gathered<AuditEntry>, OpsError> {
        let AuditFilter { target, user, operation, within, limit } = filter.clone();
        let (target, user, operation) = (target.into(), user.into(), operation.into());
        let others = self.other_nodes();
        let remote = others.gather(
            AuditRequest { target, user, operation, within, limit: limit as u64 },
            |mut node, request| async move { node.audit(request).await },
            // Entries that this version cannot decode are left out.
            |AuditAnswer { entries }| {
                Some(entries.iter().filter_map(|entry| serde_json::from_slice(entry).ok()).collect())
            },
        );
        let (own, responses) = tokio::join!(self.local_audit_trail(filter.clone()), remote);
        let mut all = others.merge(own?, responses);
        all.entries.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.at));
        all.entries.truncate(filter.limit());
        Ok(all)
    }

    pub(super) async fn local_audit_trail(&self, filter: AuditFilter) -> Result<Vec<AuditEntry>, OpsError> {
        let entries = self.authorizer.audit.read(self.connections.runtime().clock().now().wall, filter).await;
        entries.map_err(|error| OpsError::Read("the audit trail", error))
    }
}
