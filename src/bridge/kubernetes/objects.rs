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
pub(super) struct ObjectName {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl fmt::Display for ObjectName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Service {}/{}", self.namespace, self.name)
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

/// The annotation `roster/{name}` of a Service. None if it is missing or blank.
fn annotation<'a>(service: &'a Service, name: &str) -> Option<&'a str> {
    let text = service.annotations().get(&format!("roster/{name}"))?.trim();
    if text.is_empty() { None } else { Some(text) }
}

/// The service of Roster that a Service stands for. Fails if `scope` does not allow its namespace.
fn bound_service(service: &Service, scope: &KubernetesScope) -> Result<ServiceKey, String> {
    let source = service.namespace().unwrap_or_default();
    let namespace = annotation(service, "namespace").unwrap_or(scope.default_target(&source));
    if !scope.allows(&source, namespace) {
        return Err(format!(
            "the setting kubernetes_namespaces does not map {source} to the namespace \
             {namespace:.128} of Roster"
        ));
    }

    let own_name = service.name_any();
    let group = annotation(service, "group").unwrap_or_default();
    let name = annotation(service, "service").unwrap_or(&own_name);
    ServiceKey::new(namespace, group, name)
        .map_err(|error| format!("an annotation is wrong: {error}"))
}

impl ServiceBinding {
    /// Reads from the spec and the `roster/*` annotations which service of Roster and which port a
    /// Service stands for. The error tells the operator why the Service cannot be bridged.
    fn new(service: &Service, scope: &KubernetesScope) -> Result<Self, String> {
        let spec = service.spec.clone().unwrap_or_default();
        if spec.type_.as_deref() == Some("ExternalName") {
            return Err("an ExternalName has no endpoints".into());
        }
        let key = bound_service(service, scope)?;

        // The annotation has the name or the number of a port.
        let ports = spec.ports.unwrap_or_default();
        let port = match annotation(service, "port") {
            Some(wanted) => ports.iter().find(|port| {
                port.name.as_deref() == Some(wanted) || port.port.to_string() == wanted
            }),
            None => ports.first(),
        };
        let port = port.ok_or("it has no port, or not the one in its annotation roster/port")?;

        Ok(Self {
            key: Arc::new(key),
            has_selector: spec.selector.is_some_and(|selector| !selector.is_empty()),
            family: spec.ip_families.into_iter().flatten().next(),
            port_names: ports
                .iter()
                .map(|port| port.name.clone().unwrap_or_default())
                .collect(),
            port: port.clone(),
            uid: service.uid().unwrap_or_default(),
            cluster_ips: spec
                .cluster_ips
                .iter()
                .flatten()
                .filter_map(|ip| ip.parse().ok())
                .collect(),
        })
    }

    /// Each port of each pod in one slice.
    fn pods_in<'a>(&self, slice: &'a EndpointSlice) -> Vec<PodPort<'a>> {
        let ports = slice.ports.as_deref().unwrap_or_default();
        let chosen_port = self.choose_port(ports);

        // A dual-stack Service lists each pod once per IP family. Only the first family is chosen,
        // so that a pod becomes one instance.
        let is_first_family = match &self.family {
            Some(family) => *family == slice.address_type,
            // The Service names no IP family, so each slice counts.
            None => true,
        };

        let mut pods = Vec::new();
        for port in ports {
            let Some(Ok(number)) = port.port.map(u16::try_from) else {
                continue;
            };
            let is_chosen = is_first_family && Some(port) == chosen_port;
            for endpoint in &slice.endpoints {
                if let Some(ip) = endpoint.addresses.first() {
                    pods.push(PodPort {
                        endpoint,
                        ip,
                        port: number,
                        is_chosen,
                    });
                }
            }
        }
        pods
    }

    /// Picks the port to import among the ports of a slice, by name. Falls back to a port that
    /// seems renamed, because slices keep the old name until their controller updates them.
    fn choose_port<'a>(&self, ports: &'a [EndpointPort]) -> Option<&'a EndpointPort> {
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

    /// The instance that is imported for the pod. That of a terminating pod is disabled.
    fn to_instance(&self) -> Instance {
        let mut metadata = Vec::new();
        if let Some(zone) = &self.endpoint.zone {
            metadata.push(("zone", zone.as_str()));
        }
        Instance {
            ip: self.ip.into(),
            port: self.port,
            healthy: self.is_serving(),
            enabled: !self.is_terminating(),
            metadata: Metadata::from_pairs(metadata),
            ..Instance::default()
        }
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

        let mut pods = Vec::new();
        for slice in self.slices.values() {
            let manager = slice.labels().get(MANAGED_BY);
            let is_exported = manager.is_some_and(|manager| manager.starts_with("roster-"));
            if !is_exported {
                pods.extend(binding.pods_in(slice));
            }
        }
        pods
    }

    /// The addresses of the terminating pods, except those that another pod has taken over.
    fn find_terminating(&self) -> BTreeSet<SocketAddr> {
        let mut terminating = BTreeSet::new();
        let mut living = BTreeSet::new();
        for pod in self.pods() {
            if pod.is_terminating() {
                terminating.extend(pod.address());
            } else {
                living.extend(pod.address());
            }
        }
        &terminating - &living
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
        match change {
            ObjectChange::Service(service, exists) => self.apply_service(&service, exists),
            ObjectChange::Slice(slice, exists) => self.apply_slice(*slice, exists),
        }
    }

    /// Binds a Service anew, or unbinds it if it is gone or cannot be bridged.
    fn apply_service(&mut self, service: &Service, exists: bool) {
        let name = ObjectName {
            namespace: service.namespace().unwrap_or_default(),
            name: service.name_any(),
        };

        let mut binding = None;
        let mut fault = None;
        if exists {
            match ServiceBinding::new(service, &self.scope) {
                Ok(valid) => binding = Some(valid),
                Err(why) => fault = Some(why),
            }
        }

        self.faults.insert(name.clone(), fault);
        self.bind(&name, binding);
        self.on_service_changed(name);
    }

    /// Stores a slice with the Service that its label names, or removes it.
    fn apply_slice(&mut self, mut slice: EndpointSlice, exists: bool) {
        let owner = ObjectName {
            namespace: slice.namespace().unwrap_or_default(),
            name: slice
                .labels()
                .get(SERVICE_NAME)
                .cloned()
                .unwrap_or_default(),
        };
        let slice_name = slice.name_any();
        let id = (owner.namespace.clone(), slice_name.clone());

        // The old version may belong to another Service.
        if let Some(old_owner) = self.slice_owners.remove(&id) {
            let service = self.services.entry(old_owner.clone()).or_default();
            service.slices.remove(&slice_name);
            if old_owner != owner {
                self.on_service_changed(old_owner);
            }
        }

        if exists {
            // The managed fields are large, and nothing here reads them.
            slice.metadata.managed_fields = None;
            let service = self.services.entry(owner.clone()).or_default();
            service.slices.insert(slice_name, slice);
            self.slice_owners.insert(id, owner.clone());
        }
        self.on_service_changed(owner);
    }

    /// After a change of a Service or its slices: recomputes its terminating pods, marks it for
    /// import and export, and forgets it if nothing is left of it.
    fn on_service_changed(&mut self, name: ObjectName) {
        let service = self.services.entry(name.clone()).or_default();
        if let Some(binding) = &service.binding {
            self.changed.insert(binding.key.clone());
        }

        service.terminating = service.find_terminating();
        if service.terminating.is_empty() {
            self.with_terminating.remove(&name);
        } else {
            self.with_terminating.insert(name.clone());
        }

        if service.binding.is_none() && service.slices.is_empty() {
            self.services.remove(&name);
        }
        self.unchecked.insert(name);
    }

    /// Replaces the binding of a Service, and updates `bound` and `cluster_ips`. None means that
    /// the Service is no longer bridged.
    fn bind(&mut self, name: &ObjectName, binding: Option<ServiceBinding>) {
        let service = self.services.entry(name.clone()).or_default();

        if let Some(old) = service.binding.take() {
            for ip in &old.cluster_ips {
                self.cluster_ips.remove(ip);
            }
            if let Some(names) = self.bound.get_mut(&old.key) {
                names.remove(name);
                if names.is_empty() {
                    self.bound.remove(&old.key);
                }
            }
            self.changed.insert(old.key);
        }

        if let Some(new) = &binding {
            self.cluster_ips.extend(&new.cluster_ips);
            let names = self.bound.entry(new.key.clone()).or_default();
            names.insert(name.clone());
        }
        service.binding = binding;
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
    /// disabled. If a new pod has the same address, the importer prefers the available instance.
    pub(super) fn imported(&self, key: Arc<ServiceKey>) -> ImportedService {
        let mut instances = Vec::new();
        for name in self.bound.get(&key).into_iter().flatten() {
            for pod in self.services[name].pods() {
                if pod.is_chosen {
                    instances.push(pod.to_instance());
                }
            }
        }
        ImportedService {
            instances,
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
                move |service: &ServiceKey| self.scope.allows(&name.namespace, &service.namespace);
            self.services[name]
                .terminating
                .iter()
                .map(move |address| (*address, is_mapped))
        })
    }

    /// Finds which of `addresses` belong to a pod that is not terminating, and maps them to whether
    /// the pod serves. Scans all pods, unless `addresses` is empty.
    pub(super) fn living(&self, addresses: &BTreeSet<SocketAddr>) -> BTreeMap<SocketAddr, bool> {
        let mut is_serving = BTreeMap::new();
        if addresses.is_empty() {
            return is_serving;
        }

        for pod in self.services.values().flat_map(BridgedService::pods) {
            if !pod.is_terminating()
                && let Some(address) = pod.address()
                && addresses.contains(&address)
            {
                is_serving.insert(address, pod.is_serving());
            }
        }
        is_serving
    }
}
