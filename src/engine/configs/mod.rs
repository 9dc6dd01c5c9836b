//! The configs that Raft committed, for readers (Nacos `ConfigInfoPersistService`).
//!
//! Texts stay encoded until somebody reads them. The committed state has the same bytes, so they are in memory once.

#[cfg(test)]
mod configs_test;

use std::mem::size_of;

use bytes::Bytes;
use compact_str::CompactString;
use imbl::OrdMap;

use crate::{
    model::{
        CommittedChange, CommittedKey, CommittedValue, Config, ConfigError, ConfigKey, ConfigOperation, FormerConfig,
    },
    wire::raft::decode,
};

/// Size limits of configs. Nodes may have different ones.
#[derive(Clone, Copy, Debug)]
pub struct ConfigLimits {
    /// Bytes of one text.
    pub one: usize,
    /// Bytes of all configs together, with their names. Former versions do not count.
    pub all: usize,
}

/// All configs and their former versions. A copy shares its data.
#[derive(Clone, Debug, Default)]
pub struct Configs {
    current: OrdMap<ConfigKey, Bytes>,
    /// By the revision of the change that ended them.
    former: OrdMap<(ConfigKey, u64), Bytes>,
    /// Bytes of all current configs.
    bytes: usize,
}

impl Configs {
    /// Applies a change. Returns false if it is about something else.
    pub fn change(&mut self, change: &CommittedChange) -> bool {
        match change {
            CommittedChange::PutConfig(CommittedKey::Config(key), value) => self.set(key, Some(value.clone())),
            CommittedChange::Gone(CommittedKey::Config(key)) => self.set(key, None),
            CommittedChange::PutConfig(CommittedKey::FormerConfig(key, until), value) => {
                self.former.insert((key.clone(), *until), value.clone());
            }
            CommittedChange::Gone(CommittedKey::FormerConfig(key, until)) => {
                self.former.remove(&(key.clone(), *until));
            }
            _ => return false,
        }
        true
    }

    fn set(&mut self, key: &ConfigKey, value: Option<Bytes>) {
        let size = |value: &Option<Bytes>| value.as_ref().map_or(0, |value| value.len() + ENTRY_BYTES);
        let new = size(&value);
        let old = match value {
            Some(value) => self.current.insert(key.clone(), value),
            None => self.current.remove(key),
        };
        self.bytes = self.bytes + new - size(&old);
    }

    /// How many configs there are.
    pub fn len(&self) -> usize {
        self.current.len()
    }

    /// About the memory of all configs.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A config, if it exists.
    pub fn get(&self, key: &ConfigKey) -> Option<Config> {
        self.current.get(key).and_then(config)
    }

    /// The MD5 of a config. Empty if it does not exist.
    pub fn md5(&self, key: &ConfigKey) -> CompactString {
        self.get(key).map(|config| config.md5).unwrap_or_default()
    }

    /// The names of all configs of a namespace, or of all namespaces, in order.
    pub fn keys(&self, namespace: Option<&str>) -> impl Iterator<Item = &ConfigKey> {
        let first = ConfigKey { namespace: namespace.unwrap_or_default().into(), ..ConfigKey::default() };
        let all = self.current.range(first..).map(|(key, _)| key);
        all.take_while(move |key| namespace.is_none_or(|namespace| key.namespace == namespace))
    }

    /// The former versions of a config, the newest first. A removed config has them, too.
    pub fn history(&self, key: &ConfigKey) -> Vec<FormerConfig> {
        let all = self.former.range((key.clone(), 0)..=(key.clone(), u64::MAX)).rev();
        all.filter_map(|(_, value)| former(value)).collect()
    }

    /// Refuses a text that is too long, or for which there is no room.
    pub(crate) fn check_limits(&self, operation: &ConfigOperation, limits: &ConfigLimits) -> Result<(), ConfigError> {
        let ConfigOperation::Publish { config, .. } = operation else { return Ok(()) };
        let (new, old) = (config.content.len(), self.current.get(&config.key).map_or(0, Bytes::len));
        if new > limits.one {
            return Err(ConfigError::TooLong(new, limits.one));
        }
        let is_full = new > old && self.bytes + new + ENTRY_BYTES - old > limits.all;
        if is_full { Err(ConfigError::Full(limits.all)) } else { Ok(()) }
    }
}

/// About the memory of a config without its value.
const ENTRY_BYTES: usize = 4 * size_of::<(ConfigKey, Bytes)>();

/// Decodes the value of a config. All values were checked when they were committed.
fn config(value: &Bytes) -> Option<Config> {
    match decode(value) {
        Ok(CommittedValue::Config(config)) => Some(*config),
        _ => None,
    }
}

fn former(value: &Bytes) -> Option<FormerConfig> {
    match decode(value) {
        Ok(CommittedValue::FormerConfig { former, .. }) => Some(*former),
        _ => None,
    }
}
