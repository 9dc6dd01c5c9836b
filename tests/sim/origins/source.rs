//! Where instances run. They start, stop and change their health. Origins also go silent, and
//! restart empty.

use std::ops::Range;

use roster_engine_test_support::Chance;
use roster_model::{Instance, Origin};

use super::HOLD;
use crate::{
    event::{MILLI, Micros, SECOND},
    plan::Plan,
    script::FAULTS_FROM,
    world::World,
};

/// The sites are in the order of their priority.
pub const NAMES: [&str; 4] = ["direct", Origin::NACOS, "west", "south"];
pub const DIRECT: usize = 0;
/// Service and port of the providers of each source.
const PROVIDERS: [&[(usize, u16)]; 4] = [
    &[(0, 1), (0, 2), (1, 1)],
    &[(0, 1), (0, 2), (0, 3), (0, LASTING), (1, 1)],
    &[(0, LASTING + 1), (1, 11), (1, 12)],
    &[(1, 21), (1, LASTING + 2)],
];
/// Providers from this port on never change.
pub const LASTING: u16 = 100;

#[derive(Clone, Debug)]
pub struct Provider {
    pub service: usize,
    /// Its weight is the number of its source, plus one.
    pub instance: Instance,
    pub runs: bool,
    /// When it last started or stopped. None when no node can still hear of its last end.
    pub unsettled: Option<Micros>,
    /// When it has registered again after a restart of its origin.
    returns: Micros,
}

pub struct Source {
    pub number: usize,
    pub providers: Vec<Provider>,
    /// Grows when followers have to read everything anew.
    pub connection: u32,
    silence: Range<Micros>,
    chance: Chance,
}

/// The site of a source. The own one is 0.
pub fn site(source: usize) -> usize {
    if source < 2 { 0 } else { source }
}

impl Source {
    pub fn new(plan: &Plan, number: usize) -> Self {
        let mut chance = Chance::new(plan.seed, 900 + number as u64);
        let provider = |&(service, port): &(usize, u16)| {
            let instance = Instance {
                ip: "10.0.3.1".into(),
                port,
                weight: number as f64 + 1.0,
                ..Instance::default()
            };
            Provider {
                service,
                instance,
                runs: true,
                unsettled: None,
                returns: 0,
            }
        };
        // Some are silent during all faults. Then only the cluster keeps their instances.
        let silence = if number != DIRECT && chance.percent(25) {
            FAULTS_FROM..plan.heal_at + 40 * SECOND
        } else {
            0..0
        };
        Self {
            number,
            providers: PROVIDERS[number].iter().map(provider).collect(),
            connection: 1,
            silence,
            chance,
        }
    }

    pub fn is_site(&self) -> bool {
        site(self.number) > 0
    }

    pub fn answers(&self, now: Micros) -> bool {
        !self.silence.contains(&now)
    }

    pub fn is_stale(&self, now: Micros) -> bool {
        !self.answers(now) && now > self.silence.start + 15 * SECOND
    }

    pub fn list(&self, service: usize, now: Micros) -> Vec<Instance> {
        let is_listed = |one: &&Provider| {
            one.service == service && one.runs && one.returns <= now && self.answers(now)
        };
        self.providers
            .iter()
            .filter(is_listed)
            .map(|one| one.instance.clone())
            .collect()
    }

    pub fn advance(&mut self, world: &mut World) {
        let (now, name) = (world.now, NAMES[self.number]);
        if world.oracle.is_whole() && world.hosts.iter().all(|host| host.away == 0) {
            let calm = world.oracle.disturbed_at.max(self.silence.end);
            for provider in &mut self.providers {
                provider
                    .unsettled
                    .take_if(|since| now > calm.max(*since) + crate::properties::settles(world));
            }
        }
        if !(FAULTS_FROM..world.plan.heal_at).contains(&now) {
            return;
        }
        for provider in self
            .providers
            .iter_mut()
            .filter(|one| one.instance.port < LASTING)
        {
            match self.chance.below(200) {
                0..3 => (provider.runs, provider.unsettled) = (!provider.runs, Some(now)),
                3 => provider.instance.healthy ^= true,
                _ => continue,
            }
            world.note(|| format!("{name}: {provider:?}"));
        }
        if self.number != DIRECT && now > self.silence.end && self.chance.below(150) == 0 {
            self.silence = now..now + self.chance.within(SECOND, 30 * SECOND);
            let restarts = self.chance.percent(50);
            self.connection += u32::from(restarts || !self.is_site());
            for provider in self.providers.iter_mut().filter(|_| restarts) {
                provider.returns = self.silence.end + self.chance.below(HOLD * MILLI - SECOND);
            }
            world.note(|| {
                format!(
                    "{name} is silent in {:?}, restarts: {restarts}",
                    self.silence
                )
            });
        }
    }
}
