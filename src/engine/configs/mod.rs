//! The configs that Raft committed, for readers (Nacos `ConfigInfoPersistService`).
//!
//! Only [`ConfigContent::text`](roster_model::ConfigContent::text) takes longer for a long content.

#[cfg(test)]
mod configs_test;

use std::{cmp::Reverse, mem::size_of, sync::Arc};

use compact_str::CompactString;
use imbl::OrdMap;
use roster_model::{
    Audience, CommittedChange, CommittedKey, CommittedValue, Config, ConfigError, ConfigKey, FormerConfig, Recipient,
    VersionEnd,
};

/// Size limits of configs. Nodes may have different ones.
#[derive(Clone, Copy, Debug)]
pub struct ConfigLimits {
    /// Bytes of one content.
    pub one: usize,
    /// Bytes of all configs together, with their names. Former versions do not count.
    pub all: usize,
}

/// All configs and their former versions. A copy shares its data.
#[derive(Clone, Debug)]
pub struct Configs {
    limits: ConfigLimits,
    current: OrdMap<ConfigKey, Arc<Config>>,
    by_serial: OrdMap<u64, Arc<Config>>,
    /// The number of configs in each namespace that has one.
    counts: OrdMap<CompactString, usize>,
    /// By the name of the gray release. So a beta comes before the tags.
    gray: OrdMap<(ConfigKey, CompactString), Arc<Config>>,
    /// By the revision of the change that ended them.
    former: OrdMap<(ConfigKey, u64), Arc<FormerConfig>>,
    /// Bytes of all configs and gray releases.
    bytes: usize,
}

/// What a change means for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConfigChange {
    /// Nothing: it is about attributes or former versions.
    Unnoticed,
    /// Some clients get another content.
    Content(ConfigKey),
    /// The config appeared or disappeared.
    Existence(ConfigKey),
}

impl Configs {
    /// No configs.
    pub(crate) fn new(limits: ConfigLimits) -> Self {
        let (current, by_serial, counts, gray, former) = Default::default();
        Self { limits, current, by_serial, counts, gray, former, bytes: 0 }
    }

    /// Applies a change. `None` if it is about something else.
    pub(crate) fn change(&mut self, change: &CommittedChange) -> Option<ConfigChange> {
        match change {
            CommittedChange::Put(CommittedValue::Config(config)) => {
                return Some(self.set(&config.key, config.audience.gray_name(), Some(Arc::new(Config::clone(config)))));
            }
            CommittedChange::Gone(CommittedKey::Config(key, gray)) => return Some(self.set(key, gray.clone(), None)),
            CommittedChange::Put(CommittedValue::FormerConfig(former)) => {
                self.former.insert((former.config.key.clone(), former.end.revision), Arc::new((**former).clone()))
            }
            CommittedChange::Gone(CommittedKey::FormerConfig(key, until)) => self.former.remove(&(key.clone(), *until)),
            _ => return None,
        };
        Some(ConfigChange::Unnoticed)
    }

    fn set(&mut self, key: &ConfigKey, gray: CompactString, new: Option<Arc<Config>>) -> ConfigChange {
        let is_gray = !gray.is_empty();
        let old = match new.clone() {
            Some(new) if is_gray => self.gray.insert((key.clone(), gray), new),
            None if is_gray => self.gray.remove(&(key.clone(), gray)),
            Some(new) => self.current.insert(key.clone(), new),
            None => self.current.remove(key),
        };
        self.bytes = self.bytes + size(new.as_deref()) - size(old.as_deref());
        if !is_gray {
            old.iter().for_each(|old| drop(self.by_serial.remove(&old.serial)));
            self.by_serial.extend(new.iter().map(|new| (new.serial, new.clone())));
            match self.count(&key.namespace) + usize::from(new.is_some()) - usize::from(old.is_some()) {
                0 => self.counts.remove(&key.namespace),
                count => self.counts.insert(key.namespace.clone(), count),
            };
        }
        match (old, new) {
            (Some(old), Some(new)) if (&old.md5, &old.audience) == (&new.md5, &new.audience) => ConfigChange::Unnoticed,
            (Some(_), None) | (None, Some(_)) if !is_gray => ConfigChange::Existence(key.clone()),
            _ => ConfigChange::Content(key.clone()),
        }
    }

    /// How many configs there are.
    pub(crate) fn len(&self) -> usize {
        self.current.len()
    }

    /// How many configs a namespace has.
    pub fn count(&self, namespace: &str) -> usize {
        self.counts.get(namespace).copied().unwrap_or_default()
    }

    /// The namespaces with configs, whether or not somebody created them.
    pub fn namespaces(&self) -> impl Iterator<Item = &CompactString> {
        self.counts.keys()
    }

    /// About the memory of all configs, without compression.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A config, or its gray release with the name `gray`.
    pub fn get(&self, key: &ConfigKey, gray: &str) -> Option<&Config> {
        let found = if gray.is_empty() { self.current.get(key) } else { self.gray.get(&(key.clone(), gray.into())) };
        found.map(Arc::as_ref)
    }

    /// The config with this serial number.
    pub fn with_serial(&self, serial: u64) -> Option<&Config> {
        self.by_serial.get(&serial).map(Arc::as_ref)
    }

    /// The gray releases of a config. A beta is the first.
    fn gray_releases(&self, key: &ConfigKey) -> impl Iterator<Item = &Config> + use<'_> {
        let key = key.clone();
        let all = self.gray.range((key.clone(), CompactString::default())..).map(|(_, config)| &**config);
        all.take_while(move |config| config.key == key)
    }

    /// What a client gets of a config: the first gray release that is for it, or else the content for all.
    pub(crate) fn served(&self, key: &ConfigKey, client: &Recipient) -> Option<&Config> {
        self.gray_releases(key).find(|config| config.audience.includes(client)).or_else(|| self.get(key, ""))
    }

    /// The MD5 of what a client gets of a config. Empty if it gets nothing.
    pub fn served_md5(&self, key: &ConfigKey, client: &Recipient) -> &str {
        self.served(key, client).map_or("", |config| &config.md5)
    }

    /// The answer to a query, with the format of the config also for a gray release. A client that asks for a `tag` gets
    /// nothing if there is no gray release for it.
    pub fn query(&self, key: &ConfigKey, client: &Recipient, tag: &str) -> Option<Config> {
        let mut config = match tag {
            "" => self.served(key, client),
            tag => self
                .served(key, &Recipient { tag: tag.into(), ..client.clone() })
                .filter(|config| config.audience != Audience::All),
        }?
        .clone();
        self.get(key, "").into_iter().for_each(|normal| config.attributes.format = normal.attributes.format);
        Some(config)
    }

    /// All configs, in the order of their names.
    pub fn keys(&self) -> impl Iterator<Item = &ConfigKey> {
        self.current.keys()
    }

    /// The configs of a namespace, in the order of their names.
    pub fn of_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Config> {
        let all = self.current.range(ConfigKey::first(namespace)..).map(|(_, config)| &**config);
        all.take_while(move |config| config.key.namespace == namespace)
    }

    /// All versions of a config and of its gray releases, the newest first, each with its end. A removed config has them, too.
    pub fn versions(&self, key: &ConfigKey) -> Vec<(&Config, Option<&VersionEnd>)> {
        let current = self.get(key, "").into_iter().chain(self.gray_releases(key)).map(|config| (config, None));
        let former = self.former.range((key.clone(), 0)..=(key.clone(), u64::MAX));
        let mut all: Vec<_> = current.chain(former.map(|(_, former)| (&former.config, Some(&former.end)))).collect();
        all.sort_by_key(|(config, _)| Reverse(config.revision));
        all
    }

    /// Refuses new versions that are invalid or too long, or for which there is no room.
    pub fn check<'a>(&self, new: impl IntoIterator<Item = &'a Config>) -> Result<(), ConfigError> {
        let mut bytes = self.bytes;
        for config in new {
            config.check()?;
            if config.content.len() > self.limits.one {
                return Err(ConfigError::TooLong(config.content.len(), self.limits.one));
            }
            bytes =
                (bytes + size(Some(config))).saturating_sub(size(self.get(&config.key, &config.audience.gray_name())));
        }
        if bytes > self.bytes.max(self.limits.all) { Err(ConfigError::Full(self.limits.all)) } else { Ok(()) }
    }
}

/// About the memory of a config, without compression.
fn size(config: Option<&Config>) -> usize {
    config.map_or(0, |config| {
        let schema = config.attributes.schema.as_ref().map_or(0, CompactString::len);
        2 * size_of::<Config>() + config.content.len() + schema
    })
}
