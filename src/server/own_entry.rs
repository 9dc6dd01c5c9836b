//! Finds the entry of this node in the setting `peers` (Nacos `selfIp`).
//!
//! If it does not find exactly one entry, the node does not start. Two nodes that take themselves
//! for the same member would overwrite each other's data.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr, UdpSocket},
    time::Duration,
};

use compact_str::{CompactString, ToCompactString};
use roster_model::HostPort;
use thiserror::Error;
use tokio::task::JoinSet;

use roster_settings::ClusterSettings;

/// Time limit for resolving the host names of all peers.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the node does not know its own entry in `peers`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OwnEntryError {
    /// `advertise` is not in `peers`.
    #[error("--advertise {0} is not among --peers")]
    NotAPeer(HostPort),
    /// This node listens only on this machine, but a peer is on another one.
    #[error(
        "{0} is on another machine and cannot reach this node, which listens on {1}; --host \
         0.0.0.0 allows all machines"
    )]
    Loopback(HostPort, IpAddr),
    /// No entry belongs to this node.
    #[error(
        "none of --peers is this node, which listens on {0}{1}; set its own entry with --advertise"
    )]
    NotFound(SocketAddr, UnresolvedHosts),
    /// Several entries belong to this node.
    #[error("{0} and {1} of --peers both are this node; set its own entry with --advertise")]
    Ambiguous(HostPort, HostPort),
}

/// Host names that could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnresolvedHosts(Vec<CompactString>);

impl std::fmt::Display for UnresolvedHosts {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            Ok(())
        } else {
            write!(out, " (no address is known of {})", self.0.join(", "))
        }
    }
}

/// The entry of this node, and those of the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OwnEntry {
    /// Main address of this node.
    pub(super) address: CompactString,
    /// Main addresses of the other nodes.
    pub(super) peers: Vec<CompactString>,
}

/// How to resolve addresses. Tests replace this.
struct HostResolver<'a> {
    /// The IP addresses of a host.
    addresses: &'a dyn Fn(&HostPort) -> Vec<IpAddr>,
    /// Whether this machine has an IP address.
    is_local: &'a dyn Fn(IpAddr) -> bool,
}

/// Splits the setting `peers` into the main address of this node, which listens on `listening`, and
/// those of the others. Resolves host names, and fails unless exactly one entry is this node.
/// Without `peers`, the address is the setting `advertise`, or else `reachable`.
pub(super) async fn find(
    cluster: &ClusterSettings,
    listening: SocketAddr,
    reachable: SocketAddr,
) -> Result<OwnEntry, OwnEntryError> {
    if cluster.peers.is_empty() {
        let advertised = cluster.advertise.as_ref().map(HostPort::to_compact_string);
        return Ok(OwnEntry {
            address: advertised.unwrap_or_else(|| reachable.to_compact_string()),
            peers: Vec::new(),
        });
    }

    let resolved = resolve(&cluster.peers).await;
    let resolver = HostResolver {
        addresses: &|entry| resolved.get(&entry.host).cloned().unwrap_or_default(),
        is_local: &is_local,
    };
    let own = choose(cluster, listening, &resolver)?;

    let peers = cluster.peers.iter().filter(|peer| *peer != own);
    Ok(OwnEntry {
        address: own.to_compact_string(),
        peers: peers.map(HostPort::to_compact_string).collect(),
    })
}

/// Picks this node's entry in `peers`: the one that `advertise` names, or else the only one that
/// resolves to the address on which the node listens. Also fails if the node listens on loopback
/// but has remote peers.
fn choose<'a>(
    cluster: &'a ClusterSettings,
    listening: SocketAddr,
    resolver: &HostResolver<'_>,
) -> Result<&'a HostPort, OwnEntryError> {
    let host = listening.ip();
    let advertised = cluster.advertise.as_ref();

    // A peer on another machine could not reach a node that listens on loopback.
    if host.is_loopback() {
        for peer in &cluster.peers {
            let is_this_node = advertised == Some(peer);
            if !is_this_node && !is_loopback(&(resolver.addresses)(peer)) {
                return Err(OwnEntryError::Loopback(peer.clone(), host));
            }
        }
    }

    match find_advertised(cluster)? {
        Some(own) => Ok(own),
        None => find_by_address(cluster, listening, resolver),
    }
}

/// The entry in `peers` that `advertise` names. `None` unless both are set.
pub(super) fn find_advertised(
    cluster: &ClusterSettings,
) -> Result<Option<&HostPort>, OwnEntryError> {
    match &cluster.advertise {
        Some(own) if cluster.peers.contains(own) => Ok(Some(own)),
        Some(own) if !cluster.peers.is_empty() => Err(OwnEntryError::NotAPeer(own.clone())),
        _ => Ok(None),
    }
}

/// Finds the only entry in `peers` that resolves to the address on which this node listens.
fn find_by_address<'a>(
    cluster: &'a ClusterSettings,
    listening: SocketAddr,
    resolver: &HostResolver<'_>,
) -> Result<&'a HostPort, OwnEntryError> {
    let host = listening.ip();
    let mut candidates = Vec::new();
    let mut unresolved = Vec::new();
    for peer in &cluster.peers {
        let addresses = (resolver.addresses)(peer);
        if addresses.is_empty() {
            unresolved.push(peer.host.clone());
        } else if peer.port == listening.port() && listens_on_any(host, &addresses, resolver) {
            candidates.push(peer);
        }
    }

    match candidates[..] {
        [] => Err(OwnEntryError::NotFound(
            listening,
            UnresolvedHosts(unresolved),
        )),
        [own] => Ok(own),
        [first, second, ..] => Err(OwnEntryError::Ambiguous(first.clone(), second.clone())),
    }
}

/// Whether a node that listens on `host`, which may be a wildcard, has one of these addresses.
fn listens_on_any(host: IpAddr, addresses: &[IpAddr], resolver: &HostResolver<'_>) -> bool {
    if host.is_unspecified() {
        addresses.iter().copied().any(resolver.is_local)
    } else {
        addresses.contains(&host)
    }
}

/// Whether a host resolves only to loopback addresses. False if it has no addresses: it is probably
/// another machine that has not started yet.
fn is_loopback(addresses: &[IpAddr]) -> bool {
    !addresses.is_empty() && addresses.iter().all(IpAddr::is_loopback)
}

/// Whether an IP address belongs to this machine. Binding a socket tests that, and sends nothing.
fn is_local(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// The IP addresses of each host. Hosts that are not resolved in time are missing.
async fn resolve(entries: &[HostPort]) -> HashMap<CompactString, Vec<IpAddr>> {
    let mut resolved = HashMap::new();
    let mut lookups = JoinSet::new();
    for entry in entries {
        if let Some(address) = entry.ip() {
            resolved.insert(entry.host.clone(), vec![address]);
            continue;
        }

        let HostPort { host, port } = entry.clone();
        lookups.spawn(async move {
            let addresses = match tokio::net::lookup_host((host.as_str(), port)).await {
                Ok(addresses) => addresses.map(|address| address.ip()).collect(),
                Err(_) => Vec::new(),
            };
            (host, addresses)
        });
    }

    let gather = async {
        // A task that panicked has found nothing.
        while let Some(lookup) = lookups.join_next().await {
            if let Ok((host, addresses)) = lookup {
                resolved.insert(host, addresses);
            }
        }
    };
    if tokio::time::timeout(RESOLVE_TIMEOUT, gather).await.is_err() {
        tracing::warn!("not all names of peers were resolved in {RESOLVE_TIMEOUT:?}");
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;
    use roster_settings::RawSettings;

    /// The result for a machine with the address 10.0.0.2 and the name n2. The name n9 cannot be
    /// resolved.
    fn own(peers: &str, advertise: Option<&str>, listening: &str) -> String {
        let raw = RawSettings {
            peers: Some(peers.parse().expect("legal")),
            advertise: advertise.map(|own| own.parse().expect("legal")),
            ..RawSettings::default()
        };
        let cluster = raw.load(None).expect("legal").cluster;
        let listening: SocketAddr = listening.parse().expect("legal");
        let addresses = |entry: &HostPort| {
            let named = match entry.host.as_str() {
                "n1" => Some([10, 0, 0, 1]),
                "n2" => Some([10, 0, 0, 2]),
                "localhost" => Some([127, 0, 0, 1]),
                _ => None,
            };
            entry.ip().or(named.map(IpAddr::from)).into_iter().collect()
        };
        let is_local =
            |address: IpAddr| address.is_loopback() || address == IpAddr::from([10, 0, 0, 2]);
        let resolver = HostResolver {
            addresses: &addresses,
            is_local: &is_local,
        };
        choose(&cluster, listening, &resolver)
            .map_or_else(|fault| fault.to_string(), |own| own.to_string())
    }

    #[test]
    fn the_own_entry_is_the_one_with_an_address_of_this_machine() {
        assert_eq!(
            own("10.0.0.1:1,10.0.0.2:1,n9:1", None, "0.0.0.0:1"),
            "10.0.0.2:1"
        );
        assert_eq!(own("n1:1,n2:1", None, "0.0.0.0:1"), "n2:1");
        assert_eq!(own("n1:1,n2:1", None, "[::]:1"), "n2:1");
        assert_eq!(
            own("n2:1,n2:2", None, "10.0.0.2:2"),
            "n2:2",
            "the port tells nodes of one machine apart"
        );
        assert_eq!(
            own("127.0.0.1:1,localhost:2", None, "127.0.0.1:2"),
            "localhost:2"
        );
        assert_eq!(
            own("n1:1,n9:1", Some("n9:1"), "0.0.0.0:7"),
            "n9:1",
            "what is said needs no proof"
        );
    }

    #[test]
    fn an_unclear_entry_is_an_error_that_says_what_to_do() {
        let fault = own("n1:1,n9:1", None, "0.0.0.0:1");
        assert!(
            fault.contains("none of --peers")
                && fault.contains("known of n9")
                && fault.contains("--advertise")
        );
        assert!(
            own("n1:1,n2:2", None, "10.0.0.2:1").contains("--advertise"),
            "another port"
        );
        let fault = own("n2:1,10.0.0.2:1", None, "10.0.0.2:1");
        assert!(
            fault.contains("n2:1 and 10.0.0.2:1") && fault.contains("--advertise"),
            "{fault}"
        );
        assert!(own("n1:1", Some("n2:1"), "0.0.0.0:1").contains("--advertise n2:1 is not among"));
        for peers in ["127.0.0.1:1,n1:1", "127.0.0.1:1,n9:1"] {
            let fault = own(peers, None, "127.0.0.1:1");
            assert!(
                fault.contains("on another machine") && fault.contains("--host 0.0.0.0"),
                "{fault}"
            );
        }
    }

    #[tokio::test]
    async fn a_single_node_uses_advertise_or_the_address_it_listens_on() {
        let at: SocketAddr = ([127, 0, 0, 1], 1).into();
        let mut cluster = RawSettings::default().load(None).expect("legal").cluster;
        let alone = find(&cluster, at, at).await.expect("found");
        assert_eq!(
            alone,
            OwnEntry {
                address: "127.0.0.1:1".into(),
                peers: Vec::new()
            }
        );
        cluster.advertise = "n1:80".parse().ok();
        assert_eq!(
            find(&cluster, at, at).await.expect("found").address,
            "n1:80"
        );
        cluster.peers = ["localhost:80", "127.0.0.1:1"]
            .iter()
            .filter_map(|peer| peer.parse().ok())
            .collect();
        cluster.advertise = "127.0.0.1:1".parse().ok();
        let place = find(&cluster, ([0, 0, 0, 0], 1).into(), at)
            .await
            .expect("found");
        assert_eq!(
            (place.address.as_str(), &*place.peers),
            ("127.0.0.1:1", &["localhost:80".into()][..])
        );
    }

    #[test]
    fn this_machine_has_its_own_addresses() {
        assert!(is_local(IpAddr::from([127, 0, 0, 1])));
        assert!(!is_local(IpAddr::from([192, 0, 2, 1])));
    }
}
