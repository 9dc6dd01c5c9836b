//! Reads of the registry, for operations and HTTP handlers. Each takes the authorization proof for what it returns.

use std::{borrow::Borrow, ops::Range, sync::Arc};

use compact_str::CompactString;

use crate::{
    auth::Authorized,
    engine::{
        acl::{AccessTarget, Protected, ResourcePath},
        node::{Input, NodeError, Poll, Reader, Reply},
        registry::{Selection, Service, ServiceView, StateHash, Views},
    },
    model::{ClientId, Config, ConfigKey, FormerConfig, ParamError, ServiceKey, Switches, matches_pattern},
    ops::Ops,
    wire::EncodedList,
};

/// All services of a namespace, or of all namespaces.
pub(crate) struct AllServices(pub(crate) Option<CompactString>);

/// The configs of a namespace whose names match patterns. `*` stands for any text, and an empty pattern for all.
pub(crate) struct ConfigSearch<'a> {
    namespace: CompactString,
    group: &'a str,
    id: &'a str,
}

impl Protected for AllServices {
    fn target(&self) -> AccessTarget {
        AccessTarget::Services(self.0.as_deref().map_or_else(ResourcePath::everything, ResourcePath::namespace))
    }
}

impl Protected for ConfigSearch<'_> {
    fn target(&self) -> AccessTarget {
        AccessTarget::Configs(ResourcePath::namespace(&self.namespace))
    }
}

impl<'a> ConfigSearch<'a> {
    pub(crate) fn new(namespace: &str, group: &'a str, id: &'a str) -> Result<Self, ParamError> {
        Ok(Self { namespace: ConfigKey::new(namespace, "", "any")?.namespace, group: group.trim(), id: id.trim() })
    }

    fn matches(&self, key: &ConfigKey) -> bool {
        let matches = |pattern: &str, name| pattern.is_empty() || matches_pattern(pattern, name);
        matches(self.group, &key.group) && matches(self.id, &key.id)
    }
}

impl Ops {
    fn unchecked(&self) -> &Reader {
        self.connections.runtime().reader()
    }

    /// For reads that only one operation has. It must keep to what the proof is for.
    pub(crate) fn reader<T>(&self, _proof: &Authorized<T>) -> &Reader {
        self.unchecked()
    }

    /// All services, for searches. They must leave out what their principal may not read.
    pub(crate) fn unfiltered(&self) -> Result<&Views, NodeError> {
        self.unchecked().complete()
    }

    /// The current switches.
    pub(crate) fn switches(&self) -> Arc<Switches> {
        self.unchecked().switches()
    }

    /// The hash of all lists.
    pub(crate) fn state_hash(&self) -> StateHash {
        self.unchecked().views().state()
    }

    /// A service, also if lists do not show it.
    pub(crate) fn service(
        &self,
        key: &Authorized<impl Borrow<ServiceKey>>,
    ) -> Result<Option<(Arc<Service>, ServiceView)>, NodeError> {
        self.unchecked().service((**key).borrow())
    }

    /// The services, sorted by namespace, group and name.
    pub(crate) fn services<'a>(
        &'a self,
        all: &'a Authorized<AllServices>,
    ) -> Result<impl Iterator<Item = Arc<Service>>, NodeError> {
        Ok(self.unchecked().complete()?.services(all.0.as_deref()))
    }

    /// The list of a service. With a consumer, the selector of the service applies.
    pub(crate) fn query(
        &self,
        service: &Authorized<ServiceKey>,
        consumer: Option<&ClientId>,
        selection: Selection,
    ) -> Result<EncodedList, NodeError> {
        let runtime = self.connections.runtime();
        runtime.list(&self.unchecked().snapshot(runtime.clock().now(), service, consumer, selection)?, usize::MAX)
    }

    /// The list of a service, and its changes over UDP.
    pub(crate) fn poll(&self, poll: Authorized<Poll>) -> Result<EncodedList, NodeError> {
        let runtime = self.connections.runtime();
        let Reply::Snapshot(polled) = runtime.handle(Input::Poll(poll.into_inner()))? else {
            unreachable!("a poll is answered with a list")
        };
        runtime.list(&polled, usize::MAX)
    }

    pub(crate) fn config(&self, key: &Authorized<ConfigKey>) -> Result<Option<Config>, NodeError> {
        Ok(self.unchecked().committed_configs()?.get(key))
    }

    /// The MD5 of a config. Empty if it does not exist.
    pub(crate) fn md5(&self, key: &Authorized<ConfigKey>) -> Result<CompactString, NodeError> {
        Ok(self.unchecked().committed_configs()?.md5(key))
    }

    /// All versions of a config, the newest first.
    pub(crate) fn versions(&self, key: &Authorized<ConfigKey>) -> Result<Vec<FormerConfig>, NodeError> {
        let configs = self.unchecked().committed_configs()?;
        let current = configs.get(key).map(|config| FormerConfig { config, ended: Default::default(), removed: false });
        Ok(current.into_iter().chain(configs.history(key)).collect())
    }

    /// The number of configs that match, and those at the positions in `page`.
    pub(crate) fn configs(
        &self,
        search: &Authorized<ConfigSearch<'_>>,
        page: Range<usize>,
    ) -> Result<(usize, impl Iterator<Item = Config> + use<>), NodeError> {
        let configs = self.unchecked().committed_configs()?;
        let all: Vec<&ConfigKey> = configs.keys(Some(&search.namespace)).filter(|key| search.matches(key)).collect();
        let (count, keys) = (all.len(), Vec::from_iter(all.into_iter().take(page.end).skip(page.start).cloned()));
        Ok((count, keys.into_iter().filter_map(move |key| configs.get(&key))))
    }
}
