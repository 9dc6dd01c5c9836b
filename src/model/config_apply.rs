//! What `roster config apply` last wrote to a config, so that it does not undo later changes.

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{ChangedBy, ConfigKey, Millis};

/// How a write of a config treats the changes of others, as in the server-side apply of Kubernetes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteMode {
    /// An ordinary write, by a person or an application. It replaces whatever is there.
    #[default]
    Update,
    /// A write from a directory. It is remembered as an [`AppliedConfig`], and rejected if it would
    /// undo an update.
    Apply,
    /// Like [`WriteMode::Apply`], but it may undo an update.
    ForcedApply,
    /// An update that also makes the [`AppliedChange`] of its [`ChangedBy`], unless another content
    /// was applied meanwhile.
    Revert,
}

impl WriteMode {
    /// Whether this is the mode of ordinary writes.
    pub fn is_update(&self) -> bool {
        *self == Self::Update
    }
}

/// Whether an apply of the content `wanted` would undo an update: the `stored` content is neither
/// that, nor the one that was `applied` last. Each is an MD5, or empty if there is no such content.
pub fn is_apply_conflict(applied: &str, stored: &str, wanted: &str) -> bool {
    stored != applied && stored != wanted
}

/// The content that the last apply gave a config. It stays if an update removes the config, so that
/// the next apply does not bring that back unnoticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedConfig {
    /// The config.
    pub key: ConfigKey,
    /// The MD5 of the content.
    pub md5: CompactString,
    /// The last removal of the config since then. The history has it too, but may drop it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal: Option<RemovalRecord>,
    /// The change that set `md5`. The history is missing it if the config had that content already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<AppliedOrigin>,
}

/// What an apply or a revert does to the MD5 of an [`AppliedConfig`]. An empty MD5 means that there
/// is no such record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedChange {
    /// The MD5 before the change.
    pub before: CompactString,
    /// The MD5 after the change.
    pub after: CompactString,
}

/// The change that wrote an [`AppliedConfig`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedOrigin {
    /// The id of its changeset, or else of its request.
    pub id: u64,
    /// The MD5 that it replaced. Empty if there was none.
    pub former_md5: CompactString,
}

impl AppliedOrigin {
    /// `None` if the change leaves the applied MD5 as it is.
    pub fn of(by: &ChangedBy) -> Option<Self> {
        Some(Self {
            id: by.changeset_id.or(by.request_id)?,
            former_md5: by.applied.as_ref()?.before.clone(),
        })
    }
}

/// When a config was removed, and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovalRecord {
    /// Milliseconds since 1970.
    pub at: Millis,
    /// The sender of the removal, cut to [`RemovalRecord::AUTHOR_BYTES`].
    pub author: CompactString,
}

impl RemovalRecord {
    /// The room for the author. It is charged in advance, so that a full namespace can still remove
    /// its configs.
    pub const AUTHOR_BYTES: usize = 128;
}

impl From<&ChangedBy> for RemovalRecord {
    fn from(by: &ChangedBy) -> Self {
        let author = by.sender();
        Self {
            at: by.at,
            author: author[..author.floor_char_boundary(Self::AUTHOR_BYTES)].into(),
        }
    }
}
