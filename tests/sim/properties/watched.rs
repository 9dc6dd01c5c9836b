//! Property 10: a watcher that applies all events knows exactly what a query shows, also after it
//! went on at another node.

use roster_engine::registry::WatchScope;
use roster_engine_test_support::Watched;

use crate::{host::Host, world::World};

/// A watcher changes its node after this many checks, even if the node lives.
const STAYS: u64 = 5;
/// The services that watchers ask for.
const WATCHED: [&str; 3] = ["*", "orders", "s*"];

/// How often watchers had to change their node, and how often they had to begin anew because of
/// that.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moves {
    pub all: u64,
    pub anew: u64,
}

impl Moves {
    pub fn add(&mut self, more: Self) {
        self.all += more.all;
        self.anew += more.anew;
    }
}

#[derive(Default)]
pub struct Watchers {
    /// Each with its host, and the incarnation of the process there.
    all: Vec<((usize, u32), Watched)>,
    pub moves: Moves,
}

impl Watchers {
    pub fn check(&mut self, world: &World, checks: u64) {
        if self.all.is_empty() {
            let scope = |name| WatchScope::parse("", "", name).expect("legal");
            self.all = WATCHED
                .map(|name| ((0, 0), Watched::new(scope(name))))
                .into();
        }
        for (number, ((host, incarnation), watched)) in self.all.iter_mut().enumerate() {
            let serves = |host: &Host| host.paused == 0 && host.serves();
            let is_there =
                serves(&world.hosts[*host]) && world.hosts[*host].incarnation == *incarnation;
            if !is_there || (checks + number as u64).is_multiple_of(STAYS) {
                let others = (1..=world.hosts.len()).map(|step| (*host + step) % world.hosts.len());
                let Some(next) = others.into_iter().find(|host| serves(&world.hosts[*host])) else {
                    continue;
                };
                (*host, *incarnation) = (next, world.hosts[next].incarnation);
                let resets = watched.resets;
                let views = world.hosts[next].reader().expect("it serves").views();
                watched.resume(views);
                watched.read(views);
                self.moves.all += 1;
                self.moves.anew += u64::from(watched.resets > resets);
            }
            let views = world.hosts[*host].reader().expect("it serves").views();
            while watched.read(views) {}
        }
    }
}
