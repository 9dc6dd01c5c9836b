//! The documents that all nodes agreed on, for readers (Nacos `ConfigInfoPersistService`).
//!
//! Texts stay encoded until somebody reads them. The agreed state has the same bytes, so they are in memory once.

#[cfg(test)]
mod configs_test;

use std::mem::size_of;

use bytes::Bytes;
use compact_str::CompactString;
use imbl::OrdMap;

use crate::{
    model::{Agreed, AgreedChange, AgreedKey, Document, DocumentError, DocumentKey, DocumentOperation, FormerDocument},
    wire::raft::decode,
};

/// Limits of the texts that a node accepts. Nodes may have different ones.
#[derive(Clone, Copy, Debug)]
pub struct DocumentLimits {
    /// Bytes of one text.
    pub one: usize,
    /// Bytes of all documents together, with their names. Former versions do not count.
    pub all: usize,
}

/// All documents and their former versions. A copy shares its data.
#[derive(Clone, Debug, Default)]
pub struct Documents {
    current: OrdMap<DocumentKey, Bytes>,
    /// By the revision of the change that ended them.
    former: OrdMap<(DocumentKey, u64), Bytes>,
    /// Bytes of all current documents.
    bytes: usize,
}

impl Documents {
    /// Applies a change. Returns false if it is about something else.
    pub fn change(&mut self, change: &AgreedChange) -> bool {
        match change {
            AgreedChange::PutDocument(AgreedKey::Document(key), value) => self.set(key, Some(value.clone())),
            AgreedChange::Gone(AgreedKey::Document(key)) => self.set(key, None),
            AgreedChange::PutDocument(AgreedKey::FormerDocument(key, until), value) => {
                self.former.insert((key.clone(), *until), value.clone());
            }
            AgreedChange::Gone(AgreedKey::FormerDocument(key, until)) => {
                self.former.remove(&(key.clone(), *until));
            }
            _ => return false,
        }
        true
    }

    fn set(&mut self, key: &DocumentKey, value: Option<Bytes>) {
        let size = |value: &Option<Bytes>| value.as_ref().map_or(0, |value| value.len() + ENTRY_BYTES);
        let new = size(&value);
        let old = match value {
            Some(value) => self.current.insert(key.clone(), value),
            None => self.current.remove(key),
        };
        self.bytes = self.bytes + new - size(&old);
    }

    /// How many documents there are.
    pub fn len(&self) -> usize {
        self.current.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    /// About the memory of all documents.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A document, if it exists.
    pub fn get(&self, key: &DocumentKey) -> Option<Document> {
        self.current.get(key).and_then(document)
    }

    /// The MD5 of a document. Empty if it does not exist.
    pub fn md5(&self, key: &DocumentKey) -> CompactString {
        self.get(key).map(|document| document.md5).unwrap_or_default()
    }

    /// The names of all documents of a namespace, or of all namespaces, in order.
    pub fn keys(&self, namespace: Option<&str>) -> impl Iterator<Item = &DocumentKey> {
        let first = DocumentKey { namespace: namespace.unwrap_or_default().into(), ..DocumentKey::default() };
        let all = self.current.range(first..).map(|(key, _)| key);
        all.take_while(move |key| namespace.is_none_or(|namespace| key.namespace == namespace))
    }

    /// The former versions of a document, the newest first. A removed document has them, too.
    pub fn history(&self, key: &DocumentKey) -> Vec<FormerDocument> {
        let all = self.former.range((key.clone(), 0)..=(key.clone(), u64::MAX)).rev();
        all.filter_map(|(_, value)| former(value)).collect()
    }

    /// Refuses a text that is too long, or for which there is no room.
    pub fn check(&self, operation: &DocumentOperation, limits: &DocumentLimits) -> Result<(), DocumentError> {
        let DocumentOperation::Publish { document, .. } = operation else { return Ok(()) };
        let (new, old) = (document.text.len(), self.current.get(&document.key).map_or(0, Bytes::len));
        if new > limits.one {
            return Err(DocumentError::TooLong(new, limits.one));
        }
        let is_full = new > old && self.bytes + new + ENTRY_BYTES - old > limits.all;
        if is_full { Err(DocumentError::Full(limits.all)) } else { Ok(()) }
    }
}

/// About the memory of a document without its value.
const ENTRY_BYTES: usize = 4 * size_of::<(DocumentKey, Bytes)>();

/// Decodes the value of a document. All values were checked when they were agreed on.
fn document(value: &Bytes) -> Option<Document> {
    match decode(value) {
        Ok(Agreed::Document(document)) => Some(*document),
        _ => None,
    }
}

fn former(value: &Bytes) -> Option<FormerDocument> {
    match decode(value) {
        Ok(Agreed::FormerDocument { former, .. }) => Some(*former),
        _ => None,
    }
}
