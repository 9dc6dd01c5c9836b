//! The instances of a service as DNS shows them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use roster_engine::registry::ServiceView;

/// The weight of an instance is multiplied by this. HAProxy divides it by the same number, so with
/// less it would not see any difference between small weights.
const WEIGHT_SCALE: f64 = 256.0;
/// Above this weight the scaled one would be too large. Then all weights of the service become
/// smaller.
const MAX_SCALABLE_WEIGHT: f64 = 255.0;

/// Where an instance is. The order is that of SRV records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EndpointHost {
    Ip(IpAddr),
    /// An instance that was registered with a host name.
    Name(String),
}

/// An instance that can take requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DnsEndpoint {
    pub(super) host: EndpointHost,
    pub(super) port: u16,
    /// At least 1.
    pub(super) weight: u16,
}

impl EndpointHost {
    /// Parses the address of an instance. `None` if it is neither an IP address nor a legal host
    /// name.
    fn of(address: &str) -> Option<Self> {
        match address.parse() {
            Ok(ip) => Some(Self::Ip(ip)),
            Err(_) => is_host_name(address).then(|| Self::Name(address.to_ascii_lowercase())),
        }
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(ip) => Some(*ip),
            Self::Name(_) => None,
        }
    }
}

impl DnsEndpoint {
    /// The endpoint at an address, with weight 1, for answers about a single instance.
    pub(super) fn at(address: SocketAddr) -> Self {
        Self {
            host: EndpointHost::Ip(address.ip()),
            port: address.port(),
            weight: 1,
        }
    }
}

/// Whether the host name of an instance can be the target of an SRV record: it has at most 253
/// bytes, and each label has 1 to 63 letters, digits, `-` or `_`.
fn is_host_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_legal);
    name.len() <= 253 && name.split('.').all(is_label)
}

/// The available instances of a service, or of one `cluster`, sorted by address and port, with
/// weights scaled for SRV records. Illegal host names are left out. Of instances with the same
/// address and port only the heaviest stays, because many consumers would send that address twice
/// the requests.
pub(super) fn endpoints(view: &ServiceView, cluster: Option<&str>) -> Vec<DnsEndpoint> {
    let mut weights: BTreeMap<(EndpointHost, u16), f64> = BTreeMap::new();
    for instance in &view.available() {
        let is_wanted = match cluster {
            Some(cluster) => cluster.eq_ignore_ascii_case(&instance.cluster),
            None => true,
        };
        if is_wanted && let Some(host) = EndpointHost::of(&instance.ip) {
            // Instances with the same address become one endpoint, with the largest weight.
            let heaviest = weights.entry((host, instance.port)).or_default();
            *heaviest = heaviest.max(instance.weight);
        }
    }

    // The weight of an SRV record is a whole number of 16 bits.
    let largest = weights.values().copied().fold(0.0, f64::max);
    let scale = if largest > MAX_SCALABLE_WEIGHT {
        f64::from(u16::MAX) / largest
    } else {
        WEIGHT_SCALE
    };

    let mut endpoints = Vec::with_capacity(weights.len());
    for ((host, port), weight) in weights {
        let weight = (weight * scale).round().clamp(1.0, u16::MAX.into()) as u16;
        endpoints.push(DnsEndpoint { host, port, weight });
    }
    endpoints
}
