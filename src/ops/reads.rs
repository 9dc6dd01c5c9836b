//! Reads of the registry, for operations and HTTP handlers. Each takes the authorization proof for
//! what it returns.

use std::{borrow::Borrow, sync::Arc};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::{
    acl::{AccessTarget, Protected, ResourcePath},
    configs::Configs,
    node::{Input, NodeError, Poll, Reader, Reply},
    registry::{Selection, Service, ServiceView, StateHash, Views},
    serving::ServingPolicy,
};
use roster_model::{ClientId, Config, Millis, Namespace, ServiceKey, Switches};
use roster_runtime::Runtime;
use roster_wire::{Compression, ContentForm, EncodedContent, EncodedList};

use crate::{Ops, ai::AiOps};

/// All services of a namespace, or of all namespaces.
pub struct AllServices(pub Option<CompactString>);

impl Protected for AllServices {
    /// What the caller needs a permission for: all services of the namespace, or of all namespaces.
    fn target(&self) -> AccessTarget {
        AccessTarget::Services(
            self.0
                .as_deref()
                .map_or_else(ResourcePath::everything, ResourcePath::namespace),
        )
    }
}

/// The views of all services for the tracker of losses, without a permission check and even while
/// this node lacks data. Whoever shows the results must leave out what their principal may not
/// read.
pub(super) fn tracked_views(runtime: &Runtime) -> &Views {
    runtime.reader().views()
}

/// Tells the tracker of losses which namespaces were created. A node that may lack committed data
/// says that of all.
pub(super) fn tracked_namespaces(runtime: &Runtime) -> impl Fn(&str) -> bool {
    let created = runtime.reader().namespaces().ok();
    move |id| created.as_ref().is_none_or(|all| all.contains_key(id))
}

/// The reads of the MCP and A2A registries, which check the permission for each config and service
/// that they use.
impl AiOps<'_> {
    pub(crate) fn all_configs(self) -> Result<Configs, NodeError> {
        self.runtime.reader().committed_configs()
    }

    pub(crate) fn unfiltered_view(
        self,
        key: &ServiceKey,
    ) -> Result<Option<ServiceView>, NodeError> {
        Ok(self.runtime.reader().service(key)?.map(|(_, view)| view))
    }

    /// Records that a client may use the instances of a service for `lifetime`.
    pub(crate) fn note_read(self, key: &ServiceKey, lifetime: Millis) {
        if let Ok(Some((service, _))) = self.runtime.reader().service(key) {
            service.note_read(self.runtime.clock().tick() + lifetime);
        }
    }
}

impl Ops {
    /// The reader of the registry, without any permission check.
    fn unchecked(&self) -> &Reader {
        self.connections.runtime().reader()
    }

    /// The reader of the whole registry, for reads that have no method here. The caller must read
    /// only what the proof covers.
    pub fn reader<T>(&self, _proof: &Authorized<T>) -> &Reader {
        self.unchecked()
    }

    /// The views of all services, without a permission check: the caller must leave out what its
    /// principal may not read. Fails while this node does not have all data.
    pub(crate) fn unfiltered_views(&self) -> Result<&Views, NodeError> {
        self.unchecked().complete()
    }

    /// Like [`Ops::service`], without a permission check.
    pub(crate) fn unfiltered_view(
        &self,
        key: &ServiceKey,
    ) -> Result<Option<ServiceView>, NodeError> {
        Ok(self.unchecked().service(key)?.map(|(_, view)| view))
    }

    /// What this node answers now.
    pub fn policy(&self) -> Arc<ServingPolicy> {
        self.unchecked().policy()
    }

    /// The cluster-wide settings that operators change at run time, which Nacos calls switches.
    pub fn switches(&self) -> Arc<Switches> {
        self.unchecked().switches()
    }

    /// The content of a config that the caller has read, from the cache if possible.
    pub fn content(&self, config: &Config, form: ContentForm) -> EncodedContent {
        let runtime = self.connections.runtime();
        let views = runtime.reader().views();
        views.content(runtime.clock().tick(), config, form, Compression::None)
    }

    /// The number of origins.
    pub(crate) fn count_origins(&self) -> usize {
        self.connections.runtime().reader().origins().len()
    }

    /// The memory of the instances and subscriptions of a client, in bytes.
    pub(crate) fn client_bytes(&self, client: &ClientId) -> usize {
        self.connections
            .runtime()
            .reader()
            .views()
            .client_bytes(client)
    }

    /// The hash of the instance lists of all services. Nodes that have converged have the same
    /// hash.
    pub(crate) fn state_hash(&self) -> StateHash {
        self.unchecked().views().state()
    }

    /// Looks up a service with its current view, even if lists of services do not show it. `None`
    /// if it does not exist, and an error if this node's data is too incomplete to tell.
    pub fn service(
        &self,
        key: &Authorized<impl Borrow<ServiceKey>>,
    ) -> Result<Option<(Arc<Service>, ServiceView)>, NodeError> {
        self.unchecked().service((**key).borrow())
    }

    /// The services of the authorized namespace, or of all, sorted by namespace, group and name.
    /// Includes those that lists of services do not show. Fails while this node does not have all
    /// data.
    pub fn services<'a>(
        &'a self,
        all: &'a Authorized<AllServices>,
    ) -> Result<impl Iterator<Item = Arc<Service>>, NodeError> {
        Ok(self.unchecked().complete()?.services(all.0.as_deref()))
    }

    /// The encoded instance list of a service, filtered by `selection`, without subscribing. The
    /// service's selector applies only if the `consumer` that asks is given.
    pub fn query(
        &self,
        service: &Authorized<ServiceKey>,
        consumer: Option<&ClientId>,
        selection: Selection,
    ) -> Result<EncodedList, NodeError> {
        let runtime = self.connections.runtime();
        runtime.list(
            &self
                .unchecked()
                .snapshot(runtime.clock().now(), service, consumer, selection)?,
            usize::MAX,
        )
    }

    /// Fails if a list with `count` entries is empty, and this node is cut off or was just
    /// restored. Requests of SDKs skip this check, for the reason that
    /// [`ServingPolicy::check_empty_list`] gives.
    pub fn check_list(&self, count: usize) -> Result<(), NodeError> {
        if count > 0 {
            return Ok(());
        }
        self.policy().check_empty_list(None)
    }

    /// Like [`Ops::check_list`], for a list of the instances of one service.
    pub fn check_instances(&self, service: &ServiceKey, count: usize) -> Result<(), NodeError> {
        if count > 0 {
            return Ok(());
        }
        let view = self.unfiltered_view(service)?;
        self.policy().check_empty_list(view.as_ref())
    }

    /// Returns the instance list of a service, and subscribes the polling client to UDP pushes of
    /// its changes.
    pub fn poll(&self, poll: Authorized<Poll>) -> Result<EncodedList, NodeError> {
        let runtime = self.connections.runtime();
        let Reply::Snapshot(polled) = runtime.handle(Input::Poll(poll.into_inner()))? else {
            unreachable!("a poll is answered with a list")
        };
        runtime.list(&polled, usize::MAX)
    }

    /// All configs. Callers must leave out what their principal may not read. Fails while this node
    /// may lack committed data.
    pub(super) fn all_configs(&self) -> Result<Configs, NodeError> {
        self.unchecked().committed_configs()
    }

    /// Like [`Ops::all_configs`]. For an admin it includes the history of deleted namespaces.
    pub(super) fn configs_for(&self, principal: &Principal) -> Result<Configs, NodeError> {
        Ok(self
            .all_configs()?
            .with_sealed_history(principal.is_admin()))
    }

    /// The namespaces that operators have created.
    pub(super) fn created_namespaces(&self) -> Result<Vec<Namespace>, NodeError> {
        Ok(self.unchecked().namespaces()?.values().cloned().collect())
    }

    /// Whether an operator has created this namespace.
    pub(super) fn has_namespace(&self, id: &str) -> Result<bool, NodeError> {
        Ok(self.unchecked().namespaces()?.contains_key(id))
    }
}
