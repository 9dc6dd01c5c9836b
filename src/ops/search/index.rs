//! The inverted index from terms to services.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound,
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{Address, Instance, ServiceKey};

use crate::search::{SearchHit, SearchQuery, ServiceTotals, terms};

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
    callable: bool,
    texts: Box<[Arc<str>]>,
}

/// What the index knows of a service.
#[derive(Debug, Default)]
struct IndexedService {
    instances: BTreeMap<Address, IndexedInstance>,
    healthy: usize,
    callable: usize,
    /// All terms, and how often the service has each of them.
    terms: BTreeMap<Arc<str>, u32>,
}

/// All services with their terms.
#[derive(Debug, Default)]
pub(super) struct TermIndex {
    /// Whether terms are indexed, which is most of the work. Lists and totals do not need them.
    has_terms: bool,
    services: BTreeMap<Arc<ServiceKey>, IndexedService>,
    places: BTreeSet<IndexEntry>,
    /// Services with instances of which clients call none.
    failing: BTreeSet<Arc<ServiceKey>>,
    /// Services with unhealthy instances.
    unhealthy: BTreeSet<Arc<ServiceKey>>,
    /// Services without instances.
    pub(super) empty: BTreeSet<Arc<ServiceKey>>,
    /// Services whose names are too long for a file of a client.
    pub(super) long: BTreeSet<Arc<ServiceKey>>,
    /// Numbers of each namespace.
    totals: BTreeMap<CompactString, ServiceTotals>,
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
            self.long.insert(service.clone());
        }
        self.totals
            .entry(service.namespace.clone())
            .or_default()
            .services += 1;
        if self.has_terms {
            self.replace_terms(service, &[], terms::of_name(service));
        }
    }

    /// Makes this an index of exactly these services, without instances. The map says whether each
    /// is failing.
    pub(super) fn replace(&mut self, all: &BTreeMap<Arc<ServiceKey>, bool>) {
        let stale = self
            .services
            .keys()
            .filter(|service| all.get(*service) != Some(&self.is_failing(service)));
        let stale: Vec<_> = stale.cloned().collect();
        for service in &stale {
            self.remove(service);
        }
        for (service, is_failing) in all {
            if !self.has(service) {
                self.add(service);
                if *is_failing {
                    self.failing.insert(service.clone());
                }
                self.totals
                    .entry(service.namespace.clone())
                    .or_default()
                    .failing += usize::from(*is_failing);
            }
        }
    }

    pub(super) fn has(&self, service: &ServiceKey) -> bool {
        self.services.contains_key(service)
    }

    /// Removes a service with its instances and terms, and subtracts it from the totals. Does
    /// nothing if it is unknown.
    pub(super) fn remove(&mut self, service: &Arc<ServiceKey>) {
        let Some(known) = self.services.remove(service) else {
            return;
        };
        self.long.remove(service);
        self.unhealthy.remove(service);
        self.empty.remove(service);
        for term in known.terms.into_keys() {
            self.places.remove(&IndexEntry {
                term,
                service: service.clone(),
            });
        }
        let totals = self
            .totals
            .get_mut(&service.namespace)
            .expect("a namespace with a service");
        totals.services -= 1;
        totals.instances -= known.instances.len();
        totals.healthy -= known.healthy;
        totals.failing -= usize::from(self.failing.remove(service));
        if totals.services == 0 {
            self.totals.remove(&service.namespace);
        }
    }

    /// Updates the terms and counts for the instance at an address. `None` removes the instance.
    /// Adds the service if it is new.
    pub(super) fn set(
        &mut self,
        service: &Arc<ServiceKey>,
        address: Address,
        instance: Option<&Instance>,
    ) {
        if !self.services.contains_key(service) {
            self.add(service);
        }
        let known = self.services.get_mut(service).expect("added above");
        let before = known.instances.remove(&address);
        let had = before.is_some();
        let was_failing = self.failing.contains(service);
        let before = before.unwrap_or_default();
        let new = instance.filter(|_| self.has_terms);
        let new = new.map_or_else(Vec::new, |instance| terms::of_instance(&address, instance));
        let healthy = instance.is_some_and(|it| it.healthy);
        let callable = instance.is_some_and(Instance::is_callable);
        let texts = self.replace_terms(service, &before.texts, new);
        let known = self.services.get_mut(service).expect("added above");
        if instance.is_some() {
            known.instances.insert(
                address,
                IndexedInstance {
                    healthy,
                    callable,
                    texts,
                },
            );
        }
        known.healthy = known.healthy + usize::from(healthy) - usize::from(before.healthy);
        known.callable = known.callable + usize::from(callable) - usize::from(before.callable);
        let is_empty = known.instances.is_empty();
        let is_failing = known.callable == 0 && !is_empty;
        let is_unhealthy = known.healthy < known.instances.len();
        for (services, has_it) in [
            (&mut self.failing, is_failing),
            (&mut self.empty, is_empty),
            (&mut self.unhealthy, is_unhealthy),
        ] {
            if has_it {
                services.insert(service.clone());
            } else {
                services.remove(service);
            }
        }
        let totals = self
            .totals
            .get_mut(&service.namespace)
            .expect("a namespace with a service");
        totals.instances = totals.instances + usize::from(instance.is_some()) - usize::from(had);
        totals.healthy = totals.healthy + usize::from(healthy) - usize::from(before.healthy);
        totals.failing = totals.failing + usize::from(is_failing) - usize::from(was_failing);
    }

    /// Replaces the terms `before` of a service by `now`, and returns the new terms as shared
    /// strings. Terms are reference-counted, because several instances may have the same one.
    fn replace_terms(
        &mut self,
        service: &Arc<ServiceKey>,
        before: &[Arc<str>],
        now: Vec<String>,
    ) -> Box<[Arc<str>]> {
        let terms = &mut self
            .services
            .get_mut(service)
            .expect("a known service")
            .terms;
        let mut kept = Vec::with_capacity(now.len());
        for term in now {
            let term = terms
                .get_key_value(term.as_str())
                .map_or_else(|| term.into(), |(term, _)| term.clone());
            let uses = terms.entry(term.clone()).or_default();
            *uses += 1;
            if *uses == 1 {
                self.places.insert(IndexEntry {
                    term: term.clone(),
                    service: service.clone(),
                });
            }
            kept.push(term);
        }
        for term in before {
            let uses = terms.get_mut(term).expect("a text that is in use");
            *uses -= 1;
            if *uses == 0 {
                terms.remove(term);
                self.places.remove(&IndexEntry {
                    term: term.clone(),
                    service: service.clone(),
                });
            }
        }
        kept.into()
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
        let first = query
            .namespace
            .clone()
            .or_else(|| after.as_ref().map(|after| after.service.namespace.clone()));
        let namespaces = self
            .totals
            .range(first.unwrap_or_default()..)
            .map(|(namespace, _)| namespace);
        let namespaces =
            namespaces.take_while(|it| query.namespace.as_ref().is_none_or(|wanted| *it == wanted));
        namespaces
            .filter(|it| !query.skipped.contains(*it))
            .flat_map(move |namespace| {
                let from = after
                    .clone()
                    .filter(|it| it.service.namespace == *namespace);
                let start = word.map_or("", |it| it);
                let from = from.map_or_else(
                    || Bound::Included(IndexEntry::first(namespace, start)),
                    Bound::Excluded,
                );
                let services = (from.clone().map(|from| from.service), Bound::Unbounded);
                let entry = |service: &Arc<ServiceKey>| IndexEntry {
                    term: "".into(),
                    service: service.clone(),
                };
                let all: Box<dyn Iterator<Item = IndexEntry>> = match word {
                    Some(_) => Box::new(self.places.range((from, Bound::Unbounded)).cloned()),
                    None if query.failing => Box::new(self.failing.range(services).map(entry)),
                    None if query.unhealthy => Box::new(self.unhealthy.range(services).map(entry)),
                    None => Box::new(
                        self.services
                            .range(services)
                            .map(|(service, _)| service)
                            .map(entry),
                    ),
                };
                all.take_while(move |it| {
                    it.service.namespace == *namespace && it.term.starts_with(start)
                })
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
        let all = self
            .services
            .get(service)
            .into_iter()
            .flat_map(|known| &known.instances);
        all.filter(|(_, instance)| !instance.healthy)
            .map(|(address, _)| address)
    }

    /// Builds the search hit for an entry, with the service's instance counts. The caller fills in
    /// `lost` and `unhealthy`.
    pub(super) fn found(&self, place: &IndexEntry) -> SearchHit {
        let known = self.services.get(&place.service);
        SearchHit {
            is_listed: known.is_some(),
            is_failing: self.is_failing(&place.service),
            lost: 0,
            unhealthy: Vec::new(),
            service: place.service.clone(),
            instances: known.map_or(0, |known| known.instances.len()),
            healthy: known.map_or(0, |known| known.healthy),
            callable: known.map_or(0, |known| known.callable),
            matching: Some(&place.term)
                .filter(|term| !term.is_empty())
                .map(|term| term.to_string()),
        }
    }

    /// Sums up the numbers of the namespaces that `is_wanted` selects.
    pub(super) fn totals(&self, is_wanted: &dyn Fn(&str) -> bool) -> ServiceTotals {
        let all = self.totals.iter().filter(|(name, _)| is_wanted(name));
        all.fold(ServiceTotals::default(), |sum, (_, one)| ServiceTotals {
            services: sum.services + one.services,
            failing: sum.failing + one.failing,
            instances: sum.instances + one.instances,
            healthy: sum.healthy + one.healthy,
        })
    }
}
