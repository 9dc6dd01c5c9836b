//! Decompresses the pushes of many clients, and inflates each distinct list only once.
//!
//! Roster compresses a list once, and puts each client's own head in front of it as a stored
//! DEFLATE block (`src/wire/gzip.rs`). So all that follows the first block is the same for all
//! subscribers. A message with another layout is inflated as a whole.

use std::{
    collections::HashMap,
    io::{self, Read},
};

use bytes::Bytes;
use flate2::{
    Crc,
    bufread::{DeflateDecoder, GzDecoder},
};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

/// A gzip header without optional fields, and the first byte of a stored block that is not final.
const GZIP_START: [u8; 11] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff, 0];
/// The cache is cleared when it exceeds this size.
const CACHE_BYTES: usize = 64 << 20;

/// A gzip decoder with a cache, which the clients of one process share.
#[derive(Default)]
pub struct SharedInflater(Mutex<InflatedLists>);

#[derive(Default)]
struct InflatedLists {
    /// The key is the hash of the compressed blocks.
    by_hash: HashMap<u128, Bytes>,
    bytes: usize,
}

impl SharedInflater {
    /// Decompresses one gzip member. Fails if it is invalid.
    pub(super) fn inflate(&self, gzip: &[u8]) -> io::Result<Vec<u8>> {
        match self.inflate_with_cache(gzip) {
            Some(plain) => Ok(plain),
            None => read_all(GzDecoder::new(gzip)),
        }
    }

    /// `None` unless the message has Roster's layout and a valid checksum.
    fn inflate_with_cache(&self, gzip: &[u8]) -> Option<Vec<u8>> {
        // A stored block begins with its length, and the complement of the length.
        let ([low, high, _, _], rest) = gzip.strip_prefix(&GZIP_START)?.split_first_chunk()?;
        let (head, rest) = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into())?;
        let (blocks, trailer) = rest.split_last_chunk::<8>()?;

        let plain = [head, &self.inflate_blocks(blocks).ok()?].concat();

        let mut crc = Crc::new();
        crc.update(&plain);
        let expected = [crc.sum(), crc.amount()].map(u32::to_le_bytes);
        (expected.as_flattened() == trailer).then_some(plain)
    }

    fn inflate_blocks(&self, blocks: &[u8]) -> io::Result<Bytes> {
        let hash = xxh3_128(blocks);
        if let Some(plain) = self.0.lock().by_hash.get(&hash) {
            return Ok(plain.clone());
        }

        let plain = Bytes::from(read_all(DeflateDecoder::new(blocks))?);
        let mut cache = self.0.lock();
        if cache.bytes > CACHE_BYTES {
            *cache = InflatedLists::default();
        }
        cache.bytes += plain.len();
        cache.by_hash.insert(hash, plain.clone());
        Ok(plain)
    }
}

fn read_all(mut decoder: impl Read) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    decoder.read_to_end(&mut plain)?;
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use flate2::bufread::GzEncoder;
    use roster_wire::{
        BodyParts, CompressedJson, Compression, EncodedContent,
        envelope::{PREFIX_BYTES, write_message},
    };

    use super::*;

    /// A message of the server with its own `head`, and a part that all messages share.
    fn message(head: u32, compression: Compression) -> Vec<u8> {
        let bytes = Bytes::from("shared ".repeat(1_000));
        let content = EncodedContent {
            compressed: Some(Arc::new(CompressedJson::new(&bytes, None))),
            bytes,
            is_counted: false,
        };
        let body = BodyParts::with_content(&serde_json::json!({"id": head}), content);

        let mut out = Vec::new();
        assert!(write_message(&mut out, "Push", "", &body, compression).is_none());
        out.split_off(PREFIX_BYTES)
    }

    #[test]
    fn messages_with_different_heads_share_one_cache_entry() {
        let inflater = SharedInflater::default();
        for head in [1, 22, 333] {
            let plain = inflater.inflate_with_cache(&message(head, Compression::Gzip));
            assert_eq!(plain, Some(message(head, Compression::None)));
        }
        assert_eq!(inflater.0.lock().by_hash.len(), 1);
    }

    #[test]
    fn other_gzip_is_inflated_and_a_wrong_checksum_fails() {
        let inflater = SharedInflater::default();
        let text = b"text ".repeat(100);
        let gzip = read_all(GzEncoder::new(&text[..], flate2::Compression::fast())).unwrap();
        assert_eq!(inflater.inflate(&gzip).unwrap(), text);

        let mut damaged = message(1, Compression::Gzip);
        let checksum = damaged.len() - 8;
        damaged[checksum] ^= 1;
        assert!(inflater.inflate(&damaged).is_err());
    }
}
