//! Decides which site the callers of a service get (decision 54).
//!
//! Each node has the instances of all linked sites, and hides those that are not in use. It decides in the same commit that
//! changes the service. So no reader sees an empty list between two sites.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{
    Address, Cause, ClientId, EventKind, Fingerprint, Instance, Millis, Origin, ServiceKey, SitePolicy, Tick,
};

use crate::{
    registry::{Registry, ServiceNo, ServiceView, address, commit::ServiceCommit, history::ServiceDelta},
    task::DelayedTasks,
};

/// The name of the own site.
const OWN: &str = "";

/// The sites whose instances callers get.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ServedSites {
    #[default]
    Own,
    Reserve(Arc<CompactString>),
    All,
}

impl ServedSites {
    /// Whether operators and watchers see what a client publishes. They always see the own site.
    pub(super) fn shows(&self, client: &ClientId) -> bool {
        client.site().is_none_or(|site| *self == Self::All || self.reserve() == Some(site))
    }

    fn reserve(&self) -> Option<&str> {
        if let Self::Reserve(site) = self { Some(site) } else { None }
    }

    /// Its part of the state hash. The policy has its own.
    fn hash(&self, service: &ServiceKey) -> u64 {
        let Some(site) = self.reserve() else { return 0 };
        let mut hash = Fingerprint::default();
        hash.service(service);
        hash.text(site);
        hash.finish()
    }
}

impl ServiceView {
    /// The site that callers get instead of their own.
    pub fn reserve(&self) -> Option<&str> {
        self.sites.reserve()
    }

    /// Whether the lists of callers have a visible instance.
    pub fn serves(&self, instance: &Instance) -> bool {
        let has_it = |site| self.at(instance.address()).any(|(publisher, _)| publisher.client.id.site() == Some(site));
        instance.enabled && self.reserve().is_none_or(has_it)
    }
}

/// The linked sites, and the services that have instances of them.
#[derive(Debug, Default)]
pub(super) struct Failover {
    /// In the order of preference.
    sites: Vec<LinkedSite>,
    services: BTreeMap<ServiceNo, ServiceSites>,
    /// Services whose site may change without a change of their own.
    pub(super) due: DelayedTasks<ServiceNo, ()>,
}

#[derive(Debug, PartialEq, Eq)]
struct LinkedSite {
    name: CompactString,
    hold: Millis,
    /// It may be dead. So any other site with an instance is better, and callers leave it without a hold time.
    is_stale: bool,
}

#[derive(Debug, Default)]
struct ServiceSites {
    /// The addresses that callers could call at each site. Has no sites until they are counted.
    callable: BTreeMap<CompactString, BTreeSet<Address>>,
    /// A better site than the reserve in use, and since when it is that.
    better: Option<(CompactString, Tick)>,
}

impl ServiceSites {
    fn count(&self, site: &str) -> usize {
        self.callable.get(site).map_or(0, BTreeSet::len)
    }

    fn recount(&mut self, view: &ServiceView, address: &Address) {
        for addresses in self.callable.values_mut() {
            addresses.remove(address);
        }
        let own =
            view.at(address.parts()).filter(|(by, _)| by.client.id.site().is_none()).max_by_key(|(by, _)| by.order());
        for found in view.at(address.parts()) {
            let (publisher, instance) = own.unwrap_or(found);
            let addresses = self.callable.entry(found.0.client.id.site().unwrap_or(OWN).into()).or_default();
            addresses.extend(view.shown(publisher, instance).is_callable().then(|| address.clone()));
        }
    }

    /// The site to use now, and when to decide again. `current` is the reserve in use, if callers may stay there.
    fn choose<'a>(
        &mut self,
        now: Tick,
        sites: &'a [LinkedSite],
        least: usize,
        current: Option<&str>,
    ) -> (&'a str, Option<Tick>) {
        let before = self.better.take();
        let supply = |site: &LinkedSite| self.count(&site.name).min(if site.is_stale { 1 } else { least });
        let own = (OWN, self.count(OWN).min(least));
        let all = [own].into_iter().chain(sites.iter().map(|site| (site.name.as_str(), supply(site))));
        let (best, most) = all.min_by_key(|(_, supply)| Reverse(*supply)).unwrap_or(own);
        let can_stay = |site: &&LinkedSite| !site.is_stale && site.name != best && supply(site) >= most.max(1);
        let current = sites.iter().find(|site| current == Some(&site.name)).filter(can_stay);
        let Some(LinkedSite { name: current, hold, .. }) = current else { return (best, None) };
        let since = before.filter(|(site, _)| site == best).map_or(now, |(_, since)| since);
        if now >= since + *hold {
            return (best, None);
        }
        self.better = Some((best.into(), since));
        (current, Some(since + *hold))
    }
}

impl Failover {
    /// Ends a commit with the choice of the site. `marked` is the last change before that commit.
    pub(super) fn follow(&mut self, now: Tick, number: ServiceNo, commit: &mut ServiceCommit<'_>, marked: u64) {
        if commit.view.site_imports == 0 && !self.services.contains_key(&number) {
            return;
        }
        let service = self.services.entry(number).or_default();
        let ServiceCommit { key, view, revision, history, trace, .. } = commit;
        let deltas = history.lock().of_service(marked, view.marked).unwrap_or_else(|| vec![ServiceDelta::Everything]);
        let mut changed = BTreeSet::new();
        if service.callable.is_empty() || deltas.contains(&ServiceDelta::Everything) {
            service.callable.clear();
            let all = view.publications.values().flat_map(|publisher| publisher.instances());
            changed.extend(all.map(address));
        }
        for delta in deltas {
            if let ServiceDelta::Instance(address) | ServiceDelta::Reserve(address) = delta {
                changed.insert(*address);
            }
        }
        changed.iter().for_each(|address| service.recount(view, address));
        self.due.remove(number);
        let chosen = match SitePolicy::of(view.record.as_ref().map(|record| &record.metadata.metadata)) {
            _ if view.site_imports == 0 => {
                self.services.remove(&number);
                ServedSites::Own
            }
            SitePolicy::Local => ServedSites::Own,
            SitePolicy::Merge => ServedSites::All,
            SitePolicy::Reserve(least) => {
                // A starting node gets the sites in any order.
                let current = view.reserve().filter(|_| trace.cause != Cause::Loaded);
                let (site, again) = service.choose(now, &self.sites, least, current);
                again.into_iter().for_each(|at| self.due.add(number, (), at));
                if site == OWN { ServedSites::Own } else { ServedSites::Reserve(Arc::new(site.into())) }
            }
        };
        if chosen != view.sites {
            let hashes = (view.sites.hash(key), chosen.hash(key));
            view.changed(*revision);
            if std::mem::replace(&mut view.sites, chosen.clone()).reserve() != chosen.reserve() {
                commit.trace_event(None, EventKind::Failover(chosen.reserve().map(Into::into)));
            }
            commit.note(hashes, vec![ServiceDelta::Everything]);
        }
    }
}

impl Registry {
    /// The origins changed. A site whose data is stale is the last reserve.
    pub(crate) fn set_origins<'a>(&mut self, now: Tick, origins: impl Iterator<Item = &'a Origin>) {
        let mut linked: Vec<_> = origins.filter_map(|origin| Some((origin, origin.link()?))).collect();
        linked.sort_by_key(|(origin, link)| (origin.stale_since.is_some(), link.priority));
        let linked: Vec<_> = linked
            .into_iter()
            .map(|(origin, link)| LinkedSite {
                name: origin.name.clone(),
                hold: link.hold,
                is_stale: origin.stale_since.is_some(),
            })
            .collect();
        let Failover { sites, services, due } = &mut self.failover;
        if *sites != linked {
            *sites = linked;
            services.keys().for_each(|number| due.add(*number, (), now));
        }
    }
}
