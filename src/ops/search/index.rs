//! The inverted index from terms to services.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound,
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{Address, Instance, ServiceKey};

use crate::{
    losses::Absence,
    search::{SearchHit, SearchQuery, ServiceTotals, terms},
};

/// A term, and a service that has it. Ordered by namespace, term and service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct IndexEntry {
    /// Empty if all services are listed.
    pub(super) term: Arc<str>,
    pub(super) service: Arc<ServiceKey>,
}

impl Ord for IndexEntry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.parts().cmp(&other.parts())
    }
}

impl PartialOrd for IndexEntry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// Separates the parts of an entry in a cursor. No part contains it.
const SEPARATOR: char = '\n';

impl fmt::Display for IndexEntry {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ServiceKey {
            namespace,
            group,
            name,
        } = &*self.service;
        write!(
            out,
            "{}{SEPARATOR}{namespace}{SEPARATOR}{group}{SEPARATOR}{name}",
            self.term
        )
    }
}

impl IndexEntry {
    /// Parses a page cursor, which is an entry as `Display` writes it. `None` if it is malformed.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split(SEPARATOR).collect();
        let &[term, namespace, group, name] = parts.as_slice() else {
            return None;
        };
        let service = ServiceKey {
            namespace: namespace.into(),
            group: group.into(),
            name: name.into(),
        };
        Some(Self {
            term: term.into(),
            service: Arc::new(service),
        })
    }

    /// The entry of a service in a search without words.
    fn without_term(service: &Arc<ServiceKey>) -> Self {
        Self {
            term: "".into(),
            service: service.clone(),
        }
    }

    /// The sort key: namespace, term and service.
    fn parts(&self) -> (&str, &str, &ServiceKey) {
        (&self.service.namespace, &self.term, &self.service)
    }

    /// The smallest possible entry with this namespace and term, as the start of a range.
    fn first(namespace: &str, term: &str) -> Self {
        let service = ServiceKey {
            namespace: namespace.into(),
            ..ServiceKey::default()
        };
        Self {
            term: term.into(),
            service: Arc::new(service),
        }
    }
}

/// What the index knows of an instance.
#[derive(Debug, Default)]
struct IndexedInstance {
    healthy: bool,
    available: bool,
    terms: Box<[Arc<str>]>,
}

/// What the index knows of a service.
#[derive(Debug, Default)]
struct IndexedService {
    instances: BTreeMap<Address, IndexedInstance>,
    healthy: usize,
    available: usize,
    /// All terms, and how often the service has each of them.
    terms: BTreeMap<Arc<str>, u32>,
}

/// All services with their terms.
#[derive(Debug, Default)]
pub(super) struct TermIndex {
    /// Whether terms are indexed, which is most of the work. Lists and totals do not need them.
    has_terms: bool,
    services: BTreeMap<Arc<ServiceKey>, IndexedService>,
    postings: BTreeSet<IndexEntry>,
    /// Services with instances of which clients call none.
    failing: BTreeSet<Arc<ServiceKey>>,
    /// Services with unhealthy instances.
    unhealthy: BTreeSet<Arc<ServiceKey>>,
    /// Services without instances.
    pub(super) empty: BTreeSet<Arc<ServiceKey>>,
    /// Services whose names are too long for a file of a client.
    pub(super) long_named: BTreeSet<Arc<ServiceKey>>,
    /// Numbers of each namespace.
    totals: BTreeMap<CompactString, ServiceTotals>,
}

/// Corrects a count after one item has changed, which may have counted before and may count now.
fn recount(count: &mut usize, counted_before: bool, counts_now: bool) {
    *count = *count + usize::from(counts_now) - usize::from(counted_before);
}

/// Adds a service to a set, or removes it.
fn set_membership(set: &mut BTreeSet<Arc<ServiceKey>>, service: &Arc<ServiceKey>, is_member: bool) {
    if is_member {
        set.insert(service.clone());
    } else {
        set.remove(service);
    }
}

impl TermIndex {
    pub(super) fn new(has_terms: bool) -> Self {
        Self {
            has_terms,
            ..Self::default()
        }
    }

    /// Adds a service, without instances yet, with the terms of its name, and counts it in the
    /// totals. The service must not be in the index already.
    pub(super) fn add(&mut self, service: &Arc<ServiceKey>) {
        self.services
            .insert(service.clone(), IndexedService::default());
        self.empty.insert(service.clone());
        if terms::is_too_long_for_file(service) {
            self.long_named.insert(service.clone());
        }
        self.totals
            .entry(service.namespace.clone())
            .or_default()
            .service_count += 1;
        if self.has_terms {
            self.replace_terms(service, &[], terms::of_name(service));
        }
    }

    /// Makes this an index of exactly these services, without instances. Those that lost all
    /// instances count as failing.
    pub(super) fn replace_services(&mut self, wanted: &BTreeMap<Arc<ServiceKey>, Absence>) {
        // A service whose state has changed is removed too, and added again below.
        let mut stale = Vec::new();
        for service in self.services.keys() {
            let is_current = wanted
                .get(service)
                .is_some_and(|absence| absence.is_failure() == self.is_failing(service));
            if !is_current {
                stale.push(service.clone());
            }
        }
        for service in &stale {
            self.remove(service);
        }

        for (service, absence) in wanted {
            if self.has(service) {
                continue;
            }
            self.add(service);
            if absence.is_failure() {
                self.failing.insert(service.clone());
                let totals = self.totals.entry(service.namespace.clone()).or_default();
                totals.failing_count += 1;
            }
        }
    }

    pub(super) fn has(&self, service: &ServiceKey) -> bool {
        self.services.contains_key(service)
    }

    /// Removes a service with its instances and terms, and subtracts it from the totals. Does
    /// nothing if it is unknown.
    pub(super) fn remove(&mut self, service: &Arc<ServiceKey>) {
        let Some(indexed) = self.services.remove(service) else {
            return;
        };

        self.long_named.remove(service);
        self.unhealthy.remove(service);
        self.empty.remove(service);
        for term in indexed.terms.into_keys() {
            self.postings.remove(&IndexEntry {
                term,
                service: service.clone(),
            });
        }

        let totals = self
            .totals
            .get_mut(&service.namespace)
            .expect("a namespace with a service");
        totals.service_count -= 1;
        totals.instance_count -= indexed.instances.len();
        totals.healthy_count -= indexed.healthy;
        totals.failing_count -= usize::from(self.failing.remove(service));
        if totals.service_count == 0 {
            self.totals.remove(&service.namespace);
        }
    }

    /// Updates the terms and counts for the instance at an address. `None` removes the instance.
    /// Adds the service if it is new.
    pub(super) fn set_instance(
        &mut self,
        service: &Arc<ServiceKey>,
        address: Address,
        instance: Option<&Instance>,
    ) {
        if !self.services.contains_key(service) {
            self.add(service);
        }

        // Take out the old instance.
        let indexed = self.services.get_mut(service).expect("added above");
        let removed = indexed.instances.remove(&address);
        let existed = removed.is_some();
        let old = removed.unwrap_or_default();

        let new_terms = match instance {
            Some(instance) if self.has_terms => terms::of_instance(&address, instance),
            _ => Vec::new(),
        };
        let terms = self.replace_terms(service, &old.terms, new_terms);

        // Put in the new instance.
        let healthy = instance.is_some_and(|instance| instance.healthy);
        let available = instance.is_some_and(Instance::is_available);
        let indexed = self.services.get_mut(service).expect("added above");
        if instance.is_some() {
            let new = IndexedInstance {
                healthy,
                available,
                terms,
            };
            indexed.instances.insert(address, new);
        }
        recount(&mut indexed.healthy, old.healthy, healthy);
        recount(&mut indexed.available, old.available, available);

        // Classify the service anew.
        let was_failing = self.failing.contains(service);
        let is_empty = indexed.instances.is_empty();
        let is_failing = indexed.available == 0 && !is_empty;
        let is_unhealthy = indexed.healthy < indexed.instances.len();
        set_membership(&mut self.failing, service, is_failing);
        set_membership(&mut self.empty, service, is_empty);
        set_membership(&mut self.unhealthy, service, is_unhealthy);

        let totals = self
            .totals
            .get_mut(&service.namespace)
            .expect("a namespace with a service");
        recount(&mut totals.instance_count, existed, instance.is_some());
        recount(&mut totals.healthy_count, old.healthy, healthy);
        recount(&mut totals.failing_count, was_failing, is_failing);
    }

    /// Replaces the `old_terms` of a service by `new_terms`, and returns the latter as shared
    /// strings. Terms are reference-counted, because several instances may have the same one.
    fn replace_terms(
        &mut self,
        service: &Arc<ServiceKey>,
        old_terms: &[Arc<str>],
        new_terms: Vec<String>,
    ) -> Box<[Arc<str>]> {
        let terms = &mut self
            .services
            .get_mut(service)
            .expect("a known service")
            .terms;

        // `terms` counts the uses of each term in this service. The first use adds a posting, and
        // the last one removes it. Add first, so that a term which stays keeps its posting.
        let mut shared_terms = Vec::with_capacity(new_terms.len());
        for term in new_terms {
            // Instances with the same term share one allocation.
            let term = match terms.get_key_value(term.as_str()) {
                Some((shared, _)) => shared.clone(),
                None => term.into(),
            };
            let uses = terms.entry(term.clone()).or_default();
            *uses += 1;
            if *uses == 1 {
                self.postings.insert(IndexEntry {
                    term: term.clone(),
                    service: service.clone(),
                });
            }
            shared_terms.push(term);
        }

        for term in old_terms {
            let uses = terms.get_mut(term).expect("a text that is in use");
            *uses -= 1;
            if *uses == 0 {
                terms.remove(term);
                self.postings.remove(&IndexEntry {
                    term: term.clone(),
                    service: service.clone(),
                });
            }
        }
        shared_terms.into()
    }

    /// The candidates for a query after the cursor, in page order: the entries whose term begins
    /// with `word`. Without a word they are all services, or only the failing or unhealthy ones if
    /// the query says so.
    pub(super) fn entries<'a>(
        &'a self,
        query: &'a SearchQuery,
        word: Option<&'a String>,
        after: Option<IndexEntry>,
    ) -> impl Iterator<Item = IndexEntry> {
        let first_namespace = if let Some(namespace) = &query.namespace {
            namespace.clone()
        } else if let Some(cursor) = &after {
            cursor.service.namespace.clone()
        } else {
            CompactString::default()
        };

        // The keys of `totals` are all namespaces, in order.
        self.totals
            .range(first_namespace..)
            .map(|(namespace, _)| namespace)
            .take_while(|namespace| match &query.namespace {
                Some(wanted) => *namespace == wanted,
                None => true,
            })
            .filter(|namespace| !query.skipped.contains(*namespace))
            .flat_map(move |namespace| self.entries_in(namespace, query, word, after.clone()))
    }

    /// The part of [`Self::entries`] that is in one namespace.
    fn entries_in<'a>(
        &'a self,
        namespace: &'a str,
        query: &'a SearchQuery,
        word: Option<&'a String>,
        after: Option<IndexEntry>,
    ) -> impl Iterator<Item = IndexEntry> {
        let prefix = word.map(String::as_str).unwrap_or_default();
        // The cursor applies only to its own namespace. Later ones are read from their start.
        let start = match after {
            Some(cursor) if cursor.service.namespace == namespace => Bound::Excluded(cursor),
            _ => Bound::Included(IndexEntry::first(namespace, prefix)),
        };

        // Read the smallest collection that has all candidates.
        let entries: Box<dyn Iterator<Item = IndexEntry>> = if word.is_some() {
            Box::new(self.postings.range((start, Bound::Unbounded)).cloned())
        } else {
            let range = (start.map(|entry| entry.service), Bound::Unbounded);
            if query.failing {
                Box::new(self.failing.range(range).map(IndexEntry::without_term))
            } else if query.unhealthy {
                Box::new(self.unhealthy.range(range).map(IndexEntry::without_term))
            } else {
                let services = self.services.range(range).map(|(service, _)| service);
                Box::new(services.map(IndexEntry::without_term))
            }
        };

        entries.take_while(move |entry| {
            entry.service.namespace == namespace && entry.term.starts_with(prefix)
        })
    }

    /// The namespaces that have at least one service in the index, sorted.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &CompactString> {
        self.totals.keys()
    }

    /// The alphabetically first term of a service that begins with `word`.
    pub(super) fn first_like(&self, service: &Arc<ServiceKey>, word: &str) -> Option<&Arc<str>> {
        let (term, _) = self
            .services
            .get(service)?
            .terms
            .range::<str, _>((Bound::Included(word), Bound::Unbounded))
            .next()?;
        term.starts_with(word).then_some(term)
    }

    /// Whether the service has instances, but none that clients call. In the index of absent
    /// services: whether it lost all its instances.
    pub(super) fn is_failing(&self, service: &Arc<ServiceKey>) -> bool {
        self.failing.contains(service)
    }

    /// Whether at least one instance of the service is unhealthy.
    pub(super) fn is_unhealthy(&self, service: &Arc<ServiceKey>) -> bool {
        self.unhealthy.contains(service)
    }

    /// The addresses of the unhealthy instances of a service.
    pub(super) fn unhealthy_instances(
        &self,
        service: &ServiceKey,
    ) -> impl Iterator<Item = &Address> {
        let instances = self
            .services
            .get(service)
            .into_iter()
            .flat_map(|indexed| &indexed.instances);
        instances
            .filter(|(_, instance)| !instance.healthy)
            .map(|(address, _)| address)
    }

    /// Builds the search hit for an entry, with the service's instance counts. The caller fills in
    /// `lost` and `unhealthy`.
    pub(super) fn found(&self, entry: &IndexEntry) -> SearchHit {
        let indexed = self.services.get(&entry.service);
        SearchHit {
            is_listed: indexed.is_some(),
            is_failing: self.is_failing(&entry.service),
            lost: 0,
            unhealthy: Vec::new(),
            service: entry.service.clone(),
            instances: indexed.map_or(0, |indexed| indexed.instances.len()),
            healthy: indexed.map_or(0, |indexed| indexed.healthy),
            available: indexed.map_or(0, |indexed| indexed.available),
            matching: Some(&entry.term)
                .filter(|term| !term.is_empty())
                .map(|term| term.to_string()),
        }
    }

    /// Sums up the numbers of the namespaces that `is_wanted` selects.
    pub(super) fn totals(&self, is_wanted: &dyn Fn(&str) -> bool) -> ServiceTotals {
        let namespaces = self.totals.iter().filter(|(name, _)| is_wanted(name));
        namespaces.fold(ServiceTotals::default(), |sum, (_, totals)| ServiceTotals {
            service_count: sum.service_count + totals.service_count,
            failing_count: sum.failing_count + totals.failing_count,
            instance_count: sum.instance_count + totals.instance_count,
            healthy_count: sum.healthy_count + totals.healthy_count,
        })
    }
}
