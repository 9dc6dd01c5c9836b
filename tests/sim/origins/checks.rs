//! The properties of imports and links. Most are checked after each step of a node.

use std::collections::{BTreeMap, BTreeSet};

use roster_engine::{
    node::Reader,
    registry::{Selection, ServiceView, WatchScope, Watcher},
};
use roster_model::{Now, ServiceKey};
use serde::Deserialize;

use super::{
    HOLD, Origins, SERVICES, key,
    source::{DIRECT, LASTING, NAMES, site},
};
use crate::{
    event::{MILLI, Micros},
    exemption::Exemption,
    plan::Theme,
    properties::settles,
    script::FAULTS_FROM,
    world::World,
};

/// Whether instances are healthy, by source and port.
type Instances = BTreeMap<(usize, u16), bool>;

/// A service at a host.
#[derive(Default)]
pub struct Seen {
    incarnation: u32,
    view: Option<ServiceView>,
    pub published: Instances,
    /// What callers get.
    listed: Instances,
    /// The sites that have an instance to call, and since when.
    available: BTreeMap<usize, Micros>,
}

#[derive(Deserialize)]
pub struct ListedHost {
    pub port: u16,
    pub weight: f64,
    healthy: bool,
}

/// The list that callers get.
pub fn query(reader: &Reader, now: Now, service: &ServiceKey) -> Vec<ListedHost> {
    let list = reader
        .query(now, service, Selection::default(), usize::MAX)
        .expect("short");
    serde_json::from_slice(&list.hosts).expect("JSON")
}

/// Without the imports whose address is also registered directly.
fn winners(all: &Instances) -> Instances {
    let mut left = all.clone();
    left.retain(|(source, port), _| *source == DIRECT || !all.contains_key(&(DIRECT, *port)));
    left
}

fn healthy(all: &Instances) -> impl Iterator<Item = (usize, u16)> {
    all.iter()
        .filter(|(_, healthy)| **healthy)
        .map(|(one, _)| *one)
}

/// What callers get of a site.
fn list_of(all: &Instances, at: usize) -> Instances {
    winners(all)
        .into_iter()
        .filter(|((source, _), _)| site(*source) == at)
        .collect()
}

impl Seen {
    fn site(&self) -> usize {
        self.listed
            .keys()
            .next()
            .map_or(0, |(source, _)| site(*source))
    }
}

impl Origins {
    pub(super) fn check(&mut self, world: &mut World, host: usize) {
        for (service, name) in SERVICES.iter().enumerate() {
            let at = &world.hosts[host];
            let key = key(name);
            let Some(reader) = at.reader().filter(|reader| !reader.origins().is_empty()) else {
                return;
            };
            // A node that is loading gives no lists.
            if !reader.policy().serves_everything() {
                return;
            }
            let view = at.service_view(&key);
            let before = self
                .seen
                .remove(&(host, service))
                .filter(|seen| seen.incarnation == at.incarnation)
                .unwrap_or_default();

            // An unchanged service needs no check.
            if let (Some(new), Some(old)) = (&view, &before.view)
                && new.revision == old.revision
                && new.publications.ptr_eq(&old.publications)
            {
                self.seen.insert((host, service), before);
                continue;
            }

            // The weight of an instance names its source.
            let all = view
                .iter()
                .flat_map(|view| view.publications.values())
                .flat_map(|one| one.instances());
            let published: Instances = all
                .map(|one| ((one.weight as usize - 1, one.port), one.healthy))
                .collect();
            let hosts = query(reader, at.now(world.now), &key);
            let listed = hosts
                .iter()
                .map(|one| ((one.weight as usize - 1, one.port), one.healthy))
                .collect();
            let since = |at| (at, before.available.get(&at).copied().unwrap_or(world.now));
            let available = healthy(&winners(&published))
                .map(|(source, _)| since(site(source)))
                .collect();
            let seen = Seen {
                incarnation: at.incarnation,
                view,
                published,
                listed,
                available,
            };

            let ports: BTreeSet<_> = hosts.iter().map(|listed| listed.port).collect();
            let violated = if ports.len() < hosts.len() {
                Some("no address twice")
            } else {
                self.violated(world, (host, service), &before, &seen)
            };
            if let Some(property) = violated
                && at.serves()
            {
                let [before, now] =
                    [&before, &seen].map(|one| format!("{:?} of {:?}", one.listed, one.published));
                world.fail(
                    property,
                    format!("host {host}, {name}: {before}, then {now}"),
                );
            }
            self.seen.insert((host, service), seen);
        }
    }

    /// Whether a removed instance is imported from a provider that runs, and has no exemption.
    fn must_be_kept(&self, world: &World, service: usize, (source, port): (usize, u16)) -> bool {
        source != DIRECT
            && self.sources[source].providers.iter().any(|provider| {
                provider.service == service
                    && provider.instance.port == port
                    && provider.runs
                    && !world.try_exemptions(&[(
                        Exemption::ImportReturned,
                        provider.unsettled.is_some(),
                    )])
            })
    }

    /// The first property that the change from `before` to `seen` violates.
    fn violated(
        &self,
        world: &World,
        (host, service): (usize, usize),
        before: &Seen,
        seen: &Seen,
    ) -> Option<&'static str> {
        let origins = world.hosts[host].reader()?.origins();
        for instance in before.published.keys() {
            if !seen.published.contains_key(instance)
                && self.must_be_kept(world, service, *instance)
            {
                return Some("kept");
            }
        }

        let winners = winners(&seen.published);
        if !seen
            .listed
            .keys()
            .all(|listed| winners.contains_key(listed))
        {
            return Some("direct wins");
        }
        if seen.listed != list_of(&seen.published, seen.site()) {
            return Some("one site");
        }
        if !seen.available.is_empty() && !seen.available.contains_key(&seen.site()) {
            return Some("never empty");
        }

        // Callers leave a site that works only for one that has been available for the delay.
        let could_stay = origins
            .get(NAMES[before.site()])
            .is_some_and(|origin| origin.stale_since.is_none())
            && healthy(&before.listed).any(|one| seen.published.get(&one) == Some(&true));
        let is_early = seen
            .available
            .get(&seen.site())
            .is_none_or(|since| world.now / MILLI < since / MILLI + HOLD);
        if seen.site() != before.site() && could_stay && is_early {
            return Some("failback delay");
        }
        None
    }

    /// Imports outlive a rolling restart and a restart of all nodes, also if their origin is
    /// silent.
    pub(super) fn check_restored(&self, world: &mut World, host: usize) {
        let is_due = match world.plan.theme {
            Theme::Calm | Theme::Rolling => true,
            Theme::Blackout => {
                world.oracle.is_whole() && world.now > world.oracle.disturbed_at + settles(world)
            }
            _ => false,
        };
        let exemptions = [(Exemption::ImportDuringFault, !is_due)];
        if world.now < FAULTS_FROM || !world.hosts[host].serves() {
            return;
        }

        for source in &self.sources {
            for one in source
                .providers
                .iter()
                .filter(|one| one.instance.port >= LASTING)
            {
                let is_there = self.seen.get(&(host, one.service)).is_some_and(|seen| {
                    seen.published
                        .contains_key(&(source.number, one.instance.port))
                });
                if !is_there && !world.try_exemptions(&exemptions) {
                    world.fail("imports restored", format!("host {host} lacks {one:?}"));
                }
            }
        }
    }

    /// In the end all members have exactly the living instances, list the best site, and have the
    /// same state for watchers.
    pub(super) fn check_converged(&self, world: &mut World) {
        let members: Vec<_> = (0..world.hosts.len())
            .filter(|host| world.hosts[*host].serves() && world.oracle.members[*host])
            .collect();

        for (service, name) in SERVICES.iter().enumerate() {
            let all = self
                .sources
                .iter()
                .flat_map(|source| source.list(service, world.now));
            let living: Instances = all
                .map(|one| ((one.weight as usize - 1, one.port), one.healthy))
                .collect();
            let best = healthy(&winners(&living))
                .next()
                .map_or(0, |(source, _)| site(source));

            let mut states = BTreeSet::new();
            for host in &members {
                let Seen {
                    published, listed, ..
                } = &self.seen[&(*host, service)];
                let scope = WatchScope::parse("", "", name);
                let views = world.hosts[*host].reader().expect("it serves").views();
                states.insert(Watcher::new(scope.expect("legal")).next(views).state);
                if *published != living || *listed != list_of(&living, best) || states.len() > 1 {
                    world.fail(
                        "imports converged",
                        format!(
                            "host {host}: {listed:?} of {published:?}, not of {living:?}; \
                             {states:?}"
                        ),
                    );
                }
            }
        }
    }
}
