//! Keeps the records of accepted changes, for the audit log.
//!
//! Administrative records have their own room, so no change of a service or a config can push them
//! out. In a full room, the user with the most records loses one: the oldest of its longest
//! *series*, which are its records with one operation in one namespace. So a program that publishes
//! in a loop erases only its own past. Before that, deleted users and namespaces lose their oldest
//! records, down to a small share of the room.

use std::{cmp::Reverse, sync::Arc};

use compact_str::{CompactString, format_compact};
use imbl::{OrdMap, OrdSet};
use roster_model::{
    AuditRecord, AuditedRequest, CommittedChange, CommittedKey, CommittedValue, Millis, Outcome,
    Proposal,
};

use crate::{
    acl::AccessTarget,
    description::Description,
    state_machine::{State, apply::Edit, rules::Rules},
};

/// A user, or `None` for all who did not have to log in.
type User = Option<CompactString>;
/// The number of records of an owner, and its newest one. Of two owners with as many records, the
/// one that was idle longer ranks higher. So a record that was just added is never dropped.
type Rank = (usize, Reverse<u64>);

const HIGHEST_RANK: Rank = (usize::MAX, Reverse(0));

/// Deleted users and namespaces lose first only while they hold more than one in so many records of
/// a room. Otherwise a deletion would erase the evidence of what has led to it.
const DELETED_SHARE: usize = 8;

/// What the records of one series have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    user: Arc<User>,
    operation: CompactString,
    namespace: Option<CompactString>,
}

impl Series {
    fn new(user: Arc<User>, request: &AuditedRequest) -> Self {
        Self {
            user,
            operation: request.operation.clone(),
            namespace: request.namespace.clone(),
        }
    }
}

/// The numbers of records by their owner, which is a user, a namespace or a series.
///
/// Users who have left keep their last records, so there can be as many owners as records. A tree
/// for each owner would waste memory, because even a tree with one entry allocates room for 16. So
/// all owners share the same two trees.
#[derive(Clone, Debug, Default)]
struct RecordsByOwner<K: Ord> {
    numbers: OrdSet<(Arc<K>, u64)>,
    /// Only the owners that have records.
    ranks: OrdMap<Arc<K>, Rank>,
    /// Those of them that are deleted, each with the number of its oldest record.
    deleted: OrdMap<Arc<K>, u64>,
    /// The same by that number, with how many records each has.
    deleted_by_age: OrdMap<u64, usize>,
    /// The sum of these counts.
    deleted_records: usize,
}

impl<K: Ord> RecordsByOwner<K> {
    /// Returns the stored `Arc` of an owner, so that all its records share one copy of its name,
    /// and its rank. A new owner gets a new `Arc`, and has no rank.
    fn intern(&self, owner: K) -> (Arc<K>, Option<Rank>) {
        let owner = Arc::new(owner);
        match self.ranks.get_key_value(&owner) {
            Some((shared, rank)) => (shared.clone(), Some(*rank)),
            None => (owner, None),
        }
    }

    /// The numbers of the records of an owner, the oldest first.
    fn numbers(&self, owner: &Arc<K>) -> impl DoubleEndedIterator<Item = u64> {
        self.numbers
            .range((owner.clone(), 0)..=(owner.clone(), u64::MAX))
            .map(|(_, number)| *number)
    }

    /// Adds the number of a record to those of its owner, or removes it. Returns the new rank of
    /// the owner, or `None` if it has no record left.
    fn set(&mut self, owner: &Arc<K>, number: u64, exists: bool) -> Option<Rank> {
        let was_deleted = self.unmark(owner);
        let mut count = self.ranks.get(owner).map_or(0, |(count, _)| *count);
        if exists {
            self.numbers.insert((owner.clone(), number));
            count += 1;
        } else {
            self.numbers.remove(&(owner.clone(), number));
            count -= 1;
        }

        let Some(newest) = self.numbers(owner).next_back() else {
            self.ranks.remove(owner);
            return None;
        };
        let rank = (count, Reverse(newest));
        self.ranks.insert(owner.clone(), rank);
        if was_deleted {
            self.mark(owner);
        }
        Some(rank)
    }

    /// Notes whether an owner is deleted. This is forgotten while it has no records.
    fn set_deleted(&mut self, owner: K, is_deleted: bool) {
        if is_deleted == self.deleted.contains_key(&owner) {
            return;
        }

        let (owner, _) = self.intern(owner);
        if is_deleted {
            self.mark(&owner);
        } else {
            self.unmark(&owner);
        }
    }

    fn mark(&mut self, owner: &Arc<K>) {
        let oldest = self.numbers(owner).next();
        if let (Some(oldest), Some(&(count, _))) = (oldest, self.ranks.get(owner)) {
            self.deleted.insert(owner.clone(), oldest);
            self.deleted_by_age.insert(oldest, count);
            self.deleted_records += count;
        }
    }

    /// Returns whether the owner was marked as deleted.
    fn unmark(&mut self, owner: &Arc<K>) -> bool {
        let Some(oldest) = self.deleted.remove(owner) else {
            return false;
        };
        self.deleted_records -= self.deleted_by_age.remove(&oldest).unwrap_or_default();
        true
    }

    /// The oldest record of all deleted owners, if they have more than `reserve`.
    fn oldest_of_deleted(&self, reserve: usize) -> Option<u64> {
        let (oldest, _) = self.deleted_by_age.get_min()?;
        (self.deleted_records > reserve).then_some(*oldest)
    }
}

/// The records that compete for the same room.
#[derive(Clone, Debug, Default)]
struct Room {
    users: RecordsByOwner<User>,
    namespaces: RecordsByOwner<CompactString>,
    series: RecordsByOwner<Series>,
    user_ranking: OrdMap<Rank, Arc<User>>,
    /// A series competes only with those of the same user.
    series_ranking: OrdMap<(Arc<User>, Rank), Arc<Series>>,
}

impl Room {
    fn count(&self) -> usize {
        self.users.numbers.len()
    }

    /// Adds a record that the room lacks, or removes one that it has.
    fn set(&mut self, record: &AuditRecord, exists: bool) {
        let (user, old_rank) = self.users.intern(record.request.user.clone());
        if let Some(rank) = old_rank {
            self.user_ranking.remove(&rank);
        }
        if let Some(rank) = self.users.set(&user, record.number, exists) {
            self.user_ranking.insert(rank, user.clone());
        }

        if let Some(namespace) = &record.request.namespace {
            let (namespace, _) = self.namespaces.intern(namespace.clone());
            self.namespaces.set(&namespace, record.number, exists);
        }

        let series = Series::new(user.clone(), &record.request);
        let (series, old_rank) = self.series.intern(series);
        if let Some(rank) = old_rank {
            self.series_ranking.remove(&(user.clone(), rank));
        }
        if let Some(rank) = self.series.set(&series, record.number, exists) {
            self.series_ranking.insert((user, rank), series);
        }
    }

    /// The record that is dropped next. It is the oldest of its series.
    fn next_to_drop(&self, rules: Rules) -> Option<u64> {
        match rules {
            Rules::Format6 | Rules::Version5 => self.oldest_of_largest_user(),
            Rules::Version6 => self
                .oldest_of_deleted()
                .or_else(|| self.oldest_of_largest_user()),
        }
    }

    fn oldest_of_deleted(&self) -> Option<u64> {
        let reserve = self.count() / DELETED_SHARE;
        let of_user = self.users.oldest_of_deleted(reserve);
        let of_namespace = self.namespaces.oldest_of_deleted(reserve);
        of_user.into_iter().chain(of_namespace).min()
    }

    fn oldest_of_largest_user(&self) -> Option<u64> {
        let (_, user) = self.user_ranking.get_max()?;
        let (_, longest) = self
            .series_ranking
            .get_prev(&(user.clone(), HIGHEST_RANK))?;
        self.series.numbers(longest).next()
    }

    /// The newest record of the series to which a request belongs.
    fn newest_like(&self, request: &AuditedRequest) -> Option<u64> {
        let series = Series::new(Arc::new(request.user.clone()), request);
        let (_, rank) = self.series.intern(series);
        rank.map(|(_, Reverse(newest))| newest)
    }

    /// The oldest record of each series.
    fn oldest_of_each_series(&self) -> impl Iterator<Item = u64> {
        self.series
            .ranks
            .keys()
            .filter_map(|series| self.series.numbers(series).next())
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
        room.set(record, exists);
    }

    /// Notes whether a namespace is deleted. Call it whenever that changes, and for each new record.
    pub(super) fn set_namespace_deleted(&mut self, id: &str, is_deleted: bool) {
        for room in [&mut self.administration, &mut self.data] {
            room.namespaces.set_deleted(id.into(), is_deleted);
        }
    }

    /// The same for a user.
    pub(super) fn set_user_deleted(&mut self, name: &str, is_deleted: bool) {
        for room in [&mut self.administration, &mut self.data] {
            room.users.set_deleted(Some(name.into()), is_deleted);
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
            .flat_map(Room::oldest_of_each_series)
            .filter_map(move |number| self.audit_record(number))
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
    /// Applies a change, and records who asked for it. A proposal that is rejected or changes
    /// nothing gets no record.
    pub(super) fn apply_audited(
        &mut self,
        mut request: AuditedRequest,
        change: Proposal,
    ) -> Outcome {
        // A rollout writes a record for each of its configs.
        if let Proposal::Rollout(operation) = change {
            return self.apply_rollout(*operation, Some(&request));
        }

        let Description {
            target, namespace, ..
        } = Description::of(&change);
        let outcome = self.apply_proposal(change);
        if matches!(outcome, Outcome::Rejected(_)) || self.changes.is_empty() {
            return outcome;
        }

        // `Command::audited` has left these out for a config.
        if let AccessTarget::Configs(_) = target {
            request.namespace = namespace;
            request.target = format_compact!("{target}");
            request.params = self.config_change_params();
        }
        // The history of a service names the requester of each change.
        if let (AccessTarget::Services(_), Some(by)) = (&target, request.requester()) {
            for change in std::mem::take(&mut self.changes) {
                let requested = CommittedChange::Requested(by.clone(), Box::new(change));
                self.changes.push(requested);
            }
        }

        let is_administrative = target.path().is_none();
        self.add_audit_record(request, is_administrative);
        outcome
    }

    /// The gray release that the current proposal has changed, if any, and the revision under which
    /// the config history has the change, as a JSON object.
    fn config_change_params(&self) -> CompactString {
        // A removal ends with the config itself, after its gray releases.
        let gray_name = self.changes.iter().rev().find_map(|change| match change {
            CommittedChange::Put(CommittedValue::Config(config)) => {
                Some(config.audience.gray_name())
            }
            CommittedChange::Gone(CommittedKey::Config(_, gray)) => Some(gray.clone()),
            _ => None,
        });
        let revision = self.next_revision();
        match gray_name.as_deref() {
            Some("") => format_compact!(r#"{{"revision":{revision}}}"#),
            Some(gray) => format_compact!(r#"{{"gray":"{gray}","revision":{revision}}}"#),
            None => CompactString::default(),
        }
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
        if room.count() > record.capacity()
            && let Some(oldest) = room.next_to_drop(self.rules)
        {
            self.drop_audit_record(oldest);
        }
    }

    /// Removes a record. Its successor in the series shows that it is missing. Without one, the
    /// horizon does.
    fn drop_audit_record(&mut self, number: u64) {
        if let Some(dropped) = self.state.audit_record(number)
            && self
                .state
                .audit
                .room_of(&dropped)
                .newest_like(&dropped.request)
                == Some(number)
        {
            let horizon = self.state.audit_horizon().unwrap_or_default();
            self.put(CommittedValue::AuditHorizon(
                horizon.max(dropped.request.at),
            ));
        }
        self.remove(CommittedKey::AuditRecord(number));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, proptest};

    use super::*;

    /// The records, oldest first, of the owner with the most. Of equal owners the idlest wins.
    fn largest_share<'a, K: Ord>(
        records: impl IntoIterator<Item = &'a AuditRecord>,
        owner: impl Fn(&'a AuditedRequest) -> K,
    ) -> Vec<&'a AuditRecord> {
        let mut shares = BTreeMap::<K, Vec<&AuditRecord>>::new();
        for record in records {
            shares
                .entry(owner(&record.request))
                .or_default()
                .push(record);
        }

        shares
            .into_values()
            .max_by_key(|share| (share.len(), Reverse(share.last().unwrap().number)))
            .unwrap_or_default()
    }

    fn record(number: u64, user: u8, operation: u8, namespace: u8) -> AuditRecord {
        let name = |index| (index > 0).then(|| format_compact!("{index}"));
        let request = AuditedRequest {
            user: name(user),
            operation: format_compact!("{operation}"),
            namespace: name(namespace),
            ..AuditedRequest::default()
        };
        AuditRecord {
            number,
            request,
            ..AuditRecord::default()
        }
    }

    proptest! {
        /// Each step adds the record with its number, or removes it if the room has it.
        #[test]
        fn a_room_drops_what_a_scan_of_all_records_would(
            steps in vec((0..600_u64, 0..6_u8, 0..3_u8, 0..4_u8), 0..1_000),
        ) {
            let mut room = Room::default();
            let mut records = BTreeMap::new();
            for (number, user, operation, namespace) in steps {
                if let Some(old) = records.remove(&number) {
                    room.set(&old, false);
                } else {
                    let new = record(number, user, operation, namespace);
                    room.set(&new, true);
                    records.insert(number, new);
                }

                let of_user = largest_share(records.values(), |request| &request.user);
                let series =
                    largest_share(of_user, |request| (&request.operation, &request.namespace));
                let expected = series.first().map(|oldest| oldest.number);
                assert_eq!(room.next_to_drop(Rules::Version5), expected);

                room.users.set_deleted(Some("1".into()), true);
                room.namespaces.set_deleted("2".into(), true);
                let oldest_beyond_reserve = |is_deleted: fn(&AuditedRequest) -> bool| {
                    let mut own = records.values().filter(|record| is_deleted(&record.request));
                    let is_beyond = own.clone().count() > records.len() / DELETED_SHARE;
                    own.next().filter(|_| is_beyond).map(|oldest| oldest.number)
                };
                let of_user = oldest_beyond_reserve(|by| by.user.as_deref() == Some("1"));
                let of_namespace = oldest_beyond_reserve(|by| by.namespace.as_deref() == Some("2"));
                let of_deleted = of_user.into_iter().chain(of_namespace).min();
                assert_eq!(room.next_to_drop(Rules::Version6), of_deleted.or(expected));
                assert_eq!(room.count(), records.len());
            }

            for record in records.values() {
                room.set(record, false);
            }
            assert!(room.users.ranks.is_empty() && room.user_ranking.is_empty());
            assert!(room.users.deleted.is_empty() && room.namespaces.deleted_by_age.is_empty());
            assert!(room.series.ranks.is_empty() && room.series_ranking.is_empty());
        }
    }
}
