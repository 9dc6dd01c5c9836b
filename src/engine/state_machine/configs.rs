//! Applies changes of documents, and keeps their former versions.

use std::mem::size_of;

use imbl::OrdMap;

use crate::{
    engine::state_machine::{apply::Edit, state::PairKey},
    model::{
        Agreed, AgreedKey, ChangedBy, Document, DocumentError, DocumentKey, DocumentOperation, FormerDocument, Outcome,
        limits,
    },
};

/// All former versions of documents. It follows from the pairs of the state.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerDocuments {
    /// By the revision of the change that ended them, so the one that ended first is the first.
    by_age: OrdMap<u64, DocumentKey>,
    bytes: usize,
}

impl FormerDocuments {
    /// Follows a pair whose value had `old` bytes and has `new` ones. 0 if there is none.
    pub(super) fn follow(&mut self, key: &PairKey, old: usize, new: usize) {
        let PairKey::Thing(AgreedKey::FormerDocument(document, until)) = key else { return };
        let size = |value| if value == 0 { 0 } else { value + size_of::<PairKey>() };
        self.bytes = self.bytes + size(new) - size(old);
        if new == 0 {
            self.by_age.remove(until);
        } else if old == 0 {
            self.by_age.insert(*until, document.clone());
        }
    }
}

impl Edit<'_> {
    pub(super) fn document(&mut self, operation: DocumentOperation) -> Outcome {
        match operation {
            DocumentOperation::Publish { document, expected } => self.publish(document, expected.as_deref()),
            DocumentOperation::Remove { key, by } => {
                if let Some(known) = self.known_document(&key) {
                    self.remove(AgreedKey::Document(key));
                    self.keep_former(known, by, true);
                }
                Outcome::Done
            }
        }
    }

    fn publish(&mut self, mut document: Box<Document>, expected: Option<&str>) -> Outcome {
        document.revision = self.next_revision();
        if let Some(known) = self.known_document(&document.key) {
            if expected.is_some_and(|expected| known.md5 != expected) {
                return Outcome::Refused(DocumentError::Changed(document.key, known.md5).into());
            }
            if (&known.text, &known.format) == (&document.text, &document.format) {
                // Some applications publish the same text at each start.
                return Outcome::Done;
            }
            self.keep_former(known, document.changed.clone(), false);
        }
        self.put(Agreed::Document(document));
        Outcome::Done
    }

    /// The revision of what this proposal changes.
    fn next_revision(&self) -> u64 {
        self.state.turn + 1
    }

    fn known_document(&self, key: &DocumentKey) -> Option<Document> {
        match self.state.get(&AgreedKey::Document(key.clone())) {
            Some(Agreed::Document(document)) => Some(*document),
            _ => None,
        }
    }

    /// Keeps a version that this proposal ends, and removes the oldest ones if there are too many.
    fn keep_former(&mut self, document: Document, ended: ChangedBy, removed: bool) {
        let (key, until) = (document.key.clone(), self.next_revision());
        self.put(Agreed::FormerDocument { former: Box::new(FormerDocument { document, ended, removed }), until });
        let mut all = self.state.former_documents(&key);
        let excess = all.nth_back(limits::FORMER_DOCUMENTS).cloned();
        drop(all);
        if let Some(oldest) = excess {
            self.remove(oldest);
        }
        while self.state.former.bytes > limits::FORMER_DOCUMENT_BYTES {
            let Some((until, key)) = self.state.former.by_age.get_min().cloned() else { return };
            self.remove(AgreedKey::FormerDocument(key, until));
        }
    }
}
