//! The key file. Each line has the id of a key and its 32 bytes in Base64. The id is optional, and
//! `#` begins a comment.

use std::{
    fmt, fs,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use base64::prelude::{BASE64_STANDARD, Engine};
use roster_platform::{
    durable,
    files::{copy_owner, set_private_umask},
    input,
};
use thiserror::Error;

use crate::encryption::{EncryptionKey, KEY_BYTES, random};

/// Names a key. It is derived from the key, so the same id always means the same key. It is no
/// secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId(pub(crate) [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// The keys of a key file. The first one, the primary key, encrypts. All of them decrypt. Without
/// keys, encryption is off.
#[derive(Clone, Debug, Default)]
pub struct KeyRing(Arc<[EncryptionKey]>);

/// Why a key file cannot be used. It never contains a key.
#[derive(Debug, Error)]
pub enum KeyFileError {
    /// The file cannot be read or written.
    #[error("cannot access the key file {0}: {1}")]
    Io(PathBuf, io::Error),
    /// The line with this number is no key, or not the key that its id names.
    #[error("line {1} of the key file {0} is damaged. It must have an id and 32 bytes in Base64")]
    Damaged(PathBuf, usize),
    /// The file has only comments.
    #[error("the key file {0} has no key; `roster encryption add-key` adds one")]
    Empty(PathBuf),
}

/// Data is encrypted with a key that is not in the ring.
#[derive(Clone, Debug, Error)]
#[error(
    "{path} is encrypted with the key {id}, but {problem}. Name a file with this key in \
     --encryption-key-file, or for a node in the setting encryption_key_file \
     (docs/guides/encryption.md)"
)]
pub struct MissingKey {
    path: PathBuf,
    id: KeyId,
    problem: &'static str,
}

impl KeyRing {
    /// Reads a key file. It must have at least one key.
    pub fn load(path: &Path) -> Result<Self, KeyFileError> {
        let text = input::read_small_file(path)
            .map_err(|cause| KeyFileError::Io(path.to_owned(), cause))?;
        let ring = Self::parse(path, &text)?;
        if ring.0.is_empty() {
            Err(KeyFileError::Empty(path.to_owned()))
        } else {
            Ok(ring)
        }
    }

    /// Parses the text of a key file, which has one key per line. `path` is only for errors.
    fn parse(path: &Path, text: &str) -> Result<Self, KeyFileError> {
        let mut keys = Vec::new();
        for (line, number) in text.lines().zip(1..) {
            // A line is `[id] secret [# comment]`.
            let without_comment = line.split('#').next().unwrap_or_default();
            let words: Vec<&str> = without_comment.split_whitespace().collect();
            let Some((secret, words_before_secret)) = words.split_last() else {
                continue;
            };

            // Invalid Base64 gives no bytes, and so fails like any secret of the wrong length.
            let decoded = BASE64_STANDARD.decode(secret).unwrap_or_default();
            let Ok(bytes) = decoded.try_into() else {
                return Err(KeyFileError::Damaged(path.to_owned(), number));
            };

            // The id is derived from the secret, so it reveals a mistyped secret.
            let key = EncryptionKey::new(&bytes);
            let is_id_right = match words_before_secret {
                [] => true,
                [written_id] => *written_id == key.id.to_string(),
                _ => false,
            };
            if !is_id_right {
                return Err(KeyFileError::Damaged(path.to_owned(), number));
            }
            keys.push(key);
        }
        Ok(Self(keys.into()))
    }

    /// Puts a new random key first in a key file, and returns its id. A new file is readable only
    /// by its owner. An existing one keeps its other keys, its owner and its mode, and is replaced
    /// atomically.
    pub fn add_key(path: &Path) -> Result<KeyId, KeyFileError> {
        // A symbolic link stays, and its target is replaced.
        let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let failed = |cause| KeyFileError::Io(path.to_owned(), cause);

        // A damaged file is left as it is.
        let text = match input::read_small_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.map_err(failed)?,
        };
        Self::parse(path, &text)?;

        let secret: [u8; KEY_BYTES] = random().map_err(failed)?;
        let id = EncryptionKey::new(&secret).id;
        let text = format!("{id} {}\n{text}", BASE64_STANDARD.encode(secret));
        Self::replace_file(path, &text).map_err(failed)?;
        Ok(id)
    }

    /// Writes a key file atomically. A new file is private, and an existing one keeps its owner and
    /// its permissions.
    fn replace_file(path: &Path, text: &str) -> io::Result<()> {
        set_private_umask();
        let mut file = fs::File::create(durable::beside(path))?;
        if path.try_exists()? {
            copy_owner(path, &file)?;
            file.set_permissions(path.metadata()?.permissions())?;
        }

        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        durable::move_to(&durable::beside(path), path)
    }

    /// The key that encrypts. `None` if encryption is off.
    pub fn primary(&self) -> Option<&EncryptionKey> {
        self.0.first()
    }

    /// The id of the key that encrypts. `None` if encryption is off.
    pub fn primary_id(&self) -> Option<KeyId> {
        self.primary().map(|key| key.id)
    }

    /// Encrypts the content of the small file `name`, which proves that its writer has the key.
    /// Without keys, the content stays as it is.
    pub fn seal(&self, name: &str, content: Vec<u8>) -> io::Result<Vec<u8>> {
        match self.primary() {
            Some(key) => key.encrypt_for(name.as_bytes(), &[&content]),
            None => Ok(content),
        }
    }

    /// Reverses [`Self::seal`]. `None` if the ring has keys, and none of them has sealed this
    /// content under this name.
    pub fn unseal(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        if self.0.is_empty() {
            return Some(sealed.to_vec());
        }
        self.keys()
            .find_map(|key| key.decrypt_for(name.as_bytes(), sealed))
    }

    /// A ring with just the key `id`. Fails if this ring lacks it; the error names the data in `path`.
    pub fn only(&self, id: KeyId, path: &Path) -> Result<Self, MissingKey> {
        Ok(Self(Arc::from([self.find(id, path)?.clone()])))
    }

    /// The key with which the data in `path` says that it is encrypted.
    pub(crate) fn find(&self, id: KeyId, path: &Path) -> Result<&EncryptionKey, MissingKey> {
        let problem = if self.0.is_empty() {
            "no key file is given"
        } else {
            "the key file does not have it"
        };
        self.keys()
            .find(|key| key.id == id)
            .ok_or_else(|| MissingKey {
                path: path.to_owned(),
                id,
                problem,
            })
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &EncryptionKey> {
        self.0.iter()
    }

    /// A ring in which each key repeats one of these bytes.
    #[cfg(test)]
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(
            bytes
                .iter()
                .map(|byte| EncryptionKey::new(&[*byte; KEY_BYTES]))
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_file_needs_its_key_and_its_name() {
        let ring = KeyRing::of(&[2, 1]);
        let seal = |keys: &[u8]| KeyRing::of(keys).seal("a", vec![7]).expect("sealed");

        assert_eq!(ring.unseal("a", &seal(&[1])), Some(vec![7]));
        assert_eq!(ring.unseal("b", &seal(&[1])), None);
        assert_eq!(ring.unseal("a", &seal(&[3])), None);
        assert_eq!(ring.unseal("a", &seal(&[])), None);
    }

    #[test]
    fn a_line_is_a_key_with_or_without_its_id() {
        let (secret, id) = (
            BASE64_STANDARD.encode([1; KEY_BYTES]),
            KeyRing::of(&[1]).primary_id(),
        );
        let parse =
            |text: String| KeyRing::parse(Path::new("keys"), &text).map(|ring| ring.primary_id());
        for line in [
            secret.clone(),
            format!("{} {secret} # of May", id.expect("a key")),
        ] {
            assert_eq!(parse(format!("# keys\n\n{line}\r\n")).expect("a key"), id);
        }
        for line in [
            &secret[4..],
            &format!("0123456789abcdef {secret}"),
            "a password",
        ] {
            let error = parse(format!("\n{line}")).expect_err("no key").to_string();
            assert!(
                error.starts_with("line 2 ") && !error.contains(&secret[4..]),
                "{error}"
            );
        }
    }
}
