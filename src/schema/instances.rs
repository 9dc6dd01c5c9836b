//! Instances: their lists, registrations, overrides and drains.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_model::{Instance, Millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{HostMaintenance, ServiceName, ServiceReference};

/// An instance of a service, in lists and in the events of a watch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceInstance {
    /// The IP address or host name of the instance.
    pub ip: CompactString,
    /// The port of the instance.
    pub port: u16,
    /// The cluster of the instance.
    pub cluster: CompactString,
    /// Its share of the calls, relative to the other instances.
    pub weight: f64,
    /// Whether it is healthy.
    pub healthy: bool,
    /// Whether clients get it in their lists.
    pub enabled: bool,
    /// False for a persistent instance.
    pub ephemeral: bool,
    /// Its metadata, including what operators have set.
    pub metadata: BTreeMap<CompactString, CompactString>,
    /// The result of its health check, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_message: Option<CompactString>,
    /// Since when the health check has this result, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_changed_at: Option<Millis>,
    /// True if it is unhealthy only because its client does not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspected: bool,
    /// True for a persistent instance that counts as healthy although no node probes it. A watch
    /// does not tell this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_checked: bool,
}

impl ServiceInstance {
    /// Describes an instance, without the reasons for its health.
    pub fn new(instance: &Instance, ephemeral: bool) -> Self {
        // The native API has no ids.
        let Instance {
            ip,
            port,
            cluster,
            weight,
            healthy,
            enabled,
            metadata,
            id: _,
        } = instance;
        Self {
            ip: ip.clone(),
            port: *port,
            cluster: cluster.clone(),
            weight: *weight,
            healthy: *healthy,
            enabled: *enabled,
            ephemeral,
            metadata: metadata.to_map(),
            ..Self::default()
        }
    }
}

/// The instances of a service as clients see them, and the suspected ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceList {
    /// The id of the namespace.
    pub namespace: CompactString,
    /// The group.
    pub group: CompactString,
    /// The name of the service.
    pub service: CompactString,
    /// Whether unhealthy instances are shown as healthy, because too few are healthy.
    pub reach_protection_threshold: bool,
    /// The enabled instances.
    pub instances: Vec<ServiceInstance>,
}

/// One page of the instances of a service for operators, the unhealthy ones first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstancePage {
    /// The id of the namespace.
    pub namespace: CompactString,
    /// The group.
    pub group: CompactString,
    /// The name of the service.
    pub service: CompactString,
    /// False if the service has persistent instances.
    pub ephemeral: bool,
    /// The protection threshold of the service, if it has one.
    pub protect_threshold: Option<f64>,
    /// The metadata of the service.
    pub metadata: BTreeMap<CompactString, CompactString>,
    /// The selector of the service.
    pub selector: SelectorSettings,
    /// Numbers of all instances, whatever the filter.
    pub totals: InstanceTotals,
    /// The number of instances that match the filter, on all pages.
    pub count: usize,
    /// The instances of this page, including disabled ones.
    pub instances: Vec<InstanceDetail>,
    /// The value of the parameter `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// The instances that the service has lost. Only the first page has them.
    pub lost: Vec<LostInstance>,
}

/// Chooses the instances for each caller, in the form of Nacos.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SelectorSettings {
    /// `none` or `label`.
    #[serde(rename = "type")]
    pub kind: CompactString,
    /// `NONE` or `CMDB`.
    pub context_type: CompactString,
    /// The condition, if the type is `label`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// The labels that the condition compares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<Vec<CompactString>>,
}

/// Numbers of all instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceTotals {
    /// All instances.
    pub instance_count: usize,
    /// The healthy instances.
    pub healthy_count: usize,
    /// How many of the healthy instances are persistent, and probed by no node.
    pub not_checked_count: usize,
    /// The enabled instances.
    pub enabled_count: usize,
    /// The instances that are healthy and enabled, and have a weight.
    pub ready_count: usize,
    /// The instances that the service has lost.
    pub lost_count: usize,
    /// How many instances receive traffic, and why the others do not.
    pub availability: InstanceAvailability,
}

/// How many instances of a service receive traffic, and why the others do not. An unavailable
/// instance counts only for the first reason that applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceAvailability {
    /// The instances that receive traffic, including those of a linked site that is in use.
    pub available_count: usize,
    /// How many of the available instances are unhealthy, and receive traffic only because the
    /// protection threshold is reached.
    pub protected_count: usize,
    /// The instances whose host is in maintenance.
    pub maintenance_count: usize,
    /// The drained instances.
    pub drained_count: usize,
    /// The instances that an operator or their own client has disabled.
    pub disabled_count: usize,
    /// The instances with the weight 0.
    pub zero_weight_count: usize,
    /// The unhealthy instances.
    pub unhealthy_count: usize,
    /// The instances that are unused because callers have failed over to a linked site.
    pub failed_over_count: usize,
}

/// An instance, and where it comes from.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceDetail {
    /// The instance.
    #[serde(flatten)]
    pub instance: ServiceInstance,
    /// Whether it was drained.
    pub drained: bool,
    /// Whether its host is in maintenance.
    pub in_maintenance: bool,
    /// The id of the client that registered it.
    pub client: CompactString,
    /// When it was registered, in milliseconds since 1970. Null for a persistent instance.
    pub registered_at: Option<Millis>,
    /// The main address of the node that owns it. Null for a persistent instance, which all nodes
    /// have.
    pub node: Option<CompactString>,
}

/// An instance that its service has lost.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostInstance {
    /// The IP address or host name of the instance.
    pub ip: CompactString,
    /// The port of the instance.
    pub port: u16,
    /// The cluster of the instance.
    pub cluster: CompactString,
    /// When it was lost, in milliseconds since 1970.
    pub lost_at: Millis,
    /// Why it was lost, as a sentence.
    pub message: String,
}

/// Registers an instance that needs no heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RegistrationRequest {
    /// The service.
    #[serde(flatten)]
    pub service: ServiceReference,
    /// The IP address or host name of the instance.
    #[schemars(example = &"10.0.0.1")]
    pub ip: CompactString,
    /// The port of the instance.
    #[schemars(example = 8080)]
    pub port: u16,
    /// The cluster of the instance. Default: `DEFAULT`.
    #[serde(default)]
    #[schemars(example = &"DEFAULT")]
    pub cluster: CompactString,
    /// Its share of the calls, from 0 to 10000. Dubbo and the default load balancer of Spring Cloud
    /// ignore it. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 1.0)]
    pub weight: Option<f64>,
    /// Whether it is healthy. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy: Option<bool>,
    /// Whether clients get it in their lists. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// With `false`, the instance is persistent: it is stored through Raft, and gets health checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ephemeral: Option<bool>,
    /// Its metadata.
    #[serde(default)]
    #[schemars(example = example_metadata())]
    pub metadata: BTreeMap<CompactString, CompactString>,
}

fn example_metadata() -> BTreeMap<&'static str, &'static str> {
    BTreeMap::from([("zone", "a")])
}

/// The result of a deregistration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeregistrationResponse {
    /// False if the instance has left by itself during the request.
    pub deregistered: bool,
}

/// Sets values of an instance. They replace the values that its client publishes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OverrideRequest {
    /// The service.
    #[serde(flatten)]
    pub service: ServiceReference,
    /// The IP address or host name of the instance.
    #[schemars(example = &"10.0.0.1")]
    pub ip: CompactString,
    /// The port of the instance.
    #[schemars(example = 8080)]
    pub port: u16,
    /// The cluster of the instance, if several have this address.
    #[serde(default)]
    #[schemars(example = &"DEFAULT")]
    pub cluster: CompactString,
    /// Its share of the calls, from 0 to 10000. Dubbo and the default load balancer of Spring Cloud
    /// ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 1.0)]
    pub weight: Option<f64>,
    /// Whether clients get it in their lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub enabled: Option<bool>,
    /// All metadata that the instance shall have. It must contain each key that the client
    /// publishes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<BTreeMap<CompactString, CompactString>>,
    /// A value that the client publishes needs no override any more. Without any value, this
    /// removes the overrides of `weight` and `enabled`.
    #[serde(default)]
    pub undo: bool,
}

/// The values of an instance before and after an override.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OverrideResponse {
    /// The values before.
    pub old_values: OverridableValues,
    /// The values afterward. Null if the instance has gone meanwhile.
    pub new_values: Option<OverridableValues>,
}

/// The values of an instance that an operator can set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OverridableValues {
    /// Its share of the calls.
    pub weight: f64,
    /// Whether clients get it in their lists.
    pub enabled: bool,
    /// Its metadata.
    #[serde(default)]
    pub metadata: BTreeMap<CompactString, CompactString>,
}

/// Takes an instance out of all lists, and waits until no client uses it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainRequest {
    /// The service.
    #[serde(flatten)]
    pub service: ServiceReference,
    /// The IP address or host name of the instance.
    #[schemars(example = &"10.0.0.1")]
    pub ip: CompactString,
    /// The port of the instance.
    #[schemars(example = 8080)]
    pub port: u16,
    /// The milliseconds to wait for the clients, 600000 at most. Default: 60000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 1_000)]
    pub timeout_millis: Option<Millis>,
    /// The milliseconds to wait after that, for calls that are on their way. Default: 36000 for Spring
    /// Cloud, 11000 during a migration, 6000 for Dubbo, and otherwise 200.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 200)]
    pub grace_millis: Option<Millis>,
    /// Puts a drained instance back into the lists instead.
    #[serde(default)]
    pub undo: bool,
}

/// Drains the instances of all services at an IP address and port.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainAllRequest {
    /// The namespace of the services, or `*` for all. Without it, the drain covers `public`, and does
    /// not succeed if the address also serves another namespace.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// The IP address or host name of the instances.
    #[schemars(example = &"10.0.0.1")]
    pub ip: CompactString,
    /// The port of the instances.
    #[schemars(example = 8080)]
    pub port: u16,
    /// The milliseconds to wait for the clients, 600000 at most. Default: 60000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 1_000)]
    pub timeout_millis: Option<Millis>,
    /// The milliseconds to wait after that, for calls that are on their way. Default: 36000 for Spring
    /// Cloud, 11000 during a migration, 6000 for Dubbo, and otherwise 200.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 200)]
    pub grace_millis: Option<Millis>,
    /// Puts the drained instances back into the lists instead.
    #[serde(default)]
    pub undo: bool,
}

/// The result of a drain, or of its undo.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainResponse {
    /// Whether it is safe to stop the instances: no client of this cluster uses them any more. False
    /// after an undo.
    pub drained: bool,
    /// Whether `drained` is false only because the address still receives traffic in a namespace
    /// that the drain does not cover. Always false if the request names a namespace or a service.
    pub in_use_elsewhere: bool,
    /// Whether `drained` is false because an instance is registered in Nacos during a migration, so
    /// that the subscribers there still get it.
    pub registered_in_nacos: bool,
    /// The number of instances at this address. 0 if the instance had just left.
    pub instance_count: usize,
    /// The services of the drained instances. Empty after an undo.
    pub services: Vec<ServiceName>,
    /// Up to 100 further services, of any namespace, that are not drained and still get calls at
    /// this address, or on this host. Those that the user may not read are left out.
    pub other_services: Vec<ServiceName>,
    /// For a host: its maintenance, in the first of its namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<HostMaintenance>,
    /// Who may still use the instance. It is missing after an undo.
    #[serde(flatten)]
    pub progress: Option<DrainProgress>,
}

/// How far a drain has got.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainProgress {
    /// How many milliseconds the drain took.
    pub elapsed_millis: Millis,
    /// The grace period that applied.
    pub grace_millis: Millis,
    /// The first service whose drain is not confirmed. The clients below are those of this service.
    pub unconfirmed_service: Option<ServiceName>,
    /// The first clients that have not acknowledged a list without the instance, or ignore it.
    pub waiting: Vec<WaitingClient>,
    /// The number of all such clients.
    pub waiting_count: u64,
    /// For how many milliseconds programs that read lists over HTTP or DNS may still use the
    /// instance.
    pub cache_remaining_millis: Millis,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down.
    pub down_nodes: Vec<CompactString>,
    /// The other registries that may list the instance. This cluster cannot see their subscribers.
    pub unseen_origins: Vec<CompactString>,
    /// Why Nacos may keep the instance for longer, during a migration.
    pub warning: Option<String>,
}

/// A client that may still use a drained instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitingClient {
    /// The main address of the node that the client is connected to.
    pub node: CompactString,
    /// The id of the client.
    pub client: String,
    /// The name and the version of its SDK.
    pub agent: String,
    /// The name of its application.
    pub app: String,
    /// For how many milliseconds its acknowledgement has been missing.
    pub lag_millis: Millis,
    /// Whether its list is empty now. By default its SDK ignores that, and keeps the instance.
    pub ignores_empty_list: bool,
}
