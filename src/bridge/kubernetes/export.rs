//! Writes the EndpointSlices of Services without a selector. It changes and deletes only slices
//! with the origin label of this cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::IpAddr,
    sync::Arc,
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
use roster_model::{Instance, Millis, Origin, ServiceKey, Tick};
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
const MAX_SLICE_ENDPOINTS: usize = 1_000;
/// Services whose slices are written at once.
const PARALLEL: usize = 8;
const RETRY_MILLIS: Millis = 3_000;

/// The slices that a Service has from this cluster and those that it should have, by their names.
#[derive(Default)]
struct SlicePlan {
    existing: BTreeMap<String, EndpointSlice>,
    wanted: BTreeMap<String, EndpointSlice>,
    /// Problems that no retry would solve, for the operator.
    faults: Vec<String>,
}

/// The result of writing the slices of one Service.
struct SliceOutcome {
    service: ObjectName,
    /// The number of endpoints that the Service should have.
    endpoints: usize,
    /// All problems, for the operator.
    faults: Vec<String>,
    needs_retry: bool,
}

/// The IP of an instance for an EndpointSlice, or why the instance must be left out. A single
/// address that Kubernetes rejects would block its whole slice.
fn usable_ip(instance: &Instance, cluster_ips: &BTreeSet<IpAddr>) -> Result<IpAddr, &'static str> {
    let ip = parse_ip(&instance.ip).ok_or("it is not an IP address")?;
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };

    if instance.port == 0 {
        return Err("it has no port");
    }
    if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || is_link_local {
        return Err("Kubernetes rejects such addresses");
    }
    if cluster_ips.contains(&ip) {
        return Err("it is the address of a Service");
    }
    Ok(ip)
}

/// Builds the EndpointSlices that a Service should have for these instances, by name: at least one
/// for each IP family and port. Also returns why some instances are left out. `mark` is the origin
/// label of this cluster.
pub(super) fn slices<'a>(
    service: &ObjectName,
    binding: &ServiceBinding,
    mark: &str,
    instances: impl Iterator<Item = &'a Instance>,
    cluster_ips: &BTreeSet<IpAddr>,
) -> (BTreeMap<String, EndpointSlice>, Vec<String>) {
    // A slice has one IP family and one port.
    let mut groups = BTreeMap::<_, BTreeSet<String>>::new();
    let mut faults = Vec::new();
    for instance in instances {
        match usable_ip(instance, cluster_ips) {
            Ok(ip) => {
                let family = if ip.is_ipv4() { 4 } else { 6 };
                let ips = groups.entry((family, instance.port)).or_default();
                ips.insert(ip.to_string());
            }
            Err(why) => faults.push(format!(
                "{} is skipped: {why}",
                address(instance).host_port()
            )),
        }
    }

    // Large groups are split by hash, so that a change moves no other address. The name of a slice
    // includes the number of parts, so a new split creates new slices and leaves the old intact.
    let mut slices = BTreeMap::new();
    for ((family, port), ips) in groups {
        let parts = slice_count(ips.len());
        for ip in ips {
            let part = xxh3_64(ip.as_bytes()) % parts + 1;
            let name = format!("{}-{mark}-v{family}-{port}-{part}of{parts}", service.name);
            let slice = slices.entry(name).or_insert_with_key(|name| EndpointSlice {
                metadata: slice_metadata(name, service, binding, mark),
                address_type: format!("IPv{family}"),
                ports: Some(vec![slice_port(binding, port)]),
                endpoints: Vec::new(),
            });
            slice.endpoints.push(ready_endpoint(ip));
        }
    }
    (slices, faults)
}

/// The number of slices over which so many endpoints are spread. It is a power of two, so that it
/// seldom changes while a service grows.
fn slice_count(endpoints: usize) -> u64 {
    // Hashes spread unevenly, so slices are at most three quarters full on average.
    let average_limit = MAX_SLICE_ENDPOINTS * 3 / 4;
    endpoints.div_ceil(average_limit).next_power_of_two() as u64
}

/// The metadata of the slice `name`, which belongs to `service` and is managed by this cluster.
fn slice_metadata(
    name: &str,
    service: &ObjectName,
    binding: &ServiceBinding,
    mark: &str,
) -> ObjectMeta {
    let mut labels = BTreeMap::new();
    labels.insert(LABEL.to_owned(), "true".to_owned());
    labels.insert(SERVICE_NAME.to_owned(), service.name.clone());
    labels.insert(MANAGED_BY.to_owned(), mark.to_owned());

    let owner = OwnerReference {
        api_version: "v1".into(),
        kind: "Service".into(),
        name: service.name.clone(),
        uid: binding.uid.clone(),
        ..OwnerReference::default()
    };
    ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some(service.namespace.clone()),
        labels: Some(labels),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

/// The port of a slice. It has the name of the Service's port, by which kube-proxy matches them.
fn slice_port(binding: &ServiceBinding, port: u16) -> EndpointPort {
    EndpointPort {
        name: Some(binding.port.name.clone().unwrap_or_default()),
        port: Some(port.into()),
        protocol: binding.port.protocol.clone(),
        app_protocol: binding.port.app_protocol.clone(),
    }
}

fn ready_endpoint(ip: String) -> Endpoint {
    Endpoint {
        addresses: vec![ip],
        conditions: Some(EndpointConditions {
            ready: Some(true),
            serving: Some(true),
            terminating: Some(false),
        }),
        ..Endpoint::default()
    }
}

/// Whether the slice in Kubernetes already has the wanted endpoints, ports and owner, and so needs
/// no write.
fn is_same(existing: &EndpointSlice, wanted: &EndpointSlice) -> bool {
    (&existing.endpoints, &existing.ports) == (&wanted.endpoints, &wanted.ports)
        && wanted
            .owner_references()
            .iter()
            .all(|owner| existing.owner_references().contains(owner))
}

impl KubernetesSession<'_> {
    /// Keeps the EndpointSlices of Services without a selector equal to Roster's available
    /// instances. Reacts to changes on both sides, and retries failed writes. Never completes.
    pub(super) async fn export(&self) -> Result<Infallible, BridgeError> {
        let task = self.task;
        // The engine reports changed services only while such a guard exists.
        let _watch_guard = task.runtime().reader().watch_services();
        let mut registry_watch = task.connections.service_watches().begin();
        registry_watch.add_everything();

        let mut due = DelayedTasks::default();
        let mut endpoint_counts = BTreeMap::new();
        loop {
            // Changes in Kubernetes and due retries do not wake the watch. So the wait times out,
            // and the loop then goes on with no changed services of Roster.
            let changed = timeout(CHECK_INTERVAL / 5, registry_watch.changed())
                .await
                .unwrap_or_default();
            let now = task.now();
            self.queue_changed(&mut due, &changed, now);

            let mut outcomes = stream::iter(self.take_due(&mut due, now))
                .map(|service| self.write_slices(service))
                .buffer_unordered(PARALLEL);
            while let Some(outcome) = outcomes.next().await {
                let service = outcome.service;
                task.set_notes(format_args!("slices of {service}"), outcome.faults);
                if outcome.needs_retry {
                    due.add(service.clone(), (), now + RETRY_MILLIS);
                }
                if outcome.endpoints == 0 {
                    endpoint_counts.remove(&service);
                } else {
                    endpoint_counts.insert(service, outcome.endpoints);
                }
            }
            task.status.lock().exported = endpoint_counts.values().sum();

            // Changes of a rolling update are written together.
            sleep(CHECK_INTERVAL / 10).await;
        }
    }

    /// Queues the Services that have changed in Kubernetes, and those that are bound to the
    /// `changed` services of Roster.
    fn queue_changed(
        &self,
        due: &mut DelayedTasks<ObjectName, ()>,
        changed: &BTreeSet<Arc<ServiceKey>>,
        now: Tick,
    ) {
        let mut objects = self.objects.lock();
        for key in changed {
            for name in objects.bound.get(key).into_iter().flatten() {
                due.add(name.clone(), (), now);
            }
        }
        for name in std::mem::take(&mut objects.unchecked) {
            due.add(name, (), now);
        }
    }

    /// Takes the Services whose slices are to be written now. While this node may not write, they
    /// stay in the queue, and a note tells the operator.
    fn take_due(&self, due: &mut DelayedTasks<ObjectName, ()>, now: Tick) -> Vec<ObjectName> {
        if !self.task.may_export() {
            let note = "are not written after a restore, until `roster cluster resume-exports`";
            self.task.set_notes("slices", vec![note.to_owned()]);
            return Vec::new();
        }
        if !self.may_write() {
            let note =
                "are not written while this node has no majority, or may be missing instances";
            self.task.set_notes("slices", vec![note.to_owned()]);
            return Vec::new();
        }
        self.task.set_notes("slices", Vec::new());

        let mut services = Vec::new();
        while let Some((name, ())) = due.pop_due(now) {
            services.push(name);
        }
        services
    }

    /// Whether this node may write slices: it has loaded the registry, and reaches a majority of
    /// the voters. Otherwise two parts of a split cluster would overwrite each other's slices.
    fn may_write(&self) -> bool {
        self.task.runtime().cluster().reaches_majority()
            && self.task.runtime().reader().registered().is_ok()
    }

    /// Works out from the registry which slices a Service should have, and finds those that it has.
    fn plan_slices(&self, name: &ObjectName) -> SlicePlan {
        let mark = &self.task.origin.mark;
        let mut plan = SlicePlan::default();
        let objects = self.objects.lock();
        let Some(service) = objects.services.get(name) else {
            return plan;
        };

        // Only a Service without a selector gets the instances of Roster.
        let binding = service
            .binding
            .as_ref()
            .filter(|binding| !binding.has_selector);
        if let Some(binding) = binding
            && let Some(registered) = self.task.views().find(&binding.key)
        {
            let view = registered.view().without_suspicion();
            let available = view.available();
            let instances = available
                .iter()
                .map(|instance| &**instance)
                // Instances that were imported from Kubernetes are not sent back.
                .filter(|instance| may_export(instance, Origin::KUBERNETES));
            (plan.wanted, plan.faults) =
                slices(name, binding, mark, instances, &objects.cluster_ips);
        }

        for slice in service.slices.values() {
            let slice_name = slice.name_any();
            let is_ours = slice.labels().get(MANAGED_BY).is_some_and(|by| by == mark);
            if is_ours {
                plan.existing.insert(slice_name, slice.clone());
            } else if binding.is_some() && !slice.endpoints.is_empty() {
                // A foreign slice competes with the exported ones. It may be a leftover from when
                // the Service had a selector, and then its endpoints stay ready for ever.
                let warning =
                    format!("{slice_name} is not from this cluster, and also receives traffic");
                plan.faults.push(warning);
            }
        }
        plan
    }

    /// Creates, updates and deletes this cluster's EndpointSlices of one Service to match the
    /// registry.
    async fn write_slices(&self, service: ObjectName) -> SliceOutcome {
        let SlicePlan {
            mut existing,
            wanted,
            mut faults,
        } = self.plan_slices(&service);
        let api = Api::<EndpointSlice>::namespaced(self.client.clone(), &service.namespace);

        let mut failures = Vec::new();
        for (name, slice) in &wanted {
            let is_current = existing
                .remove(name)
                .is_some_and(|old| is_same(&old, slice));
            if !is_current {
                let params = PatchParams::apply(&self.task.origin.mark).force();
                let patch = Patch::Apply(slice);
                failures.extend(self.write(api.patch(name, &params, &patch)).await);
            }
        }

        // What is left in `existing` is not wanted any more. Its addresses may have moved to the
        // slices above, so it is deleted only if all those were written.
        if failures.is_empty() {
            for (name, slice) in existing {
                let if_unchanged = DeleteParams::default().preconditions(Preconditions {
                    uid: slice.uid(),
                    resource_version: slice.resource_version(),
                });
                failures.extend(self.write(api.delete(&name, &if_unchanged)).await);
            }
        }

        let needs_retry = !failures.is_empty();
        faults.append(&mut failures);
        SliceOutcome {
            service,
            endpoints: wanted.values().map(|slice| slice.endpoints.len()).sum(),
            faults,
            needs_retry,
        }
    }

    /// Sends one change to the API server and counts it. Returns None on success, or else a message
    /// for the operator.
    async fn write<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Option<String> {
        self.task.exports.increment(1);
        match with_timeout(API_SERVER, TIMEOUT, async { Ok(request.await) }).await {
            Ok(answer) => answer
                .err()
                .map(|error| format!("Kubernetes rejected a change: {}", brief(&error))),
            Err(error) => Some(error.to_string()),
        }
    }
}
