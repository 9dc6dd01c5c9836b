//! What broke, why, whom it hurts, and how it developed. Sentences are in the language of
//! `Accept-Language`.

use compact_str::CompactString;
use roster_model::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterHealth, ConfigReference, ServiceName};

/// What is wrong with the cluster and its clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DoctorReport {
    /// The verdict of the node that was asked.
    pub health: ClusterHealth,
    /// The findings, beginning with serious ones and with causes.
    pub findings: Vec<DoctorFinding>,
    /// The nodes that answered.
    pub nodes: Vec<CompactString>,
}

/// A problem, and what to do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DoctorFinding {
    /// Whether something does not work now. Otherwise it may fail later.
    pub serious: bool,
    /// A word for programs, such as `no_quorum`.
    pub kind: String,
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub advice: String,
    /// The nodes that found it. Empty if it is about the cluster as a whole.
    pub nodes: Vec<CompactString>,
}

/// What happened to some instances, from the flight recorders of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExplainResponse {
    /// The state of the instances and its cause, as sentences.
    pub answer: Vec<String>,
    /// The matching instances that are registered now.
    pub instances: Vec<RegisteredInstance>,
    /// The events, the oldest first.
    pub events: Vec<RecordedEvent>,
    /// Since when events are recorded, in milliseconds since 1970.
    pub begins: Millis,
    /// The time of the response, in milliseconds since 1970.
    pub now: Millis,
    /// Whether there are older events that match.
    pub cut: bool,
    /// Whether the user may not read all services and configs that the question covers.
    #[serde(default)]
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub silent_nodes: Vec<CompactString>,
    /// The nodes that are down.
    pub down_nodes: Vec<CompactString>,
    /// How many further instances match, for which `instances` has no room.
    #[serde(default)]
    pub more_instances: usize,
}

/// An instance that is registered now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RegisteredInstance {
    /// The id of the namespace.
    pub namespace: CompactString,
    /// The group.
    pub group: CompactString,
    /// The name of its service.
    pub service: CompactString,
    /// The IP address or host name of the instance.
    pub ip: CompactString,
    /// The port of the instance.
    pub port: u16,
    /// The cluster of the instance.
    pub cluster: CompactString,
    /// Whether it is healthy.
    pub healthy: bool,
    /// True for a persistent instance that counts as healthy although no node probes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_checked: bool,
    /// Whether clients get it in their lists.
    pub enabled: bool,
    /// Whether its host is in maintenance.
    #[serde(default)]
    pub in_maintenance: bool,
    /// The other registry from which it is imported.
    pub origin: Option<CompactString>,
    /// Its share of the calls.
    pub weight: f64,
}

/// Something that happened to an instance, a service, a config or a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecordedEvent {
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The namespace of the service, if the event is about one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<CompactString>,
    /// The group of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<CompactString>,
    /// The name of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<CompactString>,
    /// The IP address of the instance, if the event is about one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<CompactString>,
    /// The port of the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The cluster of the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<CompactString>,
    /// The kind of event, such as `registered`.
    pub event: CompactString,
    /// The kind of its cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<CompactString>,
    /// The event as a sentence.
    pub text: String,
    /// The nodes that recorded it.
    pub nodes: Vec<CompactString>,
    /// When the last subscriber had the new list, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<Millis>,
    /// The user who caused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<CompactString>,
    /// For a change by an operator: the values that it replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<ReplacedValues>,
    /// The config, if the event is a change of one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<ConfigReference>,
}

/// The values of an instance before an operator changed them. Values that did not change are left
/// out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacedValues {
    /// The former weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<f64>,
    /// Whether the instance was enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// False if the change was a drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained: Option<bool>,
}

/// The subscribing clients that a search has found on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientSearchResult {
    /// The clients.
    pub clients: Vec<FoundClient>,
    /// Whether there may be more.
    pub cut: bool,
    /// Whether the user may not read all services, so that their clients may be missing.
    #[serde(default)]
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub silent_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    #[serde(default)]
    pub down_nodes: Vec<CompactString>,
}

/// A client that subscribes to services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FoundClient {
    /// The main address of the node that the client is connected to.
    pub node: CompactString,
    /// The id of the client.
    pub client: String,
    /// The name and the version of its SDK.
    pub agent: String,
    /// The name of its application.
    pub app: String,
    /// The first services that it subscribes to.
    pub services: Vec<ServiceName>,
    /// The number of all services that it subscribes to.
    pub count: usize,
}

/// The services that have lost instances, the worst first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IncidentList {
    /// Losses with a common cause are one incident.
    pub incidents: Vec<LossIncident>,
    /// Whether the user may not read all services that were asked for.
    #[serde(default)]
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub silent_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    #[serde(default)]
    pub down_nodes: Vec<CompactString>,
    /// The number of services with a harmful loss in the namespaces that were not asked for.
    #[serde(default)]
    pub in_other_namespaces: usize,
}

/// What the losses of an incident have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum IncidentCause {
    /// The instances were connected to the same Roster node.
    Node,
    /// The instances were in the same zone.
    Zone,
    /// The instances had the same IP address.
    Host,
}

/// Losses that began at about the same time, and have something in common.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LossIncident {
    /// The incident as a sentence.
    pub text: String,
    /// Where the lost instances were, if they have that in common. Null for a single loss.
    pub cause: Option<IncidentCause>,
    /// Why the lost instances ended, in words. Null unless all ended for the same reason.
    pub cause_message: Option<String>,
    /// The IP address, if the cause is a host.
    pub host: Option<CompactString>,
    /// The services that have lost instances.
    pub services: Vec<AffectedService>,
    /// The application, if there are several services and all belong to it.
    pub application: Option<CompactString>,
    /// How bad it is.
    #[serde(default)]
    pub severity: LossSeverity,
    /// The callers of all these services, each application once.
    #[serde(default)]
    pub callers: Vec<DependencyEntry>,
    /// The changes of configs that the lost instances got shortly before, the newest first. Only
    /// configs that the user may read are named.
    #[serde(default)]
    pub config_changes: Vec<SuspectedChange>,
}

/// How bad an incident is.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum LossSeverity {
    /// The instances were deregistered, and nobody calls their services.
    Info,
    /// Callable instances are left, or it is unknown whether a deregistration hurts somebody.
    #[default]
    Warning,
    /// A service has no callable instance left, and it has callers or has crashed.
    Critical,
}

/// A change of a config that may have caused an incident.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SuspectedChange {
    /// The config.
    pub config: ConfigReference,
    /// The name of the gray release that was changed. Empty for the config itself.
    pub gray: CompactString,
    /// The revision of the change.
    pub revision: u64,
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The change as a sentence.
    pub text: String,
    /// How to take it back. Null if the config was changed again, or the former version is gone.
    pub rollback: Option<ConfigRollback>,
}

/// What takes back a change of a config.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "action", rename_all = "lowercase")]
pub enum ConfigRollback {
    /// Restore a former version.
    Restore {
        /// The revision of that version.
        revision: u64,
    },
    /// Remove the new config, or stop the gray release.
    Remove {
        /// The id of the config.
        id: u64,
    },
}

/// A service that has lost instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AffectedService {
    /// Its name.
    pub service: ServiceName,
    /// The number of lost instances.
    pub lost: usize,
    /// The number of remaining instances.
    pub left: usize,
    /// Whether no callable instance is left.
    pub outage: bool,
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The number of its subscribers.
    pub subscribers: u64,
    /// The first of its callers.
    pub callers: Vec<DependencyEntry>,
}

/// Who calls a service and what it calls, judging by subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DependencyList {
    /// The number of its subscribers.
    pub subscribers: u64,
    /// The callers with the most connections.
    pub callers: Vec<DependencyEntry>,
    /// The callees with the most connections.
    pub callees: Vec<DependencyEntry>,
    /// Whether there are callers or callees whose services the user may not read.
    #[serde(default)]
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub silent_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    #[serde(default)]
    pub down_nodes: Vec<CompactString>,
    /// Whether there are more callers or callees.
    #[serde(default)]
    pub cut: bool,
}

/// A caller or a callee.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DependencyEntry {
    /// Its service. Null for a caller that registers none.
    pub service: Option<ServiceName>,
    /// For a caller without a service: its application or its IP address. Otherwise the application
    /// in the metadata of the service, if any. The entry then stands for all its services.
    pub app: CompactString,
    /// The number of connections.
    pub clients: u64,
}

impl DependencyEntry {
    /// The name of its application, which most frameworks also give to the service.
    pub fn name(&self) -> &str {
        match &self.service {
            Some(service) if self.app.is_empty() => &service.name,
            _ => &self.app,
        }
    }
}

/// The instances of a service over time. Unstable: any release may change it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceTrendReport {
    /// Each point is valid until the next one.
    pub points: Vec<ServiceTrendPoint>,
    /// The changes by operators.
    pub marks: Vec<TrendMark>,
}

/// The instances of a service at one time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceTrendPoint {
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The number of instances.
    pub instances: usize,
    /// The number of healthy instances.
    pub healthy: usize,
}

/// A change by an operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrendMark {
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The change as a sentence.
    pub text: String,
}

/// The load of the cluster over time. Unstable: any release may change it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterTrendReport {
    /// The points, the oldest first.
    pub points: Vec<ClusterTrendPoint>,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub silent_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    #[serde(default)]
    pub down_nodes: Vec<CompactString>,
}

/// The load of the cluster at one time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterTrendPoint {
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The number of instances.
    pub instances: u64,
    /// The number of gRPC connections of clients.
    pub connections: u64,
    /// The mean delay of the pushes since the point before, in milliseconds. Null without pushes.
    pub mean_push: Option<Millis>,
    /// The longest delay of these pushes, in milliseconds.
    pub slowest_push: Option<Millis>,
}
