//! Reads the files, the standard input and the variables that people supply.
//!
//! Editors and shells on Windows add a byte order mark or write UTF-16, and a secret that was made
//! with `echo` ends in a line break. All such input goes through [`decode`], so that each reader
//! accepts the same forms. `tests/tidy.rs` rejects a reader that bypasses this module.
//!
//! An error does not name its file, and never quotes the input.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::{self, Read},
    path::Path,
};

use encoding_rs::{Encoding, UTF_8};
use thiserror::Error;

/// The byte order mark, which some editors put before the first character of a file.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// The limit for a file with settings, keys or certificates.
pub const SMALL_FILE_BYTES: usize = 4 << 20;

/// Why input cannot be used. It is the inner error of the [`io::Error`] that a reader returns.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum InputError {
    /// The bytes are neither UTF-8 text, nor UTF-16 text with a byte order mark.
    #[error("line {line} is not UTF-8 text; save it as UTF-8")]
    NotText {
        /// The first line that is affected, from 1.
        line: usize,
    },
    /// The input exceeds this limit.
    #[error("it is larger than the limit of {0} bytes")]
    TooLarge(usize),
}

impl From<InputError> for io::Error {
    fn from(error: InputError) -> Self {
        let kind = match error {
            InputError::NotText { .. } => io::ErrorKind::InvalidData,
            InputError::TooLarge(_) => io::ErrorKind::FileTooLarge,
        };
        Self::new(kind, error)
    }
}

/// Decoded input.
pub struct Text {
    /// The text, without a byte order mark.
    pub content: String,
    /// Whether the input began with a byte order mark.
    pub had_mark: bool,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Text, InputError> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);

    // No text has a NUL. UTF-16 without a mark is full of them, and would pass for valid UTF-8.
    if is_malformed || text.contains('\0') {
        let valid = text.split(['\0', char::REPLACEMENT_CHARACTER]).next();
        let line = valid.unwrap_or_default().split('\n').count();
        return Err(InputError::NotText { line });
    }
    Ok(Text {
        content: text.into_owned(),
        had_mark: Encoding::for_bom(bytes).is_some(),
    })
}

/// Reads a text file that may have `max_bytes` as UTF-8.
pub fn read_text(path: &Path, max_bytes: usize) -> io::Result<Text> {
    decode_within(max_bytes, |limit| read_bytes(path, limit))
}

/// Reads a file with settings, keys or certificates.
pub fn read_small_file(path: &Path) -> io::Result<String> {
    Ok(read_text(path, SMALL_FILE_BYTES)?.content)
}

/// Reads the standard input, which may have `max_bytes` as UTF-8.
pub fn read_stdin(max_bytes: usize) -> io::Result<Text> {
    decode_within(max_bytes, |limit| read_stream(io::stdin().lock(), limit))
}

/// Decodes what `read` returns. `read` gets the size at which no encoding fits into `max_bytes`.
fn decode_within(
    max_bytes: usize,
    read: impl FnOnce(usize) -> io::Result<Vec<u8>>,
) -> io::Result<Text> {
    let too_large = || InputError::TooLarge(max_bytes).into();

    // UTF-16 takes up to twice the bytes of UTF-8, and two more for its mark.
    let bytes = read(2 * max_bytes + 2).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => too_large(),
        _ => error,
    })?;

    let text = decode(&bytes)?;
    if text.content.len() > max_bytes {
        return Err(too_large());
    }
    Ok(text)
}

/// Reads a file as it is. A file with more than `max_bytes` is rejected before it is read.
pub fn read_bytes(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.len() > max_bytes as u64 {
        return Err(InputError::TooLarge(max_bytes).into());
    }
    // A pipe has no size, and a file may grow.
    read_stream(file, max_bytes)
}

/// Reads a stream to its end, or fails as soon as it exceeds `max_bytes`.
pub fn read_stream(stream: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        return Err(InputError::TooLarge(max_bytes).into());
    }
    Ok(bytes)
}

/// A value without the line breaks at its end. Spaces stay, because a password may end in one.
pub fn without_line_end(value: &str) -> &str {
    value.trim_end_matches(['\r', '\n'])
}

/// Decodes the value of an environment variable. It often is the content of a file, such as a
/// Kubernetes Secret, so it loses its byte order mark and its final line break.
pub fn decode_variable(value: &OsStr) -> Result<String, InputError> {
    let text = decode(value.as_encoded_bytes())?;
    Ok(without_line_end(&text.content).to_owned())
}

/// Reads an environment variable with [`decode_variable`]. `None` if it is not set. An error names
/// the variable.
pub fn read_variable(name: &str) -> io::Result<Option<String>> {
    let Some(value) = env::var_os(name) else {
        return Ok(None);
    };
    decode_variable(&value).map(Some).map_err(|error| {
        let message = format!("cannot read the variable {name}: {error}");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}
