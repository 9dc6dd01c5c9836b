//! What must hold after a power cut: all acknowledged data is there, and nothing that was never
//! written.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use openraft::{
    EntryPayload, RaftLogReader,
    storage::{RaftLogStorage, RaftStateMachine},
};
use roster_engine::state_machine::State;
use roster_store::{Store, encryption::KeyRing, types::Entry};
use roster_wire::raft::decode_command;

/// The log after some operations: the term of each entry, the last purged entry, and the term of
/// the vote.
#[derive(Clone, Debug, Default, PartialEq)]
struct Log {
    entries: BTreeMap<u64, u64>,
    purged: Option<(u64, u64)>,
    vote: Option<u64>,
}

impl Log {
    fn change(&mut self, words: &[&str]) {
        let number = |at: usize| words[at].parse::<u64>().expect("a number");
        match words[0] {
            "vote" => self.vote = Some(number(1)),
            "append" => self
                .entries
                .extend((number(1)..number(1) + number(2)).map(|index| (index, number(3)))),
            "cut" => drop(self.entries.split_off(&number(1))),
            "purge" => {
                self.entries = self.entries.split_off(&(number(1) + 1));
                self.purged = Some((number(1), number(2)));
            }
            other => panic!("an operation {other}"),
        }
    }

    fn begins_with(&self, other: &Self) -> bool {
        let same = (self.purged, self.vote) == (other.purged, other.vote);
        same && self.entries.len() >= other.entries.len()
            && self.entries.iter().zip(&other.entries).all(|(a, b)| a == b)
    }
}

/// Whether the log is one of these, or a state between two of them. An unacknowledged append may be
/// there in part, and so may an unfinished truncation.
fn is_among(logs: &[Log], found: &Log) -> bool {
    let lies_between = |less: &Log, more: &Log| found.begins_with(less) && more.begins_with(found);
    let within =
        |pair: &[Log]| lies_between(&pair[0], &pair[1]) || lies_between(&pair[1], &pair[0]);
    logs.contains(found) || logs.windows(2).any(within)
}

/// The contents of the writer's notes.
#[derive(Default)]
struct Told {
    /// All logs that are possible: after the last acknowledged operation, and after each later one.
    logs: Vec<Log>,
    hashes: BTreeMap<u64, u64>,
    shown: Option<u64>,
    snapshot: Option<u64>,
}

fn told(notes: &str) -> Told {
    let (mut told, mut log, mut acknowledged) = (Told::default(), Log::default(), 0);
    // The last line may be incomplete.
    let whole = notes.rsplit_once('\n').map_or("", |(whole, _)| whole);
    told.logs.push(Log::default());
    for line in whole.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |at: usize| words[at].parse::<u64>().expect("a number");
        match words[0] {
            "op" => {
                log.change(&words[2..]);
                assert_eq!(number(1), told.logs.len() as u64, "operations are in order");
                told.logs.push(log.clone());
            }
            "ack" => acknowledged = acknowledged.max(number(1)),
            "state" => drop(told.hashes.insert(number(1), number(2))),
            "shown" => told.shown = Some(number(1)),
            "snapshot" => told.snapshot = Some(number(1)),
            other => panic!("a note of {other}"),
        }
    }
    told.logs
        .drain(..usize::try_from(acknowledged).expect("few"));
    told
}

/// Opens the store after a power cut, and compares it with the notes. Returns what is wrong.
pub async fn check(image: &Path, notes: &str) -> Result<(), String> {
    let told = told(notes);
    let store =
        Store::open(&image.join("raft"), &KeyRing::default()).map_err(|error| error.to_string())?;
    let (mut log, mut machine) = (store.log(), store.state_machine(Arc::new(drop)));
    let state = log
        .get_log_state()
        .await
        .map_err(|error| error.to_string())?;
    let entries = log
        .try_get_log_entries(0..)
        .await
        .map_err(|error| error.to_string())?;
    let found = Log {
        entries: entries
            .iter()
            .map(|entry| (entry.log_id.index, entry.log_id.leader_id.term))
            .collect(),
        purged: state
            .last_purged_log_id
            .map(|id| (id.index, id.leader_id.term)),
        vote: log
            .read_vote()
            .await
            .map_err(|error| error.to_string())?
            .map(|vote| vote.leader_id.term),
    };
    if !is_among(&told.logs, &found) {
        let brief = |log: &Log| {
            let (first, last) = (log.entries.first_key_value(), log.entries.last_key_value());
            format!(
                "{first:?}..{last:?}, purged {:?}, vote {:?}",
                log.purged, log.vote
            )
        };
        let at_least = told.logs.first().map(brief);
        return Err(format!(
            "the log is {} and must at least be {at_least:?}",
            brief(&found)
        ));
    }
    let current = store.shared().current();
    let applied = current.meta.last_log_id.map(|id| id.index);
    let right = applied.map_or(Some(0), |applied| told.hashes.get(&applied).copied());
    if right != Some(current.state.hash()) {
        return Err(format!(
            "the state after entry {applied:?} has the hash {} instead of {right:?}",
            current.state.hash()
        ));
    }
    let snapshot = machine
        .get_current_snapshot()
        .await
        .map_err(|error| error.to_string())?;
    let snapshot = snapshot
        .and_then(|snapshot| snapshot.meta.last_log_id)
        .map(|id| id.index);
    if snapshot < told.snapshot {
        return Err(format!(
            "the newest snapshot is of {snapshot:?} instead of {:?}",
            told.snapshot
        ));
    }
    if found.purged.map(|(index, _)| index) > applied {
        return Err(format!(
            "purged up to {:?}, and only {applied:?} is applied",
            found.purged
        ));
    }
    let from = applied.map_or(0, |applied| applied + 1);
    let shown = told.shown.filter(|shown| *shown >= from);
    let right = shown.map_or(right, |shown| told.hashes.get(&shown).copied());
    let again = entries
        .iter()
        .filter(|entry| entry.log_id.index >= from && Some(entry.log_id.index) <= shown);
    let hash = applied_again(current.state.clone(), again).hash();
    if right != Some(hash) {
        return Err(format!(
            "entry {shown:?} was shown, and what is kept up to there has the hash {hash} instead \
             of {right:?}"
        ));
    }
    Ok(())
}

/// The stored state after the remaining entries of the log were applied to it.
fn applied_again<'a>(mut state: State, entries: impl Iterator<Item = &'a Entry>) -> State {
    for entry in entries {
        if let EntryPayload::Normal(command) = &entry.payload {
            let (id, proposal) = decode_command(&command.0).expect("is legal");
            state.apply(&id, proposal);
        }
    }
    state
}
