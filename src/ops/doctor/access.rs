//! The diagnostics for clients that have lost their access or are about to, and for access that
//! nobody should have.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use roster_model::{Language, ServiceKey, moment, phrase};
use roster_schema::FindingKind;

use super::findings::{Finding, RECENT_MILLIS, SOUGHT_PER_KIND};
use crate::{Ops, user_clients::UserClientQuery};

impl Ops {
    /// Checks that the cluster port cannot be opened with a secret from the documentation.
    pub(super) fn check_peer_secret(&self, language: Language) -> Option<Finding> {
        if !self.accepts_published_secret.load(Relaxed) {
            return None;
        }

        let problem = phrase!(language, "published-secret");
        let advice = phrase!(language, "change-peer-secret");
        let finding = Finding::serious(FindingKind::PublishedSecret, problem, advice);
        Some(finding.redacted_to(phrase!(language, "published-secret-redacted")))
    }

    /// Checks that nobody can log in as an admin with the password from the documentation.
    pub(super) async fn check_admin_password(&self, language: Language) -> Option<Finding> {
        if !self
            .example_password
            .get()?
            .is_in_use(&self.authorizer)
            .await
        {
            return None;
        }

        let problem = phrase!(language, "published-password");
        let advice = phrase!(language, "change-admin-password");
        let finding = Finding::serious(FindingKind::PublishedSecret, problem, advice);
        Some(finding.redacted_to(phrase!(language, "published-secret-redacted")))
    }

    /// Checks for clients that will be cut off when the old password of a rotation ends.
    pub(super) async fn check_old_passwords(&self, language: Language) -> Vec<Finding> {
        let query = UserClientQuery::WithOldPassword;
        let clients = self.local_user_clients(query).await.unwrap_or_default();
        let now = self.connections.runtime().clock().now().wall;

        let mut passwords = BTreeSet::new();
        for client in clients {
            let is_recent = now.saturating_sub(client.last_seen_at) < RECENT_MILLIS;
            if let Some(expires_at) = client.password_expires_at
                && (client.connected || is_recent)
            {
                passwords.insert((expires_at, client.user));
            }
        }

        let mut findings = Vec::new();
        for (expires_at, user) in passwords.into_iter().take(SOUGHT_PER_KIND) {
            let at = moment(expires_at);
            let problem = phrase!(language, "old-password-in-use", user, at);
            let advice = phrase!(language, "deploy-new-password");
            findings.push(Finding::warning(
                FindingKind::OldPasswordInUse,
                problem,
                advice,
            ));
        }
        findings
    }

    /// Checks for instances that are missing because their password or a permission has ended.
    /// Unlike other outages, these count without subscribers, who may have been cut off too.
    pub(super) async fn check_lost_access(self: &Arc<Self>, language: Language) -> Option<Finding> {
        let losses = self.losses().access_losses().await?;
        let (instances, services) = (losses.instances, losses.services);
        let ServiceKey {
            namespace,
            group,
            name,
        } = &*losses.example;

        let problem = phrase!(
            language,
            "access-lost",
            instances,
            services,
            name,
            group,
            namespace
        );
        let advice = phrase!(language, "restore-access");
        Some(if losses.has_outage {
            Finding::serious(FindingKind::AccessLost, problem, advice)
        } else {
            Finding::warning(FindingKind::AccessLost, problem, advice)
        })
    }
}
