//! Validates changes before they are proposed to Raft, and finds expired metadata.

use std::ops::Bound;

use roster_model::{
    Address, AmendedMetadata, Amendment, ClientId, CommittedKey, MetadataOperation,
    PersistentOperation, Proposal, RegistryError, ServiceKey, Tick, limits,
};

use crate::registry::{Registry, ServiceNo};

/// The most services that are searched while the node's lock is held once.
const SEARCHED_AT_ONCE: usize = 1_024;

impl Registry {
    /// Fails if a proposal registers an instance beyond the quota of its namespace.
    pub(crate) fn check_persistent_quota(&self, proposal: &Proposal) -> Result<(), RegistryError> {
        let Proposal::Instance(PersistentOperation::Register { service, instance }) = proposal
        else {
            return Ok(());
        };
        let client = ClientId::persistent(&instance.ip, instance.port);
        let replaced = self
            .numbers(service, &client)
            .and_then(|(service, client)| self.publisher(service, client));
        let replaced = usize::from(replaced.is_some());
        self.check_quota(service, std::slice::from_ref(instance), replaced)
    }

    /// Checks a proposal against this node's registry. A persistent registration fails for an
    /// ephemeral service, and changes of service settings have their own checks.
    /// All other kinds pass. Returns `false` if the proposal would change nothing.
    pub(crate) fn validate(&self, proposal: &Proposal) -> Result<bool, RegistryError> {
        match proposal {
            Proposal::Metadata(operation) => self.validate_operation(operation),
            Proposal::Instance(PersistentOperation::Register { service, .. }) => {
                if let Some(number) = self.listed(service) {
                    let view = self.service(number).lock();
                    if view.ephemeral && !view.takes_any_kind {
                        return Err(RegistryError::IsEphemeral(service.clone()));
                    }
                }
                Ok(true)
            }
            _ => Ok(true),
        }
    }

    /// Checks an operation on the settings of a service against this node's registry. Returns
    /// `false` if it would change nothing, and so need not be proposed.
    fn validate_operation(&self, operation: &MetadataOperation) -> Result<bool, RegistryError> {
        match operation {
            MetadataOperation::Create { service, .. } => match self.listed(service) {
                Some(_) => Err(RegistryError::ServiceExists(service.clone())),
                None => Ok(true),
            },
            MetadataOperation::Update { service, .. }
            | MetadataOperation::UpdateCluster { service, .. }
            | MetadataOperation::HealthCheck { service, .. } => match self.listed(service) {
                Some(_) => Ok(true),
                None => Err(RegistryError::NoService(service.clone())),
            },
            MetadataOperation::Protect { service, threshold } => {
                // Removing the threshold of a service that is not listed changes nothing.
                Ok(threshold.is_some() || self.listed(service).is_some())
            }
            MetadataOperation::Remove { service } => match self.listed(service) {
                Some(number) if self.instances(number) == 0 => Ok(true),
                Some(_) => Err(RegistryError::NotEmpty(service.clone())),
                None => Err(RegistryError::NoService(service.clone())),
            },
            MetadataOperation::Override {
                service,
                amendments,
            } => {
                let Some(number) = self.listed(service) else {
                    return Ok(false);
                };
                self.check_labels(number, amendments)?;
                Ok(!amendments.is_empty())
            }
            MetadataOperation::Drain { service, .. } => Ok(self.listed(service).is_some()),
        }
    }

    /// Fails if the amendments together exceed the metadata bytes for one log entry, or if the
    /// override of any instance would exceed its metadata limit after them.
    fn check_labels(
        &self,
        service: ServiceNo,
        amendments: &[(Address, Amendment)],
    ) -> Result<(), RegistryError> {
        use AmendedMetadata::{Keep, Merge, Remove, Replace};

        let mut total = 0;
        for (_, amendment) in amendments {
            total += match &amendment.metadata {
                Merge(labels) | Replace(labels) | Remove(labels) => labels.bytes(),
                Keep => 0,
            };
        }
        if total > limits::LABELS_TOGETHER {
            return Err(RegistryError::TooManyLabels(total));
        }

        let record = self.service(service).lock().record.clone();
        for (address, amendment) in amendments {
            let adds_labels = match &amendment.metadata {
                Merge(labels) | Replace(labels) => labels.bytes() > 0,
                Remove(_) | Keep => false,
            };
            if !adds_labels {
                continue;
            }

            let before = record
                .as_ref()
                .and_then(|record| record.overrides.get(address))
                .and_then(|set| set.value.clone());
            let after = amendment.amend(before).metadata.bytes();
            if after > self.limits.metadata {
                return Err(RegistryError::LabelsTooLong(after, self.limits.metadata));
            }
        }
        Ok(())
    }

    /// The number of a service. `None` if it is unknown or unlisted, for example if it has only
    /// subscribers.
    fn listed(&self, key: &ServiceKey) -> Option<ServiceNo> {
        self.find(key)
            .filter(|number| self.service(*number).lock().listed)
    }

    /// Scans one batch of services after `after` for expired values: the overrides of instances,
    /// and the stored defaults of services, that have been gone for a while. Removes nothing,
    /// because that must go through Raft. Returns their keys, and the service to continue from,
    /// which is `None` once a batch is empty.
    pub(crate) fn find_expired(
        &self,
        now: Tick,
        after: Option<ServiceNo>,
    ) -> (Vec<CommittedKey>, Option<ServiceNo>) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let services = self.services_with_settings.range((from, Bound::Unbounded));

        let mut keys = Vec::new();
        let mut last = None;
        for number in services.take(SEARCHED_AT_ONCE) {
            last = Some(*number);
            let service = self.service(*number);
            let view = service.view();
            if let Some(record) = &view.record {
                let idle = !view.listed
                    && now.since(record.idle_since) >= self.limits.empty_service_retention;
                record.find_expired(&service.key, now, idle, &mut keys);
            }
        }
        (keys, last)
    }
}
