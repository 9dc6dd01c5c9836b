//! The format of a snapshot file. Followers receive it, backups have it, and each node keeps its
//! newest snapshots in it.
//!
//! A byte for the format, a `SnapshotFile` message, compressed blocks with the `Pair` messages that
//! it announces, and the CRC-32 of all that (big endian). Each message and each block follows its
//! length.

use std::{
    error::Error,
    io::{self, Read, Write},
};

use bytes::Bytes;
use prost::Message;
use roster_engine::state_machine::State;
use roster_model::{BinaryTooOld, ClusterVersion};
use roster_wire::{
    compress::{compress, decompress},
    proto::raft as proto,
};

use crate::{
    StoreError,
    codec::{decode_meta, encode_meta},
    types::SnapshotMeta,
};

/// The format of the file. It outlives that of the store, so old backups can be restored.
const FORMAT: u8 = 6;
/// The maximum number of bytes of one message or block. A damaged length is found before so much
/// memory is allocated.
const LONGEST: usize = 64 << 20;
/// A block is full with so many bytes of pairs.
const BLOCK_BYTES: usize = 1 << 16;

/// Writes `state` to `out` in the compressed format of snapshots and backups, with a checksum at
/// the end. `meta` has the last applied log entry and the members at that point. Does not sync.
pub fn write(out: &mut dyn Write, state: &State, meta: &SnapshotMeta) -> io::Result<()> {
    // The checksum is computed behind the buffer, because that is faster for many short writes.
    let mut out = io::BufWriter::with_capacity(
        1 << 16,
        ChecksumWriter {
            inner: out,
            crc: crc32fast::Hasher::new(),
        },
    );

    out.write_all(&[FORMAT])?;
    let meta = Some(encode_meta(meta));
    let version = state.version().0;
    let head = proto::SnapshotFile {
        meta,
        hash: state.hash(),
        pairs: state.len() as u64,
        version,
    };
    out.write_all(&head.encode_length_delimited_to_vec())?;

    write_pairs(&mut out, state)?;

    let ChecksumWriter { inner, crc } = out.into_inner()?;
    inner.write_all(&crc.finalize().to_be_bytes())
}

/// Writes all pairs of `state` in compressed blocks of about [`BLOCK_BYTES`].
fn write_pairs(out: &mut impl Write, state: &State) -> io::Result<()> {
    let mut pairs = state.pairs().peekable();
    let mut block = Vec::new();
    while let Some((key, value)) = pairs.next() {
        proto::Pair { key, value }.encode_length_delimited(&mut block)?;
        if block.len() >= BLOCK_BYTES || pairs.peek().is_none() {
            write_block(out, &block)?;
            block.clear();
        }
    }
    Ok(())
}

/// Compresses a block of pairs, and writes it after its length.
fn write_block(out: &mut dyn Write, block: &[u8]) -> io::Result<()> {
    let compressed = compress(block);
    let mut length = Vec::new();
    prost::encode_length_delimiter(compressed.len(), &mut length)?;
    out.write_all(&length)?;
    out.write_all(&compressed)
}

/// Decodes and verifies a snapshot of `size` bytes. Returns its state, and its last log entry with
/// the members. Fails if it is damaged, has another format, or needs a newer release. `from` is its
/// name in error messages. Values that `previous` has too share their memory with it.
pub fn read(
    from: &str,
    mut input: impl Read,
    size: u64,
    previous: &State,
) -> Result<(State, SnapshotMeta), StoreError> {
    decode(&mut input, size, previous).map_err(|error| StoreError::Snapshot {
        from: from.to_owned(),
        what: error.to_string(),
    })
}

/// Does the work of [`read`]. The error says what is wrong with the snapshot.
fn decode(
    input: &mut dyn Read,
    size: u64,
    previous: &State,
) -> Result<(State, SnapshotMeta), Box<dyn Error>> {
    // The last four bytes are the checksum.
    let left = size.checked_sub(4).ok_or(FrameError::Truncated)?;
    let mut input = FrameReader {
        input,
        crc: crc32fast::Hasher::new(),
        left,
    };

    let format = input.byte()?;
    if format != FORMAT {
        let what = format!(
            "it has format {format}, and this version of Roster reads only format {FORMAT}"
        );
        return Err(what.into());
    }
    let head = proto::SnapshotFile::decode(&*input.frame()?)?;
    BinaryTooOld::check(ClusterVersion(head.version), ClusterVersion::NEWEST)?;
    let meta = decode_meta(head.meta)?;

    // Decoding a pair removes it from the front of `block`. No pair spans two blocks.
    let mut state = State::default();
    let mut block = Bytes::new();
    for _ in 0..head.pairs {
        if block.is_empty() {
            let pairs = decompress(&input.frame()?, LONGEST);
            block = pairs
                .ok_or("one of its blocks cannot be decompressed")?
                .into();
        }
        let pair = proto::Pair::decode_length_delimited(&mut block)?;
        state.restore_sharing(&pair.key, &pair.value, previous)?;
    }

    input.finish()?;
    if state.hash() != head.hash || state.len() as u64 != head.pairs {
        return Err("the fingerprint of its state is wrong".into());
    }
    Ok((state, meta))
}

/// Whether the checksum at the end of a snapshot of `size` bytes is right. That is much cheaper
/// than decoding it.
pub(crate) fn is_intact(mut input: impl Read, size: u64) -> io::Result<bool> {
    let mut stored = [0; 4];
    let Some(content) = size.checked_sub(4) else {
        return Ok(false);
    };
    let mut computed = ChecksumWriter {
        inner: io::sink(),
        crc: crc32fast::Hasher::new(),
    };
    io::copy(&mut input.by_ref().take(content), &mut computed)?;
    input.read_exact(&mut stored)?;
    Ok(u32::from_be_bytes(stored) == computed.crc.finalize())
}

/// Computes the checksum of everything that is written.
struct ChecksumWriter<T> {
    inner: T,
    crc: crc32fast::Hasher,
}

impl<T: Write> Write for ChecksumWriter<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.crc.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// What is wrong with the frames or the checksum of a snapshot.
#[derive(Debug, thiserror::Error)]
enum FrameError {
    #[error("it is cut off")]
    Truncated,
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("one of its messages claims to have {0} bytes")]
    Length(u64),
    #[error("there are {0} bytes too many")]
    TrailingBytes(u64),
    #[error("its checksum is wrong")]
    Checksum,
}

/// Reads the messages of a snapshot and the checksum at the end.
struct FrameReader<T> {
    input: T,
    crc: crc32fast::Hasher,
    left: u64,
}

impl<T: Read> FrameReader<T> {
    /// Fills `bytes` from the snapshot, and adds them to the running checksum.
    fn take(&mut self, bytes: &mut [u8]) -> Result<(), FrameError> {
        self.left = self
            .left
            .checked_sub(bytes.len() as u64)
            .ok_or(FrameError::Truncated)?;
        self.input.read_exact(bytes)?;
        self.crc.update(bytes);
        Ok(())
    }

    fn byte(&mut self) -> Result<u8, FrameError> {
        let mut byte = [0];
        self.take(&mut byte)?;
        Ok(byte[0])
    }

    /// Reads one message or block, which follows its length as a varint. Rejects an implausible
    /// length before allocating.
    fn frame(&mut self) -> Result<Vec<u8>, FrameError> {
        let mut length = 0u64;
        for shift in (0..35).step_by(7) {
            let byte = self.byte()?;
            length |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                break;
            }
        }
        if length > self.left.min(LONGEST as u64) {
            return Err(FrameError::Length(length));
        }
        let mut bytes = vec![0; usize::try_from(length).expect("was compared")];
        self.take(&mut bytes)?;
        Ok(bytes)
    }

    /// Checks that all content was read, and that the checksum at the end matches it.
    fn finish(mut self) -> Result<(), FrameError> {
        if self.left != 0 {
            return Err(FrameError::TrailingBytes(self.left));
        }
        let mut sum = [0; 4];
        self.input.read_exact(&mut sum)?;
        if u32::from_be_bytes(sum) == self.crc.finalize() {
            Ok(())
        } else {
            Err(FrameError::Checksum)
        }
    }
}
