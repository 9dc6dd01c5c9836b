//! Runs with origins: a Nacos and two linked sites, followed with the real importer while the
//! plan's faults hit the cluster.
//!
//! `source.rs` has the origins, `checks.rs` the properties, and `rules.rs` single rules without
//! faults. With `SIM_ORIGINS=1` the test `replay` repeats such a run.

mod checks;
mod rules;
mod source;

use std::{collections::BTreeMap, sync::Arc};

use roster_engine::{
    import::{ImportRules, ImportedService, Importer},
    node::{Input, WriteOperation},
    registry::address,
};
use roster_engine_test_support::few_or_all;
use roster_model::{
    ClientId, CommittedChange, CommittedValue, Instance, Metadata, Millis, Origin, OriginSettings,
    Published, ServiceKey, ServiceMetadata, SiteLink, SitePolicy,
};

use self::source::{DIRECT, NAMES, Source};
use crate::{
    event::{Event, MILLI, Micros, SECOND},
    number,
    plan::Plan,
    run,
    world::World,
};

const PERIOD: Micros = SECOND / 4;
const HOLD: Millis = 10_000;
const RULES: ImportRules = ImportRules {
    hold: HOLD,
    linger: 0,
    budget: 1_000,
};
/// One moves from Nacos. The other often has no local instance.
const SERVICES: [&str; 2] = ["moved", "payments"];

/// How origins are followed. All but the first are deliberate bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Following {
    Correctly,
    TrustsARestartedOrigin,
    TakesSilenceForAbsence,
    NeverConfirms,
    WritesAgain,
    RanksDirectAsImport,
    ReturnsAtOnce,
    WithPolicy(&'static str),
}

pub struct Origins {
    how: Following,
    sources: Vec<Source>,
    /// By host and source.
    followers: BTreeMap<(usize, usize), Follower>,
    /// By host and service.
    seen: BTreeMap<(usize, usize), checks::Seen>,
}

/// What a bridge does on a node.
struct Follower {
    incarnation: u32,
    importer: Importer,
    connection: u32,
    /// By service. None until this connection has listed it.
    last_lists: [Option<Vec<Instance>>; 2],
    confirmed: Micros,
}

fn key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

fn linked(site: &str, priority: u32, hold: Millis) -> Origin {
    let settings = Some(OriginSettings::Site(SiteLink {
        priority,
        hold,
        ..SiteLink::default()
    }));
    Origin {
        name: site.into(),
        settings,
        mark: "us".into(),
        ..Origin::default()
    }
}

/// The same origin after its link has gone down.
fn stale(origin: Origin) -> Origin {
    Origin {
        stale_since: Some(1),
        ..origin
    }
}

fn put(value: CommittedValue) -> Input {
    Input::Committed(vec![CommittedChange::Put(value)])
}

fn policy(policy: &str) -> Input {
    let metadata = ServiceMetadata {
        metadata: Metadata::default().with(SitePolicy::LABEL, policy),
        ..Default::default()
    };
    put(CommittedValue::Service {
        service: key(SERVICES[1]),
        ephemeral: true,
        metadata,
    })
}

impl Origins {
    pub fn new(plan: &Plan, how: Following) -> Self {
        let sources = (0..NAMES.len())
            .map(|number| Source::new(plan, number))
            .collect();
        Self {
            how,
            sources,
            followers: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    }

    /// How many clients the sources add to a node at most.
    pub fn clients(&self) -> usize {
        self.sources
            .iter()
            .map(|source| source.providers.len())
            .sum()
    }

    /// What the Raft group tells a node.
    fn tell_links(&self, world: &mut World, host: usize) {
        let known = world.hosts[host].reader().expect("it runs").origins();
        let hold = if self.how == Following::ReturnsAtOnce {
            0
        } else {
            HOLD
        };
        for source in self.sources.iter().filter(|source| source.is_site()) {
            let mut origin = linked(NAMES[source.number], source.number as u32, hold);
            if source.is_stale(world.now) {
                origin = stale(origin);
            }

            if known.get(&origin.name) != Some(&origin) {
                if let Following::WithPolicy(wrong) = self.how {
                    world.feed(host, policy(wrong));
                }
                world.feed(host, put(CommittedValue::Origin(Box::new(origin))));
                world.dispatch(host);
            }
        }
    }

    /// Registers and deregisters the direct instances.
    fn register(&mut self, world: &mut World, host: usize) {
        for provider in self.sources[DIRECT].providers.clone() {
            let (service, instance) = (key(SERVICES[provider.service]), provider.instance);
            let client = match self.how {
                Following::RanksDirectAsImport => {
                    ClientId::imported(Origin::KUBERNETES, &address(&instance))
                }
                _ => ClientId::address(&instance.ip, instance.port),
            };
            let known = self
                .seen
                .get(&(host, provider.service))
                .and_then(|seen| seen.published.get(&(DIRECT, instance.port)));
            if known.copied() != provider.runs.then_some(instance.healthy) {
                let what = if provider.runs {
                    WriteOperation::Register(Published::One(instance))
                } else {
                    WriteOperation::Deregister
                };
                self.write(world, host, Input::write(client, service, what));
            }
        }
    }

    /// Takes out the follower of a source at a host. A new process gets a new one.
    fn take_follower(&mut self, world: &World, host: usize, number: usize) -> Follower {
        let incarnation = world.hosts[host].incarnation;
        if let Some(follower) = self.followers.remove(&(host, number))
            && follower.incarnation == incarnation
        {
            return follower;
        }

        let rules = if self.how == Following::TrustsARestartedOrigin {
            ImportRules { hold: 0, ..RULES }
        } else {
            RULES
        };
        let tick = world.hosts[host].now(world.now).tick;
        Follower {
            incarnation,
            importer: Importer::new(tick, NAMES[number], "us", rules),
            connection: 0,
            last_lists: [None, None],
            confirmed: 0,
        }
    }

    /// Lets a host read the source `number` once, and write what its importer asks for.
    fn follow(&mut self, world: &mut World, host: usize, number: usize) {
        let mut follower = self.take_follower(world, host, number);
        let source = &self.sources[number];
        let tick = world.hosts[host].now(world.now).tick;
        let process = world.hosts[host].process.as_ref().expect("it runs");
        let reader = process.node.reader().clone();

        if source.answers(world.now) || self.how == Following::TakesSilenceForAbsence {
            if follower.connection != source.connection {
                follower.connection = source.connection;
                follower.importer.reset(tick);
                follower.last_lists = [None, None];
            }

            let updates = follower.read(source, world.now, self.how);
            // A site at rest says something only every 10 s.
            let interval = if source.is_site() {
                10 * SECOND
            } else {
                SECOND
            };
            let confirms = !updates.is_empty() || world.now >= follower.confirmed + interval;
            for update in updates {
                follower.importer.update(tick, update);
            }
            if confirms && self.how != Following::NeverConfirms {
                follower.confirmed = world.now;
                while follower.importer.confirm(tick, reader.views()) {}
            }

            while let Some(write) = follower.importer.next_write(reader.views()) {
                self.write(world, host, write);
            }
        }
        self.followers.insert((host, number), follower);
    }

    fn write(&mut self, world: &mut World, host: usize, write: Input) {
        if world.now + 30 * SECOND > world.plan.ends_at {
            world.fail("rest", format!("host {host}: {write:?}"));
        }
        world
            .feed(host, write)
            .expect("it runs")
            .expect("never rejected");
        self.check(world, host);
    }
}

impl Follower {
    /// Nacos sends whole lists, and a site what has changed.
    fn read(&mut self, source: &Source, now: Micros, how: Following) -> Vec<ImportedService> {
        let update = |service: usize| {
            let mut listed = source.list(service, now);
            for one in listed
                .iter_mut()
                .take(usize::from(how == Following::WritesAgain))
            {
                one.metadata = one.metadata.with("read", &(now / MILLI / HOLD).to_string());
            }
            let before = self.last_lists[service].replace(listed.clone());
            (before.as_ref() != Some(&listed)).then(|| {
                let removed = before.filter(|_| source.is_site()).map(|before| {
                    let gone = before
                        .iter()
                        .filter(|old| listed.iter().all(|one| one.port != old.port))
                        .map(address)
                        .collect();
                    listed.retain(|one| !before.contains(one));
                    gone
                });
                ImportedService {
                    key: Arc::new(key(SERVICES[service])),
                    instances: listed,
                    removed,
                }
            })
        };
        (0..SERVICES.len()).filter_map(update).collect()
    }
}

impl World {
    /// Changes the origins, and lets the node that is responsible for each origin follow it.
    pub fn follow_origins(&mut self) {
        let Some(mut origins) = self.origins.take() else {
            return;
        };
        for source in &mut origins.sources {
            source.advance(self);
        }

        for host in 0..self.hosts.len() {
            let Some(process) = &self.hosts[host].process else {
                continue;
            };
            if self.hosts[host].paused > 0 {
                continue;
            }

            let cluster = process.node.cluster().clone();
            let policy = process.node.policy().clone();
            origins.tell_links(self, host);
            origins.check(self, host);
            for (number, name) in NAMES.iter().enumerate() {
                match cluster.rank_for(name, &policy) {
                    Some(0) if number == DIRECT => origins.register(self, host),
                    Some(0) => origins.follow(self, host, number),
                    _ => drop(origins.followers.remove(&(host, number))),
                }
            }
            origins.check_restored(self, host);
        }

        if self.now + PERIOD > self.plan.ends_at {
            origins.check_converged(self);
        }
        self.origins = Some(origins);
        self.at(self.now + PERIOD, Event::Origins);
    }

    /// Checks a node after one of its steps.
    pub fn check_imports(&mut self, host: usize) {
        let Some(mut origins) = self.origins.take() else {
            return;
        };
        origins.check(self, host);
        self.origins = Some(origins);
    }
}

/// The faults and clients of a seed, with origins.
pub fn plan(seed: u64) -> Plan {
    Plan {
        origins: Some(Following::Correctly),
        ..Plan::new(seed)
    }
}

#[test]
fn seeds() {
    crate::sweep(plan, 1, few_or_all(1, 3));
}

#[test]
#[ignore = "run by make verify-all"]
fn many() {
    crate::sweep(plan, number("FROM", 1), number("SEEDS", 24));
}

#[test]
#[ignore = "run by make verify-all"]
fn each_property_can_fail() {
    for (bug, property) in [
        (Following::TrustsARestartedOrigin, "kept"),
        (Following::TakesSilenceForAbsence, "kept"),
        (Following::NeverConfirms, "imports converged"),
        (Following::WritesAgain, "rest"),
        (Following::RanksDirectAsImport, "direct wins"),
        (Following::ReturnsAtOnce, "failback delay"),
        (Following::WithPolicy("merge"), "one site"),
        (Following::WithPolicy("local"), "never empty"),
    ] {
        let failure = |seed| {
            run::run(&Plan {
                origins: Some(bug),
                ..Plan::new(seed)
            })
            .failure
        };
        let found = (1..=24)
            .find(|seed| failure(*seed).is_some_and(|failure| failure.starts_with(property)));
        println!("{bug:?} violates {property:?} in seed {found:?}");
        assert!(found.is_some(), "{bug:?} is not found");
    }
}
