//! Clients listen to documents, and are told when one changes.

use compact_str::CompactString;

use crate::{
    engine::node::{Node, NodeError, Output},
    model::{AgreedChange, AgreedKey, Cause, ClientId, DocumentKey, Now},
};

impl Node {
    /// A client listens to documents.
    pub(super) fn listen(
        &mut self,
        now: Now,
        client: &ClientId,
        documents: &[(DocumentKey, CompactString)],
    ) -> Result<(), NodeError> {
        Ok(self.change(now, Cause::Client, |registry| registry.listen(client, documents))?)
    }

    /// A client does not listen to documents any more.
    pub(super) fn ignore(&mut self, now: Now, client: &ClientId, documents: &[DocumentKey]) {
        self.change(now, Cause::Client, |registry| documents.iter().for_each(|key| registry.ignore(client, key)));
    }

    /// Readers see another text of a document, or another former version.
    pub(super) fn document_changed(&mut self, now: Now, change: AgreedChange) {
        let (AgreedChange::PutDocument(AgreedKey::Document(key), _) | AgreedChange::Gone(AgreedKey::Document(key))) =
            change
        else {
            return;
        };
        let documents = self.reader.documents();
        self.document_size = (documents.len(), documents.bytes());
        self.change(now, Cause::Agreed, |registry| registry.document_changed(&key));
        self.outputs.push(Output::DocumentChanged(key));
    }
}
