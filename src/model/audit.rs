//! The replicated part of the audit log.
//!
//! A request that is audited sends an [`AuditedRequest`] in the log entry of its change. If the
//! entry changes the state, the state machine keeps that as an [`AuditRecord`]. So a change and its
//! record are committed together, and all nodes have both.

use std::net::IpAddr;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{Millis, NodeId, Requester, account_label, limits};

/// Who asked for a change, and what for. It has no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditedRequest {
    /// The id of the request, which its entries in the files of `node` have too. `None` if the
    /// cluster has made the change by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// For a config: the id that the client gave to all requests of one apply or import.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changeset_id: Option<u64>,
    /// Milliseconds since 1970, by the clock of `node`.
    pub at: Millis,
    /// The main address of the node that got the request.
    pub node: CompactString,
    /// The [short id](NodeId::short) of that node, which differs from that of its replacement.
    pub node_id: u32,
    /// The user. `None` if nobody had to log in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<CompactString>,
    /// What the provider of single sign-on called the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub display_name: Option<CompactString>,
    /// The address of the client, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<IpAddr>,
    /// The name of the operation.
    pub operation: CompactString,
    /// The namespace that the request names, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<CompactString>,
    /// What is changed, such as `user bob`.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub target: CompactString,
    /// The parameters as a JSON object, or empty.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub params: CompactString,
    /// The main address of the member that the change has removed, with its own audit files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_node: Option<CompactString>,
}

impl AuditedRequest {
    /// The most bytes of [`Self::params`] and of [`Self::target`].
    pub const LONG_TEXT_BYTES: usize = 1_024;
    /// The most bytes of each other text.
    const TEXT_BYTES: usize = 256;

    /// Cuts texts that are too long, so that the record fits into [`limits::AUDIT_RECORD_BYTES`].
    /// A larger one would make the state machine reject the change.
    pub fn bounded(mut self) -> Self {
        let optional = [
            &mut self.user,
            &mut self.display_name,
            &mut self.namespace,
            &mut self.removed_node,
        ];
        for text in optional.into_iter().flatten() {
            cut(text, Self::TEXT_BYTES);
        }
        cut(&mut self.node, Self::TEXT_BYTES);
        cut(&mut self.operation, Self::TEXT_BYTES);
        cut(&mut self.target, Self::LONG_TEXT_BYTES);

        // A part of a JSON text could not be parsed.
        if self.params.len() > Self::LONG_TEXT_BYTES {
            self.params = CompactString::default();
        }
        self
    }

    /// Who sent the request. `None` if the cluster has made the change by itself.
    pub fn requester(&self) -> Option<Requester> {
        let label = |user| account_label(user, self.display_name.as_deref());
        Some(Requester {
            address: self.from?,
            user: self.user.as_deref().map(label),
        })
    }

    /// Whether the node with this id got the request.
    pub fn was_sent_to(&self, node: NodeId) -> bool {
        self.node_id == node.short()
    }
}

/// Shortens a text to at most `bytes`, without splitting a character.
fn cut(text: &mut CompactString, bytes: usize) {
    let end = text.as_str().floor_char_boundary(bytes);
    text.truncate(end);
}

/// An accepted change, as the state machine keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditRecord {
    /// Grows with each record, but not without gaps.
    pub number: u64,
    /// Whether it is about users, permissions, members or the like, and not about services or
    /// configs. Each of the two kinds has its own room.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_administrative: bool,
    /// How many earlier records had the same user, operation and namespace. If that is not 0 for
    /// the oldest of them, the others were dropped.
    pub predecessors: u64,
    /// Who asked for the change.
    pub request: AuditedRequest,
}

impl AuditRecord {
    /// How many records of this kind the state keeps.
    pub fn capacity(&self) -> usize {
        if self.is_administrative {
            limits::ADMINISTRATIVE_AUDIT_RECORDS
        } else {
            limits::DATA_AUDIT_RECORDS
        }
    }
}
