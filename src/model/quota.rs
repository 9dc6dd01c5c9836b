//! Limits for what each namespace may hold.

use std::{collections::BTreeMap, str::FromStr};

use compact_str::CompactString;
use thiserror::Error;

/// The quotas of a node.
#[derive(Clone, Debug, Default)]
pub struct NamespaceQuotas {
    /// For ephemeral and persistent instances together.
    pub instances: QuotaTable,
    /// For configs, without their gray releases and former versions.
    pub configs: QuotaTable,
}

/// A number for some namespaces, written like `shop=50000,*=10000`. The entry `*` applies to each
/// namespace that is not named.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaTable(BTreeMap<CompactString, usize>);

impl QuotaTable {
    /// The limit of a namespace: its own entry, or else that of `*`. `None` means unlimited.
    pub fn of(&self, namespace: &str) -> Option<usize> {
        self.0.get(namespace).or_else(|| self.0.get("*")).copied()
    }
}

/// An entry of a [`QuotaTable`] is invalid or repeated.
#[derive(Debug, Error)]
#[error(
    "`{0}` is no quota; write NAMESPACE=NUMBER once for each namespace, or *=NUMBER for all others"
)]
pub struct QuotaTableError(String);

impl FromStr for QuotaTable {
    type Err = QuotaTableError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut table = BTreeMap::new();
        let entries = text.split(',').map(str::trim);
        for entry in entries.filter(|entry| !entry.is_empty()) {
            let illegal = || QuotaTableError(entry.to_owned());
            let (namespace, limit) = entry.split_once('=').ok_or_else(illegal)?;
            let limit = limit.trim().parse().map_err(|_| illegal())?;

            let namespace = namespace.trim();
            if namespace.is_empty() || table.contains_key(namespace) {
                return Err(illegal());
            }
            table.insert(CompactString::from(namespace), limit);
        }
        Ok(Self(table))
    }
}
