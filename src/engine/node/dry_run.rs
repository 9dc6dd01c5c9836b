//! Applies changes to a copy of a node's data, to find out what they would do.

use std::{collections::BTreeSet, sync::Arc};

use roster_model::{
    ClientId, ClusterVersion, Command, HybridTime, Instance, MetadataOperation, Outcome, Proposal,
    Publication, RegistryError, ServiceKey, SteadyTime,
};

use crate::{
    configs::Configs,
    node::{Node, Write, WriteOperation, committed::check_command},
    registry::{Registry, ServiceView, Views},
    state_machine::State,
};

/// A private copy of a node's data. Changes pass through the same validation, state machine and
/// registry as real ones, and each sees the earlier ones. Nothing is stored, replicated or pushed.
///
/// The copy shares the state and the configs with the node. A service must be copied with
/// [`DryRun::load`] before it is read or changed, so the cost follows the size of the change.
#[derive(Debug)]
pub struct DryRun {
    state: State,
    configs: Configs,
    registry: Registry,
    version: ClusterVersion,
    live: Arc<Views>,
    loaded: BTreeSet<ServiceKey>,
}

impl Node {
    /// Begins a dry run. `state` is the state of the Raft group that this node has applied.
    pub fn dry_run(&self, state: State) -> DryRun {
        DryRun {
            state,
            configs: self.reader.configs(),
            registry: self.registry.without_services(),
            version: self.cluster_version,
            live: self.registry.views().clone(),
            loaded: BTreeSet::new(),
        }
    }
}

impl DryRun {
    /// Copies a service from the node. Returns false, and does nothing, if it was copied before.
    pub fn load(&mut self, service: &ServiceKey) -> bool {
        let is_new = self.loaded.insert(service.clone());
        if is_new && let Some(live) = self.live.find(service) {
            self.registry.copy_service(service, &live.view());
        }
        is_new
    }

    /// Validates and applies a proposal. Returns false if the validation has dropped it.
    pub fn propose(&mut self, command: impl Into<Command>) -> Result<bool, RegistryError> {
        let mut command = command.into();
        if !check_command(&mut command, self.version, &self.configs, &self.registry)? {
            return Ok(false);
        }
        if let Proposal::Metadata(MetadataOperation::Override {
            service,
            amendments,
        }) = &mut command.change
        {
            self.registry
                .stamp_amendments(SteadyTime::default(), service, amendments);
        }

        if let Some(removal) = self.state.removal_of_old_service(&command.change) {
            self.commit(removal.into())?;
        }
        self.commit(command)?;
        Ok(true)
    }

    fn commit(&mut self, command: Command) -> Result<(), RegistryError> {
        let applied = self.state.apply_without_id(command);
        if let Outcome::Rejected(rejection) = applied.outcome {
            return Err(rejection);
        }

        for change in applied.changes {
            if self.configs.apply_committed(&change).is_none() {
                self.registry.apply_committed(change);
            }
        }
        // Nobody polls the copy, so it must finish the sweep of a large host at once.
        while self.registry.continue_sweep() {}
        Ok(())
    }

    /// Registers or deregisters an ephemeral instance that needs no heartbeats.
    pub fn write(&mut self, write: Write) -> Result<(), RegistryError> {
        match write.what {
            WriteOperation::Register(content) => {
                // A new registration is later than all other registrations and drains.
                let publication = Publication {
                    published: HybridTime(u64::MAX),
                    rank: SteadyTime(u64::MAX),
                    beating: false,
                    suspected_at: None,
                    content,
                };
                self.registry
                    .register(&write.client, &write.service, publication)?;
            }
            WriteOperation::Deregister => {
                if let Some((service, client)) =
                    self.registry.numbers(&write.service, &write.client)
                {
                    self.registry.deregister(service, client);
                }
            }
            // Only applications send heartbeats.
            WriteOperation::RegisterBeating(_) | WriteOperation::Beat(_) => {}
        }
        Ok(())
    }

    /// The persistent data after the changes so far.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The configs after the changes so far.
    pub fn configs(&self) -> &Configs {
        &self.configs
    }

    /// The services that were loaded, after the changes so far.
    pub fn views(&self) -> &Views {
        self.registry.views()
    }

    /// A service after the changes so far, without its subscribers. Empty if it does not exist.
    pub fn service(&self, service: &ServiceKey) -> ServiceView {
        match self.registry.views().find(service) {
            Some(service) => service.view(),
            None => ServiceView::empty(),
        }
    }

    /// The first instance that a client publishes for a service.
    pub fn published(&self, service: &ServiceKey, client: &ClientId) -> Option<Instance> {
        let (service, client) = self.registry.numbers(service, client)?;
        let publisher = self.registry.publisher(service, client)?;
        publisher.instances().first().cloned()
    }
}
