//! The format of encrypted snapshots and backups.
//!
//! The first line is `roster-encrypted-1` and the id of the key. The salt follows, and then the
//! content in chunks of 64 KiB, each with its tag. The nonce of a chunk has its number and says
//! whether it is the last one, so nobody can reorder chunks or cut the file unnoticed. This is the
//! STREAM construction of Hoang, Reyhanitabar, Rogaway and Vizár.

use std::{
    fs::File,
    io::{self, Read, Write},
};

use ring::aead::{Aad, LessSafeKey};
use roster_platform::files::FileCursor;

use crate::encryption::{EncryptionKey, KeyId, SALT_BYTES, TAG_BYTES, decrypt, nonce, random};

const MAGIC: &str = "roster-encrypted-1 ";
const ID_DIGITS: usize = 16;
const LINE_BYTES: usize = MAGIC.len() + ID_DIGITS + 1;
const HEADER_BYTES: u64 = (LINE_BYTES + SALT_BYTES) as u64;
const CHUNK_BYTES: usize = 1 << 16;
const STORED_CHUNK_BYTES: u64 = (CHUNK_BYTES + TAG_BYTES) as u64;

/// Writes a file, and encrypts it if there is a key. The file is incomplete until
/// [`FileEncryptor::finish`].
#[derive(Debug)]
pub struct FileEncryptor<W> {
    out: W,
    key: Option<LessSafeKey>,
    /// The content of the next chunk. A full one waits, because it may be the last.
    chunk: Vec<u8>,
    written_chunks: u64,
}

impl<W: Write> FileEncryptor<W> {
    /// Writes to `out`, encrypted with `key`, or in the clear for `None`.
    pub fn new(mut out: W, key: Option<&EncryptionKey>) -> io::Result<Self> {
        let mut derived = None;
        if let Some(key) = key {
            let salt = random()?;
            out.write_all(&[format!("{MAGIC}{}\n", key.id).as_bytes(), &salt].concat())?;
            derived = Some(key.derive(b"file", &salt));
        }
        Ok(Self {
            out,
            key: derived,
            chunk: Vec::new(),
            written_chunks: 0,
        })
    }

    fn write_chunk(&mut self, is_last: bool) -> io::Result<()> {
        let Some(key) = &self.key else { return Ok(()) };
        let mut chunk = std::mem::take(&mut self.chunk);
        key.seal_in_place_append_tag(
            nonce(self.written_chunks, is_last),
            Aad::empty(),
            &mut chunk,
        )
        .expect("chunks are short");
        self.written_chunks += 1;
        self.out.write_all(&chunk)
    }

    /// Writes the last chunk, and returns the destination.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_chunk(true)?;
        Ok(self.out)
    }
}

impl<W: Write> Write for FileEncryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.key.is_none() || bytes.is_empty() {
            return self.out.write(bytes);
        }
        if self.chunk.len() == CHUNK_BYTES {
            self.write_chunk(false)?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Decrypts any part of one file.
#[derive(Debug)]
pub(crate) struct FileCipher {
    key: LessSafeKey,
    chunks: u64,
    /// The bytes of the content.
    pub(crate) size: u64,
}

impl FileCipher {
    /// The key that a file names. `None` if the file is not encrypted.
    pub(crate) fn key_of(file: &File) -> io::Result<Option<KeyId>> {
        let mut line = Vec::new();
        FileCursor::new(file, 0)
            .take(LINE_BYTES as u64)
            .read_to_end(&mut line)?;
        let digits = str::from_utf8(&line)
            .ok()
            .and_then(|line| line.strip_prefix(MAGIC)?.strip_suffix('\n'));
        let digits = digits.filter(|digits| {
            digits
                .bytes()
                .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        });
        Ok(digits
            .and_then(|digits| u64::from_str_radix(digits, 16).ok())
            .map(|id| KeyId(id.to_be_bytes())))
    }

    /// Reads the salt of a file that `key` has encrypted. Fails with `InvalidData` if no such file
    /// has its length.
    pub(crate) fn new(file: &File, key: &EncryptionKey) -> io::Result<Self> {
        let stored = file.metadata()?.len().saturating_sub(HEADER_BYTES);
        // The last chunk is never empty. Otherwise nobody would read it, and check its tag.
        if stored == 0 || (1..=TAG_BYTES as u64).contains(&(stored % STORED_CHUNK_BYTES)) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is cut off"));
        }
        let mut salt = [0; SALT_BYTES];
        FileCursor::new(file, LINE_BYTES as u64).read_exact(&mut salt)?;
        let chunks = stored.div_ceil(STORED_CHUNK_BYTES);
        Ok(Self {
            key: key.derive(b"file", &salt),
            chunks,
            size: stored - chunks * TAG_BYTES as u64,
        })
    }

    /// The content from `offset`, which must be below `size`, to the end of its chunk. Fails with
    /// `InvalidData` if the chunk was changed.
    pub(crate) fn read_at(&self, file: &File, offset: u64) -> io::Result<Vec<u8>> {
        let number = offset / CHUNK_BYTES as u64;
        let length = (self.size - number * CHUNK_BYTES as u64).min(CHUNK_BYTES as u64) as usize;
        let mut chunk = vec![0; length + TAG_BYTES];
        FileCursor::new(file, HEADER_BYTES + number * STORED_CHUNK_BYTES).read_exact(&mut chunk)?;
        let content = decrypt(&self.key, nonce(number, number + 1 == self.chunks), chunk);
        let mut content = content.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "it was changed or cut off")
        })?;
        content.drain(..(offset % CHUNK_BYTES as u64) as usize);
        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encrypted(key: &EncryptionKey, content: &[u8]) -> Vec<u8> {
        let mut encryptor = FileEncryptor::new(Vec::new(), Some(key)).expect("begins");
        content
            .chunks(1_000)
            .try_for_each(|part| encryptor.write_all(part))
            .expect("writes");
        encryptor.finish().expect("ends")
    }

    fn decrypted(key: &EncryptionKey, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(bytes).expect("writes");
        FileCipher::key_of(&file)
            .expect("reads")
            .filter(|id| *id == key.id)?;
        let (cipher, mut content) = (FileCipher::new(&file, key).ok()?, Vec::new());
        while (content.len() as u64) < cipher.size {
            content.extend(
                cipher
                    .read_at(&file, content.len() as u64)
                    .ok()?
                    .iter()
                    .take(40_000),
            );
        }
        Some(content)
    }

    #[test]
    fn a_file_of_any_length_is_read_back_from_any_offset() {
        let key = EncryptionKey::new(&[1; 32]);
        for length in [
            1,
            CHUNK_BYTES - 1,
            CHUNK_BYTES,
            CHUNK_BYTES + 1,
            3 * CHUNK_BYTES,
        ] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            assert!(
                decrypted(&key, &encrypted(&key, &content)) == Some(content),
                "{length} bytes"
            );
        }
    }

    #[test]
    fn changed_reordered_and_missing_chunks_are_noticed() {
        let key = EncryptionKey::new(&[1; 32]);
        let file = encrypted(&key, &[7; 3 * CHUNK_BYTES]);
        let (header, chunk) = (HEADER_BYTES as usize, STORED_CHUNK_BYTES as usize);
        for at in (0..header).chain([header, header + chunk, file.len() - 1]) {
            let mut changed = file.clone();
            changed[at] ^= 0x20;
            assert!(decrypted(&key, &changed).is_none(), "byte {at}");
        }
        for end in [
            header,
            header + chunk,
            header + chunk + TAG_BYTES,
            file.len() - 1,
        ] {
            assert!(decrypted(&key, &file[..end]).is_none(), "cut off at {end}");
        }
        let mut reordered = file;
        reordered[header..header + 2 * chunk].rotate_left(chunk);
        assert!(decrypted(&key, &reordered).is_none());
    }
}
