//! The journal: persists ephemeral instances, so that lists are not empty after all nodes
//! restarted.
//!
//! The file also has new publications of other nodes' clients. Otherwise a publication that just
//! changed its owner could be in no file.
//!
//! The file is a journal. Every few seconds the changes are appended, so the cost depends on the
//! changes and not on the size of the registry. A record has a length and a CRC-32 (4 bytes each,
//! big endian), and numbered publications as `roster_wire::peer` encodes them. A later publication
//! replaces an earlier one with the same number. When more than half of the file is outdated, a new
//! file replaces it. This also happens after a failed write, because the file may then be
//! incomplete.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    iter,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use roster_engine::{
    distro::JournalBatch,
    node::{Input, Reply},
};
use roster_model::PublicationState;
use roster_platform::durable;
use roster_wire::peer::{
    JournalTime, Phase, StatesError, append_state, begin_states, decode_states,
};
use thiserror::Error;
use tokio::time::Instant;

use crate::{DataDir, Runtime, propagate_panic};

/// Interval for writing changes.
const PERIOD: Duration = Duration::from_millis(roster_model::limits::JOURNAL_PERIOD_MILLIS);
/// After a failed write, the next try comes after this many times the duration of the write. It
/// writes a whole new file, which may take long.
const RETRY_FACTOR: u32 = 10;
/// Fewer outdated bytes than this do not cause a new file.
const TOLERATED_OUTDATED_BYTES: u64 = 64 * 1024;
/// Length of the header of a record, in bytes.
const HEADER_BYTES: usize = 8;

/// Why the file cannot be read or written. The node can run without it.
#[derive(Debug, Error)]
pub enum PublicationsFileError {
    /// The disk reports an error.
    #[error("cannot access the publications file {path}: {cause}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// The checksum is wrong.
    #[error(
        "the publications file {path} is damaged; the node starts without it, and clients \
         register again by themselves"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The content is not in a known format.
    #[error("the publications file {path} has an unknown format: {cause}")]
    Unknown {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        cause: StatesError,
    },
    /// The task that writes the file panicked.
    #[error("writing the publications file failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

/// The publications file of a data directory.
#[derive(Debug)]
pub(super) struct PublicationsFile {
    pub(super) path: PathBuf,
    /// `None` before the first write and after a failed one. The next write then creates a new
    /// file.
    journal: Mutex<Option<JournalFile>>,
}

/// The open file.
#[derive(Debug)]
struct JournalFile {
    file: File,
    bytes: u64,
    /// Bytes of the publications that are not outdated.
    live_bytes: u64,
    /// The length of each current publication in bytes, by its number.
    lengths: Vec<u32>,
}

impl PublicationsFile {
    /// Names the journal file in the data directory `dir`. Neither opens nor creates the file.
    pub(super) fn new(dir: &Path) -> Self {
        Self {
            path: dir.join("publications"),
            journal: Mutex::default(),
        }
    }

    /// Reads the journal, and returns the time of its last write and the latest state of each
    /// publication that was not removed. Empty if there is no file. An incomplete record at the
    /// end, as a crash leaves it, is ignored; other damage is an error.
    fn load(&self) -> Result<(JournalTime, Vec<PublicationState>), PublicationsFileError> {
        let mut file = match File::open(&self.path) {
            Ok(file) => BufReader::new(file),
            Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(Default::default()),
            Err(cause) => return Err(self.io_error(cause)),
        };

        let mut last_write = JournalTime::default();
        let mut states = BTreeMap::new();
        while let Some(record) = self.next_record(&mut file)? {
            let (at, entries) =
                decode_states(&record).map_err(|cause| PublicationsFileError::Unknown {
                    path: self.path.clone(),
                    cause,
                })?;
            last_write = at;
            for (number, state) in entries {
                match state {
                    Some(state) => states.insert(number, state),
                    None => states.remove(&number),
                };
            }
        }
        Ok((last_write, states.into_values().collect()))
    }

    /// Reads the next record. `None` at the end of the file, or at an incomplete last record.
    fn next_record(
        &self,
        file: &mut BufReader<File>,
    ) -> Result<Option<Vec<u8>>, PublicationsFileError> {
        match read_record(file) {
            Ok(record) => Ok(record),
            Err(cause) if cause.kind() == ErrorKind::UnexpectedEof => {
                tracing::warn!(
                    path = %self.path.display(),
                    "the last record of the publications file is incomplete and ignored"
                );
                Ok(None)
            }
            Err(cause) if cause.kind() == ErrorKind::InvalidData => {
                Err(PublicationsFileError::Damaged {
                    path: self.path.clone(),
                })
            }
            Err(cause) => Err(self.io_error(cause)),
        }
    }

    /// Adds the path of the file to an error of the system.
    fn io_error(&self, cause: io::Error) -> PublicationsFileError {
        PublicationsFileError::Io {
            path: self.path.clone(),
            cause,
        }
    }

    /// Writes the batches that `read` returns, until one says that no more follow, and syncs the
    /// file. Usually they are appended. At first, after a failure, or if most of the file is
    /// outdated, the file is rewritten instead, and the first call of `read` gets `true` to ask for
    /// all publications. If that call returns `None`, nothing is written.
    fn store(
        &self,
        mut read: impl FnMut(bool) -> Option<JournalBatch>,
    ) -> Result<(), PublicationsFileError> {
        // The journal is put back only after a success, so a failure leads to a rewrite.
        let mut open = self.journal.lock();
        let appendable = open.take().filter(|journal| !journal.is_mostly_outdated());

        let needs_all = appendable.is_none();
        let Some(first) = read(needs_all) else {
            return Ok(());
        };
        // Only the first call may ask for all publications. The later ones go on from there.
        let batches = iter::successors(
            Some(first),
            |batch| {
                if batch.more { read(false) } else { None }
            },
        );

        let stored = match appendable {
            Some(mut journal) => journal.write(batches).map(|()| journal),
            None => self.store_anew(batches),
        };
        *open = Some(stored.map_err(|cause| self.io_error(cause))?);
        Ok(())
    }

    /// Writes a complete journal under a temporary name, and then replaces the old file with it.
    /// Returns the new file, open for appending.
    fn store_anew(&self, batches: impl Iterator<Item = JournalBatch>) -> io::Result<JournalFile> {
        let beside = durable::beside(&self.path);
        let mut journal = JournalFile {
            file: File::create(&beside)?,
            bytes: 0,
            live_bytes: 0,
            lengths: Vec::new(),
        };
        let written = journal
            .write(batches)
            .and_then(|()| durable::move_to(&beside, &self.path));
        if written.is_err() {
            // The disk may be full. If the file cannot be removed, the next try overwrites it.
            let _ = fs::remove_file(&beside);
        }
        written.map(|()| journal)
    }
}

impl JournalFile {
    /// Whether the outdated bytes exceed the live ones by so much that a rewrite pays off.
    fn is_mostly_outdated(&self) -> bool {
        let outdated_bytes = self.bytes.saturating_sub(self.live_bytes);
        outdated_bytes > self.live_bytes + TOLERATED_OUTDATED_BYTES
    }

    /// Appends one record for each batch, and syncs the file.
    fn write(&mut self, mut batches: impl Iterator<Item = JournalBatch>) -> io::Result<()> {
        batches.try_for_each(|batch| self.append(&batch))?;
        self.file.sync_data()
    }

    /// Writes a batch as one record with its length and checksum, without a sync. Also updates the
    /// count of live bytes, which decides when the file is rewritten.
    fn append(&mut self, batch: &JournalBatch) -> io::Result<()> {
        let mut record = vec![0; HEADER_BYTES];
        begin_states(batch.at, &mut record);

        for (number, state) in &batch.entries {
            self.add_entry(*number, state.as_ref(), &mut record);
        }

        // Now the header can be filled in.
        let length = (record.len() - HEADER_BYTES) as u32;
        record[..4].copy_from_slice(&length.to_be_bytes());
        let crc = crc32fast::hash(&record[HEADER_BYTES..]);
        record[4..HEADER_BYTES].copy_from_slice(&crc.to_be_bytes());

        self.bytes += record.len() as u64;
        self.file.write_all(&record)
    }

    /// Adds the new `state` of the publication `number` to `record`, or its removal for `None`.
    /// Only the newest state of a publication counts as live bytes, and a removal never does.
    fn add_entry(&mut self, number: u32, state: Option<&PublicationState>, record: &mut Vec<u8>) {
        let index = number as usize;
        if self.lengths.len() <= index {
            self.lengths.resize(index + 1, 0);
        }

        let old_length = std::mem::take(&mut self.lengths[index]);
        self.live_bytes -= u64::from(old_length);
        // A publication that is not in the file needs no removal.
        if state.is_none() && old_length == 0 {
            return;
        }

        let start = record.len();
        append_state(number, state, record);
        if state.is_some() {
            let length = (record.len() - start) as u32;
            self.lengths[index] = length;
            self.live_bytes += u64::from(length);
        }
    }
}

/// Reads the next record, `None` at the end. The error is `UnexpectedEof` if the last record is
/// incomplete, and `InvalidData` if another record is damaged.
fn read_record(file: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    if file.fill_buf()?.is_empty() {
        return Ok(None);
    }

    let mut length = [0; 4];
    let mut crc = [0; 4];
    let mut record = Vec::new();
    file.read_exact(&mut length)?;
    file.read_exact(&mut crc)?;
    let length = u32::from_be_bytes(length);
    file.by_ref().take(length.into()).read_to_end(&mut record)?;

    let is_complete = length > 0 && record.len() == length as usize;
    if is_complete && crc32fast::hash(&record) == u32::from_be_bytes(crc) {
        return Ok(Some(record));
    }

    // A bad last record is an interrupted write, and any other is damage. A length of 0 counts as
    // the end, because after a power cut the file may end with zeros.
    let is_last = length == 0 || file.fill_buf()?.is_empty();
    if is_last {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Err(ErrorKind::InvalidData.into())
}

impl DataDir {
    /// Reads the publications that an earlier run stored, and the time of its last write. Empty if
    /// there is no file.
    pub fn load_publications(
        &self,
    ) -> Result<(JournalTime, Vec<PublicationState>), PublicationsFileError> {
        self.entries.load()
    }
}

impl Runtime {
    /// Stores the publications when the node has loaded, and then writes the changes every few
    /// seconds. Call it after the publications of the last run were restored, because it overwrites
    /// them. Never completes.
    pub async fn write_journal(self: Arc<Self>, data: Arc<DataDir>) {
        // A loading node has nothing to store. `self` holds the sender, so this cannot fail.
        let _ = self
            .cluster_changes()
            .wait_for(|cluster| cluster.phase != Phase::Loading)
            .await;

        loop {
            let began = Instant::now();
            let mut pause = PERIOD;
            // Also without changes: the time of the last record tells the next run for how long the
            // node was down.
            match self.store_publications_now(&data).await {
                Ok(()) => {}
                Err(PublicationsFileError::Task(ended)) => propagate_panic(Err(ended)),
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "cannot store publications; they would be lost if all nodes restarted"
                    );
                    pause = PERIOD.max(began.elapsed() * RETRY_FACTOR);
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Writes the pending changes of ephemeral instances to the journal now. They are on disk when
    /// this completes. Writes nothing while the node is still loading.
    pub async fn store_publications_now(
        self: &Arc<Self>,
        data: &Arc<DataDir>,
    ) -> Result<(), PublicationsFileError> {
        let runtime = self.clone();
        let data = data.clone();
        let read = move |all| match runtime.handle(Input::ReadJournal { all }) {
            Ok(Reply::JournalBatch(batch)) => Some(batch),
            _ => None,
        };
        tokio::task::spawn_blocking(move || data.entries.store(read)).await?
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use roster_engine::node::WriteOperation;
    use roster_model::{
        Attributes, ClientId, HybridTime, Incarnation, Instance, NodeId, PublicationId, Published,
        ServiceKey, SteadyTime, Version,
    };

    use super::*;

    fn state(port: u16) -> PublicationState {
        let (node, service) = (NodeId(7), ServiceKey::new("", "", "orders").expect("legal"));
        PublicationState {
            id: PublicationId {
                client: ClientId::address("10.0.0.1", port),
                service: Arc::new(service),
            },
            version: Version {
                time: SteadyTime(HybridTime::at(5).0),
                heard: HybridTime::at(5),
                node,
            },
            owner: Incarnation { node, since: 3 },
            lease: None,
            attributes: Attributes::default(),
            publication: None,
            ended: None,
            successor: None,
        }
    }

    /// A function that returns publications with these numbers. Without a port the publication is
    /// removed.
    fn changes(
        at: u64,
        entries: &[(u32, Option<u16>)],
    ) -> impl FnMut(bool) -> Option<JournalBatch> {
        let entries: Vec<_> = entries
            .iter()
            .map(|(number, port)| (*number, port.map(state)))
            .collect();
        move |_| {
            Some(JournalBatch {
                at: time(at),
                entries: entries.clone(),
                more: false,
            })
        }
    }

    #[test]
    fn a_node_that_has_not_loaded_leaves_the_file_of_its_last_run() {
        let dir = tempfile::tempdir().expect("a directory");
        PublicationsFile::new(dir.path())
            .store(changes(7, &[(0, Some(80))]))
            .expect("stores");
        let restarted = PublicationsFile::new(dir.path());
        restarted.store(|_| None).expect("stores nothing");
        assert_eq!(restarted.load().expect("loads"), (time(7), vec![state(80)]));
    }

    fn time(at: u64) -> JournalTime {
        JournalTime {
            hybrid: at,
            leases: 2 * at,
            ..JournalTime::default()
        }
    }

    fn bytes(file: &PublicationsFile) -> Vec<u8> {
        fs::read(&file.path).expect("reads")
    }

    #[test]
    fn the_last_entry_with_a_number_counts() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = PublicationsFile::new(dir.path());
        assert_eq!(file.load().expect("none yet"), (time(0), vec![]));
        file.store(changes(7, &[(0, Some(1)), (1, Some(2)), (2, Some(3))]))
            .expect("stores");
        assert_eq!(
            file.load().expect("loads"),
            (time(7), vec![state(1), state(2), state(3)])
        );
        file.store(changes(8, &[(1, None), (2, Some(4)), (9, None)]))
            .expect("stores");
        assert_eq!(
            file.load().expect("loads"),
            (time(8), vec![state(1), state(4)])
        );
    }

    #[test]
    fn a_file_that_was_cut_off_has_a_readable_beginning_and_other_damage_is_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = PublicationsFile::new(dir.path());
        file.store(changes(7, &[(0, Some(1))])).expect("stores");
        let first = bytes(&file).len();
        file.store(changes(8, &[(1, Some(2))])).expect("stores");
        let whole = bytes(&file);
        for at in 0..whole.len() {
            fs::write(&file.path, &whole[..at]).expect("writes");
            let beginning = if at < first {
                (time(0), vec![])
            } else {
                (time(7), vec![state(1)])
            };
            assert_eq!(
                file.load().expect("a beginning"),
                beginning,
                "cut off at {at}"
            );
            let mut flipped = whole.clone();
            flipped[at] ^= 0x10;
            fs::write(&file.path, flipped).expect("writes");
            match file.load() {
                Ok(loaded) => assert_eq!(loaded, beginning, "byte {at}"),
                Err(error) => assert!(
                    matches!(error, PublicationsFileError::Damaged { .. }),
                    "byte {at}: {error}"
                ),
            }
        }
        // A file system may add zeros after a power cut.
        fs::write(&file.path, [&whole[..], &[0; 100]].concat()).expect("writes");
        assert_eq!(
            file.load().expect("loads"),
            (time(8), vec![state(1), state(2)])
        );
    }

    #[test]
    fn another_version_is_told_from_damage() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = PublicationsFile::new(dir.path());
        let later = [9, 1, 2, 3];
        let bytes = [
            &4_u32.to_be_bytes()[..],
            &crc32fast::hash(&later).to_be_bytes(),
            &later,
        ]
        .concat();
        fs::write(&file.path, bytes).expect("writes");
        let error = file.load().expect_err("unknown");
        assert!(
            error.to_string().contains("version 9 is not known"),
            "{error}"
        );
    }

    #[test]
    fn a_fresh_file_is_written_when_most_is_outdated_and_after_a_failure() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = PublicationsFile::new(dir.path());
        let (anew, at) = (Cell::new(0), Cell::new(0));
        let attributes = Attributes {
            app: "a".repeat(TOLERATED_OUTDATED_BYTES as usize / 8).into(),
            ..Attributes::default()
        };
        let long = PublicationState {
            attributes,
            ..state(1)
        };
        let read = |all| {
            anew.set(anew.get() + u32::from(all));
            at.set(at.get() + 1);
            Some(JournalBatch {
                at: time(at.get()),
                entries: vec![(0, Some(long.clone()))],
                more: false,
            })
        };
        let loads = |at| assert_eq!(file.load().expect("loads"), (time(at), vec![long.clone()]));
        let mut longest = 0;
        while anew.get() < 3 {
            file.store(read).expect("stores");
            longest = longest.max(bytes(&file).len() as u64);
            loads(at.get());
        }
        assert!(
            (TOLERATED_OUTDATED_BYTES..2 * TOLERATED_OUTDATED_BYTES).contains(&longest),
            "{longest}"
        );

        let (stored, in_the_way) = (at.get(), durable::beside(&file.path));
        file.journal.lock().as_mut().expect("open").file =
            File::open(&file.path).expect("opens to read only");
        file.store(read).expect_err("cannot be written");
        fs::create_dir(&in_the_way).expect("makes a directory");
        file.store(read)
            .expect_err("no file can be made beside the old one");
        loads(stored);
        fs::remove_dir(in_the_way).expect("removes it");
        file.store(read).expect("stores");
        loads(at.get());
        assert_eq!(
            anew.get(),
            5,
            "both tries after the failed write began a new file"
        );
    }

    struct Kept {
        _dir: tempfile::TempDir,
        data: Arc<DataDir>,
        runtime: Arc<Runtime>,
    }

    impl Kept {
        fn start() -> Self {
            let dir = tempfile::tempdir().expect("a directory");
            let data = Arc::new(DataDir::open(dir.path()).expect("usable"));
            Self {
                _dir: dir,
                runtime: crate::tests::start(&data),
                data,
            }
        }

        fn register(&self, number: u16) {
            let client =
                ClientId::connection(NodeId(1), 0, number.into(), ([10, 0, 0, 1], 80).into());
            self.runtime
                .handle(Input::Connect(client.clone(), Attributes::default()))
                .expect("connects");
            let service = ServiceKey::new("", "", "orders").expect("legal");
            let instance = Instance {
                ip: "10.0.0.1".into(),
                port: number,
                ..Instance::default()
            };
            let content = Published::One(instance);
            self.runtime
                .handle(Input::write(
                    client,
                    service,
                    WriteOperation::Register(content),
                ))
                .expect("registers");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_stores_its_changes_and_the_time_even_without_them() {
        let kept = Kept::start();
        let keeping = tokio::spawn(kept.runtime.clone().write_journal(kept.data.clone()));
        let later = async || {
            tokio::time::sleep(PERIOD * 2).await;
            assert!(!keeping.is_finished());
            kept.data.load_publications().expect("loads")
        };
        assert_eq!(later().await.1, []);
        kept.register(1);
        let (first, second) = (later().await, later().await);
        assert_eq!((first.1.len(), &first.1), (1, &second.1));
        assert!(second.0.leases > first.0.leases);
    }

    #[tokio::test]
    async fn one_change_writes_as_much_whatever_there_is() {
        let kept = Kept::start();
        let mut number = 0;
        let mut one_more = async |others: u16| {
            (0..others).for_each(|one| kept.register(number + one));
            number += others + 1;
            kept.runtime
                .store_publications_now(&kept.data)
                .await
                .expect("stores");
            let before = bytes(&kept.data.entries).len();
            kept.register(number - 1);
            kept.runtime
                .store_publications_now(&kept.data)
                .await
                .expect("stores");
            bytes(&kept.data.entries).len() - before
        };
        let (few, many) = (one_more(200).await, one_more(2_000).await);
        assert!(
            few > 0 && many.abs_diff(few) <= 16,
            "{few} bytes beside 200 publications, {many} beside 2,200"
        );
        assert_eq!(kept.data.load_publications().expect("loads").1.len(), 2_202);
    }
}
