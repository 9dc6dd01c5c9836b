//! The plan of a run. It is created from the seed before the run starts, so it can be shortened and
//! repeated.

use std::fmt;

use roster_engine_test_support::Chance;
use roster_model::Suffrage;

use crate::{
    client::Kind,
    event::{Micros, SECOND},
    number,
    origins::Following,
    script,
};

/// The largest difference of a clock, in milliseconds.
pub const DAY_MILLIS: u64 = 24 * 3_600_000;

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub theme: Theme,
    /// The difference between the wall clock of each host and the true time, in milliseconds.
    pub skews: Vec<i64>,
    /// The first so many hosts vote, and the others are non-voters.
    pub voters: usize,
    pub clients: Vec<Kind>,
    pub services: u8,
    /// Whether the network also loses, repeats and reorders single messages.
    pub wild: bool,
    /// None if the run has no origins.
    pub origins: Option<Following>,
    pub actions: Vec<Action>,
    pub heal_at: Micros,
    pub ends_at: Micros,
    /// Whether the slowest checks run less often. Plain `cargo test` saves time with that in the
    /// plans that are written by hand.
    pub is_sampled: bool,
}

#[derive(Clone, Debug)]
pub struct Action {
    pub at: Micros,
    pub deed: Deed,
}

#[derive(Clone, Debug)]
pub enum Deed {
    Fault { lasts: Micros, fault: Fault },
    Act { client: usize, act: Act },
}

/// Faults, and actions of operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The host is killed, and restarted when the fault ends.
    Crash {
        host: usize,
    },
    /// The same, and its disk is emptied.
    Wipe {
        host: usize,
    },
    /// The process is paused.
    Pause {
        host: usize,
    },
    /// The host is stopped with a signal, and restarted when the fault ends.
    Stop {
        host: usize,
    },
    Cut {
        from: usize,
        to: usize,
    },
    /// The hosts in the set and the others cannot reach each other.
    Split {
        set: u32,
    },
    Slow {
        a: usize,
        b: usize,
        by: Micros,
    },
    /// One stream ends, but the path works.
    Break {
        from: usize,
        to: usize,
    },
    /// The host is removed from the members, and added again when the fault ends. It keeps running.
    /// `notified` is whether it learns this.
    Away {
        host: usize,
        notified: bool,
    },
    /// The proxy ends the connections of all clients.
    ProxyRestart,
    /// The wall clock jumps by this number of milliseconds.
    Jump {
        host: usize,
        by: i64,
    },
}

/// Actions of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Publishes instances for a service. With `shared`, other clients publish the same address.
    Publish {
        service: u8,
        ports: Vec<u16>,
        shared: bool,
    },
    /// Changes one of its instances about once a second from now on. The addresses stay.
    KeepUpdating,
    Withdraw {
        service: u8,
    },
    Subscribe {
        service: u8,
    },
    Unsubscribe {
        service: u8,
    },
    /// Ends and closes its connection.
    Quit,
    /// Ends without closing its connection.
    Die,
    /// Does nothing for this long, and then continues.
    Freeze(Micros),
    /// Starts again without any registrations.
    Begin,
    /// Loses its connection without being told.
    Blip,
    /// Is asked to move: closes its connection, and registers again at the next host.
    Move,
    /// After its next lost connection it registers, closes the new connection, and opens another.
    ConnectTwice,
    /// Stops acknowledging pushes, or starts again.
    Mute(bool),
    /// An HTTP client sends each request to any node, or always to the same one.
    Roam(bool),
}

/// The kind of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Theme {
    Calm,
    /// A rolling restart.
    Rolling,
    /// All hosts are killed at once and restarted.
    Blackout,
    /// All kinds of faults.
    Storm,
    /// Only network faults.
    Cuts,
    /// Wrong clocks and crashes.
    Clocks,
    /// Very long pauses.
    Sleep,
    /// One fault that outlasts every lease, during which a provider dies.
    Outage,
    /// As in `roster chaos`: nodes fail while others are cut off, and busy clients move between
    /// them.
    Handover,
    /// One fault at a time, with the measured SDKs. No instance may vanish, whatever the leases
    /// are, unless its client is not evacuated from a node that is cut off.
    Everyday,
    /// Two faults or routine operations that overlap, with the same promise.
    Pair,
}

impl Theme {
    /// Whether the end of a lease is no exemption for a missing instance.
    pub fn ignores_leases(self) -> bool {
        matches!(self, Self::Everyday | Self::Pair)
    }
}

/// How long the cluster may need to reach the right state after all faults: confirmation of dead
/// nodes, the longest lease, the slowest new registration, missing heartbeats, and a margin.
pub const SETTLES: Micros = (5 + 55 + 30 + 30 + 20) * SECOND;

impl Plan {
    /// The plan of a seed. `HOSTS` sets the number of hosts for all seeds.
    pub fn new(seed: u64) -> Self {
        Self::sized(seed, |drawn| number("HOSTS", drawn) as usize)
    }

    /// The plan of a seed for another number of hosts. `size` gets the number that the seed has
    /// drawn.
    pub fn sized(seed: u64, size: impl FnOnce(u64) -> usize) -> Self {
        let mut chance = Chance::new(seed, 1);
        let theme = match chance.below(100) {
            _ if seed.is_multiple_of(script::OUTAGE_EVERY) => Theme::Outage,
            _ if Chance::new(seed, 6).percent(25) => Theme::Handover,
            _ if Chance::new(seed, 7).percent(15) => Theme::Everyday,
            0..5 => Theme::Calm,
            5..25 => Theme::Rolling,
            25..35 => Theme::Blackout,
            35..70 => Theme::Storm,
            70..85 => Theme::Cuts,
            85..95 => Theme::Clocks,
            _ => Theme::Sleep,
        };

        let hosts = match (theme, chance.below(100)) {
            (Theme::Rolling | Theme::Cuts | Theme::Everyday, _) => 3,
            (Theme::Handover | Theme::Outage, 0..70) => 3,
            (Theme::Handover | Theme::Outage, _) => 5,
            (_, 0..5) => 1,
            (_, 5..10) => 2,
            (_, 10..85) => 3,
            (_, 85..90) => 4,
            _ => 5,
        };
        let hosts = size(hosts);
        assert!(
            hosts < u32::BITS as usize,
            "the hosts of a split are the bits of a number"
        );
        let voters = hosts.min(if Chance::new(seed, 10).percent(50) {
            3
        } else {
            5
        });

        // The clocks are spread over this many milliseconds.
        let furthest = match theme {
            Theme::Clocks => [40_000, 2 * DAY_MILLIS][chance.index(2)],
            _ => [50, 2_000, 20_000][chance.index(3)],
        };
        let skews = (0..hosts)
            .map(|_| chance.below(furthest) as i64 - furthest as i64 / 2)
            .collect();

        // Most hosts of a large cluster have a client too.
        let count = chance.within(4, 9) + hosts.saturating_sub(5) as u64 / 2;
        let kind = |_| match theme {
            Theme::Handover if chance.percent(60) => Kind::Eager,
            _ => Kind::SDKS[chance.index(Kind::SDKS.len())],
        };
        let clients = (0..count).map(kind).collect();

        let fault_time = chance.within(40, 150) * SECOND;
        let mut plan = Self {
            seed,
            theme,
            skews,
            voters,
            clients,
            services: chance.within(1, 4) as u8,
            wild: matches!(theme, Theme::Storm | Theme::Cuts) && chance.percent(30),
            origins: None,
            actions: Vec::new(),
            heal_at: script::FAULTS_FROM + fault_time,
            ends_at: 0,
            is_sampled: false,
        };
        script::write(&mut plan, &mut chance);
        plan.ends_at = plan.heal_at + SETTLES + 10 * SECOND;
        plan
    }

    /// Whether a host votes.
    pub fn suffrage(&self, host: usize) -> Suffrage {
        Suffrage::from_non_voter(host >= self.voters)
    }

    /// Whether the theme lets no instance of this kind of client vanish, whatever its lease is.
    /// Only a client that stays at a node that is cut off may miss its lease.
    pub fn promises_no_gap(&self, kind: Kind) -> bool {
        let may_be_stranded = |action: &Action| match &action.deed {
            Deed::Fault { fault, .. } => match fault {
                Fault::Split { .. } => true,
                Fault::Cut { .. } => self.theme == Theme::Pair,
                _ => false,
            },
            Deed::Act { .. } => false,
        };
        self.theme.ignores_leases()
            && (kind.is_evacuated() || !self.actions.iter().any(may_be_stranded))
    }

    /// The same plan with other actions.
    pub fn with(&self, actions: Vec<Action>) -> Self {
        Self {
            actions,
            ..self.clone()
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            theme,
            skews,
            voters,
            clients,
            services,
            wild,
            ..
        } = self;
        writeln!(
            out,
            "seed {seed}: {theme:?}, {} hosts with clocks off by {skews:?} ms, wild: {wild}",
            skews.len()
        )?;
        writeln!(
            out,
            "{voters} voters, {services} services, clients {clients:?}"
        )?;
        for Action { at, deed } in &self.actions {
            write!(out, "  {:>9.3} s  ", *at as f64 / SECOND as f64)?;
            match deed {
                Deed::Act { client, act } => writeln!(out, "client {client}: {act:?}")?,
                Deed::Fault { lasts, fault } => {
                    writeln!(out, "{fault:?} for {:.1} s", *lasts as f64 / SECOND as f64)?;
                }
            }
        }
        write!(
            out,
            "  {:>9.3} s  faults end",
            self.heal_at as f64 / SECOND as f64
        )
    }
}
