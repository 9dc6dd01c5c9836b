//! Validates proposals, and applies committed changes. A committed change is never rejected.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::{
    Cause, ClusterVersion, Command, CommittedChange, CommittedKey, CommittedValue, ConfigOperation,
    MetadataOperation, Now, Origin, PersistentOperation, Proposal, RegistryError, SteadyTime,
    Switches,
};

use crate::{
    configs::{ConfigChange, Configs},
    description::Description,
    node::{Node, NodeError, Output, Reply},
    registry::Registry,
    state_machine::check_parts,
};

/// Checks a command against the cluster version, and against a node's data and limits. Adds the
/// node's limits in bytes to it. Returns false if it would change nothing.
pub(super) fn check_command(
    command: &mut Command,
    version: ClusterVersion,
    configs: &Configs,
    registry: &Registry,
) -> Result<bool, RegistryError> {
    // A member with an older release could not decode a newer data format.
    command.is_restricted &= version >= ClusterVersion(6);
    let change = &command.change;
    let description = Description::of(change);
    if description.since > version {
        return Err(RegistryError::NeedsUpgrade(description.since, version));
    }

    match change {
        Proposal::Config(ConfigOperation::Publish { config, .. }) if command.is_restore => {
            configs.check_content(config)?;
        }
        Proposal::Config(ConfigOperation::Publish { config, .. }) => configs.check([&**config])?,
        Proposal::Config(ConfigOperation::Remove { by, .. }) => by.check()?,
        Proposal::Rollout(operation) => operation.by.check()?,
        _ => check_parts(change)?,
    }
    let namespace = description.namespace.as_deref();
    command.limits = Some(configs.quotas().storage_limits(namespace));
    if !command.is_restore {
        registry.check_persistent_quota(change)?;
    } else if let Proposal::Metadata(MetadataOperation::UpdateCluster { .. }) = change {
        // A backup may have nothing of a service but its health check, which then creates it.
        return Ok(true);
    }
    registry.validate(change)
}

impl Node {
    /// Applies changes that Raft committed, each to the part of the node that stores it:
    /// namespaces, switches, origins, access rules, configs or the registry. Subscribers and config
    /// listeners are notified as for any other change.
    pub(super) fn committed(&mut self, now: Now, changes: Vec<CommittedChange>) {
        for change in changes {
            let (by, change) = match change {
                CommittedChange::Requested(by, change) => (Some(Box::new(by)), *change),
                change => (None, change),
            };

            match change {
                CommittedChange::Put(CommittedValue::Namespace(namespace)) => {
                    Arc::make_mut(&mut self.reader.namespaces.write())
                        .insert(namespace.id.clone(), namespace);
                }
                CommittedChange::Gone(CommittedKey::Namespace(id)) => {
                    Arc::make_mut(&mut self.reader.namespaces.write()).remove(&id);
                }
                CommittedChange::Put(CommittedValue::Switch(switch)) => {
                    self.update_switches(|switches| switches.set(switch));
                }
                CommittedChange::Gone(CommittedKey::Switch(name)) => {
                    self.update_switches(|switches| switches.reset(&name));
                }
                CommittedChange::Put(CommittedValue::ClusterVersion(version)) => {
                    self.cluster_version = version;
                }
                CommittedChange::Put(CommittedValue::Origin(origin)) => {
                    self.put_origin(now, *origin);
                }
                // The audit log reads these from the state machine.
                CommittedChange::Put(CommittedValue::AuditRecord(_))
                | CommittedChange::Gone(CommittedKey::AuditRecord(_)) => {}
                change => {
                    // The access rules and the configs recognize their own changes. The rest
                    // belongs to the registry.
                    if self.reader.access.write().apply_committed(&change) {
                        continue;
                    }
                    if self.change_config(now, &change) {
                        continue;
                    }

                    let cause = if self.policy.persistent.is_served() {
                        Cause::Committed(by)
                    } else {
                        Cause::Loaded
                    };
                    self.change(now, cause, |registry| registry.apply_committed(change));
                }
            }
        }
    }

    /// Stores a new or changed origin. An origin that had ended and starts again gets a new
    /// incarnation.
    fn put_origin(&mut self, now: Now, mut origin: Origin) {
        origin.incarnation = match self.reader.origins().get(&origin.name) {
            Some(old) if old.settings.is_none() && origin.settings.is_some() => old.incarnation + 1,
            Some(old) => old.incarnation,
            None => 0,
        };

        Arc::make_mut(&mut self.reader.origins.write()).insert(origin.name.clone(), origin);
        self.registry
            .set_origins(now.tick, self.reader.origins().values());
    }

    /// Applies a committed change of a config, and notifies the listeners, fuzzy watchers and
    /// waiting HTTP requests that it affects. Returns false, and does nothing, if the change is not
    /// about configs.
    fn change_config(&mut self, now: Now, change: &CommittedChange) -> bool {
        let Some(change) = self.reader.configs.write().apply_committed(change) else {
            return false;
        };
        if let ConfigChange::Existence(key) = &change {
            self.fuzzy_watches.changed(|| key.clone().into());
        }
        if let ConfigChange::Content(key) | ConfigChange::Existence(key) = change {
            self.change(now, Cause::Committed(None), |registry| {
                registry.config_changed(&key);
            });
            self.outputs.push(Output::ConfigChanged(key));
        }
        true
    }

    /// Checks a command against this node's data, limits and cluster version before it goes to
    /// Raft. Replies with the command as it enters the log, or with `None` if it would change
    /// nothing.
    pub(super) fn validate(
        &mut self,
        now: Now,
        mut command: Box<Command>,
    ) -> Result<Reply, NodeError> {
        // After a restore, a service may only seem to be empty.
        if let Proposal::Metadata(MetadataOperation::Remove { .. }) = command.change {
            self.policy.check_registered(None)?;
        }

        let configs = self.reader.configs();
        if !check_command(&mut command, self.cluster_version, &configs, &self.registry)? {
            return Ok(Reply::Validated(None));
        }

        // Ids and times are chosen before the command enters the log, so all nodes get the same.
        match &mut command.change {
            Proposal::Instance(PersistentOperation::Register { service, instance }) => {
                self.generate_ids(now, service, std::slice::from_mut(instance));
            }
            Proposal::Metadata(MetadataOperation::Override {
                service,
                amendments,
            }) => {
                self.registry
                    .stamp_amendments(self.steady_time(now.tick), service, amendments);
            }
            _ => {}
        }
        Ok(Reply::Validated(Some(command)))
    }

    /// The operators' overrides that a deregistration has ended on this node, but whose removal
    /// Raft has not committed yet. Each comes with the time at which it was set. The runtime reads
    /// them so that their removal can be proposed.
    pub fn ended_overrides(&self) -> &BTreeMap<CommittedKey, SteadyTime> {
        self.registry.ended_overrides()
    }

    /// Applies `change` to this node's switches, and passes the result to the push engine and the
    /// probe scheduler.
    pub(super) fn update_switches(&mut self, change: impl FnOnce(&mut Switches)) {
        change(Arc::make_mut(&mut self.reader.switches.write()));
        let switches = self.reader.switches();
        self.push.switch(switches.pushes(), switches.push_cache());
        self.probes.switch(&switches);
    }
}
