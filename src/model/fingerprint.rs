//! Stable hashes, with which nodes compare their data.
//!
//! This is XXH3 with 64 bits over the parts in their order. Each text follows its length, and numbers are little endian.

use xxhash_rust::xxh3::Xxh3;

use crate::model::{Instance, ServiceKey};

/// A hash in the making.
#[derive(Default)]
pub(crate) struct Fingerprint(Xxh3);

impl Fingerprint {
    /// Adds bytes without their length.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Adds a number.
    pub(crate) fn number(&mut self, number: u64) {
        self.0.update(&number.to_le_bytes());
    }

    /// Adds a text.
    pub(crate) fn text(&mut self, text: &str) {
        self.number(text.len() as u64);
        self.0.update(text.as_bytes());
    }

    /// Adds the name of a service.
    pub(crate) fn service(&mut self, ServiceKey { namespace, group, name }: &ServiceKey) {
        [namespace, group, name].into_iter().for_each(|part| self.text(part));
    }

    /// Adds an instance without its id, which follows from the rest or came with it.
    pub(crate) fn instance(&mut self, instance: &Instance) {
        self.text(&instance.ip);
        self.number(u64::from(instance.port));
        self.text(&instance.cluster);
        self.number(instance.weight.to_bits());
        self.number(u64::from(instance.healthy) << 1 | u64::from(instance.enabled));
        for (key, value) in instance.metadata.iter() {
            self.text(key);
            self.text(value);
        }
    }

    /// The hash of all that was added.
    pub(crate) fn finish(&self) -> u64 {
        self.0.digest()
    }
}
