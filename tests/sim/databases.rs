//! Databases: persistent instances, which the nodes probe. Each works for a while, and then does
//! not. After the last fault they stay as they are.

use roster_engine::{
    health::ScheduledProbe,
    node::{Input, Output},
};
use roster_engine_test_support::Chance;
use roster_model::{CommittedChange, CommittedValue, Instance, ProbeResult, ServiceKey, limits};

use crate::{
    event::{AtHost, MILLI, Micros, SECOND},
    plan::Plan,
    properties,
    world::World,
};

pub const DATABASES: u16 = 8;
/// The time between two probes of a database.
pub const INTERVAL: Micros = limits::PROBE_MILLIS * MILLI;
/// How long a database stays as it is.
const PHASE: Micros = 40 * SECOND;

pub struct Databases {
    chance: Chance,
    /// When each database was last probed, and by which host.
    pub probed: Vec<Option<(Micros, usize)>>,
    /// When the network between hosts was last cut or slow, or a host was no member.
    pub disrupted_at: Micros,
    /// Since when each host does not run.
    pub down_since: Vec<Option<Micros>>,
    /// When a host last began to run again.
    pub returned_at: Micros,
}

pub fn service() -> ServiceKey {
    ServiceKey::new("", "", "databases").expect("legal")
}

/// What the Raft group tells each node at its start.
pub fn registered() -> Input {
    let instance = |port| {
        Box::new(Instance {
            ip: "10.0.2.1".into(),
            port,
            ..Instance::default()
        })
    };
    let put = |port| {
        CommittedChange::Put(CommittedValue::Instance {
            service: service(),
            instance: instance(port),
        })
    };
    Input::Committed((1..=DATABASES).map(put).collect())
}

/// Whether a database works.
pub fn works(plan: &Plan, port: u16, now: Micros) -> bool {
    let phase = now.min(plan.heal_at) / PHASE;
    Chance::new(plan.seed, 1_000 + u64::from(port) * 1_000 + phase).percent(60)
}

impl Databases {
    pub fn new(plan: &Plan) -> Self {
        Self {
            chance: Chance::new(plan.seed, 6),
            probed: vec![None; usize::from(DATABASES)],
            disrupted_at: 0,
            returned_at: 0,
            down_since: vec![None; plan.skews.len()],
        }
    }
}

impl World {
    /// Carries out what a node asks for because of its probes.
    pub fn carry_out_probe(&mut self, host: usize, output: &Output) {
        if let Output::Probe(probe) = output {
            self.probe(host, probe);
        }
    }

    /// A node probes a database. Some results are lost.
    fn probe(&mut self, host: usize, probe: &ScheduledProbe) {
        let port = probe.probe.port;
        properties::probed(self, host, port);
        let (is_lost, takes) = (
            self.databases.chance.percent(3),
            self.databases.chance.within(1, 900),
        );
        if is_lost {
            return;
        }
        let certain = self.databases.chance.percent(50);
        let result = match works(&self.plan, port, self.now) {
            true => ProbeResult::Passed,
            false => ProbeResult::Failed {
                certain,
                reason: "does not work".into(),
            },
        };
        let incarnation = self.hosts[host].incarnation;
        self.later_at_host(
            takes * MILLI,
            host,
            AtHost::Probed {
                incarnation,
                probe: probe.id,
                result,
            },
        );
    }
}
