//! gRPC clients listen to configs (Nacos `ConfigChangeListenContext`).
//!
//! The listeners are in `listener_table.rs`. This file makes each config that has listeners a topic
//! of the push engine, and charges their memory to the clients.

use std::{num::NonZeroU32, sync::Arc};

use compact_str::CompactString;
use roster_model::{Attributes, ClientId, ConfigKey, Recipient, RegistryError};
use roster_wire::ListenContext;

use crate::registry::{Change, ClientNo, ListeningClient, Registry};

/// Number of a config that clients listen to. The registry reuses it when nobody does any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigNo(NonZeroU32);

impl ConfigNo {
    /// The number of the config at this index of the table. It is one higher, so that it is never
    /// zero.
    fn of(slot: usize) -> Self {
        let number = u32::try_from(slot + 1).ok().and_then(NonZeroU32::new);
        Self(number.expect("fewer than 2^32 configs"))
    }

    /// The index of the config in the registry's table.
    fn slot(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// A config that clients listen to. It need not exist.
#[derive(Debug)]
pub(crate) struct ListenedConfig {
    /// Its name.
    pub key: Arc<ConfigKey>,
    /// The number of its gRPC listeners.
    pub listeners: usize,
    /// Grows with each change.
    pub version: u64,
}

/// About the memory of one more config that a client listens to.
pub(super) const LISTENER_BYTES: usize = 512;

impl Registry {
    /// Makes a client a listener of these configs, or updates its MD5s. Fails without a change if
    /// the client is disconnected, or would exceed its memory limit.
    pub(crate) fn listen(
        &mut self,
        client: &ClientId,
        recipient: &Recipient,
        configs: &[ListenContext],
    ) -> Result<(), RegistryError> {
        let client = self.connected(client)?;

        // Check the memory limit first, so that a rejected request changes nothing.
        let listens = self.client(client).lock().listens.clone();
        let mut added_bytes = 0;
        for context in configs {
            let config = self.listened_to.get(&context.key);
            let is_listening = config.is_some_and(|config| listens.contains(*config));
            if !is_listening {
                added_bytes += LISTENER_BYTES;
            }
        }
        self.check_client_memory(client, added_bytes, 0)?;

        for context in configs {
            let config = self.find_or_add_config(&context.key);
            // Operators see which content the client has, so a repeated request updates the table.
            let Attributes { agent, app, .. } = self.client(client).attributes();
            let describe = || ListeningClient {
                recipient: recipient.clone(),
                agent: agent.clone(),
                app: app.clone(),
            };
            self.views
                .listeners
                .listen(self.now, &self.client(client).id, context, describe);

            let mut activity = self.client(client).lock();
            if activity.listens.contains(config) {
                continue;
            }
            activity.used_bytes += LISTENER_BYTES;
            activity.listens.insert(config);
            drop(activity);

            self.configs[config.slot()].listeners += 1;
            self.size.listeners += 1;
            self.changes
                .events
                .push(Change::ClientListens { config, client });
        }
        Ok(())
    }

    /// The number of a config in the table of configs with listeners. A config that is not there
    /// yet is added, with a listener count of 0 that the caller must raise.
    fn find_or_add_config(&mut self, key: &ConfigKey) -> ConfigNo {
        self.listened_to.get(key).copied().unwrap_or_else(|| {
            let key = Arc::new(key.clone());
            let listened = ListenedConfig {
                key: key.clone(),
                listeners: 0,
                version: 0,
            };
            let config = ConfigNo::of(self.configs.insert_with(|_| listened));
            self.listened_to.insert(key, config);
            config
        })
    }

    /// Removes a client from the listeners of these configs. Ignores an unknown client, and configs
    /// that it does not listen to.
    pub(crate) fn unlisten(&mut self, client: &ClientId, keys: &[ConfigKey]) {
        let Some(client) = self.client_no(client) else {
            return;
        };
        for key in keys {
            let known = self.listened_to.get(key).copied();
            if let Some(config) =
                known.filter(|config| self.client(client).lock().listens.remove(*config))
            {
                self.forget_listener(config, client);
            }
        }
    }

    /// Removes a listener and refunds its memory. With the last listener, the number of the config
    /// is freed. The caller must already have removed `config` from the client's own set.
    pub(super) fn forget_listener(&mut self, config: ConfigNo, client: ClientNo) {
        self.client(client).lock().used_bytes -= LISTENER_BYTES;
        self.views.listeners.unlisten(
            self.now,
            &self.client(client).id,
            &self.listened(config).key,
        );
        let listened = &mut self.configs[config.slot()];
        listened.listeners -= 1;
        let is_last = listened.listeners == 0;
        self.size.listeners -= 1;
        self.changes
            .events
            .push(Change::ClientIgnores { config, client });
        if is_last {
            let listened = self.configs.remove(config.slot());
            self.listened_to.remove(&listened.key);
            self.changes.events.push(Change::ConfigForgotten(config));
        }
    }

    /// Emits the event that makes the push engine notify the gRPC listeners of a changed or removed
    /// config.
    pub(crate) fn config_changed(&mut self, key: &ConfigKey) {
        self.views.listeners.note_change(self.now, key);
        if let Some(config) = self.listened_to.get(key).copied() {
            self.configs[config.slot()].version += 1;
            self.changes.events.push(Change::ConfigChanged(config));
        }
    }

    /// The key, listener count and change counter of a config with listeners. Panics if the number
    /// is not in use.
    pub(crate) fn listened(&self, config: ConfigNo) -> &ListenedConfig {
        &self.configs[config.slot()]
    }

    /// How a client spells the namespace of a config, which a push must repeat. None if it does not
    /// listen to the config.
    pub(crate) fn listener_namespace(
        &self,
        config: ConfigNo,
        client: ClientNo,
    ) -> Option<CompactString> {
        self.views
            .listeners
            .namespace(&self.client(client).id, &self.listened(config).key)
    }

    /// Panics unless clients and configs agree on who listens.
    pub(super) fn assert_listener_invariants(&self) {
        assert_eq!(
            self.configs.count(),
            self.listened_to.len(),
            "each config is found by name"
        );

        let mut count = 0;
        for (slot, listened) in self.configs.iter() {
            assert_eq!(
                self.listened_to.get(&listened.key),
                Some(&ConfigNo::of(slot)),
                "found by name"
            );
            count += listened.listeners;
        }
        assert_eq!(count, self.size.listeners, "configs count their listeners");

        let listened: usize = self
            .clients
            .iter()
            .map(|(_, client)| client.lock().listens.len())
            .sum();
        assert_eq!(listened, self.size.listeners, "clients know their configs");
    }
}
