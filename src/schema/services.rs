//! Services and namespaces.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_model::{Millis, ServiceKey};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::InstanceAvailability;

/// Names a service in a request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceReference {
    /// The namespace. Default: `public`.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// The group. Default: `DEFAULT_GROUP`.
    #[serde(default)]
    #[schemars(example = &"DEFAULT_GROUP")]
    pub group: CompactString,
    /// The name of the service, without its group.
    #[schemars(example = &"orders")]
    pub service: CompactString,
}

/// Names a service in a response.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub struct ServiceName {
    /// The id of the namespace.
    pub namespace: CompactString,
    /// The group.
    pub group: CompactString,
    /// The name of the service, without its group.
    #[serde(rename = "service")]
    pub name: CompactString,
}

impl ServiceName {
    /// Names the same service in a request.
    pub fn reference(&self) -> ServiceReference {
        ServiceReference {
            namespace: self.namespace.clone(),
            group: self.group.clone(),
            service: self.name.clone(),
        }
    }
}

impl From<&ServiceKey> for ServiceName {
    fn from(key: &ServiceKey) -> Self {
        let ServiceKey {
            namespace,
            group,
            name,
        } = key.clone();
        Self {
            namespace,
            group,
            name,
        }
    }
}

/// The services of a namespace, or one page of them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceList {
    /// The services, sorted by group and name.
    pub services: Vec<ServiceListEntry>,
    /// The value of the parameter `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// The nodes that are not down but did not answer, so that their subscribers are not counted.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    pub down_nodes: Vec<CompactString>,
}

/// A service in the list of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceListEntry {
    /// Its name.
    #[serde(flatten)]
    pub service: ServiceName,
    /// The number of its instances, without those of linked sites.
    pub instance_count: usize,
    /// How many instances receive traffic, and why the others do not.
    pub availability: InstanceAvailability,
    /// The number of its subscribers on all nodes.
    pub subscriber_count: usize,
}

/// One page of the services that a search has found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSearchResult {
    /// The services of this page.
    pub services: Vec<FoundService>,
    /// The value of the parameter `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// Numbers of all services in the searched namespaces. Null if the user may not list them.
    pub totals: Option<ServiceTotals>,
    /// Whether the user may not read all services in the searched namespaces.
    pub filtered_by_permissions: bool,
    /// The nodes that are not down but did not answer, so that their subscribers are not counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down, if the search asked for subscribers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub down_nodes: Vec<CompactString>,
}

/// A service that a search has found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FoundService {
    /// Its name.
    #[serde(flatten)]
    pub service: ServiceName,
    /// The number of its instances, including disabled ones.
    pub instance_count: usize,
    /// The number of its healthy instances.
    pub healthy_count: usize,
    /// How many of the healthy instances are persistent, and probed by no node.
    pub not_checked_count: usize,
    /// The number of instances that are healthy and enabled, and have a weight.
    pub ready_count: usize,
    /// How many instances receive traffic, and why the others do not.
    pub availability: InstanceAvailability,
    /// The number of its subscribers on all nodes, if the search asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscriber_count: Option<usize>,
    /// Whether it has lost all instances, or none of them is available.
    pub failing: bool,
    /// The number of instances that it has lost.
    pub lost_count: usize,
    /// Whether the service no longer exists.
    pub vanished: bool,
    /// The first unhealthy instances, if the search asked for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unhealthy_instances: Vec<AddressInCluster>,
    /// The text that matched the search, such as an address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matching: Option<String>,
}

/// Identifies an instance within its service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AddressInCluster {
    /// The IP address or host name of the instance.
    pub ip: CompactString,
    /// The port of the instance.
    pub port: u16,
    /// The cluster of the instance.
    pub cluster: CompactString,
}

/// Numbers of several services together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceTotals {
    /// The number of services.
    pub service_count: usize,
    /// The number of services that nobody can call.
    pub failing_count: usize,
    /// The number of instances.
    pub instance_count: usize,
    /// The number of healthy instances.
    pub healthy_count: usize,
}

/// Sets or removes the protection threshold of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProtectionRequest {
    /// The service.
    #[serde(flatten)]
    pub service: ServiceReference,
    /// From 0 to 1. Null removes the threshold.
    // Without these attributes, a missing member would count as null.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schemars(schema_with = "number_or_null", example = 0.5)]
    pub protect_threshold: Option<f64>,
}

fn number_or_null(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": ["number", "null"]})
}

/// Confirms a change of the protection threshold.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProtectionResponse {
    /// Whether the service has a threshold now.
    pub protected: bool,
}

/// What a health check does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HealthCheckType {
    /// Opens a TCP connection.
    Tcp,
    /// Sends a GET request.
    Http,
    /// Reads the greeting of a MySQL server, and may log in and send a query.
    Mysql,
    /// Checks nothing.
    #[default]
    None,
}

/// How persistent instances are checked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HealthCheckSettings {
    /// What the check does. Members that belong to another type are rejected.
    #[serde(rename = "type")]
    pub kind: HealthCheckType,
    /// HTTP: the path of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<CompactString>,
    /// HTTP: the headers of the request, by name. Only admins see their values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<CompactString, CompactString>>,
    /// HTTP: the status of a healthy instance. Default: 200.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_response_code: Option<u16>,
    /// MySQL: the user for the login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<CompactString>,
    /// MySQL: the password of the user. It is never shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<CompactString>,
    /// MySQL: the query to send after the login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<CompactString>,
    /// The milliseconds between two checks of an instance. Default: 5000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_millis: Option<Millis>,
    /// A check that takes more milliseconds has failed. Default: 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_millis: Option<Millis>,
    /// An instance is unhealthy after this many failed checks in a row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_threshold: Option<u32>,
    /// An instance is healthy again after this many successful checks in a row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub success_threshold: Option<u32>,
}

/// The health check of one cluster of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterHealthCheck {
    /// The name of the cluster.
    pub cluster: CompactString,
    /// How its instances are checked.
    pub checker: HealthCheckSettings,
    /// The port that is checked. Null if it is the port of each instance.
    pub port: Option<u16>,
    /// The instances and networks that get the secrets of the check. Missing if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_recipients: Option<Vec<CompactString>>,
}

/// Replaces the health check of one cluster of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheckRequest {
    /// The service.
    #[serde(flatten)]
    pub service: ServiceReference,
    /// The cluster. Default: `DEFAULT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"DEFAULT")]
    pub cluster: Option<CompactString>,
    /// How to check. What is left out gets its default.
    #[schemars(example = HealthCheckSettings::default())]
    pub checker: HealthCheckSettings,
    /// The port to check. Default: the port of each instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The instances (`host:port`) and networks (CIDR) that get the secrets of the check: its
    /// password, headers and query string. Other instances get a TCP check. Default: the current
    /// recipients, or all current instances if the check had no secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_recipients: Option<Vec<CompactString>>,
    /// Whether `path`, `headers`, `user`, `password` and `query` keep their values if `checker`
    /// leaves them out. An empty value removes them. The type must stay the same. While a secret is
    /// kept, only admins can change the recipients, the port or the rest of the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_secrets: bool,
}

/// The subscribers of a service on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubscriberList {
    /// The number of all subscribers.
    pub count: u64,
    /// The number of subscribers that lack the newest list.
    pub lagging_count: u64,
    /// One page of the subscribers, beginning with those that lack the newest list.
    pub subscribers: Vec<ServiceSubscriber>,
    /// The value of the parameter `after` for the next page. Null on the last page, and after
    /// 10,000 subscribers.
    pub next: Option<String>,
    /// The nodes that are not down but did not answer, so that their part is missing.
    pub unresponsive_nodes: Vec<CompactString>,
    /// The nodes that are down. A node that is only cut off may still have clients.
    pub down_nodes: Vec<CompactString>,
}

/// A client that subscribes to a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSubscriber {
    /// The main address of the node that the client is connected to.
    pub node: CompactString,
    /// The id of the client.
    pub client: String,
    /// The name and the version of its SDK.
    pub agent: String,
    /// The name of its application.
    pub app: String,
    /// The clusters that it asked for. Empty for all.
    pub clusters: Vec<CompactString>,
    /// Whether it polls over HTTP. Nobody knows which list such a client has.
    pub polls: bool,
    /// For how many milliseconds it has lacked the newest list. Null if it has that list.
    pub lag_millis: Option<Millis>,
}

/// The namespaces in which the user may read something.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceList {
    /// The namespaces, the default one first.
    pub namespaces: Vec<NamespaceEntry>,
}

/// A namespace in which the user may read something.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceEntry {
    /// The id that clients use.
    pub id: CompactString,
    /// The name for people.
    pub name: CompactString,
    /// What it is for.
    pub description: Option<CompactString>,
    /// Whether somebody created it. Clients may also use namespaces that nobody created.
    pub created: bool,
    /// Whether applications can use at least a part of it without credentials.
    pub anonymous_access: bool,
}

/// Creates a namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CreateNamespaceRequest {
    /// The id that clients use: letters, digits, `_` and `-`. Default: a random one.
    #[serde(default)]
    #[schemars(example = &"staging")]
    pub id: CompactString,
    /// The name for people.
    #[schemars(example = &"Staging")]
    pub name: CompactString,
    /// What it is for.
    #[serde(default)]
    pub description: CompactString,
}

/// Renames a namespace. Clients use its id, so they notice nothing. What is omitted stays.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdateNamespaceRequest {
    /// The id of a namespace that somebody has created.
    #[schemars(example = &"staging")]
    pub id: CompactString,
    /// The name for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"Pre-production")]
    pub name: Option<CompactString>,
    /// What it is for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<CompactString>,
}
