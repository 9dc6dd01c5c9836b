//! The properties that must always hold, one in each file. They use the facts in `oracle`, and only
//! see what nodes show.

mod causes;
mod continuity;
mod converged;
mod deadlines;
mod explained;
mod ghosts;
mod index;
mod names;
mod presence;
mod probes;
mod pushed;
mod restored;
mod stamps;
mod suspected;
mod versions;
mod watched;
mod written;

pub use causes::ClientActions;
pub use continuity::{check as changed, closing, host_lost, proxy_restarts};
pub use deadlines::{MARGIN, WorstCase};
pub use probes::probed;
use roster_model::{Millis, limits};
pub use stamps::dropped;
pub use watched::Moves;
pub use written::check as written;

use crate::{
    client::Held,
    event::{List, Micros, SECOND},
    exemption::Exemption,
    host::Entry,
    plan::Theme,
    world::World,
};

/// The state of the properties between two checks.
#[derive(Default)]
pub struct Properties {
    continuity: continuity::Continuity,
    presence: presence::Presence,
    pushed: pushed::Pushed,
    versions: versions::Versions,
    pub watchers: watched::Watchers,
    checks: u64,
}

/// The instances that all serving nodes show, by host and service.
#[derive(Debug)]
pub struct Views(pub Vec<Option<Vec<Vec<Entry>>>>);

/// From when a living instance may be missing, and why.
#[derive(Clone, Copy, Debug)]
struct Expiry {
    at: Micros,
    exemption: Exemption,
}

/// Slow checks run only every fifth time.
const SELDOM: u64 = 5;
/// A sampled run does the slowest checks this many times less often.
const SAMPLING: u64 = 7;

impl Properties {
    /// Drops the claims that rest on a promise which has ended.
    pub fn forget_what_was_shown(&mut self) {
        self.continuity = continuity::Continuity::default();
    }

    /// Checks all properties.
    pub fn check(world: &mut World) {
        world.observe();
        (0..world.hosts.len()).for_each(|host| continuity::check(world, host));
        let views = Views::read(world);
        let mut properties = std::mem::take(&mut world.properties);
        properties.checks += 1;
        let at_end = world.now + SECOND > world.plan.ends_at;

        properties.presence.check(world, &views);
        ghosts::check(world, &views);
        suspected::check(world, &views);
        restored::check(world, &views);
        properties.pushed.check(world);

        let sampling = if world.plan.is_sampled { SAMPLING } else { 1 };
        let checks = properties.checks;
        let is_due = |period| checks.is_multiple_of(period) || at_end;
        if is_due(sampling) {
            properties.watchers.check(world, checks);
        }
        if is_due(SELDOM * sampling) {
            index::check(world);
        }
        if is_due(SELDOM) {
            properties.versions.check(world);
        }

        probes::check(world, &views, at_end);
        if at_end {
            converged::check(world, &views);
            explained::check(world, &views);
            names::check(world);
            causes::check(world);
        }
        world.properties = properties;
    }
}

impl Views {
    fn read(world: &mut World) -> Self {
        let services = world.plan.services;
        let view = |host: &mut crate::host::Host| {
            let is_serving = host.paused == 0 && host.serves();
            is_serving.then(|| (0..services).map(|service| host.view(service)).collect())
        };
        Self(world.hosts.iter_mut().map(view).collect())
    }

    /// The serving nodes with their instances.
    pub fn serving(&self) -> impl Iterator<Item = (usize, &[Vec<Entry>])> {
        self.0
            .iter()
            .enumerate()
            .filter_map(|(host, views)| Some((host, views.as_deref()?)))
    }
}

/// How long a change may need between two hosts that work together: lost messages are repaired, and
/// the hosts may have to reconnect.
pub fn settles(world: &World) -> Micros {
    if world.plan.wild {
        30 * SECOND
    } else {
        12 * SECOND
    }
}

/// The last moment at which `host` could know that `other` lives and is a member. A process that
/// has not reached it yet only has the leases that the rest told it.
fn last_news(world: &World, other: usize, host: usize) -> Micros {
    let (oracle, now) = (&world.oracle, world.now);
    let last_contact = |by: usize| {
        let removed = [other, by]
            .into_iter()
            .filter_map(|one| oracle.removed_at(one, now));
        removed.fold(
            now - oracle.trouble(other, by, now).unwrap_or(0),
            Micros::min,
        )
    };
    let (own, began) = (last_contact(host), oracle.began[host]);
    if own >= began || oracle.reachable_since(other, host) <= began {
        return own;
    }
    (0..world.hosts.len())
        .filter(|by| world.hosts[*by].serves())
        .map(last_contact)
        .fold(own, Micros::min)
}

/// Whether the clocks of all hosts are so close that they follow the fastest one.
fn follow_one_clock(world: &World) -> bool {
    let skews = || world.hosts.iter().map(|host| host.skew);
    skews()
        .max()
        .zip(skews().min())
        .is_some_and(|(most, least)| most - least < limits::FOLLOWED_MILLIS as i64)
}

/// Whether the members can follow the clock that gave a stamp. They cannot if their clocks are days
/// apart, or if all that had heard that clock were removed or have lost their disks.
pub fn can_follow(world: &World, stamp: Millis) -> bool {
    let has_lost_one = world
        .hosts
        .iter()
        .any(|host| host.away > 0 || !host.wiped.is_empty());
    let is_remembered = world
        .hosts
        .iter()
        .any(|host| host.away == 0 && host.disk.ceiling >= stamp);
    follow_one_clock(world) && (is_remembered || !has_lost_one)
}

/// A subscriber has got a new list.
pub fn taken(world: &mut World, subscriber: (usize, usize), list: &List, before: Option<&Held>) {
    if world.plan.theme == Theme::Rolling {
        presence::kept_by_subscriber(world, subscriber, list, before);
    }
}
