//! Measures how long the changes of one instance or config take to reach one client.

use crate::{
    journal::RunJournal,
    judge::{Delay, Observation, Period},
    promise::Deadline,
};

/// A change that a node has acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Change {
    pub deadline: Deadline,
    /// Later changes have higher versions.
    pub version: u64,
    /// The node that has acknowledged it.
    pub source: usize,
    /// When its deadline began, in seconds since the start.
    pub since: f64,
}

/// The acknowledged changes that a client does not have yet.
pub(super) struct PendingChanges {
    /// The name of the service or config.
    name: String,
    /// The node of the client.
    node: usize,
    /// The newest version that has arrived.
    arrived: u64,
    changes: Vec<Change>,
}

impl PendingChanges {
    pub(super) fn new(name: &str, node: usize) -> Self {
        Self {
            name: name.to_owned(),
            node,
            arrived: 0,
            changes: Vec::new(),
        }
    }

    /// Begins to wait for a change. Its push may have overtaken the acknowledgement.
    pub(super) fn expect(&mut self, journal: &RunJournal, change: Change) {
        self.changes.push(change);
        self.arrive(journal, self.arrived);
    }

    /// Reports the delays of all changes up to `version`, because pushes merge changes.
    pub(super) fn arrive(&mut self, journal: &RunJournal, version: u64) {
        self.arrived = self.arrived.max(version);
        for change in self
            .changes
            .iter()
            .filter(|change| change.version <= version)
        {
            self.report(journal, change);
        }
        self.changes.retain(|change| change.version > version);
    }

    /// Stops waiting, and reports how long each change has been on its way.
    pub(super) fn abandon(&mut self, journal: &RunJournal) {
        for change in &self.changes {
            self.report(journal, change);
        }
        self.changes.clear();
    }

    /// Since when the oldest change is on its way.
    pub(super) fn oldest(&self) -> Option<f64> {
        self.changes.first().map(|change| change.since)
    }

    fn report(&self, journal: &RunJournal, change: &Change) {
        journal.observe(Observation::Delay(Delay {
            deadline: change.deadline,
            period: Period::new(change.since, journal.seconds()),
            source: change.source,
            node: self.node,
            is_done: change.version <= self.arrived,
            what: format!(
                "a push of {} from node {} to node {}",
                self.name,
                change.source + 1,
                self.node + 1
            ),
        }));
    }
}
