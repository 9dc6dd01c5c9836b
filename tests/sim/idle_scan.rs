//! The idle scan of a process, which feeds the real detector of providers that do not answer.
//!
//! Health checks are no events, which would slow down each run. Instead the scan works out which
//! clients have sent one since the last scan.

use roster_engine::{
    health::{IdleScan, OverdueProvider, SuspicionAction, SuspicionDetector},
    node::Input,
};

use crate::{
    client_ip,
    event::{AtHost, MILLI, Micros},
    world::World,
};

const SCAN_PERIOD: Micros = SuspicionDetector::SCAN_MILLIS * MILLI;
const HEALTH_CHECK_MILLIS: u64 = 5_000;

impl World {
    pub fn scan_idle(&mut self, host: usize, incarnation: u32) {
        self.later_at_host(SCAN_PERIOD, host, AtHost::IdleScan { incarnation });
        let tick = self.hosts[host].now(self.now).tick;
        let process = self.hosts[host].process.as_mut().expect("it runs");

        let mut scan = IdleScan {
            single_process_users: (process.sessions.len() == 1)
                .then_some(None)
                .into_iter()
                .collect(),
            ..IdleScan::default()
        };
        for (connection, session) in &mut process.sessions {
            let client = &self.clients[session.client];
            let answers =
                client.connection() == Some(*connection) && client.frozen_until <= self.now;
            self.oracle.observe_answers(&session.id, answers, self.now);
            if answers && tick.since(session.last_message) >= HEALTH_CHECK_MILLIS {
                session.last_message = tick;
            }

            scan.connections += 1;
            scan.last_message = scan.last_message.max(session.last_message);
            if process.detector.is_overdue(tick, session.last_message)
                && client.kind.attributes().profile().answers_detection
                && process
                    .node
                    .reader()
                    .views()
                    .count_publications(&session.id)
                    > 0
            {
                let provider = OverdueProvider {
                    user: None,
                    host: client_ip(session.client).into(),
                    last_message: session.last_message,
                };
                scan.overdue.insert(session.id.clone(), provider);
            }
        }

        for (client, action) in process.detector.scan(tick, scan) {
            match action {
                // The overdue health check stands for the answer.
                SuspicionAction::Ask => continue,
                SuspicionAction::Suspect => self.feed(host, Input::Suspect(client)),
                SuspicionAction::Clear => self.feed(host, Input::ClearSuspicion(client)),
            };
        }
    }
}
