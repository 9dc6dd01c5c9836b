//! The cache of encoded instance lists.
//!
//! Each service has its own entry, with a lock that the node never takes. `cache.rs` keeps all
//! entries within their budget.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use roster_model::{HybridTime, Tick, limits};
use roster_wire::{CompressedJson, Compression};

use crate::registry::{
    EncodedHosts, ListTooLongError, Selection, Service, ServiceView, Views,
    cache::{Cached, Charge, Entry},
    encoded_service::EncodedService,
};

impl Cached for Service {
    type Value = CacheEntry;

    fn slot(&self) -> &Mutex<Option<Box<Entry<CacheEntry>>>> {
        &self.cached
    }
}

/// The cached encodings of one service.
#[derive(Debug)]
pub(super) struct CacheEntry {
    revision: HybridTime,
    /// None if the service is larger than the budget.
    hosts: Option<EncodedService>,
    /// The lists that were made last, the oldest first. Of one that was too long for its reader
    /// only the length is kept.
    lists: VecDeque<(Selection, Result<EncodedHosts, ListTooLongError>)>,
    /// The long list that was compressed last for each selection, the oldest first. It outlasts a
    /// change of the service, because the next list of that selection copies the parts that have
    /// not changed.
    last_compressed: VecDeque<(Selection, Arc<CompressedJson>)>,
    charge: Charge,
}

impl CacheEntry {
    /// An empty entry, whose memory counts in `charge`.
    fn new(revision: HybridTime, charge: Charge) -> Self {
        Self {
            revision,
            hosts: None,
            lists: VecDeque::new(),
            last_compressed: VecDeque::new(),
            charge,
        }
    }

    /// The cached result for a selection and a reader that accepts at most `max_bytes`. `None` on a
    /// cache miss.
    fn find(
        &self,
        selection: &Selection,
        max_bytes: usize,
    ) -> Option<Result<EncodedHosts, ListTooLongError>> {
        self.lists
            .iter()
            .filter(|(known, _)| known == selection)
            .find_map(|(_, list)| match list {
                Ok(list) if list.hosts.len() <= max_bytes => Some(Ok(list.clone())),
                Ok(list) => Some(Err(ListTooLongError {
                    bytes: list.hosts.len(),
                })),
                Err(long) => (long.bytes > max_bytes).then_some(Err(*long)),
            })
    }

    /// Builds and caches the list for a selection, or the error that it exceeds `max_bytes`.
    /// Selections with the same instances share one buffer.
    fn build_list(
        &mut self,
        hosts: &EncodedService,
        selection: &Selection,
        max_bytes: usize,
    ) -> Result<EncodedHosts, ListTooLongError> {
        let selected = hosts.select(selection);
        let list = if selected.bytes > max_bytes {
            Err(ListTooLongError {
                bytes: selected.bytes,
            })
        } else {
            let same = self
                .built_lists()
                .find(|built| built.fingerprint == selected.fingerprint)
                .cloned();
            Ok(same.unwrap_or_else(|| selected.join()))
        };

        if self.lists.len() == limits::ENCODINGS_PER_SERVICE {
            self.lists.pop_front();
        }
        self.lists.push_back((selection.clone(), list.clone()));
        list
    }

    /// Adds the compressed form to the `list` of a selection, and to all cached lists with the same
    /// hosts.
    fn compress(&mut self, selection: &Selection, list: &mut EncodedHosts) {
        // The previous list of this selection has the blocks that need no new compression.
        let place = self
            .last_compressed
            .iter()
            .position(|(known, _)| known == selection);
        let previous = place.and_then(|place| self.last_compressed.remove(place));
        let compressed = Arc::new(CompressedJson::new(
            &list.hosts,
            previous.as_ref().map(|(_, list)| &**list),
        ));

        if compressed.is_reusable() {
            if self.last_compressed.len() == limits::ENCODINGS_PER_SERVICE {
                self.last_compressed.pop_front();
            }
            self.last_compressed
                .push_back((selection.clone(), compressed.clone()));
        }

        for (_, cached) in &mut self.lists {
            if let Ok(cached) = cached
                && cached.fingerprint == list.fingerprint
            {
                cached.compressed = Some(compressed.clone());
            }
        }
        list.compressed = Some(compressed);
    }

    /// The cached lists, without those that were too long to build.
    fn built_lists(&self) -> impl Iterator<Item = &EncodedHosts> {
        self.lists.iter().filter_map(|(_, list)| list.as_ref().ok())
    }

    /// The approximate memory of the entry, which counts against the cache budget. A buffer that
    /// several lists share is counted once.
    fn bytes(&self) -> usize {
        let mut bytes = size_of::<Self>();
        if let Some(hosts) = &self.hosts {
            bytes += hosts.bytes();
        }
        for entry @ (selection, _) in &self.lists {
            bytes += size_of_val(entry) + selection.bytes();
        }
        bytes + self.built_list_bytes() + self.last_compressed_bytes()
    }

    /// The memory of the buffers of the cached lists. Lists with the same content share their
    /// buffers, perhaps with the full list too.
    fn built_list_bytes(&self) -> usize {
        let mut bytes = 0;
        for (index, list) in self.built_lists().enumerate() {
            let mut earlier = self.built_lists().take(index);
            if earlier.any(|other| other.fingerprint == list.fingerprint) {
                continue;
            }
            let is_full_list = self.hosts.as_ref().is_some_and(|hosts| hosts.shares(list));
            if !is_full_list {
                bytes += list.hosts.len();
            }
            if let Some(compressed) = &list.compressed {
                bytes += compressed.blocks().len();
            }
        }
        bytes
    }

    /// The memory of the lists that are kept for the next compression. Such a list has buffers of
    /// its own only when no cached list uses it any more.
    fn last_compressed_bytes(&self) -> usize {
        let mut bytes = 0;
        for entry @ (selection, last) in &self.last_compressed {
            bytes += size_of_val(entry) + selection.bytes();
            let mut current = self
                .built_lists()
                .filter_map(|list| list.compressed.as_ref());
            if !current.any(|compressed| Arc::ptr_eq(compressed, last)) {
                bytes += last.plain().len() + last.blocks().len();
            }
        }
        bytes
    }

    /// Updates the charge of the entry. An entry larger than the whole budget first drops its data,
    /// so that it does not evict all other entries.
    fn fit(&mut self, budget: usize) {
        self.hosts.take_if(|hosts| hosts.bytes() > budget);
        if self.bytes() > budget {
            self.lists.retain(|(_, list)| list.is_err());
            self.last_compressed.clear();
        }
        if self.bytes() > budget {
            self.hosts = None;
        }
        self.charge.set(self.bytes());
    }
}

impl Service {
    /// Whether a list of `view` is cheap to build: no other reader holds the cache entry, the hosts
    /// are encoded, and nothing is left to compress.
    pub(crate) fn is_encoded(
        &self,
        view: &ServiceView,
        selection: &Selection,
        compression: Compression,
    ) -> bool {
        let Some(cached) = self.cached.try_lock() else {
            return false;
        };
        let Some(Entry { value: entry, .. }) = cached.as_deref() else {
            return false;
        };

        match compression {
            Compression::None => entry.hosts.is_some(),
            Compression::Gzip if entry.revision != view.revision => false,
            Compression::Gzip => {
                let list = entry.find(selection, usize::MAX);
                matches!(list, Some(Ok(list)) if !list.lacks(compression))
            }
        }
    }
}

impl Views {
    /// The encoded list of a service, from the cache if possible. Fails if it exceeds `max_bytes`
    /// without compression. Readers of one service wait for each other, so never call this under
    /// the node's lock.
    pub(crate) fn encoded(
        &self,
        now: Tick,
        (service, view): (&Arc<Service>, &ServiceView),
        selection: &Selection,
        max_bytes: usize,
        compression: Compression,
    ) -> Result<EncodedHosts, ListTooLongError> {
        let cache = &self.encodings;
        let mut cached = service.cached.lock();
        let new = || CacheEntry::new(view.revision, cache.charge(0));
        let entry = &mut cache.read(now, service, &mut cached, new).value;
        if entry.revision != view.revision {
            entry.revision = view.revision;
            entry.lists.clear();
        }

        // A cached list is the answer, unless it must still be compressed.
        let mut list = match entry.find(selection, max_bytes) {
            Some(Ok(list)) if list.lacks(compression) => Ok(list),
            Some(result) => return result,
            None => {
                // Bring the encoded hosts up to date, and select the list from them.
                let mut hosts = entry.hosts.take().unwrap_or_default();
                hosts.update_to(self, service, view);
                let list = entry.build_list(&hosts, selection, max_bytes);
                entry.hosts = Some(hosts);
                list
            }
        };
        if let Ok(list) = &mut list
            && list.lacks(compression)
        {
            entry.compress(selection, list);
        }

        // The entry has grown, so the cache may be above its budget.
        entry.fit(cache.budget);
        drop(cached);
        cache.evict(0);
        list
    }

    /// Panics if the cached encoding of the service's current revision differs from a fresh
    /// encoding, or if its memory is not charged correctly.
    pub(super) fn assert_encoding_invariants(&self, service: &Service) {
        let view = service.view();
        let cached = service.cached.lock();
        let Some(Entry { value: entry, .. }) = cached.as_deref() else {
            return;
        };
        assert_eq!(entry.charge.bytes, entry.bytes(), "bytes are counted");
        if let Some(hosts) = entry
            .hosts
            .as_ref()
            .filter(|_| entry.revision == view.revision)
        {
            hosts.assert_invariants(self, service, &view);
        }
    }
}
