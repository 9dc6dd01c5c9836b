//! The namespaces that a principal can use. Clients may use a namespace that nobody created.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_auth::Principal;
use roster_model::{DEFAULT_NAMESPACE, Namespace, ResourceKind};

use crate::{Ops, OpsError};

impl Ops {
    /// The namespaces in which the principal may read services or configs, by id. Besides created
    /// namespaces these are the default one, those in use, and those that the user's permissions
    /// name. Only a created one has details.
    pub fn visible_namespaces(
        &self,
        principal: &Principal,
    ) -> Result<BTreeMap<CompactString, Option<Namespace>>, OpsError> {
        let rules = self.authorizer.rules();
        let permissions = principal
            .session()
            .into_iter()
            .flat_map(|session| rules.permissions_of(&session.user));
        let granted = permissions.filter_map(|one| one.resource.namespace());
        let mut ids = self.unfiltered()?.first_namespaces();
        ids.extend(
            self.all_configs()?
                .namespaces()
                .cloned()
                .chain(granted.chain([DEFAULT_NAMESPACE]).map(Into::into)),
        );
        let mut all: BTreeMap<_, _> = ids.into_iter().map(|id| (id, None)).collect();
        all.extend(
            self.created_namespaces()?
                .into_iter()
                .map(|one| (one.id.clone(), Some(one))),
        );
        let kinds = [ResourceKind::Services, ResourceKind::Configs];
        all.retain(|id, _| {
            kinds
                .iter()
                .any(|kind| principal.reads_some(*kind, Some(id)))
        });
        Ok(all)
    }
}
