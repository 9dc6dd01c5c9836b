//! Passwords and tokens that a node must keep in plain text.

use std::fmt;

use compact_str::{CompactString, format_compact};
use serde::{Deserialize, Serialize};

/// What is shown in place of a secret.
pub const MASK: &str = "******";

/// A text that must not be shown. It has no `Display`, and `Debug` prints [`MASK`].
///
/// Serde writes the text, for the store and for other nodes. Responses use [`Secret::shown`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(CompactString);

impl Secret {
    /// The plain text, for whoever must send it or check it.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// The text for a reader: [`MASK`], unless it is empty or the reader `is_admin`.
    pub fn shown(&self, is_admin: bool) -> &str {
        if is_admin || self.0.is_empty() {
            &self.0
        } else {
            MASK
        }
    }

    /// Like [`Secret::shown`] for the path and the query of a URL. Only the query is masked.
    pub fn shown_as_url(&self, is_admin: bool) -> CompactString {
        match self.0.split_once('?') {
            Some((path, _)) if !is_admin => format_compact!("{path}?{MASK}"),
            _ => self.0.clone(),
        }
    }

    /// Whether this is a masked text, which a caller may send back with the settings that it has
    /// read.
    pub fn is_masked(&self) -> bool {
        self.0 == MASK
            || self
                .0
                .split_once('?')
                .is_some_and(|(_, query)| query == MASK)
    }
}

impl<T: Into<CompactString>> From<T> for Secret {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(MASK)
    }
}
