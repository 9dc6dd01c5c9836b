//! Keeps the records of accepted changes, for the audit trail.
//!
//! Administrative records have their own room, so no change of a service or a config can push them
//! out. In a full room, the user with the most records loses one: the oldest of its longest
//! *series*, which are its records with one operation in one namespace. So a program that publishes
//! in a loop erases only its own past.

use std::cmp::Reverse;

use compact_str::{CompactString, format_compact};
use imbl::{OrdMap, OrdSet};
use roster_model::{
    AuditRecord, AuditedRequest, CommittedChange, CommittedKey, CommittedValue, ConfigKey, Millis,
    Outcome, Proposal, ResourceKind,
};

use crate::{
    acl::{AccessTarget, Protected},
    state_machine::{State, apply::Edit},
};

/// A user, or `None` for all who did not have to log in.
type User = Option<CompactString>;
/// An operation and a namespace.
type Series = (CompactString, Option<CompactString>);
/// The number of records of an owner, and its newest one. Of two owners with as many records, the
/// one that was idle longer ranks higher. So a record that was just added is never dropped.
type Rank = (usize, Reverse<u64>);

fn series_of(request: &AuditedRequest) -> Series {
    (request.operation.clone(), request.namespace.clone())
}

/// `None` for an owner without records.
fn rank(numbers: &OrdSet<u64>) -> Option<Rank> {
    let newest = numbers.get_max()?;
    Some((numbers.len(), Reverse(*newest)))
}

/// The numbers of records by their owner, and the owners by their rank.
#[derive(Clone, Debug, Default)]
struct Shares<K: Clone + Ord> {
    numbers: OrdMap<K, OrdSet<u64>>,
    ranking: OrdMap<Rank, K>,
}

impl<K: Clone + Ord> Shares<K> {
    /// Adds the number of a record to those of its owner, or removes it.
    fn set(&mut self, owner: &K, number: u64, exists: bool) {
        let mut numbers = self.numbers.remove(owner).unwrap_or_default();
        if let Some(old) = rank(&numbers) {
            self.ranking.remove(&old);
        }

        if exists {
            numbers.insert(number);
        } else {
            numbers.remove(&number);
        }

        if let Some(new) = rank(&numbers) {
            self.ranking.insert(new, owner.clone());
            self.numbers.insert(owner.clone(), numbers);
        }
    }

    /// The owner that loses the next record.
    fn largest(&self) -> Option<&K> {
        self.ranking.get_max().map(|(_, owner)| owner)
    }
}

/// The records that compete for the same room.
#[derive(Clone, Debug, Default)]
struct Room {
    count: usize,
    users: Shares<User>,
    series: OrdMap<User, Shares<Series>>,
}

impl Room {
    /// The numbers of the series from which the next record is dropped.
    fn longest_series(&self) -> Option<&OrdSet<u64>> {
        let series = self.series.get(self.users.largest()?)?;
        series.numbers.get(series.largest()?)
    }

    /// The newest record of the series to which a request belongs.
    fn newest_like(&self, request: &AuditedRequest) -> Option<u64> {
        let series = self.series.get(&request.user)?;
        series.numbers.get(&series_of(request))?.get_max().copied()
    }
}

/// Who has which audit records. It follows from the pairs of the state, in whatever order they are
/// loaded.
#[derive(Clone, Debug, Default)]
pub(super) struct AuditIndex {
    administration: Room,
    data: Room,
}

impl AuditIndex {
    /// Notes that the state has got a value, or with `exists` false that it has lost one. Ignores
    /// values that are no audit records.
    pub(super) fn update(&mut self, value: &CommittedValue, exists: bool) {
        let CommittedValue::AuditRecord(record) = value else {
            return;
        };
        let room = if record.is_administrative {
            &mut self.administration
        } else {
            &mut self.data
        };
        room.count = if exists {
            room.count + 1
        } else {
            room.count - 1
        };

        let user = &record.request.user;
        room.users.set(user, record.number, exists);

        let mut series = room.series.remove(user).unwrap_or_default();
        series.set(&series_of(&record.request), record.number, exists);
        if !series.numbers.is_empty() {
            room.series.insert(user.clone(), series);
        }
    }

    fn room_of(&self, record: &AuditRecord) -> &Room {
        if record.is_administrative {
            &self.administration
        } else {
            &self.data
        }
    }
}

impl State {
    /// All audit records, the oldest first.
    pub fn audit_records(&self) -> impl Iterator<Item = AuditRecord> {
        self.keys_of_kind_from(CommittedKey::AuditRecord(0))
            .filter_map(move |key| match key {
                CommittedKey::AuditRecord(number) => self.audit_record(*number),
                _ => None,
            })
    }

    /// The oldest record of each series that has lost earlier ones.
    pub fn trimmed_audit_series(&self) -> impl Iterator<Item = AuditRecord> {
        [&self.audit.administration, &self.audit.data]
            .into_iter()
            .flat_map(|room| room.series.values())
            .flat_map(|series| series.numbers.values())
            .filter_map(move |numbers| self.audit_record(*numbers.get_min()?))
            .filter(|oldest| oldest.predecessors > 0)
    }

    /// The time up to which records of any user, operation and namespace may be missing, because
    /// a series has lost its last record. `None` if that has never happened.
    pub fn audit_horizon(&self) -> Option<Millis> {
        match self.get(&CommittedKey::AuditHorizon)? {
            CommittedValue::AuditHorizon(at) => Some(at),
            _ => None,
        }
    }

    fn audit_record(&self, number: u64) -> Option<AuditRecord> {
        match self.get(&CommittedKey::AuditRecord(number))? {
            CommittedValue::AuditRecord(record) => Some(*record),
            _ => None,
        }
    }
}

impl Edit<'_> {
    /// Applies a change, and records who asked for it. A proposal that is refused or changes nothing
    /// gets no record.
    pub(super) fn apply_audited(
        &mut self,
        mut request: AuditedRequest,
        change: Proposal,
    ) -> Outcome {
        let is_administrative = matches!(
            change.target(),
            AccessTarget::Account(_) | AccessTarget::Server
        );
        let config = match change.change() {
            Proposal::Config(operation) => Some(operation.key().clone()),
            _ => None,
        };

        let outcome = self.apply_proposal(change);
        if matches!(outcome, Outcome::Refused(_)) || self.changes.is_empty() {
            return outcome;
        }

        if let Some(key) = &config {
            self.describe_config_change(&mut request, key);
        }
        self.add_audit_record(request, is_administrative);
        outcome
    }

    /// Fills in what [`Proposal::audited`] leaves out for a config, and the revision by which the
    /// history of the config has the change.
    fn describe_config_change(&self, request: &mut AuditedRequest, key: &ConfigKey) {
        let ConfigKey {
            namespace,
            group,
            id,
        } = key;
        let prefix = ResourceKind::Configs.prefix();
        request.namespace = Some(namespace.clone());
        request.target = format_compact!("{namespace}:{group}:{prefix}{id}");

        // A removal ends with the config itself, after its gray releases.
        let gray_name = self.changes.iter().rev().find_map(|change| match change {
            CommittedChange::Put(CommittedValue::Config(config)) => {
                Some(config.audience.gray_name())
            }
            CommittedChange::Gone(CommittedKey::Config(_, gray)) => Some(gray.clone()),
            _ => None,
        });
        let revision = self.next_revision();
        request.params = match gray_name.as_deref() {
            Some("") => format_compact!(r#"{{"revision":{revision}}}"#),
            Some(gray) => format_compact!(r#"{{"gray":"{gray}","revision":{revision}}}"#),
            None => CompactString::default(),
        };
    }

    /// Stores the record of the current proposal. If its room is full, drops another record.
    pub(super) fn add_audit_record(&mut self, request: AuditedRequest, is_administrative: bool) {
        let mut record = AuditRecord {
            number: self.next_revision(),
            is_administrative,
            predecessors: 0,
            request,
        };
        let room = self.state.audit.room_of(&record);
        let previous = room.newest_like(&record.request);
        if let Some(previous) = previous.and_then(|number| self.state.audit_record(number)) {
            record.predecessors = previous.predecessors + 1;
        }

        self.put(CommittedValue::AuditRecord(Box::new(record.clone())));

        let room = self.state.audit.room_of(&record);
        if room.count > record.capacity()
            && let Some(series) = room.longest_series()
            && let Some(&oldest) = series.get_min()
        {
            let is_last_of_series = series.len() == 1;
            self.drop_audit_record(oldest, is_last_of_series);
        }
    }

    /// Removes a record. Its successor in the series shows that it is missing. Without one, the
    /// horizon does.
    fn drop_audit_record(&mut self, number: u64, is_last_of_series: bool) {
        if is_last_of_series && let Some(dropped) = self.state.audit_record(number) {
            let horizon = self.state.audit_horizon().unwrap_or_default();
            self.put(CommittedValue::AuditHorizon(
                horizon.max(dropped.request.at),
            ));
        }
        self.remove(CommittedKey::AuditRecord(number));
    }
}
