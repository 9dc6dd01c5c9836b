//! Namespaces. A service may use one that does not exist.

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

/// A namespace other than the default one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// The id that clients use.
    pub id: CompactString,
    /// The name for people.
    pub name: CompactString,
    /// The purpose.
    pub description: Option<CompactString>,
}

/// A change of the namespaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamespaceOperation {
    /// Adds one. The proposing node chooses the id if the caller did not.
    Create(Namespace),
    /// Changes name and description, if the namespace exists.
    Update(Namespace),
    /// Removes one, if it exists. Its services and configs stay. Without configs, its history is
    /// sealed.
    Delete(CompactString),
}
