//! Finds services by a part of their name, by the address of an instance, or by its metadata.
//!
//! Only people search, so a registration should not pay for it. A [`SearchIndex`] is a watcher of
//! all services, with an index of its own. It reads what changed when somebody searches, and can be
//! dropped at any time.

mod cache;
mod index;
mod terms;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

pub(super) use cache::SearchCache;
use compact_str::CompactString;
use roster_engine::registry::{Views, WatchEvent, WatchScope, WatchUpdate, Watcher, address};
use roster_model::{Address, ServiceKey, limits, numeric_order};
use roster_schema::ServiceTotals;
use thiserror::Error;

use crate::{
    losses::LossTracker,
    search::index::{IndexEntry, TermIndex},
};

/// The most unhealthy instances that are named for a service.
const MAX_UNHEALTHY: usize = 100;

/// A search for services.
#[derive(Clone, Debug, Default)]
pub struct SearchQuery {
    /// The namespace to search. None means all of them.
    pub namespace: Option<CompactString>,
    /// Namespaces that are not looked at.
    pub skipped: BTreeSet<CompactString>,
    /// Words. A service matches if one of its terms begins with each word. Its terms are the words
    /// in its name and group, the addresses `ip:port`, and the metadata: each pair `key=value`, and
    /// each value. Without words all services match.
    pub text: String,
    /// Whether to find only failing services: clients call none of their instances, or they lost
    /// all of them.
    pub failing: bool,
    /// Whether to find only services with unhealthy instances.
    pub unhealthy: bool,
    /// Where the page begins: [`SearchPage::next`] of the page before. None for the first one.
    pub after: Option<String>,
    /// The most services on a page.
    pub limit: usize,
}

/// A service that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchHit {
    /// Its name.
    pub service: Arc<ServiceKey>,
    /// Number of its instances.
    pub instances: usize,
    /// How many of them are healthy.
    pub healthy: usize,
    /// How many of them clients call: they are healthy and enabled, and have a weight.
    pub available: usize,
    /// Whether lists show it. If not, it has vanished, and only the flight recorder knows it.
    pub is_listed: bool,
    /// Whether clients call none of its instances, or it lost all of them.
    pub is_failing: bool,
    /// How many instances it has lost.
    pub lost: usize,
    /// Some of its unhealthy instances, if the query asks for such services.
    pub unhealthy: Vec<Address>,
    /// What matches the longest word, in lower case: a part of the name, an address, or a pair of
    /// the metadata. None without words.
    pub matching: Option<String>,
}

/// Some of the services that match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchPage {
    /// Services that begin like the words come first. Without words they are ordered by name.
    pub found: Vec<SearchHit>,
    /// Where the next page begins. None if this is the last one. A page may be short or empty
    /// although there is a next one, because one request looks at a limited number of entries.
    pub next: Option<String>,
}

/// The cursor is not that of an earlier page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("'after' must be the value 'next' of an earlier page")]
pub struct CursorError;

/// An index of all services.
#[derive(Debug)]
pub struct SearchIndex {
    /// Whether the index finds services by words. An index only for lists and totals is much faster
    /// to build.
    pub has_terms: bool,
    watcher: Watcher,
    index: TermIndex,
    /// Services that vanished or lost all instances.
    absent: TermIndex,
    /// How many instances each service with a loss has lost.
    lost: BTreeMap<Arc<ServiceKey>, usize>,
    losses_version: u64,
}

impl SearchIndex {
    /// Creates an empty index, which the first `follow` fills. Without `has_terms` it serves only
    /// lists and totals, and finds no words.
    pub(crate) fn new(has_terms: bool) -> Self {
        let everything = WatchScope::parse("*", "*", "*").expect("legal names");
        let index = TermIndex::new(has_terms);
        let absent = TermIndex::new(has_terms);
        Self {
            has_terms,
            watcher: Watcher::new(everything),
            index,
            absent,
            lost: BTreeMap::new(),
            losses_version: 0,
        }
    }

    /// Copies from the tracker which services vanished or lost instances, if that has changed since
    /// the last call.
    fn follow_losses(&mut self, tracker: &LossTracker, views: &Views) {
        if let Some(summary) = tracker.summary(&mut self.losses_version, views) {
            self.absent.replace_services(&summary.absent);
            self.lost = summary.lost;
        }
    }

    /// Whether a service lost all instances.
    pub(crate) fn is_lost(&self, service: &Arc<ServiceKey>) -> bool {
        self.absent.is_failing(service)
    }

    /// Merges the candidates among listed and absent services, in page order and without
    /// duplicates. Absent services are included only in searches for words or for failing services.
    fn entries<'a>(
        &'a self,
        query: &'a SearchQuery,
        word: Option<&'a String>,
        after: Option<IndexEntry>,
    ) -> impl Iterator<Item = IndexEntry> {
        // Only a search for a word or for failing services also finds those that have vanished.
        let absent_entries = if word.is_some() || query.failing {
            Some(self.absent.entries(query, word, after.clone()))
        } else {
            None
        };
        let mut listed = self.index.entries(query, word, after).peekable();
        let mut absent = absent_entries.into_iter().flatten().peekable();

        // Both sources are sorted. Take the smaller head, from both if they are equal.
        std::iter::from_fn(move || {
            let heads = [listed.peek(), absent.peek()];
            let next = heads.into_iter().flatten().min()?.clone();
            listed.next_if_eq(&next);
            absent.next_if_eq(&next);
            Some(next)
        })
    }

    /// Applies the registry's changes since the last call to the index. The first call reads all
    /// services.
    pub(crate) fn follow(&mut self, views: &Views) {
        loop {
            let WatchUpdate { events, state } = self.watcher.next(views);
            let is_all = events.is_empty() || state.is_some();
            for event in events {
                self.apply(event);
            }
            if is_all {
                return;
            }
        }
    }

    /// Updates the index with one change of the registry.
    fn apply(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Reset => self.index = TermIndex::new(self.has_terms),
            WatchEvent::Gone(service) => self.index.remove(&service),
            WatchEvent::Service(service, view) => {
                self.index.remove(&service.key);
                self.index.add(&service.key);
                for (_, instance) in view.visible() {
                    self.index
                        .set_instance(&service.key, address(&instance), Some(&instance));
                }
            }
            WatchEvent::Changed {
                service,
                view,
                instances,
                ..
            } => {
                for address in instances {
                    let instance = view.instance(&address).map(|(_, instance)| instance);
                    self.index
                        .set_instance(&service.key, address, instance.as_ref());
                }
            }
        }
    }

    /// Returns one page of the services that match the query and that `may_read` allows. Fails for
    /// an invalid cursor.
    pub fn find(
        &self,
        query: &SearchQuery,
        may_read: impl Fn(&ServiceKey) -> bool,
    ) -> Result<SearchPage, CursorError> {
        self.find_page(query, &may_read)
    }

    /// The part of [`Self::find`] that is not generic.
    fn find_page(
        &self,
        query: &SearchQuery,
        may_read: &dyn Fn(&ServiceKey) -> bool,
    ) -> Result<SearchPage, CursorError> {
        let words = terms::words(&query.text);
        let after = match &query.after {
            Some(cursor) => Some(IndexEntry::parse(cursor).ok_or(CursorError)?),
            None => None,
        };
        let limit = query.limit.clamp(1, limits::FOUND);

        // The first word, which is the longest, selects the candidates. Drop the unreadable ones
        // before the loop: any entry in it may become the next cursor, which reveals its name.
        let readable = self
            .entries(query, words.first(), after)
            .filter(|entry| may_read(&entry.service));

        let mut page = SearchPage::default();
        let mut previous = None;
        for (scanned, entry) in readable.enumerate() {
            let is_match = self.matches_words(&entry, &words)
                && (!query.failing || self.is_failing(&entry.service))
                && (!query.unhealthy || self.index.is_unhealthy(&entry.service));

            // A full page ends only at a further match, so that the last page has no cursor. A
            // query with few matches gets a short page, so that the work per request is bounded.
            let lacks_room = is_match && page.found.len() == limit;
            if lacks_room || scanned == limits::SEARCHED {
                page.next = previous.as_ref().map(IndexEntry::to_string);
                break;
            }

            if is_match {
                let mut hit = self.build_hit(&entry, query);
                // `10.0.0.10:80` sorts before `10.0.0.1:80`, the exact match for `10.0.0.1`.
                if let Some(word) = words.first()
                    && word.parse::<IpAddr>().is_ok()
                    && let Some(address) =
                        self.index.first_like(&entry.service, &format!("{word}:"))
                {
                    hit.matching = Some(address.to_string());
                }
                page.found.push(hit);
            }
            previous = Some(entry);
        }
        Ok(page)
    }

    /// Whether the service of an entry has a term for each word.
    fn matches_words(&self, entry: &IndexEntry, words: &[String]) -> bool {
        let Some((first_word, other_words)) = words.split_first() else {
            return true;
        };
        let service = &entry.service;
        let terms = if self.index.has(service) {
            &self.index
        } else {
            &self.absent
        };

        // A service has an entry for each term that matches. Only the first counts, so that the
        // service is found once.
        terms.first_like(service, first_word) == Some(&entry.term)
            && other_words
                .iter()
                .all(|word| terms.first_like(service, word).is_some())
    }

    /// Whether clients call none of the instances of a service, or it lost all of them.
    fn is_failing(&self, service: &Arc<ServiceKey>) -> bool {
        self.index.is_failing(service) || self.is_lost(service)
    }

    /// Describes the service of an entry that matches the query.
    fn build_hit(&self, entry: &IndexEntry, query: &SearchQuery) -> SearchHit {
        let service = &entry.service;
        let mut unhealthy = Vec::new();
        if query.unhealthy {
            let addresses = self.index.unhealthy_instances(service);
            unhealthy.extend(addresses.take(MAX_UNHEALTHY).cloned());
            unhealthy.sort_by_cached_key(|address| numeric_order(&address.ip, address.port));
        }

        SearchHit {
            is_failing: self.is_failing(service),
            lost: self.lost.get(service).copied().unwrap_or_default(),
            unhealthy,
            ..self.index.found(entry)
        }
    }

    /// Collects from all pages the services of all namespaces that match the words in `text`.
    /// Checks no permission, so the caller must leave out what its principal may not read.
    pub(crate) fn services_matching(&self, text: &str) -> Vec<Arc<ServiceKey>> {
        let query = SearchQuery {
            text: text.to_owned(),
            ..SearchQuery::default()
        };
        let hits = self.find_all(query, &|_| true);
        hits.into_iter().map(|hit| hit.service).collect()
    }

    /// Like [`Self::find`], but collects all pages.
    pub fn find_all(
        &self,
        mut query: SearchQuery,
        may_read: &dyn Fn(&ServiceKey) -> bool,
    ) -> Vec<SearchHit> {
        query.after = None;
        query.limit = limits::FOUND;

        let mut hits = Vec::new();
        loop {
            let SearchPage { found, next } = self.find_page(&query, may_read).unwrap_or_default();
            hits.extend(found);
            query.after = next;
            if query.after.is_none() {
                return hits;
            }
        }
    }

    /// The namespaces with services.
    pub fn namespaces(&self) -> impl Iterator<Item = &CompactString> {
        self.index.namespaces()
    }

    /// Services without instances. Most of them disappear after a while.
    pub(crate) fn empty_services(&self) -> impl Iterator<Item = &Arc<ServiceKey>> {
        self.index.empty.iter()
    }

    /// Services whose lists Java clients cannot keep on disk, because their names are too long.
    pub(crate) fn long_names(&self) -> impl Iterator<Item = &Arc<ServiceKey>> {
        self.index.long_named.iter()
    }

    /// Sums up the services and instances of the namespaces that `is_wanted` selects. `failing`
    /// includes services that lost all instances, even if they are no longer listed.
    pub fn totals(&self, is_wanted: &dyn Fn(&str) -> bool) -> ServiceTotals {
        let listed = self.index.totals(is_wanted);
        ServiceTotals {
            failing_count: listed.failing_count + self.absent.totals(is_wanted).failing_count,
            ..listed
        }
    }
}
