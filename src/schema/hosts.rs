//! Hosts in maintenance, and the list of all that callers do not get.

use compact_str::CompactString;
use roster_model::{Maintenance, Millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Puts a host into maintenance, and waits until no client uses its instances. It replaces an
/// earlier maintenance of the host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HostDrainRequest {
    /// The namespace, or `*` for each in which the host has instances or is in maintenance. Without
    /// it, the drain covers `public`, and does not succeed if the host also serves another one.
    #[serde(default)]
    #[schemars(example = &"public")]
    pub namespace: CompactString,
    /// The IP address or host name, spelled as its instances have it.
    #[schemars(example = &"10.0.0.9")]
    pub ip: CompactString,
    /// Why the host is in maintenance, for other operators. One line of at most 256 characters.
    #[schemars(example = &"kernel update")]
    pub reason: CompactString,
    /// After so many milliseconds the maintenance ends by itself, 30 days at most. Default: a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 3_600_000)]
    pub duration_millis: Option<Millis>,
    /// The milliseconds to wait for the clients, 600000 at most. Default: 60000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 1_000)]
    pub timeout_millis: Option<Millis>,
    /// The milliseconds to wait after that, for calls that are on their way. Default: 36000 for Spring
    /// Cloud, 11000 during a migration, 6000 for Dubbo, and otherwise 200.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = 200)]
    pub grace_millis: Option<Millis>,
    /// Accepts a host that has no instance in the namespace, such as one that is down.
    #[serde(default)]
    #[schemars(example = true)]
    pub allow_empty: bool,
}

/// The maintenance of a host in one namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HostMaintenance {
    /// The id of the namespace.
    pub namespace: CompactString,
    /// The IP address or host name.
    pub ip: CompactString,
    /// Why the host is in maintenance.
    pub reason: CompactString,
    /// The user who asked for it, or the address of the request if nobody had to log in.
    pub requested_by: String,
    /// When that was, in milliseconds since 1970.
    pub started_at: Millis,
    /// When it ends by itself, in milliseconds since 1970.
    pub ends_at: Millis,
}

impl From<&Maintenance> for HostMaintenance {
    fn from(maintenance: &Maintenance) -> Self {
        let by = &maintenance.by;
        Self {
            namespace: maintenance.host.namespace.clone(),
            ip: maintenance.host.ip.clone(),
            reason: maintenance.reason.clone(),
            requested_by: match &by.user {
                Some(user) => user.to_string(),
                None => by.address.to_string(),
            },
            started_at: maintenance.since,
            ends_at: maintenance.until,
        }
    }
}

/// The hosts in maintenance, and the instances that callers do not get.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DisabledList {
    /// The hosts in maintenance, including those without instances.
    pub hosts: Vec<HostMaintenance>,
    /// The registered instances that are disabled, drained or on such a host, by service.
    pub instances: Vec<DisabledInstance>,
    /// Whether there are more than 5000 hosts or instances, so that only the first are listed.
    pub truncated: bool,
}

/// A registered instance that callers do not get. If it is neither drained nor in maintenance, an
/// operator or its own client has disabled it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DisabledInstance {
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
    /// Whether it was drained.
    pub drained: bool,
    /// Whether its host is in maintenance.
    pub in_maintenance: bool,
}
