//! Limits for the bytes of persistent data, and the rejections at these limits.

use std::fmt;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The limits for one proposal. The proposing node takes them from its settings, and they become
/// part of the log entry. So all nodes decide the entry alike, whatever their own settings are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageLimits {
    /// Bytes of all persistent data, without the history of configs and the reserves.
    pub total: usize,
    /// Bytes of the namespace that the proposal changes, if that has a quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<usize>,
}

impl StorageLimits {
    /// The default of the setting `max_storage_bytes`. It is sized for a node with 1 GiB of memory.
    pub const DEFAULT_TOTAL: usize = 256 * 1024 * 1024;

    /// The bytes that drains and overrides may take beyond the total, so that a full cluster can
    /// still be operated.
    pub fn repair_reserve(self) -> usize {
        self.total / 8
    }

    /// The same for configs that were rolled back. They are large, so they could use up a reserve
    /// that they shared with drains.
    pub fn rollback_reserve(self) -> usize {
        self.total / 16
    }

    /// The bytes that logouts of external identities may take beyond the total.
    pub fn logout_reserve(self) -> usize {
        self.total / 16
    }
}

/// A part of the persistent data, and the limit that applies to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageScope {
    /// All data, limited by the total.
    Cluster,
    /// A namespace, limited to three quarters of what all other data leaves of the total.
    Share(CompactString),
    /// A namespace, limited by its quota.
    Quota(CompactString),
    /// The drains of a namespace, its hosts in maintenance, and the overrides for which it had no
    /// room. They are limited to its share of the reserve for repairs.
    #[serde(rename = "Drains")]
    Repairs(CompactString),
    /// The rolled-back configs for which a namespace had no room. They are limited to its share of
    /// the reserve for rollbacks.
    Rollbacks(CompactString),
    /// The logouts of external identities, limited by their reserve.
    Logouts,
}

impl StorageScope {
    /// What a caller can do at this limit.
    fn advice(&self) -> &'static str {
        match self {
            Self::Cluster | Self::Share(_) => {
                "remove some data, or raise the setting `max_storage_bytes` of the nodes"
            }
            Self::Quota(_) => "remove some data, or raise the setting `storage_quota` of the nodes",
            Self::Repairs(_) => {
                "end some drains or overrides, or raise the setting \
                 `max_storage_bytes` of the nodes"
            }
            Self::Rollbacks(_) => {
                "remove some data from the namespace, or raise the setting `storage_quota` or \
                 `max_storage_bytes` of the nodes"
            }
            Self::Logouts => {
                "ask an admin to revoke the identity, or to raise the setting `max_storage_bytes` \
                 of the nodes"
            }
        }
    }
}

impl fmt::Display for StorageScope {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => out.write_str("all persistent data"),
            Self::Share(id) | Self::Quota(id) => {
                write!(out, "the persistent data of namespace {id}")
            }
            Self::Repairs(id) => write!(out, "the drains and overrides of namespace {id}"),
            Self::Rollbacks(id) => write!(out, "the config rollbacks of namespace {id}"),
            Self::Logouts => out.write_str("the logouts of single sign-on"),
        }
    }
}

/// Why a value is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum StorageError {
    /// One value, or a part of it, is too large.
    #[error("the {what} has {bytes} bytes, and may have {limit}; make it smaller")]
    TooLarge {
        /// What is too large, such as `health check`.
        what: CompactString,
        /// Its size.
        bytes: usize,
        /// The largest size that it may have.
        limit: usize,
    },
    /// A part of the data would grow beyond its limit.
    #[error(
        "{scope} may take {limit} bytes, and this would be more; {advice}",
        advice = .scope.advice()
    )]
    Full {
        /// The part that is full.
        scope: StorageScope,
        /// Its limit in bytes.
        limit: usize,
    },
}
