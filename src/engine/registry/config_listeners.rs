//! Clients listen to documents (Nacos `ConfigChangeListenContext`). The registry knows who listens, and not the texts.

use std::{collections::BTreeMap, num::NonZeroU32, ops::Bound, sync::Arc};

use compact_str::CompactString;

use crate::{
    engine::registry::{Change, ClientNo, Registry},
    model::{ClientId, DocumentKey, RegistryError},
};

/// Number of a document that clients listen to. The registry reuses it when nobody does any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DocumentNo(NonZeroU32);

impl DocumentNo {
    fn of(slot: usize) -> Self {
        let number = u32::try_from(slot + 1).ok().and_then(NonZeroU32::new);
        Self(number.expect("fewer than 2^32 documents"))
    }

    fn slot(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// A document that clients listen to. It need not exist.
#[derive(Debug)]
pub struct ListenedDocument {
    /// Its name.
    pub key: Arc<DocumentKey>,
    /// Each listener, with the namespace as the client wrote it, because pushes repeat it.
    listeners: BTreeMap<ClientNo, CompactString>,
    /// Grows with each change.
    pub version: u64,
}

impl ListenedDocument {
    /// The namespace as a listener wrote it.
    pub fn namespace_for(&self, client: ClientNo) -> Option<&CompactString> {
        self.listeners.get(&client)
    }
}

/// About the memory of one more document that a client listens to.
pub(super) const LISTENER_BYTES: usize = 512;

impl Registry {
    /// A client listens to these documents from now on. Each has its namespace as the client wrote it.
    pub fn listen(
        &mut self,
        client: &ClientId,
        documents: &[(DocumentKey, CompactString)],
    ) -> Result<(), RegistryError> {
        let client = self.connected(client)?;
        let listens = self.client(client).lock().listens.clone();
        let is_new = |key| self.listened_to.get(key).is_none_or(|document| !listens.contains(document));
        let count = documents.iter().filter(|(key, _)| is_new(key)).count();
        self.check_room(client, count * LISTENER_BYTES, 0)?;
        for (key, namespace) in documents {
            let document = self.find_or_add_document(key);
            let replaced = self.documents[document.slot()].listeners.insert(client, namespace.clone());
            if replaced.is_none() {
                let mut activity = self.client(client).lock();
                activity.kept += LISTENER_BYTES;
                activity.listens.insert(document);
                drop(activity);
                self.size.listeners += 1;
                self.changes.push(Change::ClientListens { document, client });
            }
        }
        Ok(())
    }

    fn find_or_add_document(&mut self, key: &DocumentKey) -> DocumentNo {
        self.listened_to.get(key).copied().unwrap_or_else(|| {
            let key = Arc::new(key.clone());
            let listened = ListenedDocument { key: key.clone(), listeners: BTreeMap::new(), version: 0 };
            let document = DocumentNo::of(self.documents.insert_with(|_| listened));
            self.listened_to.insert(key, document);
            document
        })
    }

    /// A client does not listen to a document any more.
    pub fn ignore(&mut self, client: &ClientId, key: &DocumentKey) {
        let Some((client, document)) = self.client_no(client).zip(self.listened_to.get(key).copied()) else { return };
        let listened = self.client(client).lock().listens.remove(&document);
        if listened.is_some() {
            self.forget_listener(document, client);
        }
    }

    /// Removes a listener that its client no longer lists.
    pub(super) fn forget_listener(&mut self, document: DocumentNo, client: ClientNo) {
        self.client(client).lock().kept -= LISTENER_BYTES;
        let listened = &mut self.documents[document.slot()];
        listened.listeners.remove(&client);
        let is_last = listened.listeners.is_empty();
        self.size.listeners -= 1;
        self.changes.push(Change::ClientIgnores { document, client });
        if is_last {
            let listened = self.documents.remove(document.slot());
            self.listened_to.remove(&listened.key);
            self.changes.push(Change::DocumentForgotten(document));
        }
    }

    /// A document was changed or removed.
    pub fn document_changed(&mut self, key: &DocumentKey) {
        if let Some(document) = self.listened_to.get(key).copied() {
            self.documents[document.slot()].version += 1;
            self.changes.push(Change::DocumentChanged(document));
        }
    }

    /// A document that clients listen to.
    pub fn listened(&self, document: DocumentNo) -> &ListenedDocument {
        &self.documents[document.slot()]
    }

    /// The next listeners of a document after `after`, `most` of them.
    pub(super) fn listeners(&self, document: DocumentNo, after: Option<ClientNo>, most: usize) -> Vec<ClientNo> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let listeners = &self.listened(document).listeners;
        listeners.range((start, Bound::Unbounded)).take(most).map(|(client, _)| *client).collect()
    }

    /// How many clients listen to a document.
    pub(super) fn count_listeners(&self, document: DocumentNo) -> usize {
        self.listened(document).listeners.len()
    }

    /// Panics unless clients and documents agree on who listens.
    pub(super) fn check_listeners(&self) {
        assert_eq!(self.documents.count(), self.listened_to.len(), "each document is found by name");
        let pairs = self.documents.iter().flat_map(|(slot, listened)| {
            assert_eq!(self.listened_to.get(&listened.key), Some(&DocumentNo::of(slot)), "found by name");
            listened.listeners.keys().map(move |client| (DocumentNo::of(slot), *client))
        });
        let count = pairs.inspect(|(document, client)| assert!(self.client(*client).lock().listens.contains(document)));
        let listened: usize = self.clients.iter().map(|(_, client)| client.lock().listens.len()).sum();
        assert_eq!((count.count(), listened), (self.size.listeners, self.size.listeners), "counts match");
    }
}
