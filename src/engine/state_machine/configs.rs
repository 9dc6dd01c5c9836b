//! Applies changes of configs, and keeps their former versions.

use std::mem::size_of;

use imbl::OrdMap;

use crate::{
    engine::state_machine::{apply::Edit, state::PairKey},
    model::{
        ChangedBy, CommittedKey, CommittedValue, Config, ConfigError, ConfigKey, ConfigOperation, FormerConfig,
        Outcome, limits,
    },
};

/// All former versions of configs. It follows from the pairs of the state.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerConfigs {
    /// By the revision of the change that ended them, so the one that ended first is the first.
    by_age: OrdMap<u64, ConfigKey>,
    bytes: usize,
}

impl FormerConfigs {
    /// Follows a pair whose value had `old` bytes and has `new` ones. 0 if there is none.
    pub(super) fn follow(&mut self, key: &PairKey, old: usize, new: usize) {
        let PairKey::Thing(CommittedKey::FormerConfig(config, until)) = key else { return };
        let size = |value| if value == 0 { 0 } else { value + size_of::<PairKey>() };
        self.bytes = self.bytes + size(new) - size(old);
        if new == 0 {
            self.by_age.remove(until);
        } else if old == 0 {
            self.by_age.insert(*until, config.clone());
        }
    }
}

impl Edit<'_> {
    pub(super) fn config(&mut self, operation: ConfigOperation) -> Outcome {
        match operation {
            ConfigOperation::Publish { config, expected } => self.publish(config, expected.as_deref()),
            ConfigOperation::Remove { key, by } => {
                if let Some(known) = self.known_config(&key) {
                    self.remove(CommittedKey::Config(key));
                    self.add_former_version(known, by, true);
                }
                Outcome::Done
            }
        }
    }

    fn publish(&mut self, mut config: Box<Config>, expected: Option<&str>) -> Outcome {
        config.revision = self.next_revision();
        if let Some(known) = self.known_config(&config.key) {
            if expected.is_some_and(|expected| known.md5 != expected) {
                return Outcome::Refused(ConfigError::Changed(config.key, known.md5).into());
            }
            if (&known.content, &known.format) == (&config.content, &config.format) {
                // Some applications publish the same content at each start.
                return Outcome::Done;
            }
            self.add_former_version(known, config.changed.clone(), false);
        }
        self.put(CommittedValue::Config(config));
        Outcome::Done
    }

    /// The revision of what this proposal changes.
    fn next_revision(&self) -> u64 {
        self.state.turn + 1
    }

    fn known_config(&self, key: &ConfigKey) -> Option<Config> {
        match self.state.get(&CommittedKey::Config(key.clone())) {
            Some(CommittedValue::Config(config)) => Some(*config),
            _ => None,
        }
    }

    /// Keeps a version that this proposal ends, and removes the oldest ones if there are too many.
    fn add_former_version(&mut self, config: Config, ended: ChangedBy, removed: bool) {
        let (key, until) = (config.key.clone(), self.next_revision());
        self.put(CommittedValue::FormerConfig { former: Box::new(FormerConfig { config, ended, removed }), until });
        let mut all = self.state.former_configs(&key);
        let excess = all.nth_back(limits::FORMER_CONFIGS).cloned();
        drop(all);
        if let Some(oldest) = excess {
            self.remove(oldest);
        }
        while self.state.former.bytes > limits::FORMER_CONFIG_BYTES {
            let Some((until, key)) = self.state.former.by_age.get_min().cloned() else { return };
            self.remove(CommittedKey::FormerConfig(key, until));
        }
    }
}
