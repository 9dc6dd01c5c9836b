//! Reads the audit trails of all nodes. Each node has the changes that were requested from it.

use compact_str::CompactString;
use roster_auth::audit::{AuditEntry, AuditFilter};
use roster_wire::proto::operator::{AuditAnswer, AuditRequest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Gathered, Ops, OpsError};

/// Entries from the audit trails of all nodes.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditReport {
    /// The entries, the newest first.
    pub changes: Vec<NodeAuditEntry>,
    /// Whether older entries may match too, which a limit has cut off.
    #[serde(default)]
    pub cut: bool,
    /// The nodes that are not down but did not answer, so that their entries are missing.
    pub silent_nodes: Vec<CompactString>,
    /// The nodes that are down. Their entries are missing too.
    pub down_nodes: Vec<CompactString>,
}

/// An entry in the audit trail of one node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeAuditEntry {
    /// The main address of the node that got the request.
    pub node: CompactString,
    /// The entry.
    #[serde(flatten)]
    pub entry: AuditEntry,
}

/// Decodes the entries of another node. Entries that this version cannot decode are left out.
fn decode_entries(answer: &AuditAnswer) -> Vec<AuditEntry> {
    answer
        .entries
        .iter()
        .filter_map(|entry| serde_json::from_slice(entry).ok())
        .collect()
}

impl Ops {
    /// Returns the newest audit entries of all nodes that match the filter, up to its limit and the
    /// newest first. Nodes that do not respond are named in the result, and are no error.
    pub async fn audit_trail(&self, mut filter: AuditFilter) -> Result<AuditReport, OpsError> {
        // One entry more shows whether there are more. At the highest limit, a full result counts.
        let limit = filter.limit();
        filter.limit = limit + 1;

        let request = AuditRequest {
            target: filter.target.to_string(),
            user: filter.user.to_string(),
            operation: filter.operation.to_string(),
            within: filter.within,
            limit: filter.limit as u64,
        };

        let others = self.other_nodes();
        let remote = others.gather(request);
        let (own, answers) = tokio::join!(self.local_audit_trail(filter.clone()), remote);

        let mut cut = false;
        let mut responses = Vec::new();
        for (node, answer) in answers {
            cut |= answer.cut;
            responses.push((node, decode_entries(&answer)));
        }
        let Gathered {
            mut entries,
            silent,
            down,
        } = others.merge(own?, responses);

        cut |= entries.len() >= filter.limit();
        entries.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.at));
        let changes = entries
            .into_iter()
            .take(limit)
            .map(|(node, entry)| NodeAuditEntry { node, entry });
        Ok(AuditReport {
            changes: changes.collect(),
            cut,
            silent_nodes: silent,
            down_nodes: down,
        })
    }

    /// Reads the entries that match the filter from this node's audit trail on disk.
    pub(super) async fn local_audit_trail(
        &self,
        filter: AuditFilter,
    ) -> Result<Vec<AuditEntry>, OpsError> {
        let entries = self
            .authorizer
            .audit
            .read(self.connections.runtime().clock().now().wall, filter)
            .await;
        entries.map_err(|error| OpsError::Read("the audit trail", error))
    }
}
