//! Stable hashes, with which nodes compare their data.
//!
//! This is XXH3 with 64 bits over the parts in their order. Each text follows its length, and
//! numbers are little endian.

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::{Instance, ServiceKey};

/// The hash of one instance usually has no more bytes.
const BUFFER: usize = 320;

/// A hash in the making. The parts are collected first, because XXH3 is slow if it gets a few bytes
/// at a time.
pub struct Fingerprint {
    buffer: [u8; BUFFER],
    used: usize,
    /// What did not fit into the buffer. It comes before that.
    stream: Option<Box<Xxh3Default>>,
}

impl Default for Fingerprint {
    fn default() -> Self {
        Self {
            buffer: [0; BUFFER],
            used: 0,
            stream: None,
        }
    }
}

impl Fingerprint {
    /// Adds bytes without their length.
    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        let Some(room) = self.buffer.get_mut(self.used..self.used + bytes.len()) else {
            return self.flush(bytes);
        };
        room.copy_from_slice(bytes);
        self.used += bytes.len();
    }

    /// Passes the buffer and then `bytes`, which do not fit into it, to the streaming hasher.
    fn flush(&mut self, bytes: &[u8]) {
        let stream = self.stream.get_or_insert_default();
        stream.update(&self.buffer[..std::mem::take(&mut self.used)]);
        stream.update(bytes);
    }

    /// Adds a number.
    pub fn number(&mut self, number: u64) {
        self.bytes(&number.to_le_bytes());
    }

    /// Adds a text after its length, so that `"ab", "c"` and `"a", "bc"` hash differently.
    pub fn text(&mut self, text: &str) {
        self.number(text.len() as u64);
        self.bytes(text.as_bytes());
    }

    /// Adds the namespace, the group and the name of a service.
    pub fn service(
        &mut self,
        ServiceKey {
            namespace,
            group,
            name,
        }: &ServiceKey,
    ) {
        for part in [namespace, group, name] {
            self.text(part);
        }
    }

    /// Adds an instance without its id, which follows from the rest or came with it.
    pub fn instance(&mut self, instance: &Instance) {
        // A new field does not compile until it is hashed here, or left out on purpose.
        let Instance {
            ip,
            port,
            cluster,
            weight,
            healthy,
            enabled,
            metadata,
            id: _,
        } = instance;

        self.text(ip);
        self.number(u64::from(*port));
        self.text(cluster);
        self.number(weight.to_bits());
        self.number(u64::from(*healthy) << 1 | u64::from(*enabled));
        for (key, value) in metadata.iter() {
            self.text(key);
            self.text(value);
        }
    }

    /// The hash of all that was added.
    pub fn finish(&self) -> u64 {
        let rest = &self.buffer[..self.used];
        let Some(mut stream) = self.stream.clone() else {
            return xxh3_64(rest);
        };
        stream.update(rest);
        stream.digest()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_does_not_depend_on_the_size_of_the_parts() {
        let all: Vec<u8> = (0..=u8::MAX).cycle().take(3 * BUFFER).collect();
        for (length, part) in [0, BUFFER, BUFFER + 1, all.len()]
            .into_iter()
            .flat_map(|n| [1, 7, 500].map(|part| (n, part)))
        {
            let mut hash = Fingerprint::default();
            all[..length].chunks(part).for_each(|part| hash.bytes(part));
            assert_eq!(
                hash.finish(),
                xxh3_64(&all[..length]),
                "{length} bytes in parts of {part}"
            );
        }
    }
}
