//! Decides which site the callers of a service get (`docs/design/origins.md`).
//!
//! Each node has the instances of all linked sites, and hides those that are not in use. It decides
//! in the same commit that changes the service. So no reader sees an empty list between two sites.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{
    Address, Cause, ClientId, CloseReason, ClusterFilter, EventKind, Fingerprint, Instance, Millis,
    Origin, ServiceKey, SitePolicy, Tick,
};

use crate::{
    registry::{
        ClientNo, Publisher, Registry, Service, ServiceNo, ServiceView, Views, address,
        commit::ServiceCommit, history::ServiceDelta,
    },
    task::DelayedTasks,
};

/// The name of the own site.
const OWN: &str = "";
/// How long all available instances of the own site must be held until callers also get a standby
/// site. If only a proxy has restarted, the first provider is often back by then.
const ALL_HELD_MILLIS: Millis = 3_000;

/// The sites whose instances callers get.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ServedSites {
    #[default]
    Own,
    Standby(Arc<CompactString>),
    /// All available instances of the own site are held after broken connections, and may be dead.
    OwnAndStandby(Arc<CompactString>),
    All,
}

impl ServedSites {
    /// Whether operators and watchers see what a client publishes. They always see the own site,
    /// and a linked site only while callers get its instances.
    pub(super) fn shows(&self, client: &ClientId) -> bool {
        client
            .site()
            .is_none_or(|site| *self == Self::All || self.standby_site() == Some(site))
    }

    /// The standby site that callers get instead of the own site, if any.
    fn replacement(&self) -> Option<&str> {
        if let Self::Standby(site) = self {
            Some(site)
        } else {
            None
        }
    }

    /// The standby site that callers get, instead of the own site or beside it.
    fn standby_site(&self) -> Option<&str> {
        match self {
            Self::Standby(site) | Self::OwnAndStandby(site) => Some(site),
            Self::Own | Self::All => None,
        }
    }

    /// What the choice of a standby site adds to the state hash; zero without one. The site policy
    /// is hashed with the service's metadata.
    fn hash(&self, service: &ServiceKey) -> u64 {
        let Some(site) = self.standby_site() else {
            return 0;
        };
        let mut hash = Fingerprint::default();
        hash.service(service);
        hash.text(site);
        if let Self::OwnAndStandby(_) = self {
            hash.number(1);
        }
        hash.finish()
    }
}

impl ServiceView {
    /// The standby site that callers get instead of their own, or beside its held instances. `None`
    /// unless the service has failed over.
    pub fn standby_site(&self) -> Option<&str> {
        self.sites.standby_site()
    }

    /// Whether callers that ask for these clusters get instances of an origin, and would have none
    /// to call without it. Such callers block the end of a migration or of a site link.
    pub fn depends_on(&self, origin: &str, clusters: &ClusterFilter) -> bool {
        if self.imports == 0 {
            return false;
        }
        let is_asked = |instance: &Instance| clusters.matches(&instance.cluster);
        let policy = SitePolicy::of(self.record.as_ref().map(|record| &record.metadata.metadata));
        let others = self
            .publications
            .values()
            .filter(|by| by.client.id.origin() != Some(origin));
        let mut usable =
            others.filter(|by| by.client.id.site().is_none() || policy != SitePolicy::Local);
        !usable.any(|by| {
            by.instances()
                .iter()
                .any(|one| is_asked(one) && self.shown_without_suspicion(by, one).is_available())
        }) && self.visible().any(|(client, one)| {
            client.origin() == Some(origin) && is_asked(&one) && self.serves(&one)
        })
    }

    /// Whether callers get this visible instance in their lists: it is enabled and, during a
    /// failover, the standby site publishes its address.
    pub fn serves(&self, instance: &Instance) -> bool {
        let has_it = |site| {
            self.at(instance.address())
                .any(|(publisher, _)| publisher.client.id.site() == Some(site))
        };
        instance.enabled && self.sites.replacement().is_none_or(has_it)
    }

    /// Whether callers get the instances of a linked site instead of the local ones.
    pub fn is_failed_over(&self) -> bool {
        self.sites.replacement().is_some()
    }
}

impl Views {
    /// Records a query for a service with imported instances, so that the blockers of their origin
    /// count the caller. Some SDKs also poll what they subscribe to. Those queries are skipped, so
    /// such callers stop counting as soon as they leave.
    pub(crate) fn note_query(
        &self,
        now: Tick,
        consumer: &ClientId,
        service: &Service,
        view: &ServiceView,
    ) {
        if view.imports == 0 {
            return;
        }
        let client = self
            .index
            .read()
            .clients
            .get(consumer)
            .map(|client| client.number);
        if !client.is_some_and(|client| view.subscribers.contains_key(&client)) {
            service.note_read(now);
        }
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
    /// The publications that are held after their connections broke.
    pub(super) held: BTreeSet<(ServiceNo, ClientNo)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct LinkedSite {
    name: CompactString,
    /// How long another site must stay the better choice before callers leave this one.
    failback_delay: Millis,
    /// Whether the site's data is out of date, so the site may be dead. Then any other site with an
    /// instance is preferred, and callers leave it without the failback delay.
    is_stale: bool,
}

/// The failover state of one service.
#[derive(Debug, Default)]
struct ServiceSites {
    /// The addresses that callers could call at each site. Has no sites until they are counted.
    available: BTreeMap<CompactString, BTreeSet<Address>>,
    /// A site that is better than the standby site in use, and since when. The failback delay
    /// counts from that time.
    failback_candidate: Option<(CompactString, Tick)>,
    /// The available addresses of the own site whose publications are all in [`Failover::held`].
    held: BTreeSet<Address>,
    /// Since when `held` has all available addresses of the own site.
    all_held_since: Option<Tick>,
}

impl ServiceSites {
    /// How many available addresses a site has.
    fn count(&self, site: &str) -> usize {
        self.available.get(site).map_or(0, BTreeSet::len)
    }

    /// Updates, for each site, whether `address` is available there. If the own site also publishes
    /// the address, its instance decides for all sites.
    fn recount(&mut self, view: &ServiceView, address: &Address) {
        for addresses in self.available.values_mut() {
            addresses.remove(address);
        }
        let own = view
            .at(address.parts())
            .filter(|(by, _)| by.client.id.site().is_none())
            .max_by_key(|(by, _)| by.order());
        for found in view.at(address.parts()) {
            let (publisher, instance) = own.unwrap_or(found);
            let addresses = self
                .available
                .entry(found.0.client.id.site().unwrap_or(OWN).into())
                .or_default();
            if view
                .shown_without_suspicion(publisher, instance)
                .is_available()
            {
                addresses.insert(address.clone());
            }
        }
    }

    /// Updates whether `address` is in `held`. Call it after [`Self::recount`].
    fn recount_held(
        &mut self,
        view: &ServiceView,
        address: &Address,
        is_held: &dyn Fn(&Publisher) -> bool,
    ) {
        let is_available = self
            .available
            .get(OWN)
            .is_some_and(|own| own.contains(address));
        let mut own = view
            .at(address.parts())
            .filter(|(by, _)| by.client.id.site().is_none());
        if is_available && own.all(|(by, _)| is_held(by)) {
            self.held.insert(address.clone());
        } else {
            self.held.remove(address);
        }
    }

    /// Chooses the sites for callers that get the own site: adds the best standby site if all own
    /// instances are held. Also returns when to decide again, while the delay for that runs.
    fn choose_addition(
        &mut self,
        now: Tick,
        sites: &[LinkedSite],
        min_instances: usize,
        current: &ServedSites,
    ) -> (ServedSites, Option<Tick>) {
        if !self.are_all_held() {
            return (ServedSites::Own, None);
        }

        // Callers that already get a standby site do not lose it for the length of the delay.
        let due = *self.all_held_since.get_or_insert(now) + ALL_HELD_MILLIS;
        if now < due && current.standby_site().is_none() {
            return (ServedSites::Own, Some(due));
        }

        match self.best_site(sites, min_instances, 0) {
            (OWN, _) => (ServedSites::Own, None),
            (site, _) => (ServedSites::OwnAndStandby(Arc::new(site.into())), None),
        }
    }

    /// Updates the available addresses of all sites after the service has changed by `deltas`.
    fn recount_changed(
        &mut self,
        view: &ServiceView,
        deltas: Vec<ServiceDelta>,
        is_held: &dyn Fn(&Publisher) -> bool,
    ) {
        let mut changed = BTreeSet::new();
        if self.available.is_empty() || deltas.contains(&ServiceDelta::Everything) {
            self.available.clear();
            self.held.clear();
            for publisher in view.publications.values() {
                changed.extend(publisher.instances().iter().map(address));
            }
        }
        for delta in deltas {
            if let ServiceDelta::Instance(address) | ServiceDelta::Standby(address) = delta {
                changed.insert(*address);
            }
        }

        for address in &changed {
            self.recount(view, address);
            self.recount_held(view, address, is_held);
        }
        if !self.are_all_held() {
            self.all_held_since = None;
        }
    }

    /// Whether the own site has available addresses, and all of them are held.
    fn are_all_held(&self) -> bool {
        !self.held.is_empty() && self.held.len() == self.count(OWN)
    }

    /// How many available instances count for a linked site: at most `min_instances`, and at most
    /// one if its data is stale.
    fn supply(&self, site: &LinkedSite, min_instances: usize) -> usize {
        let limit = if site.is_stale { 1 } else { min_instances };
        self.count(&site.name).min(limit)
    }

    /// Chooses the site with the most available instances, counting at most `min_instances`. Ties
    /// go to the own site, then by preference. Callers stay at `current`, the standby site in use,
    /// for its failback delay if it has as many.
    ///
    /// Returns the site, and when to decide again if a failback is pending.
    fn choose<'a>(
        &mut self,
        now: Tick,
        sites: &'a [LinkedSite],
        min_instances: usize,
        current: Option<&str>,
    ) -> (&'a str, Option<Tick>) {
        let previous_candidate = self.failback_candidate.take();
        let (best, best_supply) = self.best_site(sites, min_instances, self.count(OWN));

        // Callers that use no standby site go to the best site at once.
        let Some(current_site) = sites.iter().find(|site| current == Some(&site.name)) else {
            return (best, None);
        };

        // So do callers whose standby site is stale, empty or worse.
        let current_supply = self.supply(current_site, min_instances);
        let is_empty_or_worse = current_supply == 0 || current_supply < best_supply;
        if current_site.name == best || current_site.is_stale || is_empty_or_worse {
            return (best, None);
        }

        // The same site must stay the best one for the whole failback delay.
        let best_since = match previous_candidate {
            Some((site, since)) if site == best => since,
            _ => now,
        };
        let failback = best_since + current_site.failback_delay;
        if now >= failback {
            return (best, None);
        }
        self.failback_candidate = Some((best.into(), best_since));
        (&current_site.name, Some(failback))
    }

    /// The first site with the highest [`Self::supply`], and that supply. The own site comes first,
    /// and counts with `own_instances`.
    fn best_site<'a>(
        &self,
        sites: &'a [LinkedSite],
        min_instances: usize,
        own_instances: usize,
    ) -> (&'a str, usize) {
        let mut best = OWN;
        let mut best_supply = own_instances.min(min_instances);
        for site in sites {
            let supply = self.supply(site, min_instances);
            if supply > best_supply {
                best = &site.name;
                best_supply = supply;
            }
        }
        (best, best_supply)
    }
}

impl Failover {
    /// The same linked sites, for an empty registry.
    pub(super) fn without_services(&self) -> Self {
        Self {
            sites: self.sites.clone(),
            ..Self::default()
        }
    }

    /// Chooses, at the end of a commit, which site the callers of the service get, and records a
    /// switch in the same commit. `last_change` is the number of the service's last change before
    /// the commit.
    pub(super) fn update_served_sites(
        &mut self,
        now: Tick,
        number: ServiceNo,
        commit: &mut ServiceCommit<'_>,
        last_change: u64,
    ) {
        // Most services have no instances of linked sites, and had none before this commit.
        if commit.view.site_imports == 0 && !self.services.contains_key(&number) {
            return;
        }

        let view = &*commit.view;
        let deltas = commit.deltas_since(last_change);
        let service = self.services.entry(number).or_default();
        service.recount_changed(view, deltas, &|by| {
            self.held.contains(&(number, by.client.number))
        });

        self.due.remove(number);
        if view.site_imports == 0 {
            // The last instance of a linked site has gone, so there is nothing left to choose.
            self.services.remove(&number);
            return commit.serve_sites(ServedSites::Own);
        }

        let labels = view.record.as_ref().map(|record| &record.metadata.metadata);
        let chosen = match SitePolicy::of(labels) {
            SitePolicy::Local => ServedSites::Own,
            SitePolicy::Merge => ServedSites::All,
            SitePolicy::Failover(min_instances) => {
                // A starting node gets the sites in any order, so no failback delay applies.
                let is_loading = commit.trace.cause == Cause::Loaded;
                let current = if is_loading {
                    None
                } else {
                    view.sites.replacement()
                };
                let (site, failback) = service.choose(now, &self.sites, min_instances, current);
                let (chosen, due) = if site == OWN {
                    service.choose_addition(now, &self.sites, min_instances, &view.sites)
                } else {
                    (ServedSites::Standby(Arc::new(site.into())), failback)
                };
                if let Some(due) = due {
                    self.due.add(number, (), due);
                }
                chosen
            }
        };
        commit.serve_sites(chosen);
    }
}

impl ServiceCommit<'_> {
    /// Gives callers the instances of `sites` from now on. Does nothing if they already get them.
    fn serve_sites(&mut self, sites: ServedSites) {
        if sites == self.view.sites {
            return;
        }
        if let ServedSites::OwnAndStandby(site) = &sites {
            self.trace_event(None, EventKind::StandbyAdded(site.as_str().into()));
        } else if sites.standby_site().is_some() || self.view.standby_site().is_some() {
            let site = sites.standby_site().map(Into::into);
            self.trace_event(None, EventKind::Failover(site));
        }

        let hashes = (self.view.sites.hash(self.key), sites.hash(self.key));
        self.view.changed(self.revision);
        self.view.sites = sites;
        self.record_change(hashes, vec![ServiceDelta::Everything]);
    }
}

impl Registry {
    /// Records that a publication is held after its connection ended for `reason`. If the provider
    /// may be dead, its service chooses its sites again at the next poll.
    pub(crate) fn note_held(
        &mut self,
        now: Tick,
        (number, client): (ServiceNo, ClientNo),
        reason: CloseReason,
    ) {
        let Failover {
            services,
            held,
            due,
            ..
        } = &mut self.failover;
        let view = self.services[number.slot()].lock();
        let Some(publisher) = view.publications.get(&client) else {
            return;
        };
        if !reason.may_hide_death() {
            return;
        }

        held.insert((number, client));
        if let Some(service) = services.get_mut(&number) {
            for instance in publisher.instances() {
                service.recount_held(&view, &address(instance), &|by| {
                    held.contains(&(number, by.client.number))
                });
            }
            due.add(number, (), now);
        }
    }

    /// Updates the linked sites from the origins, ordered by priority with stale sites last. If
    /// they changed, each service with instances of other sites chooses its site again.
    pub(crate) fn set_origins<'a>(&mut self, now: Tick, origins: impl Iterator<Item = &'a Origin>) {
        let mut links = Vec::new();
        for origin in origins {
            if let Some(link) = origin.link() {
                links.push((origin, link));
            }
        }

        // Sites are preferred by their priority, but stale ones come last.
        links.sort_by_key(|(origin, link)| (origin.stale_since.is_some(), link.priority));
        let linked: Vec<_> = links
            .into_iter()
            .map(|(origin, link)| LinkedSite {
                name: origin.name.clone(),
                failback_delay: link.hold,
                is_stale: origin.stale_since.is_some(),
            })
            .collect();
        if self.failover.sites == linked {
            return;
        }

        // Each service with instances of linked sites must choose its site again.
        self.failover.sites = linked;
        for number in self.failover.services.keys() {
            self.failover.due.add(*number, (), now);
        }
    }
}
