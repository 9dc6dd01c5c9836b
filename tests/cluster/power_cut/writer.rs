//! The writer: a child process that works with a real store. It notes each operation before it
//! starts, and again when it is acknowledged.
//!
//! The notes are lines: `op N ...` when operation N starts, `ack N` when it is acknowledged,
//! `state INDEX HASH` for the state after a log entry, `shown INDEX` for an applied entry that
//! clients could see, and `snapshot INDEX` for a finished snapshot.

use std::{fs::File, io::Write, path::Path, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use openraft::{
    EntryPayload, RaftLogReader, RaftSnapshotBuilder,
    storage::{IOFlushed, RaftLogStorage, RaftStateMachine},
    type_config::TypeConfigExt,
    vote::RaftLeaderId,
};
use parking_lot::Mutex;
use roster_engine::state_machine::State;
use roster_engine_test_support::Chance;
use roster_model::{
    Instance, Namespace, NamespaceOperation, PersistentOperation, Proposal, ProposalId, ServiceKey,
    limits,
};
use roster_store::{
    LogStore, Store, encode_snapshot,
    encryption::KeyRing,
    state::state_machine::StateMachine,
    types::{Entry, LeaderId, LogId, RaftCommand, SnapshotMeta, TypeConfig, Vote},
};
use roster_wire::raft::{decode_command, encode_command};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

const INCARNATIONS: u64 = 3;
const TURNS: u64 = 70;
/// In a [`Workload::Bulk`], a snapshot and a purge follow so many bytes of values.
const PURGE_BYTES: usize = 2 << 20;

/// What the writer does.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Workload {
    /// All kinds of operations, with small entries.
    Mixed,
    /// Rounds in which each of the `writers` appends a value that cannot be compressed. It has
    /// between half of `bytes` and `bytes`.
    Bulk {
        writers: usize,
        bytes: usize,
        rounds: usize,
    },
}

/// A proposal that replaces one of a few values by `bytes` random characters.
fn bulk_proposal(number: u64, bytes: usize, chance: &mut Chance) -> (ProposalId, Proposal) {
    assert!(bytes <= limits::VALUE_BYTES);
    let mut random = vec![0; bytes / 4 * 3];
    fastrand::Rng::with_seed(chance.next_u64()).fill(&mut random);
    let namespace = Namespace {
        id: format!("n{}", number % 2).into(),
        name: "bulk".into(),
        description: Some(BASE64_STANDARD.encode(random).into()),
    };

    let id = ProposalId {
        origin: 1,
        number,
        oldest: number,
    };
    let operation = match number {
        0 | 1 => NamespaceOperation::Create(namespace),
        _ => NamespaceOperation::Update(namespace),
    };
    (id, Proposal::Namespace(operation))
}

fn proposal(number: u64, chance: &mut Chance) -> (ProposalId, Proposal) {
    // Some proposals are removed again, and so are some origins.
    let id = ProposalId {
        origin: chance.below(40).into(),
        number,
        oldest: number.saturating_sub(20),
    };
    let text = |length: u64| Some("x".repeat(usize::try_from(length).expect("short")).into());
    let proposal = match chance.below(8) {
        0 => {
            let description = text(chance.below(20_000));
            let name = Namespace {
                id: format!("n{}", chance.below(4)).into(),
                name: "long".into(),
                description,
            };
            let make = NamespaceOperation::Create(name.clone());
            Proposal::Namespace(if chance.percent(50) {
                make
            } else {
                NamespaceOperation::Update(name)
            })
        }
        _ => Proposal::Instance(PersistentOperation::Register {
            service: ServiceKey::new("", "", &format!("s{}", chance.below(20))).expect("legal"),
            instance: Box::new(Instance {
                ip: "10.0.0.1".into(),
                port: chance.below(500) as u16,
                ..Instance::default()
            }),
        }),
    };
    (id, proposal)
}

pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(term, 1), index)
}

struct Writer {
    chance: Chance,
    notes: Arc<Mutex<File>>,
    log: LogStore,
    machine: StateMachine,
    store: Store,
    under_way: Vec<JoinHandle<()>>,
    progress: Progress,
}

/// What the writer remembers when it opens the store again.
#[derive(Default)]
struct Progress {
    /// The expected applied state.
    state: State,
    operations: u64,
    term: u64,
    next: u64,
    applied: Option<LogId>,
    snapshot: Option<u64>,
}

fn note(notes: &Mutex<File>, line: &str) {
    notes
        .lock()
        .write_all(format!("{line}\n").as_bytes())
        .expect("is noted");
}

impl Writer {
    fn begin(&mut self, what: &str) -> u64 {
        self.progress.operations += 1;
        note(
            &self.notes,
            &format!("op {} {what}", self.progress.operations),
        );
        self.progress.operations
    }

    async fn vote(&mut self) {
        self.progress.term += 1;
        let number = self.begin(&format!("vote {}", self.progress.term));
        let vote = Vote {
            leader_id: LeaderId::new(self.progress.term, 1),
            committed: self.chance.percent(50),
        };
        self.log.save_vote(&vote).await.expect("votes");
        note(&self.notes, &format!("ack {number}"));
    }

    async fn append(&mut self, count: u64) {
        let entry = |index: u64, chance: &mut Chance, term| {
            let (id, proposal) = proposal(index, chance);
            let blank = chance.percent(5);
            let command = RaftCommand(encode_command(&id, &proposal.into()));
            let payload = if blank {
                EntryPayload::Blank
            } else {
                EntryPayload::Normal(command)
            };
            Entry {
                log_id: log_id(term, index),
                payload,
            }
        };
        let (first, term) = (self.progress.next, self.progress.term);
        let entries: Vec<Entry> = (first..first + count)
            .map(|index| entry(index, &mut self.chance, term))
            .collect();
        self.append_entries(entries).await;
    }

    /// Appends the next entries of the log, and does not wait until they are acknowledged.
    async fn append_entries(&mut self, entries: Vec<Entry>) {
        let (first, term) = (self.progress.next, self.progress.term);
        let count = entries.len() as u64;
        let number = self.begin(&format!("append {first} {count} {term}"));
        let (told, hears) = TypeConfig::oneshot();
        self.log
            .append(entries, IOFlushed::signal(told))
            .await
            .expect("appends");
        self.progress.next += count;
        let notes = self.notes.clone();
        self.under_way.push(tokio::spawn(async move {
            hears.await.expect("is told").expect("is durable");
            note(&notes, &format!("ack {number}"));
        }));
    }

    /// Applies the entries up to `last`, which need not be durable yet.
    async fn apply(&mut self, last: u64) {
        let first = self.progress.applied.map_or(0, |applied| applied.index + 1);
        if last < first {
            return;
        }
        let entries = self
            .log
            .try_get_log_entries(first..=last)
            .await
            .expect("reads");
        assert_eq!(
            entries.len() as u64,
            last + 1 - first,
            "the appended entries"
        );
        for entry in &entries {
            if let EntryPayload::Normal(command) = &entry.payload {
                let (id, proposal) = decode_command(&command.0).expect("is legal");
                self.progress.state.apply(&id, proposal);
            }
            note(
                &self.notes,
                &format!(
                    "state {} {}",
                    entry.log_id.index,
                    self.progress.state.hash()
                ),
            );
        }
        self.progress.applied = entries.last().map(|entry| entry.log_id);
        self.log
            .save_committed(self.progress.applied)
            .await
            .expect("is kept");
        let entries = tokio_stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
        self.machine.apply(entries).await.expect("applies");
        note(&self.notes, &format!("shown {last}"));
        assert_eq!(
            self.store.shared().current().state.hash(),
            self.progress.state.hash()
        );
    }

    async fn cut(&mut self) {
        let end = self.progress.applied.map_or(0, |applied| applied.index + 1);
        let (count, term) = (self.progress.next - end, self.progress.term);
        if count == 0 || count > 200 {
            return;
        }
        let end = self.chance.within(end, end + count - 1);
        let kept = match end.checked_sub(1) {
            Some(last) => self
                .log
                .try_get_log_entries(last..=last)
                .await
                .expect("reads")
                .first()
                .map(|e| e.log_id),
            None => None,
        };
        // openraft never truncates purged entries.
        if kept.is_none() {
            return;
        }
        self.begin(&format!("cut {end}"));
        self.log.truncate_after(kept).await.expect("cuts");
        self.progress.next = end;
        assert_eq!(term, self.progress.term);
        self.vote().await;
    }

    /// Writes a snapshot, and purges all but `kept` of the entries in it.
    async fn snapshot(&mut self, kept: u64) {
        let Some(applied) = self
            .progress
            .applied
            .filter(|applied| self.progress.snapshot != Some(applied.index))
        else {
            return;
        };
        let mut builder = self
            .machine
            .try_create_snapshot_builder(true)
            .await
            .expect("builds");
        builder.build_snapshot().await.expect("is written");
        note(&self.notes, &format!("snapshot {}", applied.index));
        self.progress.snapshot = Some(applied.index);
        let upto = applied.index.saturating_sub(kept);
        let found = self
            .log
            .try_get_log_entries(upto..=upto)
            .await
            .expect("reads");
        if let Some(entry) = found.first() {
            self.begin(&format!("purge {upto} {}", entry.log_id.leader_id.term));
            self.log.purge(entry.log_id).await.expect("purges");
        }
    }

    /// Installs a snapshot that is ahead of the log, as a leader would send it.
    async fn install(&mut self) {
        let (last, mut state) = (
            log_id(self.progress.term, self.progress.next + 50),
            State::default(),
        );
        for number in 0..300 {
            let (id, proposal) = proposal(self.progress.next + number, &mut self.chance);
            state.apply(&id, proposal);
        }
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            ..SnapshotMeta::default()
        };
        let mut bytes = Vec::new();
        encode_snapshot(&mut bytes, &state, &meta).expect("writes");
        let mut receiving = self.store.snapshots().receive().expect("begins");
        bytes
            .chunks(10_000)
            .for_each(|chunk| receiving.write(chunk).expect("takes"));
        note(
            &self.notes,
            &format!("state {} {}", last.index, state.hash()),
        );
        self.machine
            .install_snapshot(&meta, receiving.finish().expect("is complete"))
            .await
            .expect("installs");
        note(
            &self.notes,
            &format!("shown {}\nsnapshot {}", last.index, last.index),
        );
        (
            self.progress.state,
            self.progress.applied,
            self.progress.snapshot,
        ) = (state, Some(last), Some(last.index));
        self.begin(&format!("purge {} {}", last.index, last.leader_id.term));
        self.log.purge(last).await.expect("purges");
        self.progress.next = last.index + 1;
    }

    async fn turn(&mut self) {
        match self.chance.below(12) {
            0 => self.vote().await,
            1 => self.cut().await,
            2 => {
                let kept = self.chance.below(30);
                self.snapshot(kept).await;
            }
            3 => {
                let name = format!("note{}", self.chance.below(3));
                self.store
                    .put_value(&name, Bytes::from(vec![1; 9_000]))
                    .await
                    .expect("is kept");
            }
            4..7 if self.progress.next > 0 => self.apply(self.progress.next - 1).await,
            _ => {
                let count = [1, 1, 8, 8, 40][self.chance.index(5)];
                self.append(count).await;
            }
        }
        if self.chance.percent(33) {
            self.settle().await;
        }
    }

    async fn mixed(&mut self, incarnation: u64) {
        for turn in 0..TURNS {
            if incarnation == 1 && turn == TURNS / 2 {
                self.install().await;
            }
            self.turn().await;
        }
    }

    async fn bulk(&mut self, writers: usize, max_bytes: usize, rounds: usize) {
        let mut unpurged_bytes = 0;
        for _ in 0..rounds {
            // The entries are made first, so that they are appended at the same time.
            let mut entries = Vec::new();
            for index in (self.progress.next..).take(writers) {
                let bytes = max_bytes - self.chance.index(max_bytes / 2);
                let (id, proposal) = bulk_proposal(index, bytes, &mut self.chance);
                let command = RaftCommand(encode_command(&id, &proposal.into()));
                entries.push(Entry {
                    log_id: log_id(self.progress.term, index),
                    payload: EntryPayload::Normal(command),
                });
                unpurged_bytes += bytes;
            }
            for entry in entries {
                self.append_entries(vec![entry]).await;
            }
            self.settle().await;
            self.apply(self.progress.next - 1).await;

            if unpurged_bytes >= PURGE_BYTES {
                unpurged_bytes = 0;
                self.snapshot(0).await;
            }
        }
    }

    /// Waits until all appended entries are acknowledged.
    async fn settle(&mut self) {
        for waits in std::mem::take(&mut self.under_way) {
            waits.await.expect("is acknowledged");
        }
    }
}

/// Works with a store below `root`.
pub async fn work(root: &Path, seed: u64, workload: Workload) {
    let notes = Arc::new(Mutex::new(
        File::create(root.join("notes")).expect("is made"),
    ));
    let (mut progress, mut chance) = (Progress::default(), Chance::new(seed, 0));
    let incarnations = match workload {
        Workload::Mixed => INCARNATIONS,
        Workload::Bulk { .. } => 1,
    };
    for incarnation in 0..incarnations {
        let store = Store::open(&root.join("raft"), &KeyRing::default()).expect("opens");
        let (log, machine) = (store.log(), store.state_machine(Arc::new(drop)));
        let seen = (
            store.shared().current().meta.last_log_id,
            store.shared().current().state.hash(),
        );
        assert_eq!(
            seen,
            (progress.applied, progress.state.hash()),
            "the store opens without a power cut"
        );
        let (chance, notes) = (Chance::new(chance.next_u64(), 0), notes.clone());
        let mut writer = Writer {
            chance,
            notes,
            log,
            machine,
            store,
            under_way: Vec::new(),
            progress,
        };
        if incarnation == 0 {
            writer.vote().await;
        }
        match workload {
            Workload::Mixed => writer.mixed(incarnation).await,
            Workload::Bulk {
                writers,
                bytes,
                rounds,
            } => writer.bulk(writers, bytes, rounds).await,
        }
        writer.settle().await;
        progress = writer.progress;
    }
}
