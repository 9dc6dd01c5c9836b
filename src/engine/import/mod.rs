//! The rules for imported instances, whatever their origin is (`docs/design/origins.md`).
//!
//! An imported instance is a publication without heartbeats. Distro replicates it like that of a
//! client over HTTP, so it outlives its node. An [`Importer`] has what its origin said, and makes
//! the writes that bring the registry there.
//!
//! **Silence is not absence.** An importer has no timer. It removes an instance when the origin has
//! listed it and then does not, or in [`Importer::confirm`], when the origin has just answered.
//!
//! `copy.rs` decides what a migration does with persistent values.

pub mod copy;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{
    Address, ClientId, Instance, Metadata, Millis, Origin, Published, ServiceKey, Tick,
};
use roster_wire::raft::encode;

use crate::{
    node::{Input, WriteOperation},
    registry::{ServiceView, Views, WatchEvent, Watcher, address},
    task::DelayedTasks,
};

/// How long the registry may differ before it is corrected. Another node may have heard the origin
/// a moment earlier.
const CORRECTION_MILLIS: Millis = 2_000;

/// What differs between origins.
#[derive(Clone, Copy, Debug)]
pub struct ImportRules {
    /// How long after [`Importer::reset`] instances stay that the origin does not list. It may have
    /// restarted.
    pub hold: Millis,
    /// How long an instance stays after the origin has dropped it.
    pub linger: Millis,
    /// The maximum number of instances. An instance counts once for each KiB that it needs.
    pub budget: usize,
}

/// What an origin says about a service.
#[derive(Clone, Debug)]
pub struct ImportedService {
    /// Its name.
    pub key: Arc<ServiceKey>,
    /// Instances that it has.
    pub instances: Vec<Instance>,
    /// Instances that it does not have any more. None: all others.
    pub removed: Option<Vec<Address>>,
}

/// Numbers about an origin since the last reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImportCounts {
    /// Services with instances.
    pub services: usize,
    /// Instances that the origin lists.
    pub instances: usize,
    /// What they use of the budget.
    pub weight: usize,
    /// Instances that stay for a while, although the origin does not list them.
    pub held: usize,
    /// How often the budget had no room for an instance.
    pub refused: usize,
}

type ImportKey = (Arc<ServiceKey>, Address);

/// Imports the instances of one origin.
#[derive(Debug)]
pub struct Importer {
    origin: CompactString,
    /// The origin label that this cluster puts on the instances that it exports.
    own_label: CompactString,
    rules: ImportRules,
    /// What the origin has listed since the last reset. No service is empty.
    listed: BTreeMap<Arc<ServiceKey>, BTreeMap<Address, Box<Instance>>>,
    hold_until: Tick,
    /// Finds what earlier importers left in the registry, and what other nodes write there.
    watcher: Watcher,
    /// Where the registry differs, due when it may be corrected.
    delayed: DelayedTasks<ImportKey, ()>,
    /// The addresses that [`Importer::next_write`] checks and writes next.
    ready: VecDeque<ImportKey>,
    counts: ImportCounts,
    /// The weight added to the registry since it last matched the origin. It survives a reset, so
    /// that resets cannot bypass the budget.
    growth: usize,
}

/// What an instance uses of the import budget: its size in KiB, rounded up.
fn weight(instance: &Instance) -> usize {
    instance.bytes().div_ceil(1024)
}

/// The instances of a service that were imported from `origin`, including those that lists hide
/// from callers.
pub(crate) fn imports_of<'a>(
    view: &'a ServiceView,
    origin: &'a str,
) -> impl Iterator<Item = &'a Instance> {
    let own = view
        .publications
        .values()
        .filter(move |publisher| publisher.client.id.origin() == Some(origin));
    own.flat_map(|publisher| publisher.instances())
}

/// Whether an instance may be exported to the origin `to`. False if its origin label says that it
/// came from there, which prevents loops. Instances of linked sites always pass, because their
/// origin label was set by another cluster.
pub fn may_export(instance: &Instance, to: &str) -> bool {
    instance.metadata.get(Origin::LABEL) != Some(to)
        || instance.metadata.get(Origin::SITE_LABEL).is_some()
}

/// The instances of a service that a migration registers in Nacos: the ephemeral ones of this site
/// that did not come from Nacos. Each gets `own_label` as its origin label, so that it is not
/// imported back.
pub fn mirrored(view: &ServiceView, own_label: &str) -> Vec<Instance> {
    let own = view
        .visible()
        .filter(|(client, _)| !client.is_persistent() && client.site().is_none());
    // The client decides too, because an operator can remove the label.
    let own = own
        .filter(|(client, _)| client.origin() != Some(Origin::NACOS))
        .map(|(_, instance)| instance);
    let own = own.filter(|one| may_export(one, Origin::NACOS) && may_export(one, own_label));
    own.map(|one| Instance {
        metadata: one.metadata.with(Origin::LABEL, own_label),
        ..one.into_owned()
    })
    .collect()
}

impl Importer {
    /// An importer that has heard nothing from `origin` yet. `own_label` is the label
    /// [`Origin::LABEL`] of what this cluster exports. Instances with it are not imported, because
    /// they are echoes of this cluster's own.
    pub fn new(now: Tick, origin: &str, own_label: &str, rules: ImportRules) -> Self {
        Self {
            origin: origin.into(),
            own_label: own_label.into(),
            rules,
            listed: BTreeMap::new(),
            hold_until: now + rules.hold,
            watcher: Watcher::with_standby_sites(),
            delayed: DelayedTasks::default(),
            ready: VecDeque::new(),
            counts: ImportCounts::default(),
            growth: 0,
        }
    }

    /// Forgets what the origin has listed, because it is about to list everything again. Imported
    /// instances stay for [`ImportRules::hold`], because the origin may have restarted and lost
    /// instances that still run.
    pub fn reset(&mut self, now: Tick) {
        *self = Self {
            growth: self.growth,
            ..Self::new(now, &self.origin, &self.own_label, self.rules)
        };
    }

    /// How many services and instances are imported, held and refused, for operators.
    pub fn counts(&self) -> ImportCounts {
        ImportCounts {
            services: self.listed.len(),
            held: self.delayed.len(),
            ..self.counts
        }
    }

    /// Whether an instance that the origin lists may be imported. False if its labels show that the
    /// origin itself got it from this cluster or from a third site. Importing such an instance
    /// would create a loop.
    pub(crate) fn accepts(&self, instance: &Instance) -> bool {
        let is_echo = instance
            .metadata
            .get(Origin::LABEL)
            .is_some_and(|from| from == self.own_label || from == self.origin);
        !is_echo && instance.metadata.get(Origin::SITE_LABEL).is_none()
    }

    /// The addresses that the origin has listed so far, and would no longer list after `update`.
    /// Changes nothing, so a caller can check for removals before it applies the update.
    pub fn dropped_by(&self, update: &ImportedService) -> Vec<Address> {
        let Some(known) = self.listed.get(&update.key) else {
            return Vec::new();
        };
        let staying: BTreeSet<_> = update
            .instances
            .iter()
            .filter(|one| self.accepts(one))
            .map(Instance::address)
            .collect();
        let is_dropped =
            |address: &Address| !staying.contains(&address.parts()) && known.contains_key(address);
        match &update.removed {
            None => known
                .keys()
                .filter(|address| is_dropped(address))
                .cloned()
                .collect(),
            Some(removed) => removed
                .iter()
                .cloned()
                .chain(update.instances.iter().map(address))
                .filter(is_dropped)
                .collect(),
        }
    }

    /// Records what the origin reports about a service, and queues the writes. Callable instances
    /// are written first and removals last, so that callers always have an instance.
    pub fn update(&mut self, now: Tick, update: ImportedService) {
        let dropped = self.dropped_by(&update);
        let ImportedService {
            key, mut instances, ..
        } = update;
        for address in &dropped {
            self.set(&key, address, None);
        }
        instances.retain(|instance| self.accepts(instance));
        // Nacos lists an address once for each client, in any order. The choice must not depend on
        // that.
        let rank = |instance: &Instance| (!instance.is_callable(), encode(instance));
        instances.sort_by(|a, b| {
            a.address()
                .cmp(&b.address())
                .then_with(|| rank(a).cmp(&rank(b)))
        });
        instances.dedup_by(|a, b| a.address() == b.address());
        instances.sort_by_key(|instance| !instance.is_callable());
        for instance in instances {
            self.add(&key, self.labelled(instance));
        }
        for address in dropped {
            match self.rules.linger {
                0 => self.ready.push_back((key.clone(), address)),
                linger => self.delayed.add((key.clone(), address), (), now + linger),
            }
        }
    }

    /// Treats the already imported instances of a service as listed, so that they stay although the
    /// origin failed to list the service.
    pub fn keep(&mut self, views: &Views, key: &Arc<ServiceKey>) {
        if let Some(view) = views
            .find(key)
            .map(|service| service.view())
            .filter(|_| !self.listed.contains_key(key))
        {
            for instance in imports_of(&view, &self.origin.clone()) {
                self.add(key, instance.clone());
            }
        }
    }

    /// Adds the origin label to an instance, and removes its health check labels, because only the
    /// origin probes it.
    fn labelled(&self, instance: Instance) -> Instance {
        let label = if Origin::is_site(&self.origin) {
            Origin::SITE_LABEL
        } else {
            Origin::LABEL
        };
        let own = instance
            .metadata
            .iter()
            .filter(|(key, _)| !key.starts_with("roster.check"));
        Instance {
            metadata: Metadata::from_pairs(own.chain([(label, &*self.origin)]).collect()),
            ..instance
        }
    }

    /// The instance that the origin lists at an address of a service.
    fn get(&self, (key, address): &ImportKey) -> Option<&Instance> {
        self.listed.get(key)?.get(address).map(Box::as_ref)
    }

    /// Records a new or changed instance of the origin, and queues its write. If it exceeds the
    /// budget, it counts as refused and its address as unlisted.
    fn add(&mut self, key: &Arc<ServiceKey>, instance: Instance) {
        let place = (key.clone(), address(&instance));
        let known = self.get(&place);
        if known == Some(&instance) {
            return;
        }
        let fits =
            self.counts.weight + weight(&instance) - known.map_or(0, weight) <= self.rules.budget;
        self.counts.refused += usize::from(!fits);
        self.set(key, &place.1, fits.then_some(instance));
        self.delayed.remove(place.clone());
        self.ready.push_back(place);
    }

    /// Stores or, for `None`, removes the listed instance at an address, and updates the counts.
    /// Queues no write.
    fn set(&mut self, key: &Arc<ServiceKey>, address: &Address, instance: Option<Instance>) {
        let all = self.listed.entry(key.clone()).or_default();
        if let Some(before) = all.remove(address) {
            self.counts.instances -= 1;
            self.counts.weight -= weight(&before);
        }
        if let Some(instance) = instance {
            self.counts.instances += 1;
            self.counts.weight += weight(&instance);
            all.insert(address.clone(), Box::new(instance));
        } else if all.is_empty() {
            self.listed.remove(key);
        }
    }

    /// Whether the registry differs at an address from what the origin lists.
    fn differs(&self, views: &Views, place: &ImportKey) -> bool {
        !views.is_imported(&self.origin, &place.0, &place.1, self.get(place))
    }

    /// Compares one batch of the registry with what the origin lists, and schedules corrections.
    /// Call it only when the origin has listed everything and has just answered. Returns whether
    /// more batches remain.
    pub fn confirm(&mut self, now: Tick, views: &Views) -> bool {
        let update = self.watcher.next(views);
        for place in update
            .events
            .into_iter()
            .flat_map(|event| self.touched_by(event, views))
            .collect::<Vec<_>>()
        {
            if self.differs(views, &place) {
                let earliest = if self.get(&place).is_some() {
                    now
                } else {
                    self.hold_until.max(now + self.rules.linger)
                };
                self.delayed
                    .add(place, (), earliest.max(now + CORRECTION_MILLIS));
            } else {
                self.delayed.remove(place);
            }
        }
        self.ready
            .extend(std::iter::from_fn(|| self.delayed.pop_due(now)).map(|(place, ())| place));
        if update.state.is_some() && self.delayed.is_empty() {
            self.growth = 0;
        }
        update.state.is_none()
    }

    /// The addresses to compare with the origin again after an event of the registry.
    fn touched_by(&self, event: WatchEvent, views: &Views) -> Vec<ImportKey> {
        let listed = |key: &Arc<ServiceKey>| -> Vec<ImportKey> {
            self.listed
                .get(key)
                .into_iter()
                .flat_map(BTreeMap::keys)
                .map(|one| (key.clone(), one.clone()))
                .collect()
        };
        match event {
            WatchEvent::Reset => {
                let is_unlisted = |key: &&Arc<ServiceKey>| {
                    views.find(key).is_none_or(|service| !service.view().listed)
                };
                self.listed
                    .keys()
                    .filter(is_unlisted)
                    .flat_map(listed)
                    .collect()
            }
            WatchEvent::Gone(key) => listed(&key),
            WatchEvent::Service(service, view) => {
                let present =
                    imports_of(&view, &self.origin).map(|one| (service.key.clone(), address(one)));
                present
                    .filter(|place| self.get(place).is_none())
                    .chain(listed(&service.key))
                    .collect()
            }
            WatchEvent::Changed {
                service, instances, ..
            } => instances
                .into_iter()
                .map(|address| (service.key.clone(), address))
                .collect(),
        }
    }

    /// Takes the next registration or deregistration that brings the registry in line with the
    /// origin. The caller must pass it to the node before the next call. New instances beyond the
    /// budget are dropped and counted as refused. `None` if nothing is due.
    pub fn next_write(&mut self, views: &Views) -> Option<Input> {
        while let Some(place) = self.ready.pop_front() {
            if !self.differs(views, &place) {
                continue;
            }
            let instance = self.get(&place).cloned();
            let (key, address) = place;
            match &instance {
                None => self.growth = self.growth.saturating_sub(1),
                Some(_) if !views.is_imported(&self.origin, &key, &address, None) => {}
                Some(new) if self.growth / 2 < self.rules.budget => self.growth += weight(new),
                Some(_) => {
                    self.counts.refused += 1;
                    self.set(&key, &address, None);
                    continue;
                }
            }
            let what = instance.map_or(WriteOperation::Deregister, |one| {
                WriteOperation::Register(Published::One(one))
            });
            return Some(Input::write(
                ClientId::imported(&self.origin, &address),
                Arc::unwrap_or_clone(key),
                what,
            ));
        }
        None
    }
}
