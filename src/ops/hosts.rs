//! Reads hosts: the services that have instances on them, and their maintenance. `drain.rs` waits
//! for their clients.

use std::sync::Arc;

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::{
    acl::OperationId,
    node::NodeError,
    registry::{HostedService, address},
};
use roster_model::{
    Address, HostKey, HybridTime, Maintenance, Millis, Origin, Requester, ServiceKey, is_same_host,
};

use crate::drain::{Drains, drain_time};

impl Drains<'_> {
    /// The maintenance of a host, if it has one.
    pub fn maintenance(
        self,
        host: &Authorized<HostKey>,
    ) -> Result<Option<Arc<Maintenance>>, NodeError> {
        Ok(self.ops.unfiltered_views()?.maintenance_of(host))
    }

    /// A maintenance that begins now, and lasts `duration` milliseconds. The caller proposes it.
    pub fn new_maintenance(
        self,
        host: &Authorized<HostKey>,
        by: Requester,
        reason: &str,
        duration: Millis,
    ) -> Result<Maintenance, NodeError> {
        let runtime = self.ops.connections.runtime();
        let since = runtime.clock().now().wall;
        // An earlier maintenance keeps its spelling of the address, so that this one replaces it.
        let (host, earlier_at) = match self.maintenance(host)? {
            Some(earlier) => (earlier.host.clone(), earlier.at),
            None => (HostKey::clone(host), HybridTime::default()),
        };

        Ok(Maintenance {
            host,
            reason: reason.into(),
            by,
            since,
            until: since.saturating_add(duration),
            at: drain_time(runtime.time(), earlier_at),
        })
    }

    /// The registered instances of a host, including disabled ones, sorted by service.
    pub fn instances_on(
        self,
        host: &Authorized<HostKey>,
    ) -> Result<Vec<(ServiceKey, Address)>, NodeError> {
        let mut instances = Vec::new();
        for service in self.services_in(host, None)? {
            for address in service.addresses {
                instances.push((ServiceKey::clone(&service.key), address));
            }
        }
        Ok(instances)
    }

    /// The services in the host's namespace that have instances on it, with `port` if it is given.
    /// Checks no permission.
    pub(crate) fn services_in(
        self,
        host: &HostKey,
        port: Option<u16>,
    ) -> Result<Vec<HostedService>, NodeError> {
        let mut services = self.ops.unfiltered_views()?.services_on(&host.ip, port);
        services.retain(|service| service.key.namespace == host.namespace);
        Ok(services)
    }

    /// The services of all namespaces that have instances with this IP address, and with `port` if it
    /// is given. Those that the principal may not read are left out.
    pub fn readable_services_at(
        self,
        principal: &Principal,
        ip: &str,
        port: Option<u16>,
    ) -> Result<Vec<HostedService>, NodeError> {
        let mut services = self.ops.unfiltered_views()?.services_on(ip, port);
        services.retain(|service| principal.may_read(&service.key));
        Ok(services)
    }

    /// The namespaces in which a host is in maintenance, as far as the principal may change that.
    pub fn namespaces_in_maintenance(
        self,
        principal: &Principal,
        ip: &str,
    ) -> Result<Vec<CompactString>, NodeError> {
        let mut namespaces = Vec::new();
        for maintenance in self.ops.unfiltered_views()?.all_maintenance() {
            let host = &maintenance.host;
            if is_same_host(&host.ip, ip)
                && principal
                    .filter(OperationId::DrainHost, host.clone())
                    .is_some()
            {
                namespaces.push(host.namespace.clone());
            }
        }
        Ok(namespaces)
    }

    /// Whether callers in any namespace, readable or not, still get an instance with this IP address,
    /// and with `port` if it is given.
    pub fn is_in_use(self, ip: &str, port: Option<u16>) -> Result<bool, NodeError> {
        let services = self.ops.unfiltered_views()?.services_on(ip, port);
        Ok(services.iter().any(has_enabled_instance))
    }

    /// Whether one of these sorted services has an instance at this address that a migration has
    /// imported, and that is enabled in Nacos. A drain in Roster does not hide it there.
    pub fn is_available_in_nacos(
        self,
        drained: &[ServiceKey],
        ip: &str,
        port: Option<u16>,
    ) -> Result<bool, NodeError> {
        for service in self.ops.unfiltered_views()?.services_on(ip, port) {
            let publishers = service.view.publications.values();
            let mut imported = publishers
                .filter(|publisher| publisher.client.id.origin() == Some(Origin::NACOS))
                .flat_map(|publisher| publisher.instances());
            if drained.binary_search(&service.key).is_ok()
                && imported.any(|instance| {
                    instance.enabled && service.addresses.contains(&address(instance))
                })
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The services of all namespaces whose callers still get an instance with this IP address, and
    /// with `port` if it is given. Those that the principal may not read are left out.
    pub fn services_in_use(
        self,
        principal: &Principal,
        ip: &str,
        port: Option<u16>,
    ) -> Result<Vec<Arc<ServiceKey>>, NodeError> {
        let services = self.readable_services_at(principal, ip, port)?;
        let in_use = services.into_iter().filter(has_enabled_instance);
        Ok(in_use.map(|service| service.key).collect())
    }
}

fn has_enabled_instance(service: &HostedService) -> bool {
    service
        .addresses
        .iter()
        .filter_map(|address| service.view.instance(address))
        .any(|(_, instance)| instance.enabled)
}
