//! Lists the external identities of single sign-on: those that any node has seen, and those with a
//! revocation.

use std::collections::{BTreeMap, HashMap};

use compact_str::CompactString;
use roster_schema::{IdentityEntry, IdentityList};
use roster_wire::proto::operator::{IdentitiesRequest, SeenIdentity};

use crate::Ops;

impl Ops {
    /// Asks all nodes for their external identities, and adds those with a revocation.
    pub async fn identities(&self) -> IdentityList {
        let others = self.other_nodes();
        let responses = others
            .gather_with(IdentitiesRequest {}, |answer| Some(answer.identities))
            .await;
        let gathered = others.merge(self.local_identities(), responses);

        let mut entries = BTreeMap::new();
        for revocation in self.authorizer.rules().revocations() {
            let entry = IdentityEntry {
                identity: revocation.identity.clone(),
                display_name: revocation.display_name.clone(),
                revoked: revocation.restored.is_none(),
                ..IdentityEntry::default()
            };
            entries.insert(revocation.identity.clone(), entry);
        }

        for (_, seen) in gathered.entries {
            let identity = CompactString::from(seen.identity);
            let entry = entries.entry(identity.clone()).or_default();
            entry.identity = identity;
            entry.connections += seen.connections;
            if entry.last_seen_at < Some(seen.last_seen) {
                entry.last_seen_at = Some(seen.last_seen);
                entry.display_name = seen.display_name.into();
                entry.roles = seen.roles.into_iter().map(Into::into).collect();
            }
        }

        IdentityList {
            identities: entries.into_values().collect(),
            unresponsive_nodes: gathered.silent,
            down_nodes: gathered.down,
        }
    }

    /// The external identities that this node has seen, with their connections here.
    pub(super) fn local_identities(&self) -> Vec<SeenIdentity> {
        let mut connections = HashMap::<CompactString, u64>::new();
        for connection in self.connections.all() {
            for session in &connection.login().sessions {
                if session.user.is_external() {
                    *connections.entry(session.user.name().clone()).or_default() += 1;
                }
            }
        }

        let mut identities = Vec::new();
        for (account, last_seen) in self.authorizer.seen_identities() {
            identities.push(SeenIdentity {
                identity: account.name().to_string(),
                display_name: account.display_name().unwrap_or_default().into(),
                roles: account
                    .external_roles()
                    .into_iter()
                    .map(Into::into)
                    .collect(),
                last_seen,
                connections: connections.get(account.name()).copied().unwrap_or(0),
            });
        }
        identities
    }
}
