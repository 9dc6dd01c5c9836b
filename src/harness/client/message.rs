//! The JSON messages of the load generator: requests that every Nacos server understands, and the
//! parts of responses that the workloads check.

use std::collections::BTreeMap;

use compact_str::CompactString;
use serde::{Deserialize, Serialize, de::IgnoredAny};

/// The namespace of a workload, unless its endpoints name another one.
pub const NAMESPACE: &str = "public";
/// The group of all services of a workload.
pub const GROUP: &str = "DEFAULT_GROUP";

/// An instance to publish. Workloads change the `version` in its metadata.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientInstance {
    /// A loopback address.
    pub ip: CompactString,
    /// The port of the instance.
    pub port: u16,
    weight: f64,
    healthy: bool,
    enabled: bool,
    pub(super) ephemeral: bool,
    cluster_name: &'static str,
    /// The metadata, with the version.
    pub metadata: InstanceMetadata,
}

/// The metadata that a workload registers.
#[derive(Clone, Debug, Serialize)]
pub struct InstanceMetadata {
    zone: &'static str,
    /// A decimal number that the workload changes with each update.
    pub version: CompactString,
    /// Further entries, such as those that a framework adds.
    #[serde(flatten)]
    pub other: BTreeMap<&'static str, String>,
}

impl ClientInstance {
    /// Creates a healthy ephemeral instance with `version` in its metadata, and an IP address made
    /// from `number`. Numbers below 16 million give different addresses. They are loopback
    /// addresses, because servers connect to persistent instances to check them.
    pub fn new(number: usize, port: u16, version: u64) -> Self {
        let [_, b, c, d] = u32::try_from(number).unwrap_or(u32::MAX).to_be_bytes();
        Self {
            ip: compact_str::format_compact!("127.{b}.{c}.{d}"),
            port,
            weight: 1.0,
            healthy: true,
            enabled: true,
            ephemeral: true,
            cluster_name: "DEFAULT",
            metadata: InstanceMetadata {
                zone: "a",
                version: compact_str::format_compact!("{version}"),
                other: BTreeMap::new(),
            },
        }
    }

    /// This instance as it must appear in a list from the server, for comparisons with responses
    /// and pushes.
    pub fn host(&self) -> ListedInstance {
        ListedInstance {
            ip: self.ip.clone(),
            port: self.port,
            healthy: self.healthy,
            metadata: ListedMetadata {
                version: self.metadata.version.clone(),
            },
        }
    }
}

/// What a client asks about a service.
#[derive(Clone, Copy)]
pub(crate) enum ClientAction<'a> {
    Register(&'a ClientInstance),
    Deregister(&'a ClientInstance),
    Batch(&'a [ClientInstance]),
    Query,
    /// With the clusters.
    Subscribe(&'a str),
}

#[derive(Serialize)]
struct EmptyHeaders {}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClientRequestBody<'a> {
    headers: EmptyHeaders,
    namespace: &'a str,
    service_name: &'a str,
    group_name: &'static str,
    #[serde(flatten)]
    fields: ClientRequestFields<'a>,
    module: &'static str,
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum ClientRequestFields<'a> {
    One {
        r#type: &'static str,
        instance: &'a ClientInstance,
    },
    Batch {
        r#type: &'static str,
        instances: &'a [ClientInstance],
    },
    Query {
        cluster: &'static str,
        healthy_only: bool,
        udp_port: u16,
    },
    Subscribe {
        subscribe: bool,
        clusters: &'a str,
    },
}

impl ClientAction<'_> {
    /// The types of the request and of its response.
    pub(crate) fn types(self) -> (&'static str, &'static str) {
        match self {
            ClientAction::Register(instance) if !instance.ephemeral => {
                ("PersistentInstanceRequest", "InstanceResponse")
            }
            ClientAction::Register(_) | ClientAction::Deregister(_) => {
                ("InstanceRequest", "InstanceResponse")
            }
            ClientAction::Batch(_) => ("BatchInstanceRequest", "BatchInstanceResponse"),
            ClientAction::Query => ("ServiceQueryRequest", "QueryServiceResponse"),
            ClientAction::Subscribe(..) => ("SubscribeServiceRequest", "SubscribeServiceResponse"),
        }
    }

    /// Encodes the JSON body of the request. `service` is the name without the group.
    pub(crate) fn body(self, namespace: &str, service: &str) -> serde_json::Result<Vec<u8>> {
        let fields = match self {
            ClientAction::Register(instance) => ClientRequestFields::One {
                r#type: "registerInstance",
                instance,
            },
            ClientAction::Deregister(instance) => ClientRequestFields::One {
                r#type: "deregisterInstance",
                instance,
            },
            ClientAction::Batch(instances) => ClientRequestFields::Batch {
                r#type: "batchRegisterInstance",
                instances,
            },
            ClientAction::Query => ClientRequestFields::Query {
                cluster: "",
                healthy_only: false,
                udp_port: 0,
            },
            ClientAction::Subscribe(clusters) => ClientRequestFields::Subscribe {
                subscribe: true,
                clusters,
            },
        };

        serde_json::to_vec(&ClientRequestBody {
            headers: EmptyHeaders {},
            namespace,
            service_name: service,
            group_name: GROUP,
            fields,
            module: "naming",
        })
    }
}

/// The fields that all responses have, and the service or config that some of them have.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ServerResponse {
    pub result_code: i64,
    pub error_code: i64,
    pub message: Option<String>,
    pub service_info: Option<ListedService>,
    pub content: Option<String>,
    pub changed_configs: Option<Vec<IgnoredAny>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PushBody {
    pub service_info: ListedService,
}

/// The body of a `ConnectResetRequest`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConnectReset {
    pub server_ip: Option<String>,
    pub server_port: Option<String>,
}

/// The instances of a service, as a subscriber gets them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedService {
    /// The name of the service.
    pub name: CompactString,
    /// The timestamp of the list, in milliseconds since 1970.
    #[serde(default)]
    pub last_ref_time: i64,
    /// The instances, in the order of the server.
    pub hosts: Vec<ListedInstance>,
}

impl ListedService {
    /// A copy of the instances, sorted by address, so that lists can be compared whatever order the
    /// server chose.
    pub fn sorted_hosts(&self) -> Vec<ListedInstance> {
        let mut hosts = self.hosts.clone();
        hosts.sort_unstable();
        hosts
    }
}

/// An instance in a response: its address, and the version by which changes are told apart.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
pub struct ListedInstance {
    /// The IP address of the instance.
    pub ip: CompactString,
    /// The port of the instance.
    pub port: u16,
    /// Whether callers may use the instance.
    pub healthy: bool,
    /// The metadata, with the version.
    pub metadata: ListedMetadata,
}

/// The part of an instance's metadata that workloads check.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
pub struct ListedMetadata {
    /// A decimal number that the workload changes with each update.
    pub version: CompactString,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_has_the_shape_of_the_java_client() {
        let instance = ClientInstance::new(258, 8080, 7);
        let body = ClientAction::Register(&instance)
            .body(NAMESPACE, "orders")
            .unwrap();
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(json["type"], "registerInstance");
        assert_eq!(json["serviceName"], "orders");
        assert_eq!(json["headers"], serde_json::json!({}));
        assert_eq!(json["instance"]["ip"], "127.0.1.2");
        assert_eq!(json["instance"]["clusterName"], "DEFAULT");
        assert_eq!(json["instance"]["metadata"]["version"], "7");
    }

    #[test]
    fn each_action_fills_its_own_fields() {
        let text = |action: ClientAction<'_>| {
            String::from_utf8(action.body(NAMESPACE, "s").unwrap()).unwrap()
        };
        assert!(text(ClientAction::Query).contains(r#""healthyOnly":false"#));
        assert!(text(ClientAction::Subscribe("")).contains(r#""subscribe":true,"clusters":"""#));
        assert!(
            text(ClientAction::Batch(&[]))
                .contains(r#""type":"batchRegisterInstance","instances":[]"#)
        );
    }
}
