//! Changes that Raft committed: persistent instances, and what operators set on services.
//!
//! They are never refused here, because nodes must come to agree. Whoever proposes one has it checked first
//! ([`Registry::validate`]).

use std::sync::Arc;

use roster_model::{
    ClientId, CommittedChange, CommittedKey, CommittedValue, HybridTime, Instance, Publication, Published, ServiceKey,
    ServiceMetadata,
};

use crate::registry::{
    Registry, ServiceNo, ServiceView,
    history::ServiceDelta,
    record::{DrainMark, ServiceRecord},
};

impl Registry {
    /// Makes a change that Raft committed.
    pub(crate) fn apply_committed(&mut self, change: CommittedChange) {
        match &change {
            CommittedChange::Gone(key) if self.ended_overrides.remove(key).is_some() => {}
            _ => self.apply_traced(change),
        }
    }

    pub(super) fn apply_change(&mut self, change: CommittedChange) {
        match change {
            CommittedChange::Put(CommittedValue::Service { service, ephemeral, metadata }) => {
                let number = self.find_or_create(&service);
                if !self.service(number).lock().listed {
                    self.service(number).lock().ephemeral = ephemeral;
                    self.set_listed(number, true);
                    self.empty.add(number, (), self.now + self.limits.empty_service_expiry);
                }
                self.set(number, &CommittedKey::Service(service), |_, record| record.metadata = metadata);
            }
            CommittedChange::Put(CommittedValue::Cluster { service, cluster, metadata }) => {
                let number = self.find_or_create(&service);
                let key = CommittedKey::Cluster(service, cluster.clone());
                self.set(number, &key, |_, record| drop(record.clusters.insert(cluster, metadata)));
            }
            CommittedChange::Put(CommittedValue::Override { service, address, value }) => {
                let (now, number) = (self.now, self.find_or_create(&service));
                let key = CommittedKey::Override(service, address.clone());
                self.ended_overrides.remove(&key);
                self.set(number, &key, |service, record| {
                    let set = record.on_instance(now, service, address);
                    (set.value, set.heir) = (Some(value), None);
                });
            }
            CommittedChange::Put(CommittedValue::Drained { service, address, at }) => {
                let (now, number) = (self.now, self.find_or_create(&service));
                let (before, read_until) = (self.revision, self.service(number).read_until());
                self.set(number, &CommittedKey::Drained(service, address.clone()), |service, record| {
                    record.on_instance(now, service, address).drained = Some(DrainMark { at, before, read_until });
                });
            }
            CommittedChange::Put(CommittedValue::Instance { service, instance }) => {
                self.register_persistent(&service, *instance);
            }
            CommittedChange::Gone(CommittedKey::Instance(service, ip, port)) => {
                self.deregister_persistent(&service, &ip, port);
            }
            CommittedChange::Gone(key) => self.unset(&key),
            // The registry does not keep these.
            CommittedChange::Put(_) => {}
            CommittedChange::Requested(_, change) => self.apply_change(*change),
        }
    }

    fn register_persistent(&mut self, service: &ServiceKey, instance: Instance) {
        let client = ClientId::persistent(&instance.ip, instance.port);
        // No other client publishes the same address, so it hides no instance and need not be newer than any.
        let published = HybridTime::default();
        let content = Published::One(instance);
        self.replicate(&client, service, Publication { published, rank: Default::default(), beating: false, content });
    }

    fn deregister_persistent(&mut self, service: &ServiceKey, ip: &str, port: u16) {
        if let Some((service, client)) = self.numbers(service, &ClientId::persistent(ip, port)) {
            self.deregister(service, client);
            self.disconnect_idle(client);
        }
    }

    /// Changes one setting of a service. Returns whether nothing is set on the service any more.
    fn set(
        &mut self,
        number: ServiceNo,
        key: &CommittedKey,
        set: impl FnOnce(&ServiceView, &mut ServiceRecord),
    ) -> bool {
        let idle_since = self.now;
        let new = || ServiceRecord { idle_since, ..ServiceRecord::default() };
        let is_bare = self.commit(number, |commit| {
            let view = &mut *commit.view;
            let mut record = view.record.take().map_or_else(new, Arc::unwrap_or_clone);
            let mut before = record.hash(key);
            set(view, &mut record);
            let (after, is_bare, changed) = (record.hash(key), record.is_bare(), view.seen(key));
            view.record = Some(Arc::new(record));
            if let CommittedKey::Cluster(..) = key {
                before = before.wrapping_add(commit.statuses.forget_unprobed(number, view));
            }
            view.changed(commit.revision);
            commit.note((before, after), vec![changed]);
            is_bare
        });
        self.recorded.insert(number);
        self.note_selector(number);
        is_bare
    }

    /// Removes something that was set on a service.
    fn unset(&mut self, key: &CommittedKey) {
        let Some(number) = key.service().and_then(|service| self.find(service)) else { return };
        let is_bare = self.set(number, key, |_, record| match key {
            CommittedKey::Service(_) => record.metadata = ServiceMetadata::default(),
            CommittedKey::Cluster(_, cluster) => drop(record.clusters.remove(cluster)),
            CommittedKey::Override(_, address) => record.forget(address, |set| set.value = None),
            CommittedKey::Drained(_, address) => record.forget(address, |set| set.drained = None),
            _ => {}
        });
        if is_bare {
            self.service(number).lock().record = None;
            self.recorded.remove(&number);
        }
        if matches!(key, CommittedKey::Service(_)) && self.empty.remove(number).is_some() {
            self.set_listed(number, false);
        }
        self.forget_if_unused(number);
    }
}

impl ServiceView {
    /// What watchers see when something is set on the service, or not any more.
    fn seen(&self, key: &CommittedKey) -> ServiceDelta {
        match key {
            CommittedKey::Service(_) => ServiceDelta::Settings,
            CommittedKey::Override(_, address) | CommittedKey::Drained(_, address) => {
                ServiceDelta::Instance(Box::new(address.clone()))
            }
            // Whether the results of health checks count depends on the settings of the cluster.
            CommittedKey::Cluster(..) if !self.statuses.is_empty() => ServiceDelta::Everything,
            _ => ServiceDelta::Hidden,
        }
    }
}
