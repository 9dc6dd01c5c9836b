//! Changes that Raft committed: persistent instances, and what operators set on services.
//!
//! They are never rejected here, because nodes must come to agree. Whoever proposes one has it
//! checked first ([`Registry::validate`]).

use std::sync::Arc;

use roster_model::{
    Cause, ClientId, ClusterMetadata, CommittedChange, CommittedKey, CommittedValue, HybridTime,
    Instance, Publication, Published, ServiceKey, ServiceMetadata,
};

use crate::registry::{
    Registry, ServiceNo, ServiceView,
    history::ServiceDelta,
    record::{DrainMark, ServiceRecord},
};

impl Registry {
    /// Applies a change that Raft committed. Skips the removal of an override that a deregistration
    /// has already ended on this node.
    pub(crate) fn apply_committed(&mut self, change: CommittedChange) {
        match &change {
            CommittedChange::Gone(key) if self.ended_overrides.remove(key).is_some() => {}
            _ => self.apply_traced(change),
        }
    }

    /// Applies a committed change to services, overrides, hosts or persistent instances. Ignores
    /// other kinds of data.
    pub(super) fn apply_change(&mut self, change: CommittedChange) {
        match change {
            CommittedChange::Put(CommittedValue::Service {
                service,
                ephemeral,
                metadata,
            }) => {
                let number = self.find_or_create(&service);
                if self.ensure_listed(number, ephemeral) && *self.cause() == Cause::Loaded {
                    // The service may have had instances of the other kind since it was stored.
                    self.service(number).lock().takes_any_kind = true;
                }
                self.edit_settings(number, &CommittedKey::Service(service), |_, record| {
                    record.metadata = metadata;
                });
            }

            CommittedChange::Put(CommittedValue::Cluster {
                service,
                cluster,
                metadata,
            }) => {
                let number = self.find_or_create(&service);
                // Health checks are for persistent instances, but the kind is not stored.
                let ephemeral = false;
                if metadata != ClusterMetadata::default() && self.ensure_listed(number, ephemeral) {
                    self.service(number).lock().takes_any_kind = true;
                }

                let key = CommittedKey::Cluster(service, cluster.clone());
                self.edit_settings(number, &key, |_, record| {
                    record.clusters.insert(cluster, Arc::new(metadata));
                });
            }

            CommittedChange::Put(CommittedValue::Override {
                service,
                address,
                value,
            }) => {
                let now = self.now;
                let number = self.find_or_create(&service);
                let key = CommittedKey::Override(service, address.clone());
                // Cancel a pending removal of the previous override, because this one replaces it.
                self.take_ending_override(&key);
                self.ended_overrides.remove(&key);
                self.edit_settings(number, &key, |view, record| {
                    let entry = record.override_entry(now, view, address);
                    entry.value = Some(value);
                    // No registration has inherited the new value yet.
                    entry.inherited_by = None;
                });
            }

            CommittedChange::Put(CommittedValue::Drained {
                service,
                address,
                at,
            }) => {
                let now = self.now;
                let number = self.find_or_create(&service);
                // The mark notes the last revision whose lists may have the instance, and until
                // when clients without a subscription may use such lists.
                let mark = DrainMark {
                    at,
                    before: self.revision,
                    read_until: self.service(number).read_until(),
                };
                let key = CommittedKey::Drained(service, address.clone());
                self.edit_settings(number, &key, |view, record| {
                    record.override_entry(now, view, address).drained = Some(mark);
                });
            }

            CommittedChange::Put(CommittedValue::Maintenance(maintenance)) => {
                self.set_maintenance(maintenance.host.clone(), Some(*maintenance));
            }
            CommittedChange::Gone(CommittedKey::Maintenance(host)) => {
                self.set_maintenance(host, None);
            }

            CommittedChange::Put(CommittedValue::Instance { service, instance }) => {
                self.register_persistent(&service, *instance);
            }
            CommittedChange::Gone(CommittedKey::Instance(service, ip, port)) => {
                self.deregister_persistent(&service, &ip, port);
            }
            CommittedChange::Gone(key) => {
                self.unset(&key);
                self.take_ending_override(&key);
            }
            // The registry does not keep these.
            CommittedChange::Put(_) => {}
            CommittedChange::Requested(_requester, change) => self.apply_change(*change),
        }
    }

    /// Lists a service as ephemeral or persistent, unless it is listed already. An unlisted service
    /// has no instances, so this also schedules its expiry. Returns whether it was unlisted.
    pub(super) fn ensure_listed(&mut self, number: ServiceNo, ephemeral: bool) -> bool {
        if self.service(number).lock().listed {
            return false;
        }
        self.service(number).lock().ephemeral = ephemeral;
        self.commit(number, |commit| commit.set_listed(true));
        let expiry = self.now + self.limits.empty_service_retention;
        self.empty_services.add(number, (), expiry);
        true
    }

    /// Stores a persistent instance as the publication of a client that is named after its IP and
    /// port.
    fn register_persistent(&mut self, service: &ServiceKey, instance: Instance) {
        let client = ClientId::persistent(&instance.ip, instance.port);
        // No other client publishes the same address, so it hides no instance and need not be newer
        // than any.
        let published = HybridTime::default();
        let content = Published::One(instance);
        self.replicate(
            &client,
            service,
            Publication {
                published,
                rank: Default::default(),
                beating: false,
                suspected_at: None,
                content,
            },
        );
    }

    /// Removes a persistent instance, and its client if that publishes nothing else.
    fn deregister_persistent(&mut self, service: &ServiceKey, ip: &str, port: u16) {
        if let Some((service, client)) = self.numbers(service, &ClientId::persistent(ip, port)) {
            self.deregister(service, client);
            self.disconnect_idle(client);
        }
    }

    /// Runs `edit` on the persistent settings of a service, creating them if needed, and commits
    /// that as a change of `key`. Returns whether nothing is set on the service any more.
    fn edit_settings(
        &mut self,
        number: ServiceNo,
        key: &CommittedKey,
        edit: impl FnOnce(&ServiceView, &mut ServiceRecord),
    ) -> bool {
        let idle_since = self.now;
        let is_bare = self.commit(number, |commit| {
            let view = &mut *commit.view;
            let mut record = match view.record.take() {
                Some(record) => Arc::unwrap_or_clone(record),
                None => ServiceRecord {
                    idle_since,
                    ..ServiceRecord::default()
                },
            };

            let mut old_hash = record.hash(key);
            edit(view, &mut record);
            let new_hash = record.hash(key);
            let is_bare = record.is_bare();
            let delta = view.delta_for(key);
            view.record = Some(Arc::new(record));

            // If the probes of a cluster were turned off, their results leave the state hash too.
            if let CommittedKey::Cluster(..) = key {
                old_hash = old_hash.wrapping_add(commit.statuses.forget_unprobed(number, view));
            }
            view.changed(commit.revision);
            commit.record_change((old_hash, new_hash), vec![delta]);
            is_bare
        });

        self.services_with_settings.insert(number);
        self.update_selector_index(number);
        is_bare
    }

    /// Removes the service settings, cluster settings, override or drain mark that `key` names.
    /// Removing the service settings also unlists an empty service, unless its clusters have
    /// settings. A service that nothing uses any more is dropped.
    fn unset(&mut self, key: &CommittedKey) {
        let Some(number) = key.service().and_then(|service| self.find(service)) else {
            return;
        };
        let is_bare = self.edit_settings(number, key, |_, record| match key {
            CommittedKey::Service(_) => record.metadata = ServiceMetadata::default(),
            CommittedKey::Cluster(_, cluster) => drop(record.clusters.remove(cluster)),
            CommittedKey::Override(_, address) => record.forget(address, |set| set.value = None),
            CommittedKey::Drained(_, address) => record.forget(address, |set| set.drained = None),
            _ => {}
        });
        if is_bare {
            self.service(number).lock().record = None;
            self.services_with_settings.remove(&number);
        }
        let is_deleted =
            matches!(key, CommittedKey::Service(_)) && !self.service(number).lock().has_settings();
        if is_deleted && self.empty_services.remove(number).is_some() {
            self.commit(number, |commit| commit.set_listed(false));
        }
        self.forget_if_unused(number);
    }
}

impl ServiceView {
    /// The entry for the change history when the setting `key` of this service is written or
    /// removed.
    fn delta_for(&self, key: &CommittedKey) -> ServiceDelta {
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
