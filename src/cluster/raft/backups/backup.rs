//! Backups: the applied state in the format of a snapshot's file. A node streams them from memory,
//! so they need no disk.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Write},
    time::Duration,
};

use bytes::Bytes;
use compact_str::CompactString;
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use roster_engine::state_machine::State;
use roster_model::CommittedValue;
use roster_store::{
    encode_snapshot,
    encryption::{FileEncryptor, KeyRing},
    state::applied::AppliedState,
};
use tokio::{runtime::Handle, sync::mpsc, task::spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;

/// The maximum number of bytes of a chunk, and the chunks that are encoded ahead of the reader.
const CHUNK_BYTES: usize = 64 * 1024;
const CHUNKS: usize = 4;
/// A reader that takes no chunk for this long is given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A backup that is being encoded.
pub struct Backup {
    /// The content of the file. It ends with an error if it is incomplete.
    pub chunks: BoxStream<'static, io::Result<Bytes>>,
    /// Why it may lack acknowledged changes. None if the leader has confirmed that it has all.
    pub warning: Option<String>,
}

impl Backup {
    /// The HTTP header that carries the warning.
    pub const WARNING_HEADER: &str = "roster-warning";
}

/// Streams the applied state in the format of a snapshot file, for a backup or a read replica.
/// Another thread encodes it as fast as the stream is read, and drops `guard` when it is done. If
/// the reader stalls for a minute, the stream ends with an error. It is encrypted with the primary
/// key of `keys`, if there is one.
pub(crate) fn stream_state(
    applied: AppliedState,
    keys: KeyRing,
    guard: impl Send + 'static,
) -> BoxStream<'static, io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(CHUNKS);
    let encoding = spawn_blocking(move || {
        let _guard = guard;
        let mut file = FileEncryptor::new(ChunkWriter(sender), keys.primary())?;
        encode_snapshot(&mut file, &applied.state, &applied.meta)?;
        file.finish().map(drop)
    });
    let error = stream::once(async { encoding.await? }).try_filter_map(|()| async { Ok(None) });
    ReceiverStream::new(receiver).map(Ok).chain(error).boxed()
}

struct ChunkWriter(mpsc::Sender<Bytes>);

impl Write for ChunkWriter {
    /// Sends up to one chunk to the reader of the stream, and blocks while the channel is full.
    /// Fails if the reader is gone, or has stalled for too long.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES);
        let sending = self
            .0
            .send_timeout(Bytes::copy_from_slice(&bytes[..length]), STALL_TIMEOUT);
        Handle::current()
            .block_on(sending)
            .map_err(io::Error::other)?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// How much a state contains. It prints as one line for each namespace, and one for the users.
#[derive(Debug, Default)]
pub struct BackupContents {
    namespaces: BTreeMap<CompactString, NamespaceContents>,
    users: usize,
}

#[derive(Debug, Default)]
struct NamespaceContents {
    configs: usize,
    instances: usize,
    settings: usize,
}

impl BackupContents {
    /// Counts the users of a state, and the configs, persistent instances and settings in each
    /// namespace, to show an operator what a backup or salvaged data contains.
    pub fn of(state: &State) -> Self {
        let mut contents = Self::default();
        for value in state.all_values() {
            contents.users += usize::from(matches!(value, CommittedValue::User(_)));
            let Some(namespace) = value.namespace() else {
                continue;
            };
            let counts = contents.namespaces.entry(namespace.into()).or_default();
            match value {
                CommittedValue::Config(_) => counts.configs += 1,
                CommittedValue::Instance { .. } => counts.instances += 1,
                CommittedValue::Namespace(_) => {}
                _ => counts.settings += 1,
            }
        }
        contents
    }
}

impl fmt::Display for BackupContents {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (
            name,
            NamespaceContents {
                configs,
                instances,
                settings,
            },
        ) in &self.namespaces
        {
            writeln!(
                out,
                "namespace {name}: {configs} configs, {instances} persistent instances, \
                 {settings} service settings"
            )?;
        }
        write!(out, "{} users", self.users)
    }
}
