//! Writes the EndpointSlices of Services without a selector. It changes and deletes only slices
//! with the mark of this cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::IpAddr,
};

use futures_util::{StreamExt, stream};
use k8s_openapi::{
    api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice},
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ObjectMeta, Patch, PatchParams, Preconditions},
};
use roster_engine::{import::may_export, registry::address, task::DelayedTasks};
use roster_model::{Instance, Millis, Origin};
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    kubernetes::{
        API_SERVER, KubernetesSession, brief,
        objects::{LABEL, MANAGED_BY, ObjectName, SERVICE_NAME, ServiceBinding, parse_ip},
    },
    remote::{BridgeError, TIMEOUT, with_timeout},
    task::CHECK_INTERVAL,
};

/// The most endpoints of a slice.
const ENDPOINTS: usize = 1_000;
/// Services whose slices are written at once.
const PARALLEL: usize = 8;
const RETRY_MILLIS: Millis = 3_000;

/// The IP of an instance for an EndpointSlice, or why the instance must be left out. A single
/// address that Kubernetes refuses would block its whole slice.
fn usable(instance: &Instance, cluster_ips: &BTreeSet<IpAddr>) -> Result<IpAddr, &'static str> {
    let ip = parse_ip(&instance.ip).ok_or("it is no IP address")?;
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    match ip {
        _ if instance.port == 0 => Err("it has no port"),
        ip if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || is_link_local => {
            Err("Kubernetes refuses such addresses")
        }
        ip if cluster_ips.contains(&ip) => Err("it is the address of a Service"),
        ip => Ok(ip),
    }
}

/// Builds the EndpointSlices that a Service should have for these instances, by name: at least one
/// for each IP family and port. Also returns why some instances are left out. `mark` is the origin
/// label of this cluster.
pub(super) fn slices<'a>(
    ObjectName(namespace, service): &ObjectName,
    binding: &ServiceBinding,
    mark: &str,
    instances: impl Iterator<Item = &'a Instance>,
    cluster_ips: &BTreeSet<IpAddr>,
) -> (BTreeMap<String, EndpointSlice>, Vec<String>) {
    let mut groups = BTreeMap::<_, BTreeSet<String>>::new();
    let mut faults = Vec::new();
    for instance in instances {
        match usable(instance, cluster_ips) {
            Ok(ip) => {
                groups
                    .entry((if ip.is_ipv4() { 4 } else { 6 }, instance.port))
                    .or_default()
                    .insert(ip.to_string());
            }
            Err(why) => faults.push(format!(
                "{} is left out: {why}",
                address(instance).host_port()
            )),
        }
    }
    let labels = [(LABEL, "true"), (SERVICE_NAME, service), (MANAGED_BY, mark)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let api_version = "v1".into();
    let kind = "Service".into();
    let name = service.clone();
    let uid = binding.uid.clone();
    let owner = OwnerReference {
        api_version,
        kind,
        name,
        uid,
        ..OwnerReference::default()
    };
    let mut all = BTreeMap::new();
    for ((family, port), ips) in groups {
        // By hash, so that a change moves no other address. With another number of parts all slices
        // have other names.
        let parts = ips.len().div_ceil(ENDPOINTS * 3 / 4).next_power_of_two() as u64;
        for ip in ips {
            let name = format!(
                "{service}-{mark}-v{family}-{port}-{}of{parts}",
                xxh3_64(ip.as_bytes()) % parts + 1
            );
            let slice = all.entry(name).or_insert_with_key(|name| EndpointSlice {
                metadata: ObjectMeta {
                    name: Some(name.clone()),
                    namespace: Some(namespace.clone()),
                    labels: Some(labels.clone().into()),
                    owner_references: Some(vec![owner.clone()]),
                    ..ObjectMeta::default()
                },
                address_type: format!("IPv{family}"),
                // kube-proxy matches ports by their names.
                ports: Some(vec![EndpointPort {
                    name: Some(binding.port.name.clone().unwrap_or_default()),
                    port: Some(port.into()),
                    protocol: binding.port.protocol.clone(),
                    app_protocol: binding.port.app_protocol.clone(),
                }]),
                endpoints: Vec::new(),
            });
            let conditions = Some(EndpointConditions {
                ready: Some(true),
                serving: Some(true),
                terminating: Some(false),
            });
            slice.endpoints.push(Endpoint {
                addresses: vec![ip],
                conditions,
                ..Endpoint::default()
            });
        }
    }
    (all, faults)
}

/// Whether the slice in Kubernetes already has the wanted endpoints, ports and owner, and so needs
/// no write.
fn is_same(known: &EndpointSlice, wanted: &EndpointSlice) -> bool {
    (&known.endpoints, &known.ports) == (&wanted.endpoints, &wanted.ports)
        && wanted
            .owner_references()
            .iter()
            .all(|owner| known.owner_references().contains(owner))
}

impl KubernetesSession<'_> {
    /// Keeps the EndpointSlices of Services without a selector equal to Roster's callable
    /// instances. Reacts to changes on both sides, and retries failed writes. Never completes.
    pub(super) async fn export(&self) -> Result<Infallible, BridgeError> {
        let task = self.task;
        let _announced = task.runtime().reader().watch_services();
        let mut changes = task.connections.service_watches().begin();
        changes.add_everything();
        let mut due = DelayedTasks::default();
        let mut counts = BTreeMap::new();
        loop {
            let changed = timeout(CHECK_INTERVAL / 5, changes.changed())
                .await
                .unwrap_or_default();
            let now = task.now();
            {
                let mut objects = self.objects.lock();
                for name in changed
                    .iter()
                    .filter_map(|key| objects.bound.get(key))
                    .flatten()
                {
                    due.add(name.clone(), (), now);
                }
                for name in std::mem::take(&mut objects.unchecked) {
                    due.add(name, (), now);
                }
            }
            let may_write = self.may_write();
            task.note(
                "slices",
                (!may_write)
                    .then(|| "are not written while this node has no majority".to_owned())
                    .into_iter()
                    .collect(),
            );
            let names: Vec<_> =
                std::iter::from_fn(|| if may_write { due.pop_due(now) } else { None })
                    .map(|(name, ())| name)
                    .collect();
            let write = |name: ObjectName| async move { (self.write_slices(&name).await, name) };
            let mut results = stream::iter(names).map(write).buffer_unordered(PARALLEL);
            while let Some(((count, faults, has_failed), name)) = results.next().await {
                task.note(format_args!("slices of {name}"), faults);
                if has_failed {
                    due.add(name.clone(), (), now + RETRY_MILLIS);
                }
                if count == 0 {
                    counts.remove(&name)
                } else {
                    counts.insert(name, count)
                };
            }
            task.status.lock().exported = counts.values().sum();
            // Changes of a rolling update are written together.
            sleep(CHECK_INTERVAL / 10).await;
        }
    }

    /// Whether this node may write slices: it has loaded the registry, and reaches a majority of
    /// the voters. Otherwise two parts of a split cluster would overwrite each other's slices.
    fn may_write(&self) -> bool {
        self.task.runtime().cluster().reaches_majority()
            && self.task.runtime().reader().complete().is_ok()
    }

    /// Creates, updates and deletes this cluster's EndpointSlices of one Service to match the
    /// registry. Returns the number of endpoints, the problems for the operator, and whether a
    /// write failed and must be retried.
    async fn write_slices(&self, name: &ObjectName) -> (usize, Vec<String>, bool) {
        let mark = &self.task.origin.mark;
        let (mut own, wanted, mut faults) = {
            let objects = self.objects.lock();
            let Some(service) = objects.services.get(name) else {
                return Default::default();
            };
            let (own, foreign): (Vec<_>, Vec<_>) = service
                .slices
                .values()
                .partition(|slice| slice.labels().get(MANAGED_BY).is_some_and(|by| by == mark));
            let binding = service
                .binding
                .as_ref()
                .filter(|binding| !binding.has_selector);
            let wanted = binding.and_then(|binding| {
                let view = self.task.views().find(&binding.key)?.view();
                let callable = view.callable();
                let instances = callable
                    .iter()
                    .map(|one| &**one)
                    .filter(|one| may_export(one, Origin::KUBERNETES));
                Some(slices(name, binding, mark, instances, &objects.cluster_ips))
            });
            let (wanted, mut faults) = wanted.unwrap_or_default();
            // Warn of slices that others manage, such as leftovers from when the Service had a
            // selector. Their endpoints stay ready for ever.
            let foreign = foreign
                .into_iter()
                .filter(|slice| binding.is_some() && !slice.endpoints.is_empty());
            faults.extend(foreign.map(|slice| {
                format!(
                    "{} is not from this cluster, and gets calls too",
                    slice.name_any()
                )
            }));
            (
                own.into_iter()
                    .map(|slice| (slice.name_any(), slice.clone()))
                    .collect::<BTreeMap<_, _>>(),
                wanted,
                faults,
            )
        };
        let api = Api::<EndpointSlice>::namespaced(self.client.clone(), &name.0);
        let left_out = faults.len();
        for (name, slice) in &wanted {
            if own.remove(name).is_none_or(|known| !is_same(&known, slice)) {
                faults.extend(
                    self.write(api.patch(
                        name,
                        &PatchParams::apply(mark).force(),
                        &Patch::Apply(slice),
                    ))
                    .await,
                );
            }
        }
        // Old slices go only when their addresses are in new ones.
        for (name, slice) in if faults.len() == left_out {
            own
        } else {
            BTreeMap::new()
        } {
            let unchanged = Preconditions {
                uid: slice.uid(),
                resource_version: slice.resource_version(),
            };
            faults.extend(
                self.write(api.delete(&name, &DeleteParams::default().preconditions(unchanged)))
                    .await,
            );
        }
        let has_failed = faults.len() > left_out;
        (
            wanted.values().map(|slice| slice.endpoints.len()).sum(),
            faults,
            has_failed,
        )
    }

    /// Sends one change to the API server and counts it. Returns None on success, or else a message
    /// for the operator.
    async fn write<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Option<String> {
        self.task.exports.increment(1);
        match with_timeout(API_SERVER, TIMEOUT, async { Ok(request.await) }).await {
            Ok(answer) => answer
                .err()
                .map(|error| format!("Kubernetes refuses a change: {}", brief(&error))),
            Err(error) => Some(error.to_string()),
        }
    }
}
