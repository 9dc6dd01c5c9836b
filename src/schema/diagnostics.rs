//! What broke, why, whom it hurts, and how it developed. Sentences are in the language of
//! `Accept-Language`.

use compact_str::CompactString;
use roster_model::{Cause, EventKind, Millis, ProblemKind};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use crate::{ClusterHealth, ConfigReference, ServiceName, known_or_later};

/// What is wrong with the cluster and its clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DoctorReport {
    /// The verdict of the node that was asked.
    pub health: ClusterHealth,
    /// The findings, beginning with critical ones and with causes.
    pub findings: Vec<DoctorFinding>,
    /// The nodes that answered.
    pub nodes: Vec<CompactString>,
}

/// A problem, and what to do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DoctorFinding {
    /// `critical` if something does not work now, and `warning` if it may fail later.
    pub severity: Severity,
    /// A word for programs, such as `no-quorum`.
    #[schemars(schema_with = "finding_kinds")]
    pub kind: String,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub advice: String,
    /// The nodes that found it. Empty if it is about the cluster as a whole.
    pub nodes: Vec<CompactString>,
}

/// The kind of a finding, unless that is a [`ProblemKind`] of the Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum FindingKind {
    /// Clients were disconnected or rejected after a change of their access.
    AccessLost,
    /// The nodes differ in who must log in.
    AuthDiffers,
    /// The cluster was restored, and waits for its ephemeral instances.
    AwaitingRegistrations,
    /// A node lacks changes that others have applied.
    CatchingUp,
    /// A certificate has expired, expires soon, or was rejected.
    Certificate,
    /// A node does not reach a quorum of the voters.
    CutOff,
    /// Nodes have different lists of instances, and do not converge.
    Divergence,
    /// A node cannot mirror instances to an origin.
    ExportFails,
    /// Nacos keeps outdated copies of Roster's instances.
    ExportFrozen,
    /// A restored cluster does not write to Nacos or Kubernetes yet.
    ExportsPaused,
    /// Callers get the instances of another site.
    Failover,
    /// An instance comes and goes.
    Flapping,
    /// Two nodes do not accept each other.
    HandshakeRejected,
    /// A node does not report its health in a known form.
    HealthUnknown,
    /// A node could not start again with its key file.
    KeyFile,
    /// A user, an address or a namespace is close to a limit.
    LimitNear,
    /// A name is too long for some clients.
    LongName,
    /// The memory limit leaves too little room.
    MemoryLow,
    /// A next step of the migration would be rejected.
    MigrationBlocker,
    /// A node takes no part in the Raft group.
    NoGroup,
    /// A node has no Raft leader.
    NoLeader,
    /// A node has not sent its findings.
    NoResponse,
    /// A member is down.
    NodeDown,
    /// The heartbeats of a member do not arrive.
    NodeSilent,
    /// A service has no available instance.
    NoneAvailable,
    /// Clients subscribe to a service that does not exist.
    NotRegistered,
    /// Clients use a feature that Roster does not serve.
    NotServed,
    /// Clients still use a password that a rotation has replaced.
    OldPasswordInUse,
    /// Some data differs between Roster and an origin.
    OriginDiffers,
    /// An origin is unreachable.
    OriginStale,
    /// A node does not keep up with its clients.
    Overloaded,
    /// A node cannot open its gRPC or DNS port.
    PortBlocked,
    /// The peer secret or the admin password is an example from the documentation.
    PublishedSecret,
    /// A client does not acknowledge its pushes.
    PushesIgnored,
    /// A node does not get its changes through Raft.
    ReadReplica,
    /// Requests were rejected, or would be.
    Rejected,
    /// Clients listen to a config that was removed.
    RemovedConfigInUse,
    /// The command that drove a rollout has ended, and some hosts still get the new content.
    RolloutAbandoned,
    /// A rollout is in progress.
    RolloutRunning,
    /// An instance only gets a TCP check, because it may not get the secrets of its own check.
    SecretWithheld,
    /// Tokens for other applications may be valid for Roster too.
    SharedAudience,
    /// A node serves persistent data that may be old.
    StaleData,
    /// A node gets too little CPU time.
    Starved,
    /// Persistent data is close to a limit.
    StorageLow,
    /// The disk of a node does not answer.
    StoreStalled,
    /// A client uses a token of single sign-on that has expired.
    TokenExpired,
    /// Some nodes encrypt their data, and others do not.
    Unencrypted,
    /// All nodes run a newer release than the cluster version says.
    UpgradeUnfinished,
    /// The clock of a member differs from that of the node.
    WrongClock,
}

impl FindingKind {
    /// The name in [`DoctorFinding::kind`].
    pub fn name(self) -> &'static str {
        self.into()
    }
}

fn finding_kinds(_: &mut SchemaGenerator) -> Schema {
    let kinds = FindingKind::VARIANTS.iter().map(|kind| kind.name());
    known_or_later(kinds.chain(ProblemKind::known().map(ProblemKind::name)))
}

/// What happened to some instances, from the flight recorders of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExplainResponse {
    /// The state of the instances and its cause, as sentences. The newest problem comes first.
    pub answer: Vec<String>,
    /// Whether a registered instance has a problem, or the last registration was denied.
    pub has_problem: bool,
    /// The matching instances that are registered now.
    pub instances: Vec<RegisteredInstance>,
    /// The events, the oldest first.
    pub events: Vec<RecordedEvent>,
    /// Since when events are recorded, in milliseconds since 1970.
    pub history_starts_at: Millis,
    /// The time of the response, in milliseconds since 1970.
    pub generated_at: Millis,
    /// Whether there are older events that match.
    pub truncated: bool,
    /// Whether the user may not read all services and configs that the question covers.
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down.
    pub down_nodes: Vec<CompactString>,
    /// How many further instances match, for which `instances` has no room.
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
    #[schemars(schema_with = "event_kinds")]
    pub event: CompactString,
    /// The kind of its cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "cause_kinds")]
    pub cause: Option<CompactString>,
    /// The event as a sentence.
    pub message: String,
    /// The nodes that recorded it.
    pub nodes: Vec<CompactString>,
    /// When the last subscriber had the new list, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged_at: Option<Millis>,
    /// The user who caused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<CompactString>,
    /// For a change by an operator: the values that it replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_values: Option<ReplacedValues>,
    /// The config, if the event is a change of one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<ConfigReference>,
}

impl RecordedEvent {
    /// The `event` of a config that got a new content.
    pub const CONFIG_PUBLISHED: &str = "config-published";
    /// The `event` of a config that was removed.
    pub const CONFIG_REMOVED: &str = "config-removed";
}

fn event_kinds(_: &mut SchemaGenerator) -> Schema {
    let of_configs = [
        RecordedEvent::CONFIG_PUBLISHED,
        RecordedEvent::CONFIG_REMOVED,
    ];
    known_or_later(EventKind::NAMES.iter().copied().chain(of_configs))
}

fn cause_kinds(_: &mut SchemaGenerator) -> Schema {
    known_or_later(Cause::names())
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
    /// Only for a search by `ip`: the configs that the clients there listen to.
    pub configs: Vec<ListenedConfig>,
    /// Whether there are more of these configs.
    pub configs_truncated: bool,
    /// Whether there may be more.
    pub truncated: bool,
    /// Whether the user may not read all services, so that their clients may be missing.
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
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
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    pub down_nodes: Vec<CompactString>,
    /// The number of services with a harmful loss in the namespaces that were not asked for.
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
    pub message: String,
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
    pub severity: Severity,
    /// The callers of all these services, each application once.
    pub callers: Vec<DependencyEntry>,
    /// The changes of configs that the lost instances got shortly before, the newest first. Only
    /// configs that the user may read are named.
    pub config_changes: Vec<SuspectedChange>,
}

/// How bad an incident or a finding is.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing is harmed, as when instances were deregistered that nobody calls.
    Info,
    /// Something may fail later. In an incident, available instances are left, or it is unknown
    /// whether a deregistration hurts somebody.
    #[default]
    Warning,
    /// Something does not work now. In an incident, a service has no available instance left, and
    /// it has callers or has crashed.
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
    pub message: String,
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
        #[serde(rename = "configId")]
        config_id: u64,
    },
}

/// A service that has lost instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AffectedService {
    /// Its name.
    #[serde(flatten)]
    pub service: ServiceName,
    /// The number of lost instances.
    pub lost_count: usize,
    /// The number of remaining instances.
    pub remaining_count: usize,
    /// Whether no available instance is left.
    pub outage: bool,
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The number of its subscribers.
    pub subscriber_count: u64,
    /// The first of its callers.
    pub callers: Vec<DependencyEntry>,
}

/// Who calls a service and what it calls, judging by subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DependencyList {
    /// The number of its subscribers.
    pub subscriber_count: u64,
    /// The callers with the most connections.
    pub callers: Vec<DependencyEntry>,
    /// The callees with the most connections.
    pub callees: Vec<DependencyEntry>,
    /// The configs that clients at the IP addresses of its instances listen to, as far as the user
    /// may read them. Those that exist come first.
    pub configs: Vec<ListenedConfig>,
    /// Whether the service has too many hosts or configs, so that `configs` covers only some.
    pub configs_truncated: bool,
    /// Whether there are callers or callees whose services the user may not read.
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    pub down_nodes: Vec<CompactString>,
    /// Whether there are more callers or callees.
    pub truncated: bool,
}

/// A config that clients on the hosts of a service listen to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenedConfig {
    /// The names of the config.
    #[serde(flatten)]
    pub config: ConfigReference,
    /// Whether the listeners get any content. Frameworks also listen to configs that do not exist.
    pub exists: bool,
    /// The number of listeners on these hosts.
    pub listener_count: usize,
    /// How many of them do not have their current content.
    pub outdated_count: usize,
    /// The names of the gray releases that some of them get.
    pub gray_releases: Vec<CompactString>,
}

/// A caller or a callee.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DependencyEntry {
    /// Its service. It is missing for a caller that registers none.
    #[serde(flatten)]
    pub service: Option<ServiceName>,
    /// For a caller without a service: its application or its IP address. Otherwise the application
    /// in the metadata of the service, if any. The entry then stands for all its services.
    pub app: CompactString,
    /// The number of connections.
    pub connections: u64,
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
    pub instance_count: usize,
    /// The number of healthy instances.
    pub healthy_count: usize,
}

/// A change by an operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrendMark {
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The change as a sentence.
    pub message: String,
}

/// The load of the cluster over time. Unstable: any release may change it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterTrendReport {
    /// The points, the oldest first.
    pub points: Vec<ClusterTrendPoint>,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    pub down_nodes: Vec<CompactString>,
}

/// The load of the cluster at one time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterTrendPoint {
    /// The time, in milliseconds since 1970.
    pub at: Millis,
    /// The number of instances. Null if it is unknown for the requested namespace, or if the user
    /// may not list its services.
    pub instance_count: Option<u64>,
    /// The number of gRPC connections of clients.
    pub connections: u64,
    /// The mean delay of the pushes since the point before, in milliseconds. Null without pushes.
    pub mean_push_millis: Option<Millis>,
    /// The longest delay of these pushes, in milliseconds.
    pub max_push_millis: Option<Millis>,
}
