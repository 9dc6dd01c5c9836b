//! Imports, copies and removes several configs. All of them are checked before the first is
//! changed. Each is one proposal, and one entry in the audit log.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_auth::{AuthError, Principal, Writer};
use roster_cluster::raft::GroupError;
use roster_engine::{
    acl::{AccessTarget, OperationId, ResourcePath},
    configs::Configs,
    node::NodeError,
};
use roster_model::{
    Action, ChangedBy, Config, ConfigError, ConfigKey, ConfigOperation, DEFAULT_NAMESPACE,
    Precondition, Proposal, RegistryError, ResourceKind,
};
use roster_runtime::connection::{BudgetError, RequestMemory};
use thiserror::Error;

use crate::{configs::ConfigOps, plan::Change};

/// In place of the name of a gray release, this selects the config itself.
const NO_GRAY: &str = "";

/// What happens to a config that exists already (Nacos `SameConfigPolicy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictPolicy {
    /// The existing config stays, and the rest of the batch is skipped. Earlier configs of the
    /// batch are imported.
    Abort,
    /// The existing config stays, and the import continues.
    Skip,
    /// The existing config is replaced.
    Overwrite,
}

/// What an import did.
#[derive(Debug, Default)]
pub struct ImportReport {
    /// The number of configs that were written.
    pub imported: usize,
    /// The configs that the conflict policy left out.
    pub skipped: Vec<ConfigKey>,
    /// With [`ConflictPolicy::Abort`], the configs that existed.
    pub failed: Vec<ConfigKey>,
}

/// Why a batch failed. Nothing was changed, unless the error says so.
#[derive(Debug, Error)]
pub enum BatchError {
    /// The caller lacks a permission, or the Raft group could not do a read or a write.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The request has no memory for its configs.
    #[error(transparent)]
    Budget(#[from] BudgetError),
    /// The target namespace does not exist.
    #[error("the namespace {0} does not exist; create it first")]
    NoNamespace(CompactString),
    /// A config to copy is in another namespace than the request says.
    #[error("a config is not in the source namespace; nothing was changed")]
    NotInSource,
    /// The request is invalid for this reason.
    #[error("{0}; nothing was changed")]
    Invalid(String),
    /// The number of changed configs, the number of all configs, and the first rejection.
    #[error("{0} of {1} configs were changed, and another one was rejected: {2}")]
    Rejected(usize, usize, NodeError),
}

impl From<GroupError> for BatchError {
    fn from(error: GroupError) -> Self {
        Self::Auth(error.into())
    }
}

impl From<NodeError> for BatchError {
    fn from(error: NodeError) -> Self {
        GroupError::from(error).into()
    }
}

/// The sender of a batch.
#[derive(Clone)]
pub struct BatchSender {
    /// Makes the changes, and checks the caller's permission for each of them.
    pub writer: Writer,
    /// The author that the history of each changed config records.
    pub by: ChangedBy,
    /// The memory of its request, which pays for the configs of the batch.
    pub memory: RequestMemory,
}

/// The target of a permission for all configs of a namespace.
pub fn all_configs_in(namespace: &str) -> AccessTarget {
    AccessTarget::Configs(ResourcePath {
        namespace: namespace.into(),
        group: "*".into(),
        name: "*".into(),
    })
}

impl BatchSender {
    /// Fails unless the sender may publish some configs in `namespace`. This comes before the work
    /// of unpacking them, and does not replace the check for each.
    pub fn require_write_access(&self, namespace: &str) -> Result<(), AuthError> {
        let principal = self.writer.principal();
        if !principal.may_some(Action::Write, ResourceKind::Configs, Some(namespace)) {
            principal.authorize(OperationId::PublishConfig, all_configs_in(namespace))?;
        }
        Ok(())
    }

    /// Makes changes of configs. Fails if one is rejected, after the others were made.
    pub async fn apply_without_conflicts(&self, changes: Vec<Proposal>) -> Result<(), BatchError> {
        let total = changes.len();
        let (applied, conflicts) = self.apply_all(changes).await?;
        let Some(key) = conflicts.into_iter().next() else {
            return Ok(());
        };
        let conflict = RegistryError::Config(ConfigError::Changed(key));
        Err(BatchError::Rejected(applied, total, conflict.into()))
    }

    /// Makes changes of configs. Returns how many were made, and the configs whose precondition
    /// failed. Fails if a change is rejected for another reason.
    async fn apply_all(
        &self,
        changes: Vec<Proposal>,
    ) -> Result<(usize, Vec<ConfigKey>), BatchError> {
        // Removals go first, because they may free the quota that the other changes need.
        let (removals, others) = changes
            .into_iter()
            .partition(|change| matches!(change, Proposal::Config(ConfigOperation::Remove { .. })));
        let mut results = self.writer.apply_all(removals).await?;
        results.extend(self.writer.apply_all(others).await?);

        let total = results.len();
        let applied = results.iter().flatten().count();

        let mut conflicts = Vec::new();
        for rejection in results.into_iter().filter_map(Result::err) {
            match rejection {
                NodeError::Registry(RegistryError::Config(ConfigError::Changed(key))) => {
                    conflicts.push(key);
                }
                rejection => return Err(BatchError::Rejected(applied, total, rejection)),
            }
        }
        Ok((applied, conflicts))
    }
}

/// The memory that a config takes while it is part of a batch: its compressed content and its
/// attributes, and its place in the lists of configs and of proposals.
pub fn bytes_in_batch(config: &Config) -> usize {
    roster_wire::raft::encode(config).len() + size_of::<Config>() + size_of::<Proposal>()
}

impl ConfigOps<'_> {
    /// Publishes configs in a namespace, after checking permissions and limits for all of them.
    /// `policy` decides about configs that exist already. The namespace must exist. The import is
    /// not atomic: after a partial failure, the configs so far stay.
    pub async fn import_configs(
        self,
        sender: &BatchSender,
        namespace: &str,
        configs: Vec<Config>,
        policy: ConflictPolicy,
    ) -> Result<ImportReport, BatchError> {
        let (change, report) = self
            .prepare_import(sender, Some(namespace), configs, policy)
            .await?;
        self.apply_import(sender, change.proposals, report, policy)
            .await
    }

    /// Makes all checks of an import, and decides about each config. Writes nothing.
    /// If `namespace` is given, somebody must have created it, as Nacos demands.
    pub async fn prepare_import(
        self,
        sender: &BatchSender,
        namespace: Option<&str>,
        configs: Vec<Config>,
        policy: ConflictPolicy,
    ) -> Result<(Change, ImportReport), BatchError> {
        Self::authorize_distinct(sender.writer.principal(), &configs)?;

        self.ops.group.catch_up().await?;
        if let Some(namespace) = namespace {
            self.require_namespace(namespace)?;
        }
        let stored = self.ops.all_configs()?;

        // Decide about all configs before the first is written.
        let mut report = ImportReport::default();
        let mut change = Change {
            is_copy: true,
            ..Change::default()
        };
        let mut writes = Vec::new();
        for config in configs {
            stored
                .check([&config])
                .map_err(|error| BatchError::Invalid(format!("{}: {error}", config.key)))?;

            // A conflict goes to `failed` only under the policy `Abort`, which skips all the rest.
            let is_aborted = !report.failed.is_empty();
            if is_aborted {
                report.skipped.push(config.key);
            } else if policy == ConflictPolicy::Overwrite
                || stored.get(&config.key, NO_GRAY).is_none()
            {
                writes.push(config);
            } else {
                report.conflicts(policy).push(config.key.clone());
                change.skipped.push(config);
            }
        }
        self.check_writes(&stored, &writes)?;

        // Somebody may create a config meanwhile. The empty MD5 demands that it does not exist.
        let expected = if policy == ConflictPolicy::Overwrite {
            Precondition::None
        } else {
            Precondition::Md5("".into())
        };
        for config in writes {
            let operation = ConfigOperation::publish(config).expecting(expected.clone());
            change.proposals.push(Proposal::Config(operation));
        }
        Ok((change, report))
    }

    /// Makes the proposals of [`ConfigOps::prepare_import`], and completes its report.
    pub async fn apply_import(
        self,
        sender: &BatchSender,
        proposals: Vec<Proposal>,
        mut report: ImportReport,
        policy: ConflictPolicy,
    ) -> Result<ImportReport, BatchError> {
        let (imported, created_meanwhile) = sender.apply_all(proposals).await?;
        report.imported = imported;
        report.conflicts(policy).extend(created_meanwhile);
        Ok(report)
    }

    /// Fails unless the principal may publish all these configs, and no two have the same name.
    fn authorize_distinct(principal: &Principal, configs: &[Config]) -> Result<(), BatchError> {
        let mut keys = BTreeSet::new();
        for config in configs {
            principal.authorize(OperationId::PublishConfig, &config.key)?;
            if !keys.insert(&config.key) {
                return Err(BatchError::Invalid(format!(
                    "{} is there twice",
                    config.key
                )));
            }
        }
        Ok(())
    }

    /// Fails if one of the `writes` would be rejected, so that an import does not stop after a part
    /// of them.
    fn check_writes(self, stored: &Configs, writes: &[Config]) -> Result<(), BatchError> {
        let invalid = |error: ConfigError| BatchError::Invalid(error.to_string());
        let state = self.ops.group.state()?;
        for config in writes {
            let releases = stored
                .get(&config.key, NO_GRAY)
                .into_iter()
                .chain(stored.gray_releases(&config.key));
            config.check_data_key(releases).map_err(invalid)?;
        }

        stored.check(writes).map_err(invalid)?;
        state
            .check_room_for(writes, stored.quotas())
            .map_err(|error| BatchError::Invalid(error.to_string()))
    }

    /// Fails unless the namespace is the default one, or was created.
    fn require_namespace(self, namespace: &str) -> Result<(), BatchError> {
        if namespace == DEFAULT_NAMESPACE || self.ops.has_namespace(namespace)? {
            Ok(())
        } else {
            Err(BatchError::NoNamespace(namespace.into()))
        }
    }

    /// Copies configs into a namespace. Each entry of `wanted` has the serial number of the source,
    /// and the group and the `dataId` of the copy. An empty group or `dataId` defaults to the
    /// source's. The copies are written as an import with `policy`. Fails without a change if a
    /// source does not exist, if the sender may not read it, or if it is not in the namespace `from`.
    pub async fn clone_configs(
        self,
        sender: &BatchSender,
        from: Option<&str>,
        namespace: &str,
        wanted: Vec<(u64, CompactString, CompactString)>,
        policy: ConflictPolicy,
    ) -> Result<ImportReport, BatchError> {
        self.ops.group.catch_up().await?;
        let copies = self.copies_of(sender, namespace, wanted)?;

        // A copy still has the serial number of its source.
        let stored = self.ops.all_configs()?;
        let mut sources = copies
            .iter()
            .filter_map(|copy| stored.with_serial(copy.serial));
        if from.is_some_and(|from| sources.any(|source| source.key.namespace != from)) {
            return Err(BatchError::NotInSource);
        }
        self.import_configs(sender, namespace, copies, policy).await
    }

    /// The configs that [`ConfigOps::clone_configs`] would import.
    pub fn copies_of(
        self,
        sender: &BatchSender,
        namespace: &str,
        wanted: Vec<(u64, CompactString, CompactString)>,
    ) -> Result<Vec<Config>, BatchError> {
        let stored = self.ops.all_configs()?;
        let principal = sender.writer.principal();
        let mut copies = Vec::new();
        for (serial, group, id) in wanted {
            // A forbidden config looks like a missing one, so the sender cannot learn that it
            // exists.
            let readable = stored.with_serial(serial).filter(|source| {
                principal
                    .filter(OperationId::GetConfig, &source.key)
                    .is_some()
            });
            let Some(source) = readable else {
                return Err(BatchError::Invalid(format!(
                    "there is no config with the id {serial}"
                )));
            };

            let group = if group.is_empty() {
                &source.key.group
            } else {
                &group
            };
            let id = if id.is_empty() { &source.key.id } else { &id };
            let key = ConfigKey::new(namespace, group, id)
                .map_err(|error| BatchError::Invalid(error.to_string()))?;

            let copy = Config {
                key,
                changed: sender.by.clone(),
                ..source.clone()
            };
            sender.memory.add(bytes_in_batch(&copy))?;
            copies.push(copy);
        }
        Ok(copies)
    }

    /// Removes the configs with these serial numbers, and skips numbers that are unknown or
    /// outside `namespace`. Removes nothing if the sender lacks the permission for one of the
    /// configs. The removal is not atomic: a failure of Raft can interrupt it.
    pub async fn remove_configs(
        self,
        sender: &BatchSender,
        namespace: Option<&str>,
        serials: &[u64],
    ) -> Result<(), BatchError> {
        self.ops.group.catch_up().await?;
        let stored = self.ops.all_configs()?;

        let mut operations = Vec::new();
        for serial in serials {
            let Some(config) = stored.with_serial(*serial) else {
                continue;
            };
            if namespace.is_some_and(|namespace| config.key.namespace != namespace) {
                continue;
            }
            sender
                .writer
                .principal()
                .authorize(OperationId::RemoveConfig, &config.key)?;
            operations.push(ConfigOperation::remove(
                config.key.clone(),
                NO_GRAY,
                sender.by.clone(),
            ));
        }

        let proposals = operations.into_iter().map(Proposal::Config).collect();
        sender.apply_all(proposals).await?;
        Ok(())
    }
}

impl ImportReport {
    /// The list in which this policy reports configs that exist already: `failed` or `skipped`.
    fn conflicts(&mut self, policy: ConflictPolicy) -> &mut Vec<ConfigKey> {
        if policy == ConflictPolicy::Abort {
            &mut self.failed
        } else {
            &mut self.skipped
        }
    }
}
