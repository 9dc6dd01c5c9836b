//! Finds out whether a client is connected directly, or through a proxy that forwards TCP.

use std::net::{IpAddr, SocketAddr};

use hyper::http::uri::Authority;

/// Guesses whether the connection from `peer` to `local` has no proxy. If a direct connection
/// breaks, its client is taken for dead; behind a proxy, the proxy may have failed instead.
/// `dialed` is the `:authority` of the client's stream, and `reported_ip` the address that the
/// client names as its own. A wrong `false` only delays the removal of a killed client by a quarter
/// of a second.
pub(super) fn is_direct(
    peer: SocketAddr,
    local: SocketAddr,
    dialed: Option<&Authority>,
    reported_ip: &str,
) -> bool {
    let peer_ip = peer.ip().to_canonical();
    let local_ip = local.ip().to_canonical();

    if let Some(dialed) = dialed
        && dialed.port_u16() == Some(local.port())
        && is_host_of(dialed.host(), local_ip)
    {
        // The client dialed this very socket, so only the sidecar of a service mesh can be in
        // between. A sidecar connects from loopback, although the dialed address is not loopback.
        let is_sidecar = peer_ip.is_loopback() && !local_ip.is_loopback();
        return !is_sidecar;
    }

    // The client dialed a name or a virtual address. Then the connection is direct if it comes from
    // the IP that the client reports, except on this machine, where a proxy has that IP too.
    let is_from_this_machine = peer_ip == local_ip || peer_ip.is_loopback();
    is_ip(reported_ip, peer_ip) && !is_from_this_machine
}

/// Whether `host` names this IP address without a lookup.
fn is_host_of(host: &str, ip: IpAddr) -> bool {
    is_ip(host, ip) || (host == "localhost" && ip.is_loopback())
}

/// Whether `text` is this IP address, with or without the brackets of IPv6.
fn is_ip(text: &str, ip: IpAddr) -> bool {
    text.trim_matches(['[', ']']).parse() == Ok(ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_changes_the_destination_and_the_source() {
        for (peer, local, dialed, reported_ip, expected) in [
            (
                "10.0.0.7:1",
                "10.0.0.1:9848",
                "10.0.0.1:9848",
                "172.17.0.2",
                true,
            ),
            (
                "10.0.0.7:1",
                "10.0.0.1:9848",
                "roster:9848",
                "10.0.0.7",
                true,
            ),
            (
                "[::ffff:10.0.0.7]:1",
                "[::ffff:10.0.0.1]:9848",
                "10.96.0.5:9848",
                "10.0.0.7",
                true,
            ),
            (
                "127.0.0.1:1",
                "127.0.0.1:9848",
                "localhost:9848",
                "10.0.0.7",
                true,
            ),
            ("[::1]:1", "[::1]:9848", "[::1]:9848", "", true),
            (
                "10.0.0.9:1",
                "10.0.0.1:9848",
                "roster:9848",
                "10.0.0.7",
                false,
            ),
            (
                "127.0.0.1:1",
                "127.0.0.1:9848",
                "127.0.0.1:9000",
                "127.0.0.1",
                false,
            ),
            (
                "10.0.0.1:1",
                "10.0.0.1:9848",
                "10.0.0.1:9000",
                "10.0.0.1",
                false,
            ),
            (
                "127.0.0.6:1",
                "10.0.0.1:9848",
                "10.0.0.1:9848",
                "10.0.0.7",
                false,
            ),
        ] {
            let [from, to] = [peer, local].map(|address| address.parse().expect("an address"));
            assert_eq!(
                is_direct(from, to, Some(&Authority::from_static(dialed)), reported_ip),
                expected,
                "{peer} dialed {dialed}"
            );
        }
    }
}
