//! Clients listen to configs (Nacos `ConfigChangeListenContext`). The registry knows who listens, and not the texts.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc};

use compact_str::CompactString;
use roster_model::{ClientId, ConfigKey, RegistryError};

use crate::registry::{Change, ClientNo, Registry};

/// Number of a config that clients listen to. The registry reuses it when nobody does any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigNo(NonZeroU32);

impl ConfigNo {
    fn of(slot: usize) -> Self {
        let number = u32::try_from(slot + 1).ok().and_then(NonZeroU32::new);
        Self(number.expect("fewer than 2^32 configs"))
    }

    fn slot(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// A config that clients listen to. It need not exist.
#[derive(Debug)]
pub(crate) struct ListenedConfig {
    /// Its name.
    pub key: Arc<ConfigKey>,
    /// Each listener, with the namespace as the client wrote it, because pushes repeat it.
    pub listeners: BTreeMap<ClientNo, CompactString>,
    /// Grows with each change.
    pub version: u64,
}

/// About the memory of one more config that a client listens to.
pub(super) const LISTENER_BYTES: usize = 512;

impl Registry {
    /// A client listens to these configs from now on. Each has its namespace as the client wrote it.
    pub(crate) fn listen(
        &mut self,
        client: &ClientId,
        configs: &[(ConfigKey, CompactString)],
    ) -> Result<(), RegistryError> {
        let client = self.connected(client)?;
        let listens = self.client(client).lock().listens.clone();
        let is_new = |key| self.listened_to.get(key).is_none_or(|config| !listens.contains(*config));
        let count = configs.iter().filter(|(key, _)| is_new(key)).count();
        self.check_room(client, count * LISTENER_BYTES, 0)?;
        for (key, namespace) in configs {
            let config = self.find_or_add_config(key);
            let replaced = self.configs[config.slot()].listeners.insert(client, namespace.clone());
            if replaced.is_none() {
                let mut activity = self.client(client).lock();
                activity.kept += LISTENER_BYTES;
                activity.listens.insert(config);
                drop(activity);
                self.size.listeners += 1;
                self.changes.events.push(Change::ClientListens { config, client });
            }
        }
        Ok(())
    }

    fn find_or_add_config(&mut self, key: &ConfigKey) -> ConfigNo {
        self.listened_to.get(key).copied().unwrap_or_else(|| {
            let key = Arc::new(key.clone());
            let listened = ListenedConfig { key: key.clone(), listeners: BTreeMap::new(), version: 0 };
            let config = ConfigNo::of(self.configs.insert_with(|_| listened));
            self.listened_to.insert(key, config);
            config
        })
    }

    /// A client does not listen to these configs any more.
    pub(crate) fn unlisten(&mut self, client: &ClientId, keys: &[ConfigKey]) {
        let Some(client) = self.client_no(client) else { return };
        for key in keys {
            let known = self.listened_to.get(key).copied();
            if let Some(config) = known.filter(|config| self.client(client).lock().listens.remove(*config)) {
                self.forget_listener(config, client);
            }
        }
    }

    /// Removes a listener that its client no longer lists.
    pub(super) fn forget_listener(&mut self, config: ConfigNo, client: ClientNo) {
        self.client(client).lock().kept -= LISTENER_BYTES;
        let listened = &mut self.configs[config.slot()];
        listened.listeners.remove(&client);
        let is_last = listened.listeners.is_empty();
        self.size.listeners -= 1;
        self.changes.events.push(Change::ClientIgnores { config, client });
        if is_last {
            let listened = self.configs.remove(config.slot());
            self.listened_to.remove(&listened.key);
            self.changes.events.push(Change::ConfigForgotten(config));
        }
    }

    /// A config was changed or removed.
    pub(crate) fn config_changed(&mut self, key: &ConfigKey) {
        if let Some(config) = self.listened_to.get(key).copied() {
            self.configs[config.slot()].version += 1;
            self.changes.events.push(Change::ConfigChanged(config));
        }
    }

    /// A config that clients listen to.
    pub(crate) fn listened(&self, config: ConfigNo) -> &ListenedConfig {
        &self.configs[config.slot()]
    }

    /// Panics unless clients and configs agree on who listens.
    pub(super) fn assert_listener_invariants(&self) {
        assert_eq!(self.configs.count(), self.listened_to.len(), "each config is found by name");
        let pairs = self.configs.iter().flat_map(|(slot, listened)| {
            assert_eq!(self.listened_to.get(&listened.key), Some(&ConfigNo::of(slot)), "found by name");
            listened.listeners.keys().map(move |client| (ConfigNo::of(slot), *client))
        });
        let count = pairs.inspect(|(config, client)| assert!(self.client(*client).lock().listens.contains(*config)));
        let listened: usize = self.clients.iter().map(|(_, client)| client.lock().listens.len()).sum();
        assert_eq!((count.count(), listened), (self.size.listeners, self.size.listeners), "counts match");
    }
}
