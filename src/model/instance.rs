//! Instances, and the set of them that a client registers for one service.

use std::fmt;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{DEFAULT_CLUSTER, Metadata, Millis, ServiceKey};

// The heartbeat times of an instance whose metadata sets none, as in Nacos.
const DEFAULT_BEAT_INTERVAL: Millis = 5_000;
const DEFAULT_BEAT_TIMEOUT: Millis = 15_000;
const DEFAULT_DELETE_TIMEOUT: Millis = 30_000;

const HEART_BEAT_INTERVAL: &str = "preserved.heart.beat.interval";
const HEART_BEAT_TIMEOUT: &str = "preserved.heart.beat.timeout";
const IP_DELETE_TIMEOUT: &str = "preserved.ip.delete.timeout";
const ENABLE_CLIENT_BEAT: &str = "enableClientBeat";
/// What Nacos reads as yes, in any case (`ConvertUtils.toBoolean`).
const YES: [&str; 5] = ["true", "on", "yes", "y", "t"];
/// Metadata key that names how the id of an instance is made.
const ID_GENERATOR: &str = "preserved.instance.id.generator";

/// One address of a service (Nacos `InstancePublishInfo`). Its encoding leaves out the defaults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Instance {
    /// An IP or a host name; may be empty, the protocol allows it.
    pub ip: CompactString,
    /// Zero is legal.
    pub port: u16,
    /// Never blank.
    #[serde(skip_serializing_if = "is_default_cluster")]
    pub cluster: CompactString,
    /// Finite; not limited to a range, as on the gRPC side of Nacos.
    #[serde(skip_serializing_if = "is_default_weight")]
    pub weight: f64,
    /// The health as the client registered it, or as its heartbeats show. Probes do not change this
    /// field.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub healthy: bool,
    /// A disabled instance is never shown to readers.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub enabled: bool,
    /// Labels.
    #[serde(skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
    /// The id readers see.
    #[serde(skip_serializing_if = "is_derived")]
    pub id: InstanceId,
}

fn is_default_cluster(cluster: &str) -> bool {
    cluster == DEFAULT_CLUSTER
}

fn is_default_weight(weight: &f64) -> bool {
    *weight == 1.0
}

fn is_derived(id: &InstanceId) -> bool {
    *id == InstanceId::Derived
}

/// Where the id of an instance comes from. Most are derived, so most cost nothing to keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceId {
    /// `<ip>#<port>#<cluster>#<group>@@<service>`, rendered when asked (Nacos generator `simple`).
    #[default]
    Derived,
    /// Given by the client, or generated. Empty until it is generated. Boxed because few instances
    /// have one; a third variant would make each instance 8 bytes longer.
    Given(Box<CompactString>),
}

/// The heart beat times of an instance, from its `preserved.*` metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartBeat {
    /// How often a client that beats is to beat.
    pub interval: Millis,
    /// Silence after which it counts as unhealthy.
    pub timeout: Millis,
    /// Silence after which it is removed.
    pub delete_timeout: Millis,
    /// Whether silence counts at all. Metadata `enableClientBeat=true` switches that off: the name
    /// says the opposite, but so does Nacos (`InstanceEnableBeatCheckInterceptor`), and callers
    /// rely on it.
    pub expires: bool,
}

/// Why an instance may not be registered (Nacos `NamingUtils.checkInstanceIsLegal` and the id
/// generators).
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InstanceError {
    /// The beat interval exceeds one of the time-outs.
    #[error(
        "Instance 'heart beat interval' must less than 'heart beat timeout' and 'ip delete \
         timeout'."
    )]
    HeartBeat,
    /// The cluster name is allowed in queries, but not in registrations.
    #[error("Instance 'clusterName' should be characters with only 0-9a-zA-Z-. (current: {0})")]
    ClusterName(CompactString),
}

/// The metadata names an unknown id generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("The InstanceIdGenerator type is not found ")]
pub struct IdGeneratorError;

impl InstanceId {
    /// A placeholder id for an instance that asks for the Nacos generator `snowflake`. The node
    /// replaces it with a generated id when the instance is published.
    pub fn pending() -> Self {
        Self::Given(Box::default())
    }

    /// Whether the id is still the placeholder [`InstanceId::pending`], which the node must replace
    /// with a generated id.
    pub fn is_pending(&self) -> bool {
        matches!(self, Self::Given(id) if id.is_empty())
    }

    /// The kind of id for an instance whose client gave none: derived by default, or pending if its
    /// metadata asks for the generator `snowflake`. Fails for an unknown generator.
    pub fn generated(metadata: &Metadata) -> Result<Self, IdGeneratorError> {
        match metadata.get(ID_GENERATOR) {
            None | Some("simple" | "") => Ok(Self::Derived),
            Some("snowflake") => Ok(Self::pending()),
            Some(_) => Err(IdGeneratorError),
        }
    }
}

impl Instance {
    /// Whether Spring Cloud has registered the instance.
    pub fn is_from_spring_cloud(&self) -> bool {
        self.metadata.get("preserved.register.source") == Some("SPRING_CLOUD")
    }

    /// Where the instance runs: its label `zone`, or else its cluster. Empty if it has no such
    /// label and is in the default cluster.
    pub fn zone(&self) -> &str {
        let cluster =
            Some(self.cluster.as_str()).filter(|cluster| *cluster != super::DEFAULT_CLUSTER);
        self.metadata.get("zone").or(cluster).unwrap_or_default()
    }

    /// The application that Dubbo or SOFARPC names in the metadata of each interface. Other
    /// frameworks name the service after the application instead.
    pub fn application(&self) -> Option<&str> {
        ["application", "appName"]
            .into_iter()
            .filter_map(|key| self.metadata.get(key))
            .find(|name| (1..=crate::limits::CLIENT_WORDS).contains(&name.len()))
    }

    /// Whether Dubbo has registered the instance, for an interface or for its application.
    pub fn is_dubbo(&self) -> bool {
        self.metadata
            .iter()
            .any(|(key, _)| key.starts_with("dubbo"))
    }

    /// Whether clients would call the instance: it is healthy and enabled, and its weight is above
    /// zero.
    pub fn is_available(&self) -> bool {
        self.healthy && self.enabled && self.weight > 0.0
    }

    /// The heartbeat interval and timeouts from the instance's metadata. Missing or invalid values
    /// get the defaults of Nacos: 5 s, 15 s and 30 s.
    pub fn heart_beat(&self) -> HeartBeat {
        HeartBeat {
            interval: self.own_beat_interval().unwrap_or(DEFAULT_BEAT_INTERVAL),
            timeout: self
                .metadata
                .number(HEART_BEAT_TIMEOUT)
                .unwrap_or(DEFAULT_BEAT_TIMEOUT),
            delete_timeout: self
                .metadata
                .number(IP_DELETE_TIMEOUT)
                .unwrap_or(DEFAULT_DELETE_TIMEOUT),
            expires: !self
                .metadata
                .get(ENABLE_CLIENT_BEAT)
                .is_some_and(|value| YES.iter().any(|yes| yes.eq_ignore_ascii_case(value))),
        }
    }

    /// Whether the instance's metadata sets a valid heartbeat timeout or delete timeout. The
    /// timeouts of such an instance are not extended when another node falls silent.
    pub fn has_own_timeouts(&self) -> bool {
        [HEART_BEAT_TIMEOUT, IP_DELETE_TIMEOUT]
            .iter()
            .any(|key| self.metadata.number(key).is_some())
    }

    /// The heartbeat interval in the instance's metadata, if it has one.
    pub fn own_beat_interval(&self) -> Option<Millis> {
        self.metadata.number(HEART_BEAT_INTERVAL)
    }

    /// The value of `instanceIdGenerator` in lists: the generator that the metadata names, or
    /// `simple` if there is no metadata at all. `None` if there is metadata without a generator.
    pub fn id_generator(&self) -> Option<&str> {
        if self.metadata.is_empty() {
            Some("simple")
        } else {
            self.metadata.get(ID_GENERATOR)
        }
    }

    /// Fails if the heartbeat interval exceeds one of the timeouts, or if the cluster name is empty
    /// or has anything but ASCII letters, digits and `-`. As in Nacos, batches skip this check.
    pub fn check_legal(&self) -> Result<(), InstanceError> {
        let beat = self.heart_beat();
        if beat.timeout < beat.interval || beat.delete_timeout < beat.interval {
            return Err(InstanceError::HeartBeat);
        }
        let legal = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if self.cluster.is_empty() || !self.cluster.bytes().all(legal) {
            return Err(InstanceError::ClusterName(self.cluster.clone()));
        }
        Ok(())
    }

    /// The id that clients see: the given or generated one, or else
    /// `<ip>#<port>#<cluster>#<group>@@<service>`.
    pub fn display_id<'a>(&'a self, service: &'a ServiceKey) -> impl fmt::Display + 'a {
        fmt::from_fn(move |out| match &self.id {
            InstanceId::Given(id) => out.write_str(id),
            InstanceId::Derived => {
                write!(
                    out,
                    "{}#{}#{}#{}",
                    self.ip,
                    self.port,
                    self.cluster,
                    service.grouped()
                )
            }
        })
    }

    /// The approximate memory of the instance in bytes, including its texts and metadata.
    pub fn bytes(&self) -> usize {
        let Self {
            ip,
            cluster,
            metadata,
            id,
            port: _,
            weight: _,
            healthy: _,
            enabled: _,
        } = self;
        let id = match id {
            InstanceId::Given(id) => id.len(),
            InstanceId::Derived => 0,
        };
        size_of::<Self>() + ip.len() + cluster.len() + id + metadata.kept_bytes()
    }

    /// IP, port and cluster, which identify an instance within its service. If two instances share
    /// them, the newer hides the older.
    pub fn address(&self) -> (&str, u16, &str) {
        (&self.ip, self.port, &self.cluster)
    }
}

impl Default for Instance {
    fn default() -> Self {
        Self {
            ip: CompactString::default(),
            port: 0,
            cluster: DEFAULT_CLUSTER.into(),
            weight: 1.0,
            healthy: true,
            enabled: true,
            metadata: Metadata::default(),
            id: InstanceId::Derived,
        }
    }
}

/// What one client publishes for one service: the whole of it, replaced as a whole.
#[derive(Clone, Debug, PartialEq)]
pub enum Published {
    /// A single instance.
    One(Instance),
    /// A batch; an empty one still owns the service (Nacos `BatchInstancePublishInfo`).
    Batch(Box<[Instance]>),
}

impl Published {
    /// The instances, in the order given.
    pub fn instances(&self) -> &[Instance] {
        match self {
            Published::One(instance) => std::slice::from_ref(instance),
            Published::Batch(instances) => instances,
        }
    }

    /// The approximate memory of the instances plus a fixed overhead for the publication. It counts
    /// against the memory limit of the client.
    pub fn bytes(&self) -> usize {
        const PUBLICATION: usize = 512;
        self.instances().iter().map(Instance::bytes).sum::<usize>() + PUBLICATION
    }

    /// The size for the flow control of replication: the number of instances or their KiB,
    /// whichever is greater. Unrelated to the load balancing weight of an instance.
    pub fn size_units(&self) -> usize {
        self.instances().len().max(self.bytes() / 1024)
    }

    /// The instances for changing in place, for example to fill in generated ids or to set their
    /// health.
    pub fn instances_mut(&mut self) -> &mut [Instance] {
        match self {
            Published::One(instance) => std::slice::from_mut(instance),
            Published::Batch(instances) => instances,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_metadata(pairs: &[(&str, &str)]) -> Instance {
        let metadata = pairs
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect();
        Instance {
            ip: "10.0.0.1".into(),
            port: 80,
            metadata,
            ..Instance::default()
        }
    }

    #[test]
    fn long_metadata_weigh_more_than_their_instance() {
        let of = |text: &str| Published::One(with_metadata(&[("k", text)]));
        assert_eq!(of("v").size_units(), 1);
        assert_eq!(of(&"v".repeat(64 * 1024)).size_units(), 64);
        assert_eq!(Published::Batch([].into()).size_units(), 0);
    }

    #[test]
    fn heart_beat_times_are_ordered_or_rejected() {
        let rejected = |pairs: &[(&str, &str)]| {
            with_metadata(pairs).check_legal() == Err(InstanceError::HeartBeat)
        };
        assert!(!rejected(&[]));
        assert!(rejected(&[(HEART_BEAT_INTERVAL, "20000")]));
        assert!(rejected(&[
            (HEART_BEAT_TIMEOUT, "6000"),
            (IP_DELETE_TIMEOUT, "4000")
        ]));
        assert!(!rejected(&[
            (HEART_BEAT_INTERVAL, "1000"),
            (HEART_BEAT_TIMEOUT, "6000"),
            (IP_DELETE_TIMEOUT, "4000")
        ]));
        assert!(
            !rejected(&[(HEART_BEAT_INTERVAL, "abc")]),
            "text is ignored"
        );
    }

    #[test]
    fn an_instance_expires_unless_its_client_beat_is_enabled() {
        assert!(with_metadata(&[]).heart_beat().expires);
        for (value, expires) in [
            ("true", false),
            ("Yes", false),
            ("false", true),
            ("", true),
            ("1", true),
        ] {
            assert_eq!(
                with_metadata(&[(ENABLE_CLIENT_BEAT, value)])
                    .heart_beat()
                    .expires,
                expires,
                "{value}"
            );
        }
    }

    #[test]
    fn a_cluster_with_an_underscore_reads_but_does_not_register() {
        let instance = Instance {
            cluster: "c_1".into(),
            ..Instance::default()
        };
        assert_eq!(
            instance.check_legal().expect_err("rejected").to_string(),
            "Instance 'clusterName' should be characters with only 0-9a-zA-Z-. (current: c_1)"
        );
    }

    #[test]
    fn the_derived_id_has_nacos_form() {
        let key = ServiceKey::new("", "", "orders").expect("legal");
        assert_eq!(
            with_metadata(&[]).display_id(&key).to_string(),
            "10.0.0.1#80#DEFAULT#DEFAULT_GROUP@@orders"
        );
    }

    #[test]
    fn the_generator_is_named_as_nacos_names_it() {
        assert_eq!(with_metadata(&[]).id_generator(), Some("simple"));
        assert_eq!(with_metadata(&[("a", "b")]).id_generator(), None);
        assert_eq!(
            with_metadata(&[(ID_GENERATOR, "snowflake")]).id_generator(),
            Some("snowflake")
        );
    }
}
