//! The labelled Services with their EndpointSlices, and the instances that they stand for.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use k8s_openapi::{
    api::{
        core::v1::{Service, ServicePort},
        discovery::v1::{Endpoint, EndpointPort, EndpointSlice},
    },
    apimachinery::pkg::util::intstr::IntOrString,
};
use kube::ResourceExt;
use roster_engine::import::ImportedService;
use roster_model::{Instance, Metadata, ServiceKey};

use crate::KubernetesScope;

/// A Service is bridged if this label is `true`. Its slices get its labels.
pub(super) const LABEL: &str = "roster/bridge";
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";
pub(super) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";

/// Parses the IP of an instance or a pod, so that different spellings compare equal. Accepts IPv6
/// in brackets or with a `%device` suffix, and turns an IPv4-mapped address into IPv4. None for a
/// host name.
pub(super) fn parse_ip(text: &str) -> Option<IpAddr> {
    Some(
        text.trim_matches(['[', ']'])
            .split('%')
            .next()?
            .parse::<IpAddr>()
            .ok()?
            .to_canonical(),
    )
}

/// An object, and whether it still exists.
pub(super) enum ObjectChange {
    Service(Box<Service>, bool),
    Slice(Box<EndpointSlice>, bool),
}

/// Namespace and name of a Service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectName(pub(super) String, pub(super) String);

impl fmt::Display for ObjectName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Service {}/{}", self.0, self.1)
    }
}

/// How a Service is bridged.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ServiceBinding {
    pub(super) key: Arc<ServiceKey>,
    /// With a selector its pods are imported. Without one it gets the instances of the service.
    pub(super) has_selector: bool,
    pub(super) port: ServicePort,
    pub(super) uid: String,
    cluster_ips: Vec<IpAddr>,
    port_names: Vec<String>,
    /// Its first IP family. A pod with two addresses is one instance.
    family: Option<String>,
}

impl ServiceBinding {
    /// Reads from the spec and the `roster/*` annotations which service of Roster and which port a
    /// Service stands for. The error tells the operator why the Service cannot be bridged.
    fn of(service: &Service, scope: &KubernetesScope) -> Result<Self, String> {
        let spec = service.spec.clone().unwrap_or_default();
        let own = service.namespace().unwrap_or_default();
        if spec.type_.as_deref() == Some("ExternalName") {
            return Err("an ExternalName has no endpoints".into());
        }
        let given = |name: &str| {
            service
                .annotations()
                .get(&format!("roster/{name}"))
                .map(|text| text.trim())
                .filter(|text| !text.is_empty())
        };
        let namespace = given("namespace").unwrap_or(scope.default_target(&own));
        if !scope.allows(&own, namespace) {
            return Err(format!(
                "the setting kubernetes_namespaces does not map {own} to the namespace \
                 {namespace:.128} of Roster"
            ));
        }
        let key = ServiceKey::new(
            namespace,
            given("group").unwrap_or_default(),
            given("service").unwrap_or(&service.name_any()),
        );
        let is_it = |port: &ServicePort| {
            given("port").is_none_or(|name| {
                port.name.as_deref() == Some(name) || port.port.to_string() == name
            })
        };
        Ok(Self {
            key: Arc::new(key.map_err(|error| format!("an annotation is wrong: {error}"))?),
            has_selector: spec.selector.is_some_and(|selector| !selector.is_empty()),
            family: spec.ip_families.into_iter().flatten().next(),
            port_names: spec
                .ports
                .iter()
                .flatten()
                .map(|port| port.name.clone().unwrap_or_default())
                .collect(),
            port: spec
                .ports
                .into_iter()
                .flatten()
                .find(is_it)
                .ok_or("it has no port, or not the one in its annotation roster/port")?,
            uid: service.uid().unwrap_or_default(),
            cluster_ips: spec
                .cluster_ips
                .iter()
                .flatten()
                .filter_map(|ip| ip.parse().ok())
                .collect(),
        })
    }

    /// Picks the port to import among the ports of a slice, by name. Falls back to a port that
    /// seems renamed, because slices keep the old name until their controller updates them.
    fn choose<'a>(&self, ports: &'a [EndpointPort]) -> Option<&'a EndpointPort> {
        let name = |port: &EndpointPort| port.name.clone().unwrap_or_default();
        let is_renamed = |port: &&EndpointPort| {
            !self.port_names.contains(&name(port))
                && (ports.len() == 1 || port.port.map(IntOrString::Int) == self.port.target_port)
        };
        let named = ports
            .iter()
            .find(|port| name(port) == self.port.name.as_deref().unwrap_or_default());
        named.or_else(|| ports.iter().find(is_renamed))
    }
}

/// A Service and its slices. Either may come first.
#[derive(Debug, Default)]
pub(super) struct BridgedService {
    pub(super) binding: Option<ServiceBinding>,
    pub(super) slices: BTreeMap<String, EndpointSlice>,
    /// The addresses of its terminating pods, with all ports.
    terminating: BTreeSet<SocketAddr>,
}

/// One port of a pod.
struct PodPort<'a> {
    ip: &'a str,
    port: u16,
    /// Whether it is the port that is imported.
    is_chosen: bool,
    endpoint: &'a Endpoint,
}

impl PodPort<'_> {
    /// The IP and port, for comparing the pod with registered instances. None if the pod's address
    /// is no IP address.
    fn address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(parse_ip(self.ip)?, self.port))
    }

    /// Whether the pod can take calls. Prefers the condition `serving`, because `ready` is always
    /// true with `publishNotReadyAddresses`.
    fn is_serving(&self) -> bool {
        self.endpoint
            .conditions
            .as_ref()
            .and_then(|of| of.serving.or(of.ready))
            .unwrap_or(true)
    }

    fn is_terminating(&self) -> bool {
        self.endpoint
            .conditions
            .as_ref()
            .and_then(|of| of.terminating)
            .unwrap_or_default()
    }
}

impl BridgedService {
    /// Each port of each pod in the slices of the Service, except in slices that Roster exports.
    /// Empty if the Service has no selector, because slices of its former pods may still exist.
    fn pods(&self) -> Vec<PodPort<'_>> {
        let Some(binding) = self.binding.as_ref().filter(|binding| binding.has_selector) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        let is_exported = |slice: &EndpointSlice| {
            slice
                .labels()
                .get(MANAGED_BY)
                .is_some_and(|by| by.starts_with("roster-"))
        };
        for slice in self.slices.values().filter(|slice| !is_exported(slice)) {
            let ports = slice.ports.as_deref().unwrap_or_default();
            let chosen = binding.choose(ports).filter(|_| {
                binding
                    .family
                    .as_ref()
                    .is_none_or(|first| *first == slice.address_type)
            });
            for (port, is_chosen) in ports
                .iter()
                .filter_map(|one| Some((u16::try_from(one.port?).ok()?, Some(one) == chosen)))
            {
                all.extend(slice.endpoints.iter().filter_map(|endpoint| {
                    Some(PodPort {
                        endpoint,
                        ip: endpoint.addresses.first()?,
                        port,
                        is_chosen,
                    })
                }));
            }
        }
        all
    }
}

/// All labelled objects.
#[derive(Debug, Default)]
pub(super) struct KubernetesObjects {
    scope: KubernetesScope,
    pub(super) services: BTreeMap<ObjectName, BridgedService>,
    /// The Services of each service of Roster.
    pub(super) bound: BTreeMap<Arc<ServiceKey>, BTreeSet<ObjectName>>,
    pub(super) cluster_ips: BTreeSet<IpAddr>,
    /// Services whose slices may have to be written.
    pub(super) unchecked: BTreeSet<ObjectName>,
    /// The Service of each slice, by its namespace and name. It is in a label, which people can
    /// change.
    slice_owners: BTreeMap<(String, String), ObjectName>,
    with_terminating: BTreeSet<ObjectName>,
    changed: BTreeSet<Arc<ServiceKey>>,
    faults: BTreeMap<ObjectName, Option<String>>,
}

impl KubernetesObjects {
    pub(super) fn new(scope: KubernetesScope) -> Self {
        Self {
            scope,
            ..Self::default()
        }
    }

    /// Stores or removes a Service or a slice, and marks what has to be imported or exported again.
    pub(super) fn apply(&mut self, change: ObjectChange) {
        let name = match change {
            ObjectChange::Service(service, exists) => {
                let name = ObjectName(service.namespace().unwrap_or_default(), service.name_any());
                let binding = exists
                    .then(|| ServiceBinding::of(&service, &self.scope))
                    .transpose();
                self.faults.insert(name.clone(), binding.clone().err());
                self.bind(&name, binding.unwrap_or_default());
                name
            }
            ObjectChange::Slice(mut slice, exists) => {
                let name = ObjectName(
                    slice.namespace().unwrap_or_default(),
                    slice
                        .labels()
                        .get(SERVICE_NAME)
                        .cloned()
                        .unwrap_or_default(),
                );
                let id = (name.0.clone(), slice.name_any());
                if let Some(before) = self.slice_owners.remove(&id) {
                    self.services
                        .entry(before.clone())
                        .or_default()
                        .slices
                        .remove(&id.1);
                    if before != name {
                        self.refresh(before);
                    }
                }
                if exists {
                    slice.metadata.managed_fields = None;
                    self.services
                        .entry(name.clone())
                        .or_default()
                        .slices
                        .insert(id.1.clone(), *slice);
                    self.slice_owners.insert(id, name.clone());
                }
                name
            }
        };
        self.refresh(name);
    }

    /// After a change of a Service or its slices: recomputes its terminating pods, marks it for
    /// import and export, and forgets it if nothing is left of it.
    fn refresh(&mut self, name: ObjectName) {
        let service = self.services.entry(name.clone()).or_default();
        self.changed
            .extend(service.binding.iter().map(|binding| binding.key.clone()));
        let (ending, living): (Vec<_>, Vec<_>) = service
            .pods()
            .into_iter()
            .partition(PodPort::is_terminating);
        let [ending, living]: [BTreeSet<_>; 2] =
            [ending, living].map(|pods| pods.iter().filter_map(PodPort::address).collect());
        service.terminating = &ending - &living;
        if service.terminating.is_empty() {
            self.with_terminating.remove(&name)
        } else {
            self.with_terminating.insert(name.clone())
        };
        if service.binding.is_none() && service.slices.is_empty() {
            self.services.remove(&name);
        }
        self.unchecked.insert(name);
    }

    /// Replaces the binding of a Service, and updates `bound` and `cluster_ips`. None means that
    /// the Service is no longer bridged.
    fn bind(&mut self, name: &ObjectName, binding: Option<ServiceBinding>) {
        let service = self.services.entry(name.clone()).or_default();
        if let Some(ServiceBinding {
            key, cluster_ips, ..
        }) = std::mem::replace(&mut service.binding, binding)
        {
            for ip in cluster_ips {
                self.cluster_ips.remove(&ip);
            }
            if self
                .bound
                .get_mut(&key)
                .is_some_and(|all| all.remove(name) && all.is_empty())
            {
                self.bound.remove(&key);
            }
            self.changed.insert(key);
        }
        if let Some(binding) = &service.binding {
            self.cluster_ips.extend(&binding.cluster_ips);
            self.bound
                .entry(binding.key.clone())
                .or_default()
                .insert(name.clone());
        }
    }

    /// Takes what has changed since the last call: the services of Roster to import again, and for
    /// each changed Service why it cannot be bridged (None if it has no problem).
    pub(super) fn take_changed(
        &mut self,
    ) -> (
        BTreeSet<Arc<ServiceKey>>,
        BTreeMap<ObjectName, Option<String>>,
    ) {
        (
            std::mem::take(&mut self.changed),
            std::mem::take(&mut self.faults),
        )
    }

    /// The full list of instances to import for a service, one per pod. A terminating pod is
    /// disabled. If a new pod has the same address, the importer prefers the callable instance.
    pub(super) fn imported(&self, key: Arc<ServiceKey>) -> ImportedService {
        let pods = self
            .bound
            .get(&key)
            .into_iter()
            .flatten()
            .flat_map(|name| self.services[name].pods());
        let instances = pods.filter(|pod| pod.is_chosen).map(|pod| Instance {
            ip: pod.ip.into(),
            port: pod.port,
            healthy: pod.is_serving(),
            enabled: !pod.is_terminating(),
            metadata: Metadata::from_pairs(
                pod.endpoint
                    .zone
                    .iter()
                    .map(|zone| ("zone", zone.as_str()))
                    .collect(),
            ),
            ..Instance::default()
        });
        ImportedService {
            instances: instances.collect(),
            key,
            removed: None,
        }
    }

    /// The addresses of terminating pods, unless a new pod of the same Service has them. Each comes
    /// with a test for the services in which it may be drained.
    pub(super) fn terminating(
        &self,
    ) -> impl Iterator<Item = (SocketAddr, impl Fn(&ServiceKey) -> bool)> {
        self.with_terminating.iter().flat_map(move |name| {
            let is_mapped =
                move |service: &ServiceKey| self.scope.allows(&name.0, &service.namespace);
            self.services[name]
                .terminating
                .iter()
                .map(move |address| (*address, is_mapped))
        })
    }

    /// Finds which of `addresses` belong to a pod that is not terminating, and maps them to whether
    /// the pod serves. Scans all pods, unless `addresses` is empty.
    pub(super) fn living(&self, addresses: &BTreeSet<SocketAddr>) -> BTreeMap<SocketAddr, bool> {
        let pods = self
            .services
            .values()
            .take_while(|_| !addresses.is_empty())
            .flat_map(BridgedService::pods);
        let found = pods
            .filter(|pod| !pod.is_terminating())
            .filter_map(|pod| Some((pod.address()?, pod.is_serving())));
        found
            .filter(|(address, _)| addresses.contains(address))
            .collect()
    }
}
