//! Encryption at rest (`docs/design/storage.md`): the keys, and the formats of encrypted values and
//! files.
//!
//! Each value and each file has a random salt. HKDF-SHA256 derives an AES-256-GCM key from the salt
//! and a key of the ring. So no derived key is used for two values, and its nonces can simply
//! count.

mod file;
mod key_ring;

pub(crate) use file::FileCipher;
pub use file::FileEncryptor;
pub use key_ring::{KeyFileError, KeyId, KeyRing, MissingKey};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce},
    hkdf::{HKDF_SHA256, Prk, Salt},
};

const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
/// The beginning of each encrypted value. Its first byte follows the formats of the store.
pub(crate) const VALUE_MAGIC: [u8; 4] = *b"\x07enc";

/// One key of a ring.
#[derive(Clone, Debug)]
pub struct EncryptionKey {
    pub(crate) id: KeyId,
    secret: Prk,
}

impl EncryptionKey {
    fn new(bytes: &[u8; KEY_BYTES]) -> Self {
        let secret = Salt::new(HKDF_SHA256, b"roster encryption at rest").extract(bytes);
        let mut hash = [0; 32];
        secret
            .expand(&[b"id"], HKDF_SHA256)
            .and_then(|output| output.fill(&mut hash))
            .expect("a short output");
        Self {
            id: KeyId(*hash.first_chunk().expect("a hash is longer than an id")),
            secret,
        }
    }

    /// Derives the key of one value or one file.
    fn derive(&self, purpose: &[u8], salt: &[u8; SALT_BYTES]) -> LessSafeKey {
        LessSafeKey::new(
            self.secret
                .expand(&[purpose, salt], &AES_256_GCM)
                .expect("a short output")
                .into(),
        )
    }

    /// Encrypts the concatenation of `parts`. The result has [`VALUE_MAGIC`], the salt, the
    /// ciphertext and the tag.
    pub(crate) fn encrypt_value(&self, parts: &[&[u8]]) -> std::io::Result<Vec<u8>> {
        self.encrypt_for(b"value", parts)
    }

    /// Encrypts in the format of a value, so that it can be decrypted only for this purpose.
    fn encrypt_for(&self, purpose: &[u8], parts: &[&[u8]]) -> std::io::Result<Vec<u8>> {
        const HEAD: usize = VALUE_MAGIC.len() + SALT_BYTES;
        let salt = random()?;
        let mut value = Vec::with_capacity(
            HEAD + parts.iter().map(|part| part.len()).sum::<usize>() + TAG_BYTES,
        );
        for part in [&VALUE_MAGIC[..], &salt].iter().chain(parts) {
            value.extend_from_slice(part);
        }
        let tag = self.derive(purpose, &salt).seal_in_place_separate_tag(
            nonce(0, true),
            Aad::empty(),
            &mut value[HEAD..],
        );
        value.extend_from_slice(tag.expect("values are short").as_ref());
        Ok(value)
    }

    /// Decrypts a value. `None` if another key has encrypted it, or if any of its bytes was
    /// changed.
    pub(crate) fn decrypt_value(&self, value: &[u8]) -> Option<Vec<u8>> {
        self.decrypt_for(b"value", value)
    }

    fn decrypt_for(&self, purpose: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let (salt, ciphertext) = value.strip_prefix(&VALUE_MAGIC)?.split_first_chunk()?;
        decrypt(
            &self.derive(purpose, salt),
            nonce(0, true),
            ciphertext.to_vec(),
        )
    }
}

/// The nonce for a chunk of a file. A value counts as a single chunk.
fn nonce(chunk: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[3..11].copy_from_slice(&chunk.to_be_bytes());
    nonce[11] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

/// Decrypts a ciphertext that ends with its tag. `None` if the tag is wrong.
fn decrypt(key: &LessSafeKey, nonce: Nonce, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    let length = key
        .open_in_place(nonce, Aad::empty(), &mut bytes)
        .ok()?
        .len();
    bytes.truncate(length);
    Some(bytes)
}

fn random<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_needs_its_key_and_all_its_bytes() {
        let (key, other) = (
            EncryptionKey::new(&[1; KEY_BYTES]),
            EncryptionKey::new(&[2; KEY_BYTES]),
        );
        let value = key
            .encrypt_value(&[b"pass", b"word"])
            .expect("random numbers");
        assert_eq!(key.decrypt_value(&value).as_deref(), Some(&b"password"[..]));
        assert_ne!(
            key.encrypt_value(&[b"password"]).expect("random numbers"),
            value
        );
        assert_eq!(other.decrypt_value(&value), None);
        for at in 0..value.len() {
            let mut changed = value.clone();
            changed[at] ^= 1;
            assert_eq!(
                (key.decrypt_value(&changed), key.decrypt_value(&value[..at])),
                (None, None),
                "byte {at}"
            );
        }
    }
}
