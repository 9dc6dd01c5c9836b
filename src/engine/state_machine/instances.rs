//! The persistent instances of the state. There may be very many, so they share the name of their
//! service and are not encoded.

use std::cmp::Ordering;

use imbl::{OrdMap, OrdSet};
use roster_model::{CommittedValue, Instance, ServiceKey};
use triomphe::Arc;

/// An instance with the hash of its pair. Ordered by IP and port.
#[derive(Clone, Debug)]
pub(super) struct StoredInstance(Arc<(Instance, u64)>);

impl StoredInstance {
    /// A placeholder with only IP and port, to look up the stored instance.
    fn at(ip: &str, port: u16) -> Self {
        Self(Arc::new((
            Instance {
                ip: ip.into(),
                port,
                ..Instance::default()
            },
            0,
        )))
    }

    pub(super) fn instance(&self) -> &Instance {
        &self.0.0
    }

    /// The hash of its pair.
    pub(super) fn hash(&self) -> u64 {
        self.0.1
    }

    /// A copy of this instance as the committed value of `service`.
    fn value(&self, service: &ServiceKey) -> CommittedValue {
        CommittedValue::Instance {
            service: service.clone(),
            instance: Box::new(self.0.0.clone()),
        }
    }
}

impl Ord for StoredInstance {
    fn cmp(&self, other: &Self) -> Ordering {
        let (own, _) = &*self.0;
        let (other, _) = &*other.0;
        (&own.ip, own.port).cmp(&(&other.ip, other.port))
    }
}

impl PartialOrd for StoredInstance {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for StoredInstance {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for StoredInstance {}

/// All persistent instances. No service is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct PersistentInstances {
    services: OrdMap<ServiceKey, OrdSet<StoredInstance>>,
    pub(super) count: usize,
}

impl PersistentInstances {
    /// Whether a service has at least one persistent instance.
    pub(super) fn has_service(&self, service: &ServiceKey) -> bool {
        self.services.contains_key(service)
    }

    /// The number of services with persistent instances.
    pub(super) fn service_count(&self) -> usize {
        self.services.len()
    }

    /// A copy of the persistent instance of a service at this IP and port, whatever its cluster is.
    pub(super) fn get(&self, service: &ServiceKey, ip: &str, port: u16) -> Option<CommittedValue> {
        Some(
            self.services
                .get(service)?
                .get(&StoredInstance::at(ip, port))?
                .value(service),
        )
    }

    /// The persistent instances of a service.
    pub(super) fn of_service(&self, service: &ServiceKey) -> impl Iterator<Item = &Instance> {
        let stored = self.services.get(service).into_iter().flatten();
        stored.map(StoredInstance::instance)
    }

    /// Copies of all persistent instances, sorted by service, IP and port.
    pub(super) fn values(&self) -> impl Iterator<Item = CommittedValue> {
        self.services
            .iter()
            .flat_map(|(service, all)| all.iter().map(|one| one.value(service)))
    }

    /// Adds or replaces an instance. Returns the replaced instance, if any.
    pub(super) fn insert(
        &mut self,
        service: &ServiceKey,
        instance: Instance,
        hash: u64,
    ) -> Option<StoredInstance> {
        let all = self.services.entry(service.clone()).or_default();
        let replaced = all.insert(StoredInstance(Arc::new((instance, hash))));
        self.count += usize::from(replaced.is_none());
        replaced
    }

    /// Removes an instance, and its service if that is now empty. Returns the instance, if it
    /// existed.
    pub(super) fn remove(
        &mut self,
        service: &ServiceKey,
        ip: &str,
        port: u16,
    ) -> Option<StoredInstance> {
        let all = self.services.get_mut(service)?;
        let removed = all.remove(&StoredInstance::at(ip, port))?;
        if all.is_empty() {
            self.services.remove(service);
        }
        self.count -= 1;
        Some(removed)
    }
}
