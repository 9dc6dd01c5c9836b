//! Requests about other registries: a migration from Nacos, and linked sites.

use roster_model::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ServiceName, ServiceReference};

/// How the nodes reach another registry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteServers {
    /// The main addresses of its servers.
    #[schemars(example = ["http://127.0.0.1:1"])]
    #[schemars(extend("writeOnly" = true))]
    pub urls: Vec<String>,
    /// The user as whom the nodes log in there. Empty or by default, they do not log in.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("writeOnly" = true))]
    pub user: Option<String>,
    /// The password of that user. A stored one is only kept for the same user and known addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("writeOnly" = true))]
    pub password: Option<String>,
    /// The CA of their certificates, as PEM. Empty or by default, those that the nodes trust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// The blockers that an operator accepts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BlockerWaiver {
    /// Goes on despite the blockers with these names.
    #[serde(default)]
    pub waive: Vec<String>,
    /// Goes on despite all blockers, and without contacting the other registry.
    #[serde(default)]
    pub force: bool,
}

/// The settings of a migration from Nacos. While one runs, omitted settings keep their values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MigrationRequest {
    /// The servers of Nacos.
    #[serde(flatten)]
    pub remote: RemoteServers,
    /// Whether their gRPC ports use TLS. Default: if the addresses do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc_tls: Option<bool>,
    /// The most requests per second to Nacos, 50 or more. Default: 5000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_requests_per_second: Option<u32>,
    /// For how many milliseconds instances stay that Nacos lacks after a new connection.
    /// Default: 45000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain_missing_millis: Option<Millis>,
    /// Never writes to Nacos.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// Replaces values that are different in Roster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overwrite: Option<bool>,
    /// Leaves out users, roles and permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skip_users: Option<bool>,
    /// Goes on despite the blockers with these names.
    #[serde(default)]
    pub waive: Vec<String>,
}

/// Confirms that a migration runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MigrationStartResponse {
    /// The product and the version of the other registry.
    pub source: String,
}

/// Makes Roster the side on which configs are changed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SwitchConfigsRequest {
    /// Makes Nacos that side again instead.
    #[serde(default)]
    pub back: bool,
    /// The blockers to accept.
    #[serde(flatten)]
    pub waiver: BlockerWaiver,
}

/// Links another site, or changes its link. Omitted settings then keep their values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteLinkRequest {
    /// A name for the site: up to 32 lower-case letters, digits and hyphens.
    #[schemars(example = &"west")]
    pub site: String,
    /// The nodes of the site.
    #[serde(flatten)]
    pub remote: RemoteServers,
    /// The services to import, as `namespace:group:service`. Each part may end with `*`. Default:
    /// all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"prod:*:*")]
    pub service_pattern: Option<String>,
    /// Of several standby sites, the one with the lowest number is used first. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u32>,
    /// For how many milliseconds callers stay at this site after a better one is back.
    /// Default: 30000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failback_delay_millis: Option<Millis>,
    /// The most instances to import. An instance counts once for each KiB. Default: 200000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_instances: Option<usize>,
    /// The blockers to accept.
    #[serde(flatten)]
    pub waiver: BlockerWaiver,
}

/// Sets when the callers of a service get the instances of linked sites.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SitePolicyRequest {
    /// The service.
    #[serde(flatten)]
    pub service: ServiceReference,
    /// `failover`, `failover:N`, `local` or `merge`.
    #[schemars(example = &"failover")]
    pub policy: String,
}

/// Where the providers of each service are registered during a migration. Persistent instances are
/// left out, because they are copied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MigrationProgress {
    /// The services whose instances are all registered in Nacos.
    pub remaining: ServiceSample,
    /// The services with instances on both sides.
    pub moving: ServiceSample,
    /// The services whose instances are all registered in Roster.
    pub moved: ServiceSample,
}

/// The first of some services, and the number of all.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSample {
    /// The number of all these services.
    pub count: usize,
    /// The first of them.
    pub services: Vec<ServicePlacement>,
}

/// Where the instances of a service are registered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServicePlacement {
    /// Its name.
    #[serde(flatten)]
    pub service: ServiceName,
    /// The number of instances that are registered in Nacos.
    pub in_nacos: usize,
    /// The number of instances that are registered in Roster.
    pub in_roster: usize,
}
