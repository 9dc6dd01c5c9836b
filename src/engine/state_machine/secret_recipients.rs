//! Keeps the list of the instances that get the secrets of a health check
//! (`docs/design/liveness.md`).
//!
//! A cluster needs no list as long as only admins have chosen its instances. It gets one when
//! another user first registers or deregisters an instance.

use compact_str::CompactString;
use roster_model::{ClusterMetadata, CommittedValue, Instance, SecretRecipients, ServiceKey};

use crate::state_machine::{apply::Edit, rules::Rules};

impl Edit<'_> {
    /// Updates the recipients before a persistent instance is registered.
    pub(super) fn review_recipients_for_registration(
        &mut self,
        service: &ServiceKey,
        instance: &Instance,
    ) {
        // A backup has recipients of its own, and anybody may have registered in an origin.
        if !self.is_restore && !self.is_copy {
            self.review_recipients(service, instance, SecretRecipients::insert);
        }
    }

    /// Updates the recipients before a persistent instance is deregistered. An application that
    /// deregisters itself stays a recipient, because it may be restarting.
    pub(super) fn review_recipients_for_deregistration(
        &mut self,
        service: &ServiceKey,
        instance: &Instance,
    ) {
        self.review_recipients(service, instance, SecretRecipients::remove);
    }

    /// Makes `change` for an admin. For any other user, fixes the current recipients.
    fn review_recipients(
        &mut self,
        service: &ServiceKey,
        instance: &Instance,
        change: fn(&mut SecretRecipients, &str, u16),
    ) {
        match self.rules {
            Rules::Format6 | Rules::Version5 => return,
            Rules::Version6 => {}
        }
        let cluster = instance.cluster.clone();
        let mut metadata = self.cluster(service, &cluster);
        match (&mut metadata.secret_recipients, self.is_restricted) {
            (Some(recipients), false) => change(recipients, &instance.ip, instance.port),
            (None, true) if metadata.checker.has_secrets() => {
                metadata.secret_recipients = Some(self.registered_in(service, &cluster));
            }
            _ => return,
        }

        // A full namespace must still be able to deregister an instance.
        self.put_beyond_limits(CommittedValue::Cluster {
            service: service.clone(),
            cluster,
            metadata,
        });
    }

    fn registered_in(&self, service: &ServiceKey, cluster: &str) -> SecretRecipients {
        let mut recipients = SecretRecipients::default();
        for instance in self.state.instances.of_service(service) {
            if instance.cluster == cluster {
                recipients.insert(&instance.ip, instance.port);
            }
        }
        recipients
    }

    /// Decides the recipients for the `new` settings of a cluster. Unless these name some, the edit
    /// approves nobody, even if it suspends the check.
    pub(super) fn keep_recipients(
        &self,
        service: &ServiceKey,
        cluster: &CompactString,
        new: &mut ClusterMetadata,
    ) {
        match self.rules {
            Rules::Format6 | Rules::Version5 => return,
            Rules::Version6 => {}
        }
        if let Some(named) = &mut new.secret_recipients {
            named.is_provisional |= self.is_restricted;
            return;
        }

        let stored = self.cluster(service, cluster);
        let drops_secrets = stored.checker.has_secrets() && !new.checker.has_secrets();
        new.secret_recipients = match stored.secret_recipients {
            Some(kept) if kept.is_provisional && new.checker != stored.checker => {
                Some(SecretRecipients::default())
            }
            None if drops_secrets => Some(self.registered_in(service, cluster)),
            kept => kept,
        };
    }
}
