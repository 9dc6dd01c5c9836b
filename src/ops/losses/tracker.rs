//! Finds the services that lost instances, from the events of the flight recorder.
//!
//! An instance *departs* when it ends or becomes unhealthy. It is *missing* until the service has
//! as many healthy instances as before. Missing instances are a *loss* if one of them departed
//! unexpectedly, or if no healthy instance is left. So a rolling update and a scale-in are no
//! losses. Services without departures have no state here. Times are hybrid times in milliseconds.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    mem::take,
    sync::Arc,
};

use compact_str::CompactString;
use roster_engine::registry::{ServiceView, Views};
use roster_model::{Address, Cause, CloseReason, Event, EventKind, Millis, ServiceKey};

/// How long an instance that departed unexpectedly counts as missing.
pub(crate) const MISSED: Millis = 3_600_000;
/// The longest time between the start of an instance and the end of the one that it replaces, in
/// either order.
const ROLLOUT: Millis = 600_000;
/// Instances that start within this time belong together, so none of them replaces another one.
const COHORT: Millis = 3_000;
/// Instances that depart within this time may have one cause.
const TOGETHER: Millis = 10_000;
/// Limit for the tracked services and departures together, to bound memory. One service gets at
/// most half.
const CAPACITY: usize = 10_000;

/// An instance that ended or became unhealthy.
#[derive(Clone, Debug, PartialEq)]
pub struct Departure {
    /// The address of the instance.
    pub address: Address,
    /// When the instance departed, in milliseconds.
    pub at: Millis,
    /// Why it ended. None if it is unhealthy.
    pub(crate) cause: Option<Cause>,
    /// The availability zone of the instance. Empty if it is unknown.
    pub(super) zone: CompactString,
    /// When the instance was registered. 0 if that is unknown.
    registered: Millis,
    /// Whether it was deregistered, closed its connection, or was drained or disabled before.
    is_orderly: bool,
    /// False if it ended while it was unhealthy. Then it had departed before, or never served.
    was_healthy: bool,
}

/// What a service lost.
#[derive(Clone, Debug, PartialEq)]
pub struct Loss {
    pub service: Arc<ServiceKey>,
    /// The number of missing instances.
    pub lost: usize,
    /// The number of healthy instances that are left.
    pub left: usize,
    /// Whether no callable instance is left. Healthy instances may be drained or disabled.
    pub is_outage: bool,
    /// When the last of the missing instances departed.
    pub(crate) at: Millis,
    /// Whether all departures have expired. Such a loss is shown only while the service has
    /// subscribers.
    pub(super) is_old: bool,
}

/// What the search index needs to know about losses, because the registry does not show them.
pub(crate) struct LossSummary {
    /// The services that lost all instances (true), and the other services that vanished from lists
    /// (false).
    pub(crate) absent: BTreeMap<Arc<ServiceKey>, bool>,
    /// How many instances each service with a loss has lost.
    pub(crate) lost: BTreeMap<Arc<ServiceKey>, usize>,
}

/// A service that had departures lately.
#[derive(Debug, Default)]
struct TrackedService {
    /// The number of healthy instances now.
    healthy: usize,
    /// The number of healthy instances before the departures.
    expected: usize,
    /// Whether clients call one of the healthy instances.
    is_callable: bool,
    missing: Vec<Departure>,
    /// The number of further lost instances, whose departures were dropped to save memory.
    unnamed: usize,
    /// One of the dropped departures. Its time and kind stand for all that `unnamed` counts.
    sample: Option<Box<Departure>>,
    /// Departures that were not judged yet.
    fresh: Vec<Departure>,
    /// Departures that a younger instance seemed to replace. If all instances follow at once, that
    /// was wrong.
    covered: Vec<Departure>,
    /// The zone of all missing instances, if no healthy one is left there.
    dead_zone: Option<CompactString>,
    last_departure: Millis,
}

/// The services with departures, and those that lists do not show any more.
#[derive(Debug, Default)]
pub(crate) struct LossTracker {
    services: HashMap<Arc<ServiceKey>, TrackedService>,
    changed: HashSet<Arc<ServiceKey>>,
    /// When each service disappeared from the lists of services.
    vanished: BTreeMap<Arc<ServiceKey>, Millis>,
    /// An upper bound for the number of tracked services and departures.
    size: usize,
    /// Grows when [`LossTracker::summary`] may have changed.
    version: u64,
    now: Millis,
    expired_at: Millis,
}

impl Departure {
    /// The departure that an event describes. `None` unless an instance ended or became unhealthy.
    fn of(
        Event {
            at, address, kind, ..
        }: &Event,
    ) -> Option<Self> {
        let (cause, zone, registered) = match kind {
            EventKind::Ended {
                cause,
                zone,
                published,
                ..
            } => (Some(cause.clone()), zone.clone(), published.millis()),
            EventKind::Health { healthy: false, .. }
            | EventKind::Checked { healthy: false, .. } => Default::default(),
            _ => return None,
        };
        let was_healthy = !matches!(kind, EventKind::Ended { healthy: false, .. });
        let is_orderly = kind.cause().is_some_and(|cause| {
            use CloseReason::{StreamEnded, TransportEnded};
            let cause = cause.origin().0;
            matches!(
                cause,
                Cause::Client
                    | Cause::Request(_)
                    | Cause::Committed(_)
                    | Cause::Instead
                    | Cause::Replaced
                    | Cause::Origin(_)
            ) || matches!(cause, Cause::Closed(TransportEnded | StreamEnded))
        });
        Some(Self {
            address: address.clone()?,
            at: at.millis(),
            cause,
            zone,
            registered,
            is_orderly,
            was_healthy,
        })
    }

    /// The time that separates this instance's generation from the next. Instances that were
    /// registered later may be its replacements in a rolling update, so they do not count towards
    /// the expected size of the service.
    fn generation_end(&self) -> Millis {
        let lead = (self.at.saturating_sub(self.registered) / 4).min(ROLLOUT);
        (self.at - lead).max(self.registered + COHORT).min(self.at)
    }

    /// Whether the departure is too old to count. An orderly departure expires sooner than an
    /// unexpected one.
    fn is_expired(&self, now: Millis) -> bool {
        now.saturating_sub(self.at) >= if self.is_orderly { ROLLOUT } else { MISSED }
    }
}

impl TrackedService {
    /// Decides which departed instances are missing and which have returned or were replaced, by
    /// comparing the departures with the service as it is now. `view` is `None` if the service is
    /// gone.
    fn judge(&mut self, now: Millis, view: Option<&ServiceView>) {
        let healthy: BTreeMap<_, _> = view
            .into_iter()
            .flat_map(ServiceView::healthy)
            .map(|it| (it.0.address(), it))
            .collect();
        self.missing
            .retain(|one| !healthy.contains_key(&one.address.parts()));
        let mut fresh = self.take_fresh(view);
        if let Some(first) = fresh
            .iter()
            .min_by_key(|one| one.at)
            .map(Departure::generation_end)
        {
            // A client that reconnected has a new registration, but its instance is as old as
            // before.
            let mut registered: BTreeMap<_, _> = healthy
                .iter()
                .map(|(address, (_, at))| (*address, at.millis()))
                .collect();
            registered.extend(
                fresh
                    .iter()
                    .map(|one| (one.address.parts(), one.registered)),
            );
            self.expected = self
                .expected
                .max(registered.values().filter(|at| **at <= first).count());
        }
        fresh.retain(|one| !healthy.contains_key(&one.address.parts()));
        // Each instance has its replacement after its own departure. So older departures stay, and
        // so do unexpected ones.
        fresh.sort_by_key(|one| (one.is_orderly, Reverse(one.at)));
        let deficit = self.expected.saturating_sub(healthy.len());
        self.missing.truncate(deficit);
        self.unnamed = self.unnamed.min(deficit - self.missing.len());
        let replaced =
            fresh.split_off(fresh.len().min(deficit - self.missing.len() - self.unnamed));
        self.missing.append(&mut fresh);
        self.covered.extend(replaced);
        // A departure stays covered if an instance came after it.
        let newest = healthy
            .values()
            .map(|(_, at)| at.millis())
            .max()
            .unwrap_or_default();
        let newest = self
            .missing
            .iter()
            .chain(&self.covered)
            .map(|one| one.registered)
            .fold(newest, Millis::max);
        self.covered
            .retain(|one| one.at >= newest && now < one.at + TOGETHER);
        self.healthy = healthy.len();
        self.is_callable =
            view.is_some_and(|view| view.visible().any(|(_, instance)| instance.is_callable()));
        if self.healthy == 0 {
            self.missing.append(&mut self.covered);
            self.expected = self.missing.len() + self.unnamed;
        }
        self.trim(CAPACITY / 2);
        let zone = self
            .missing
            .iter()
            .find(|one| !one.is_orderly)
            .map(|one| &one.zone)
            .filter(|zone| !zone.is_empty());
        let is_dead = |zone: &&CompactString| {
            self.lost().all(|one| one.zone == *zone)
                && healthy
                    .values()
                    .all(|(instance, _)| instance.zone() != *zone)
        };
        self.dead_zone = zone.filter(is_dead).cloned();
    }

    /// Cuts the missing and the covered departures to `limit` each. Dropped losses are still
    /// counted in `unnamed`.
    fn trim(&mut self, limit: usize) {
        if self.missing.len() > limit {
            let lost = self.lost().count();
            self.missing
                .sort_by_key(|one| (one.is_orderly, Reverse(one.at)));
            let sample = self.missing.drain(limit..).next();
            if let more @ 1.. = lost.saturating_sub(self.lost().count()) {
                self.unnamed += more;
                self.sample = sample.map(Box::new);
            }
        }
        self.missing.shrink_to_fit();
        self.covered.truncate(limit);
    }

    /// Takes the departures that were not judged yet, and returns the newest of each address that
    /// was healthy before. The departure of an address that is missing already only updates that
    /// entry.
    fn take_fresh(&mut self, view: Option<&ServiceView>) -> Vec<Departure> {
        let mut fresh = take(&mut self.fresh);
        fresh.sort_by_key(|one| one.at);
        let mut newest = BTreeMap::<Address, Departure>::new();
        for mut one in fresh {
            one.was_healthy |= newest
                .get(&one.address)
                .is_some_and(|earlier| earlier.was_healthy);
            one.is_orderly |= view.is_some_and(|view| view.is_withdrawn(&one.address));
            if let Some(publisher) = view.and_then(|view| view.publisher_at(&one.address)) {
                one.registered = publisher.publication.published.millis();
            }
            if let Some((_, instance)) = view.and_then(|view| view.instance(&one.address)) {
                one.zone = instance.zone().into();
            }
            newest.insert(one.address.clone(), one);
        }
        self.covered
            .retain(|one| !newest.contains_key(&one.address));
        for known in &mut self.missing {
            // An unhealthy instance has ended.
            if let Some(later) = newest.remove(&known.address) {
                *known = Departure {
                    at: known.at,
                    ..later
                };
            }
        }
        newest.into_values().filter(|one| one.was_healthy).collect()
    }

    /// The missing instances that are part of the loss: the unexpected departures, and the orderly
    /// ones too if no healthy instance is left. A scale-in well before a crash does not count.
    fn lost(&self) -> impl Iterator<Item = &Departure> {
        let crash = self
            .missing
            .iter()
            .filter(|one| !one.is_orderly)
            .map(|one| one.at)
            .min()
            .unwrap_or_default();
        self.missing
            .iter()
            .filter(move |one| !one.is_orderly || (self.healthy == 0 && one.at + TOGETHER > crash))
    }

    /// Sums up what this service has lost. `None` if no missing instance counts as lost.
    fn loss(&self, service: &Arc<ServiceKey>, now: Millis) -> Option<Loss> {
        let sample = self
            .sample
            .as_deref()
            .filter(|one| self.unnamed > 0 && (!one.is_orderly || self.healthy == 0));
        let all = || self.lost().chain(sample);
        let at = all().map(|one| one.at).max()?;
        let is_old = all().all(|one| one.is_expired(now));
        let lost = self.lost().count() + sample.map_or(0, |_| self.unnamed);
        let left = self.healthy;
        Some(Loss {
            service: service.clone(),
            lost,
            left,
            is_outage: !self.is_callable,
            at,
            is_old,
        })
    }

    /// How much of [`CAPACITY`] this service uses: one, and one for each departure that it keeps.
    fn size(&self) -> usize {
        1 + self.missing.len() + self.covered.len()
    }
}

impl Loss {
    /// Whether a client of this node subscribes to the service with this loss. Subscribers at other
    /// nodes do not count.
    pub(super) fn is_subscribed(&self, views: &Views) -> bool {
        views
            .find(&self.service)
            .is_some_and(|service| !service.view().subscribers.is_empty())
    }
}

impl LossTracker {
    /// Records the departure or the vanished service that an event describes, and marks a tracked
    /// service as changed. Events may come in any order. Losses are not recomputed before
    /// [`LossTracker::judge`].
    pub(crate) fn note(&mut self, event: &Event) {
        let Some(service) = &event.service else {
            return;
        };
        if let Some(departure) = Departure::of(event) {
            let tracked = self.services.entry(service.clone()).or_default();
            tracked.last_departure = tracked.last_departure.max(departure.at);
            if tracked.fresh.len() < CAPACITY / 2 {
                tracked.fresh.push(departure);
                self.size += 2;
            }
        } else if event.kind == EventKind::Listed(false) {
            let at = self.vanished.entry(service.clone()).or_default();
            *at = event.at.millis().max(*at);
            self.version += 1;
            self.size += 1;
        }
        if event.address.is_some() && self.services.contains_key(service) {
            self.changed.insert(service.clone());
        }
    }

    /// Whether so many events were noted that [`LossTracker::judge`] must run now to free memory.
    pub(crate) fn is_full(&self) -> bool {
        self.size > 2 * CAPACITY
    }

    /// Recomputes the losses of the services with new events. From time to time it also forgets
    /// expired departures and whatever is older than `retention`, and enforces [`CAPACITY`].
    pub(crate) fn judge(&mut self, now: Millis, retention: Millis, views: &Views) {
        self.now = now;
        for key in take(&mut self.changed) {
            if let Some(tracked) = self.services.get_mut(&key) {
                tracked.judge(now, views.find(&key).map(|service| service.view()).as_ref());
                self.version += 1;
            }
        }
        if now >= self.expired_at + TOGETHER || self.size > CAPACITY {
            self.expire(retention);
            self.evict(views);
        }
    }

    /// Forgets expired departures. Services that vanished or have no healthy instance are
    /// remembered for `retention`.
    fn expire(&mut self, retention: Millis) {
        let now = self.now;
        self.services.retain(|_, tracked| {
            let before = tracked.missing.len();
            let is_total = tracked.healthy == 0;
            let stays =
                |one: &Departure| !one.is_expired(now) || (is_total && now < one.at + retention);
            tracked.missing.retain(stays);
            tracked.covered.retain(|one| now < one.at + TOGETHER);
            let unnamed = tracked
                .sample
                .take_if(|one| !stays(one))
                .map_or(0, |_| take(&mut tracked.unnamed));
            tracked.expected = tracked
                .expected
                .saturating_sub(before + unnamed - tracked.missing.len());
            tracked.missing.len() + tracked.unnamed > 0 || now < tracked.last_departure + ROLLOUT
        });
        self.vanished.retain(|_, at| now < *at + retention);
        self.size = self.services.values().map(TrackedService::size).sum();
        self.expired_at = now;
        self.version += 1;
    }

    /// Shrinks the tracker to three quarters of [`CAPACITY`]. It first drops the details of large
    /// losses, then whole services. Services with a loss and subscribers stay longest. Among equals
    /// the namespaces take turns, so that one namespace cannot displace the others.
    fn evict(&mut self, views: &Views) {
        if self.vanished.len() > CAPACITY {
            let mut all = Vec::from_iter(take(&mut self.vanished));
            all.sort_by_key(|(_, at)| Reverse(*at));
            self.vanished = all.into_iter().take(CAPACITY * 3 / 4).collect();
        }
        if self.size > CAPACITY * 3 / 4 {
            let mut all = Vec::from_iter(take(&mut self.services));
            let share = (CAPACITY / 2 / all.len()).max(1);
            all.sort_by_key(|(_, tracked)| Reverse(tracked.last_departure));
            let mut turns = HashMap::<_, usize>::new();
            let mut ranked = Vec::new();
            for (key, mut tracked) in all {
                tracked.trim(share);
                let weight = tracked
                    .loss(&key, self.now)
                    .map(|loss| (loss.is_subscribed(views), loss.is_outage));
                let turn = turns.entry((weight, key.namespace.clone())).or_default();
                *turn += 1;
                ranked.push(((Reverse(weight), *turn), key, tracked));
            }
            ranked.sort_by_key(|(rank, ..)| *rank);
            self.size = 0;
            for (_, key, tracked) in ranked {
                if self.size + tracked.size() <= CAPACITY * 3 / 4 {
                    self.size += tracked.size();
                    self.services.insert(key, tracked);
                }
            }
        }
    }

    /// The loss of each service that has one, in no order, including losses whose departures have
    /// all expired.
    pub(super) fn losses(&self) -> impl Iterator<Item = Loss> {
        self.services
            .iter()
            .filter_map(|(service, tracked)| tracked.loss(service, self.now))
    }

    /// The losses that are recent, or whose services have subscribers at this node.
    pub(super) fn current<'a>(&'a self, views: &'a Views) -> impl Iterator<Item = Loss> {
        self.losses()
            .filter(|loss| !loss.is_old || loss.is_subscribed(views))
    }

    /// The departures that make up the loss of a service. Empty if it has no loss. Departures that
    /// were dropped to save memory are missing.
    pub(super) fn lost(&self, service: &ServiceKey) -> impl Iterator<Item = &Departure> {
        self.services
            .get(service)
            .into_iter()
            .flat_map(TrackedService::lost)
    }

    /// The availability zone in which all lost instances of a service ran, if the service has no
    /// healthy instance left there. Such a zone is a candidate for the common cause of an incident.
    pub(super) fn dead_zone(&self, service: &ServiceKey) -> Option<&CompactString> {
        self.services.get(service)?.dead_zone.as_ref()
    }

    /// The losses and vanished services, for the search index. `None` if nothing has changed since
    /// the caller's `version`, which is updated.
    pub(crate) fn summary(&self, version: &mut u64, views: &Views) -> Option<LossSummary> {
        if std::mem::replace(version, self.version) == self.version {
            return None;
        }
        let absent = self
            .vanished
            .keys()
            .map(|key| (key.clone(), false))
            .collect();
        let mut summary = LossSummary {
            absent,
            lost: BTreeMap::new(),
        };
        for Loss {
            service,
            lost,
            left,
            ..
        } in self.current(views)
        {
            if left == 0
                && views
                    .find(&service)
                    .is_none_or(|service| service.view().instances == 0)
            {
                summary.absent.insert(service.clone(), true);
            }
            summary.lost.insert(service, lost);
        }
        Some(summary)
    }
}
