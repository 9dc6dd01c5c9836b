//! The diagnostics of health checks that one node runs.

use roster_model::{Language, ServiceKey, phrase};
use roster_schema::FindingKind;

use super::findings::{Finding, SOUGHT_PER_KIND};
use crate::Ops;

impl Ops {
    /// Checks for instances that only get a TCP check, because they may not get the secrets of
    /// their own.
    pub(super) fn check_withheld_secrets(&self, language: Language) -> Vec<Finding> {
        // If this node is missing data, other findings say why.
        let Ok(views) = self.unfiltered_views() else {
            return Vec::new();
        };

        let report = |service: &ServiceKey, address: String| {
            let ServiceKey {
                namespace,
                group,
                name,
            } = service;
            let problem = phrase!(language, "secret-withheld", address, name, group, namespace);
            let advice = phrase!(language, "allow-secret-recipient");
            Finding::warning(FindingKind::SecretWithheld, problem, advice)
        };
        views
            .services(None)
            .filter_map(|service| {
                let address = service.view().without_secrets().next()?;
                Some(report(&service.key, address.host_port()))
            })
            .take(SOUGHT_PER_KIND)
            .collect()
    }
}
