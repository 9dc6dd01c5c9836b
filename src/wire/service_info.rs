//! The service list as clients read it (Nacos `ServiceInfo` and `Instance`).
//!
//! `hosts` is encoded once per view and selection and shared; names, the echoed clusters and the
//! stamp are written around it for each reader. Datagrams hold the same members in another order.

use std::sync::Arc;

use bytes::Bytes;
use compact_str::CompactString;
use roster_model::{Instance, Millis, ServiceKey};
use serde::{Serialize, Serializer};

use crate::{BodyParts, CompressedJson, MetadataJson};

/// The instances of a service, encoded for readers.
#[derive(Clone, Debug)]
pub struct EncodedList {
    /// The JSON array of hosts, shared with all who get the same.
    pub hosts: Bytes,
    /// The same hosts for gzip. `None` if they are short, or no reader that accepts gzip has asked
    /// for them.
    pub compressed: Option<Arc<CompressedJson>>,
    /// How many hosts are in it.
    pub count: usize,
    /// `lastRefTime`: clients ignore a list whose stamp is not greater than that of the one they
    /// have.
    pub stamp: Millis,
    /// Whether protection made all hosts look healthy.
    pub protected: bool,
    /// How long clients may use it without asking again.
    pub cache: Millis,
}

/// One service list for one reader.
#[derive(Debug)]
pub struct ServiceInfo<'a> {
    /// The service.
    pub service: &'a ServiceKey,
    /// The cluster filter exactly as the reader asked: older Java and C# clients build their cache
    /// key from it.
    pub clusters: &'a str,
    /// The list.
    pub list: &'a EncodedList,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceInfoHead<'a, N> {
    name: N,
    group_name: &'a CompactString,
    clusters: &'a str,
    cache_millis: Millis,
    last_ref_time: Millis,
    checksum: &'a str,
    #[serde(rename = "allIPs")]
    all_ips: bool,
    reach_protection_threshold: bool,
    valid: bool,
}

/// What stands before the hosts of a list in a datagram.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UdpPrefix<'a, N> {
    name: N,
    clusters: &'a str,
    cache_millis: Millis,
}

/// The fields after the hosts of a list in a datagram.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UdpSuffix<'a> {
    last_ref_time: Millis,
    checksum: &'a str,
    #[serde(rename = "allIPs")]
    all_ips: bool,
    reach_protection_threshold: bool,
    valid: bool,
}

/// Appends `head` as a JSON object without its closing brace, so that the caller can append more
/// members.
fn write_open(out: &mut Vec<u8>, head: &impl Serialize) {
    serde_json::to_writer(&mut *out, head).expect("own types have text keys and finite numbers");
    let closing = out.pop();
    debug_assert_eq!(closing, Some(b'}'));
}

/// An upper bound for the bytes around a list in a gRPC push or response.
pub(super) const ENVELOPE: usize = 256;

/// The most bytes of a list without its hosts and texts.
const HEAD_BYTES: usize = 194;

/// How many bytes of encoded hosts fit into a gRPC message of `limit` bytes. The rest is reserved
/// for the envelope, and for the service name and the `clusters` that the list repeats.
pub fn room_for_hosts(service: &ServiceKey, clusters: &str, limit: usize) -> usize {
    let escaped = |byte| match byte {
        ..b' ' => "\\u0000".len(),
        b'"' | b'\\' => 2,
        _ => 1,
    };
    let texts = [&service.name, &service.group, clusters]
        .into_iter()
        .flat_map(str::bytes);
    limit.saturating_sub(texts.map(escaped).sum::<usize>() + HEAD_BYTES + ENVELOPE)
}

impl ServiceInfo<'_> {
    /// About the length of the list as JSON, without its hosts.
    fn head_size_hint(&self) -> usize {
        256 + self.service.name.len() + self.service.group.len() + self.clusters.len()
    }

    /// About the length of the whole list as JSON.
    fn size_hint(&self) -> usize {
        self.head_size_hint() + self.list.hosts.len()
    }

    /// The JSON of a gRPC message whose last member is this list, as `"serviceInfo":{...}`. The
    /// texts in `start` are the JSON before that member, from the opening brace to the comma.
    pub(super) fn to_message(&self, start: &[&str]) -> BodyParts {
        let mut head = Vec::with_capacity(96 + self.head_size_hint());
        for text in start {
            head.extend_from_slice(text.as_bytes());
        }
        head.extend_from_slice(br#""serviceInfo":"#);
        self.write_head(&self.service.name, &mut head);
        BodyParts::around(head, self.list, b"}}")
    }

    /// Appends the JSON object of the list up to and including `"hosts":`. The caller must append
    /// the array of hosts and the closing brace. `name` is written as the name of the service.
    fn write_head(&self, name: impl Serialize, out: &mut Vec<u8>) {
        let head = ServiceInfoHead {
            name,
            group_name: &self.service.group,
            clusters: self.clusters,
            cache_millis: self.list.cache,
            last_ref_time: self.list.stamp,
            checksum: "",
            all_ips: false,
            reach_protection_threshold: self.list.protected,
            valid: true,
        };
        write_open(out, &head);
        out.extend_from_slice(br#","hosts":"#);
    }

    /// The list as JSON for a UDP push: with the grouped name and no group. The fields are in the
    /// order of Nacos, because clients that search the text may rely on it.
    pub(super) fn to_udp_json(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.size_hint());
        let front = UdpPrefix {
            name: format_args!("{}", self.service.grouped()),
            clusters: self.clusters,
            cache_millis: self.list.cache,
        };
        write_open(&mut out, &front);

        // The hosts are encoded already.
        out.extend_from_slice(br#","hosts":"#);
        out.extend_from_slice(&self.list.hosts);

        let back = UdpSuffix {
            last_ref_time: self.list.stamp,
            checksum: "",
            all_ips: false,
            reach_protection_threshold: self.list.protected,
            valid: true,
        };
        let opening = out.len();
        serde_json::to_writer(&mut out, &back)
            .expect("own types have text keys and finite numbers");
        // A comma in place of the suffix's opening brace joins both into one object.
        out[opening] = b',';
        out
    }

    /// The list as a JSON object with the plain service name, without a response around it.
    pub fn to_json(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.size_hint());
        self.write_head(&self.service.name, &mut out);
        out.extend_from_slice(&self.list.hosts);
        out.push(b'}');
        out.into()
    }

    /// The list as a JSON object with the name `group@@service`, which HTTP clients use as their
    /// cache key. The result shares the hosts with the list.
    pub fn to_grouped_json(&self) -> BodyParts {
        let mut head = Vec::with_capacity(self.head_size_hint());
        self.write_head(format_args!("{}", self.service.grouped()), &mut head);
        BodyParts::around(head, self.list, b"}")
    }
}

/// One instance as lists show it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HostJson<'a> {
    #[serde(serialize_with = "display")]
    instance_id: DisplayId<'a>,
    ip: &'a str,
    port: u16,
    weight: f64,
    healthy: bool,
    enabled: bool,
    ephemeral: bool,
    cluster_name: &'a str,
    #[serde(serialize_with = "grouped")]
    service_name: &'a ServiceKey,
    metadata: MetadataJson<'a>,
    instance_heart_beat_interval: Millis,
    instance_heart_beat_time_out: Millis,
    ip_delete_timeout: Millis,
    #[serde(skip_serializing_if = "Option::is_none")]
    instance_id_generator: Option<&'a str>,
}

struct DisplayId<'a>(&'a Instance, &'a ServiceKey);

/// Serializes the id of an instance as clients see it.
fn display<S: Serializer>(id: &DisplayId<'_>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&id.0.display_id(id.1))
}

/// Serializes a service as `group@@name`.
fn grouped<S: Serializer>(service: &&ServiceKey, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&service.grouped())
}

impl<'a> HostJson<'a> {
    /// The JSON form of an instance of `service`. `healthy` is shown instead of the instance's own
    /// flag.
    pub fn new(
        service: &'a ServiceKey,
        instance: &'a Instance,
        healthy: bool,
        ephemeral: bool,
    ) -> Self {
        let Instance {
            ip,
            port,
            cluster,
            weight,
            healthy: _,
            enabled,
            metadata,
            id: _,
        } = instance;
        let beat = instance.heart_beat();
        Self {
            instance_id: DisplayId(instance, service),
            ip,
            port: *port,
            weight: *weight,
            healthy,
            enabled: *enabled,
            ephemeral,
            cluster_name: cluster,
            service_name: service,
            metadata: MetadataJson(metadata),
            instance_heart_beat_interval: beat.interval,
            instance_heart_beat_time_out: beat.timeout,
            ip_delete_timeout: beat.delete_timeout,
            instance_id_generator: instance.id_generator(),
        }
    }
}

/// Appends an instance of `service` as a JSON object, without a separator. `healthy` is written
/// instead of the instance's own flag.
pub fn encode_host(
    out: &mut Vec<u8>,
    service: &ServiceKey,
    instance: &Instance,
    healthy: bool,
    ephemeral: bool,
) {
    serde_json::to_writer(out, &HostJson::new(service, instance, healthy, ephemeral))
        .expect("own types have text keys and finite numbers");
}

/// Appends a copy of `host` with `healthy` set to true, for the protection threshold. Panics unless
/// [`encode_host`] encoded it as unhealthy.
pub fn append_as_healthy(out: &mut Vec<u8>, host: &[u8]) {
    // Quotes in texts are escaped, so the first match is the member.
    const UNHEALTHY: &[u8] = br#","healthy":false"#;
    let at = host
        .windows(UNHEALTHY.len())
        .position(|part| part == UNHEALTHY)
        .expect("it is unhealthy");
    out.extend_from_slice(&host[..at]);
    out.extend_from_slice(br#","healthy":true"#);
    out.extend_from_slice(&host[at + UNHEALTHY.len()..]);
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::{envelope::payload, notify_subscriber, service_view};

    #[test]
    fn a_list_that_has_room_makes_no_larger_message() {
        let service = ServiceKey::new("", "g", "\"quoted\"").expect("legal");
        let (clusters, limit) = ("c1,c2", 10_000);
        let room = room_for_hosts(&service, clusters, limit);
        let hosts = Bytes::from(vec![b' '; room]);
        let list = EncodedList {
            hosts,
            compressed: None,
            count: 0,
            stamp: Millis::MAX,
            protected: true,
            cache: Millis::MAX,
        };
        let info = ServiceInfo {
            service: &service,
            clusters,
            list: &list,
        };
        let longest = "1234:1234:1234:1234:1234:1234:123.123.123.123";
        let mut push = payload(
            "NotifySubscriberRequest",
            notify_subscriber(u64::MAX, &info).concat(),
        );
        push.metadata.get_or_insert_default().client_ip = longest.into();
        let answer = payload(
            "SubscribeServiceResponse",
            service_view(&info, Some("success")).concat(),
        );
        for message in [push, answer] {
            assert!(
                (limit - ENVELOPE..=limit).contains(&message.encoded_len()),
                "{}",
                message.encoded_len()
            );
        }
    }
}
