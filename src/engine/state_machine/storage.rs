//! Counts the bytes of committed values, and checks them against their limits.
//!
//! A value counts with about the memory that it takes in the state and in the registry. The counts
//! follow from the pairs of the state alone, so they are the same after a restart or a snapshot.
//! They decide the outcome of log entries, so they must be the same in all builds too: nothing here
//! may depend on `size_of`, and other numbers need a new cluster version.

use roster_model::{
    ClusterMetadata, CommittedKey, CommittedValue, Config, Instance, InstanceId, Metadata,
    MetadataOperation, NamespaceQuotas, PersistentOperation, Proposal, RemovalRecord,
    SecretRecipients, ServiceMetadata, StorageError, StorageLimits, StorageScope, limits,
};
use roster_wire::raft::encode;

use crate::{namespace_counts::NamespaceCounts, state_machine::State};

/// The memory of any value beside its texts: its structs, and its place in the indexes.
const VALUE_OVERHEAD: usize = 768;
/// What the readers' copy of a config and its indexes take in addition.
const CONFIG_OVERHEAD: usize = 1_280;
/// What the registry takes in addition for a service, or for the settings of one.
pub(super) const SERVICE_OVERHEAD: usize = 3_072;
/// A key is in the state, in the encoding of its value, and in the registry.
const KEY_COPIES: usize = 3;
/// A text is in the state and in the registry.
const TEXT_COPIES: usize = 2;
/// A control character takes so many more bytes in JSON.
const ESCAPE_BYTES: usize = r"\u0000".len() - 1;
/// The digits of an MD5.
const MD5_BYTES: usize = 32;

/// What a value is charged to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Account<'a> {
    /// The data of a namespace. It is a part of the total.
    Namespace(&'a str),
    /// Data of no namespace, which is limited by the total alone.
    Cluster,
    /// What admins and the cluster itself must always be able to change. It is a part of the total,
    /// but is limited only in number and by the size of each value.
    Administration,
    /// A namespace's part of the reserve for repairs: its drains, its hosts in maintenance, and the
    /// overrides for which it had no room.
    Repairs(&'a str),
    /// A namespace's part of the reserve for rollbacks: the configs for which it had no room.
    Rollbacks(&'a str),
    /// The logouts of external identities, which have a reserve.
    Logouts,
    /// The former versions of configs, and the audit records. Old ones are dropped instead of
    /// rejecting new ones.
    History,
}

impl<'a> Account<'a> {
    /// The account of the value with this key, which may be `in_reserve`.
    pub(super) fn of(key: &'a CommittedKey, in_reserve: bool) -> Self {
        match key {
            CommittedKey::Override(service, _) if in_reserve => Self::Repairs(&service.namespace),
            CommittedKey::Config(config, _) if in_reserve => Self::Rollbacks(&config.namespace),
            CommittedKey::Service(_)
            | CommittedKey::Cluster(..)
            | CommittedKey::Override(..)
            | CommittedKey::Instance(..)
            | CommittedKey::Namespace(_)
            | CommittedKey::Config(..)
            | CommittedKey::AppliedConfig(_)
            | CommittedKey::Copied(_)
            | CommittedKey::Origin(_) => key.namespace().map_or(Self::Cluster, Self::Namespace),
            CommittedKey::Switch(_)
            | CommittedKey::User(_)
            | CommittedKey::RoleMember(_)
            | CommittedKey::Permission(_)
            | CommittedKey::OrphanedPermission(_)
            | CommittedKey::Revocation(_)
            | CommittedKey::TokenKeys
            | CommittedKey::ClusterVersion
            | CommittedKey::LastBackup
            | CommittedKey::EvictedMembers => Self::Administration,
            CommittedKey::Drained(service, _) => Self::Repairs(&service.namespace),
            CommittedKey::Maintenance(host) => Self::Repairs(&host.namespace),
            CommittedKey::ExternalLogouts(_) => Self::Logouts,
            CommittedKey::FormerConfig(..)
            | CommittedKey::SealedHistory(_)
            | CommittedKey::HistoryHorizon
            | CommittedKey::AuditRecord(_)
            | CommittedKey::AuditHorizon => Self::History,
        }
    }
}

/// The bytes that a value counts with. `key_bytes` and `value_bytes` are the lengths of its encoded
/// pair.
///
/// Flags, numbers and times do not count, although their encodings vary in length. So a full
/// namespace can still change a weight or the health of an instance.
pub(super) fn charge(value: &CommittedValue, key_bytes: usize, value_bytes: usize) -> usize {
    let own_bytes = match value {
        CommittedValue::Instance { instance, .. } => return instance_charge(instance, key_bytes),
        CommittedValue::Config(config) => return config_charge(config, key_bytes),
        CommittedValue::Service { metadata, .. } => {
            let texts = metadata.metadata.kept_bytes() + metadata.selector.bytes();
            SERVICE_OVERHEAD + TEXT_COPIES * texts
        }
        CommittedValue::Cluster { metadata, .. } => {
            let recipients = metadata.secret_recipients.as_ref();
            let texts = metadata.metadata.kept_bytes()
                + metadata.checker.bytes()
                + recipients.map_or(0, SecretRecipients::bytes);
            SERVICE_OVERHEAD + TEXT_COPIES * texts
        }
        CommittedValue::Override { value, .. } => TEXT_COPIES * listed_bytes(&value.metadata),
        CommittedValue::Origin(origin) => {
            TEXT_COPIES * (encode(&origin.settings).len() + origin.mark.len())
        }
        CommittedValue::FormerConfig(former) => {
            // The content is in memory only once.
            let content = former.config.content.compressed_len();
            content + TEXT_COPIES * value_bytes.saturating_sub(content)
        }
        CommittedValue::AppliedConfig(applied) => {
            let md5s = 1 + usize::from(applied.origin.is_some());
            TEXT_COPIES * (md5s * MD5_BYTES + RemovalRecord::AUTHOR_BYTES)
        }
        CommittedValue::Maintenance(maintenance) => {
            let user = maintenance.by.user.as_deref().unwrap_or_default();
            TEXT_COPIES * (maintenance.reason.len() + user.len())
        }
        CommittedValue::Drained { .. } | CommittedValue::Copied(..) => 0,
        CommittedValue::Namespace(_)
        | CommittedValue::Switch(_)
        | CommittedValue::User(_)
        | CommittedValue::RoleMember(_)
        | CommittedValue::Permission(_)
        | CommittedValue::OrphanedPermission(_)
        | CommittedValue::TokenKeys(_)
        | CommittedValue::ClusterVersion(_)
        | CommittedValue::LastBackup(_)
        | CommittedValue::AuditRecord(_)
        | CommittedValue::AuditHorizon(_)
        | CommittedValue::SealedHistory(..)
        | CommittedValue::HistoryHorizon(_)
        | CommittedValue::ExternalLogouts(..)
        | CommittedValue::EvictedMembers(_)
        | CommittedValue::Revocation(_) => TEXT_COPIES * value_bytes,
    };
    key_charge(key_bytes) + own_bytes
}

/// What any value counts with, apart from its own data.
fn key_charge(key_bytes: usize) -> usize {
    VALUE_OVERHEAD + KEY_COPIES * key_bytes
}

/// The bytes that a persistent instance counts with, without those of its service.
pub(super) fn instance_charge(instance: &Instance, key_bytes: usize) -> usize {
    key_charge(key_bytes) + TEXT_COPIES * text_bytes(instance)
}

/// The bytes of the texts of an instance that are not in its key.
fn text_bytes(instance: &Instance) -> usize {
    let Instance {
        cluster,
        metadata,
        id,
        ip: _,
        port: _,
        weight: _,
        healthy: _,
        enabled: _,
    } = instance;
    let id = match id {
        InstanceId::Given(id) => id.len() + escape_bytes(id),
        InstanceId::Derived => 0,
    };
    listed_bytes(metadata) + cluster.len() + id
}

/// The bytes of metadata that lists of instances show. A list is built before it is counted, so it
/// must not be much larger than what its instances are charged.
fn listed_bytes(metadata: &Metadata) -> usize {
    let escapes = metadata
        .iter()
        .map(|(key, value)| escape_bytes(key) + escape_bytes(value));
    metadata.kept_bytes() + escapes.sum::<usize>()
}

fn escape_bytes(text: &str) -> usize {
    ESCAPE_BYTES * text.bytes().filter(|byte| *byte < b' ').count()
}

/// The bytes that a config or a gray release counts with.
pub(super) fn config_charge(config: &Config, key_bytes: usize) -> usize {
    // The content is in memory once, and compressed. But exports and searches unpack it, so a text
    // that compresses very well must not be free.
    let content = config
        .content
        .compressed_len()
        .max(config.content.len() / 2);

    let attributes = encode(&(&config.attributes, &config.audience)).len();
    let by = &config.changed;
    let applied = by.applied.as_ref().map_or(0, |_| 2 * MD5_BYTES);
    let texts = attributes + by.author.len() + by.message.len() + applied;
    key_charge(key_bytes) + CONFIG_OVERHEAD + content + TEXT_COPIES * texts
}

/// Fails if a proposal has a part that is too large for any value. The state machine would reject
/// it too, but only after all nodes have written it to their logs.
pub(crate) fn check_parts(proposal: &Proposal) -> Result<(), StorageError> {
    match proposal {
        Proposal::Metadata(
            MetadataOperation::Create { metadata, .. } | MetadataOperation::Update { metadata, .. },
        ) => check_selector(metadata),
        Proposal::Metadata(
            MetadataOperation::UpdateCluster { metadata, .. }
            | MetadataOperation::HealthCheck { metadata, .. },
        ) => check_checker(metadata),
        Proposal::Instance(PersistentOperation::Register { instance, .. }) => {
            check_length("instance", text_bytes(instance), limits::VALUE_BYTES)
        }
        _ => Ok(()),
    }
}

fn check_selector(metadata: &ServiceMetadata) -> Result<(), StorageError> {
    check_length(
        "selector",
        metadata.selector.bytes(),
        limits::SELECTOR_BYTES,
    )
}

fn check_checker(metadata: &ClusterMetadata) -> Result<(), StorageError> {
    check_length(
        "health check",
        metadata.checker.bytes(),
        limits::HEALTH_CHECK_BYTES,
    )
}

/// Fails if a value, whose encoding has `value_bytes`, is larger than its kind allows.
pub(super) fn check_size(value: &CommittedValue, value_bytes: usize) -> Result<(), StorageError> {
    let limit = match value {
        CommittedValue::Service { metadata, .. } => {
            check_selector(metadata)?;
            limits::VALUE_BYTES
        }
        CommittedValue::Cluster { metadata, .. } => {
            check_checker(metadata)?;
            limits::VALUE_BYTES
        }
        // There is room for the change that ended it, so that each config can be removed.
        CommittedValue::FormerConfig(_) => limits::VALUE_BYTES + limits::SMALL_VALUE_BYTES,
        CommittedValue::AuditRecord(_) | CommittedValue::AuditHorizon(_) => {
            limits::AUDIT_RECORD_BYTES
        }
        CommittedValue::Override { .. }
        | CommittedValue::Instance { .. }
        | CommittedValue::Config(_)
        | CommittedValue::Origin(_)
        | CommittedValue::Switch(_)
        | CommittedValue::TokenKeys(_)
        | CommittedValue::EvictedMembers(_) => limits::VALUE_BYTES,
        CommittedValue::Namespace(_)
        | CommittedValue::User(_)
        | CommittedValue::RoleMember(_)
        | CommittedValue::Permission(_)
        | CommittedValue::OrphanedPermission(_)
        | CommittedValue::Drained { .. }
        | CommittedValue::Maintenance(_)
        | CommittedValue::ClusterVersion(_)
        | CommittedValue::Copied(..)
        | CommittedValue::AppliedConfig(_)
        | CommittedValue::SealedHistory(..)
        | CommittedValue::HistoryHorizon(_)
        | CommittedValue::LastBackup(_)
        | CommittedValue::ExternalLogouts(..)
        | CommittedValue::Revocation(_) => limits::SMALL_VALUE_BYTES,
    };
    check_length("value", value_bytes, limit)
}

fn check_length(what: &str, bytes: usize, limit: usize) -> Result<(), StorageError> {
    if bytes > limit {
        let what = what.into();
        return Err(StorageError::TooLarge { what, bytes, limit });
    }
    Ok(())
}

/// How full a part of the persistent data is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageLevel {
    /// The part, and the lowest limit that applies to it.
    pub scope: StorageScope,
    /// The bytes that it counts with.
    pub bytes: usize,
    /// The bytes to which it may grow.
    pub limit: usize,
}

/// Bytes that namespaces share.
#[derive(Clone, Debug, Default)]
struct Pool {
    total: usize,
    by_namespace: NamespaceCounts,
}

impl Pool {
    fn update(&mut self, namespace: Option<&str>, added: usize, removed: usize) {
        self.total = self.total + added - removed;
        if let Some(namespace) = namespace {
            self.by_namespace.update(namespace, added, removed);
        }
    }

    /// The most that a namespace may hold of `capacity`: three quarters of what all else leaves. So
    /// there is room for the next one, also after several greedy ones.
    fn share(&self, namespace: &str, capacity: usize) -> usize {
        let others = self.total - self.by_namespace.get(namespace);
        let left = capacity.saturating_sub(others);
        left - left / 4
    }
}

/// The bytes in each account, except for the history, which counts its own. A copy shares its data.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    data: Pool,
    repairs: Pool,
    rollbacks: Pool,
    logouts: usize,
}

impl Usage {
    /// Adjusts an account after a change.
    pub(super) fn update(&mut self, account: Account<'_>, added: usize, removed: usize) {
        match account {
            Account::Namespace(id) => self.data.update(Some(id), added, removed),
            Account::Cluster | Account::Administration => self.data.update(None, added, removed),
            Account::Repairs(id) => self.repairs.update(Some(id), added, removed),
            Account::Rollbacks(id) => self.rollbacks.update(Some(id), added, removed),
            Account::Logouts => self.logouts = self.logouts + added - removed,
            Account::History => {}
        }
    }

    /// The bytes in an account. 0 for those that reject nothing.
    pub(super) fn bytes(&self, account: Account<'_>) -> usize {
        match account {
            Account::Namespace(id) => self.data.by_namespace.get(id),
            Account::Cluster => self.data.total,
            Account::Repairs(id) => self.repairs.by_namespace.get(id),
            Account::Rollbacks(id) => self.rollbacks.by_namespace.get(id),
            Account::Logouts => self.logouts,
            Account::Administration | Account::History => 0,
        }
    }

    /// Whether any value is charged to a namespace, or to its reserves.
    pub(super) fn has_data_of(&self, namespace: &str) -> bool {
        [&self.data, &self.repairs, &self.rollbacks]
            .iter()
            .any(|pool| pool.by_namespace.get(namespace) > 0)
    }

    /// Fails if an account is above its limit.
    pub(super) fn check(
        &self,
        account: Account<'_>,
        limits: StorageLimits,
    ) -> Result<(), StorageError> {
        match self.level(account, limits) {
            Some(StorageLevel {
                scope,
                bytes,
                limit,
            }) if bytes > limit => Err(StorageError::Full { scope, limit }),
            _ => Ok(()),
        }
    }

    /// How full an account is. `None` for those that reject nothing.
    fn level(&self, account: Account<'_>, limits: StorageLimits) -> Option<StorageLevel> {
        let (scope, limit) = match account {
            Account::Namespace(id) => {
                let share = self.data.share(id, limits.total);
                match limits.quota {
                    Some(quota) if quota <= share => (StorageScope::Quota(id.into()), quota),
                    _ => (StorageScope::Share(id.into()), share),
                }
            }
            Account::Cluster => (StorageScope::Cluster, limits.total),
            Account::Repairs(id) => (
                StorageScope::Repairs(id.into()),
                self.repairs.share(id, limits.repair_reserve()),
            ),
            Account::Rollbacks(id) => (
                StorageScope::Rollbacks(id.into()),
                self.rollbacks.share(id, limits.rollback_reserve()),
            ),
            Account::Logouts => (StorageScope::Logouts, limits.logout_reserve()),
            Account::Administration | Account::History => return None,
        };
        Some(StorageLevel {
            scope,
            bytes: self.bytes(account),
            limit,
        })
    }
}

impl State {
    /// How full the cluster, its reserves and each namespace with data are, under these `quotas`.
    pub fn storage_levels<'a>(
        &'a self,
        quotas: &'a NamespaceQuotas,
    ) -> impl Iterator<Item = StorageLevel> + 'a {
        let usage = &self.usage;
        let limits = quotas.storage_limits(None);

        let cluster = [Account::Cluster, Account::Logouts]
            .into_iter()
            .filter_map(move |account| usage.level(account, limits));
        let repairs = usage.repairs.by_namespace.namespaces();
        let repairs = repairs.filter_map(move |id| usage.level(Account::Repairs(id), limits));
        let rollbacks = usage.rollbacks.by_namespace.namespaces();
        let rollbacks = rollbacks.filter_map(move |id| usage.level(Account::Rollbacks(id), limits));
        let namespaces = usage.data.by_namespace.namespaces().filter_map(move |id| {
            usage.level(Account::Namespace(id), quotas.storage_limits(Some(id)))
        });
        cluster.chain(repairs).chain(rollbacks).chain(namespaces)
    }
}
