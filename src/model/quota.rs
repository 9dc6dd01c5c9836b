//! Limits for what each namespace may hold.

use std::{collections::BTreeMap, str::FromStr};

use compact_str::CompactString;
use thiserror::Error;

use crate::StorageLimits;

/// The quotas of a node.
#[derive(Clone, Debug)]
pub struct NamespaceQuotas {
    /// For ephemeral and persistent instances together.
    pub instances: QuotaTable,
    /// For configs, without their gray releases and former versions.
    pub configs: QuotaTable,
    /// For the bytes of persistent data.
    pub storage: QuotaTable,
    /// The bytes of persistent data that all namespaces share.
    pub storage_total: usize,
}

impl Default for NamespaceQuotas {
    fn default() -> Self {
        Self {
            instances: QuotaTable::default(),
            configs: QuotaTable::default(),
            storage: QuotaTable::default(),
            storage_total: StorageLimits::DEFAULT_TOTAL,
        }
    }
}

impl NamespaceQuotas {
    /// The limits in bytes for a change in a namespace, or for `None` outside of any.
    pub fn storage_limits(&self, namespace: Option<&str>) -> StorageLimits {
        StorageLimits {
            total: self.storage_total,
            quota: namespace.and_then(|namespace| self.storage.of(namespace)),
        }
    }
}

/// A number for some namespaces, written like `shop=50000,*=10000`. The entry `*` applies to each
/// namespace that is not named.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaTable(BTreeMap<CompactString, usize>);

impl QuotaTable {
    /// Reads a table whose limits are written as `parse_limit` expects them, for example with a
    /// unit.
    pub fn parse_with(
        text: &str,
        parse_limit: impl Fn(&str) -> Option<usize>,
    ) -> Result<Self, QuotaTableError> {
        let mut table = BTreeMap::new();
        let entries = text.split(',').map(str::trim);
        for entry in entries.filter(|entry| !entry.is_empty()) {
            let illegal = || QuotaTableError(entry.to_owned());
            let (namespace, limit) = entry.split_once('=').ok_or_else(illegal)?;
            let limit = parse_limit(limit.trim()).ok_or_else(illegal)?;

            let namespace = namespace.trim();
            if namespace.is_empty() || table.contains_key(namespace) {
                return Err(illegal());
            }
            table.insert(CompactString::from(namespace), limit);
        }
        Ok(Self(table))
    }

    /// The limit of a namespace: its own entry, or else that of `*`. `None` means unlimited.
    pub fn of(&self, namespace: &str) -> Option<usize> {
        self.0.get(namespace).or_else(|| self.0.get("*")).copied()
    }
}

/// An entry of a [`QuotaTable`] is invalid or repeated.
#[derive(Debug, Error)]
#[error(
    "`{0}` is not a valid quota; write NAMESPACE=NUMBER once for each namespace, or *=NUMBER for \
     all others"
)]
pub struct QuotaTableError(String);

impl FromStr for QuotaTable {
    type Err = QuotaTableError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse_with(text, |limit| limit.parse().ok())
    }
}
