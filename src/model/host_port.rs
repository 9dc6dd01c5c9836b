//! Addresses of nodes.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    str::FromStr,
};

use compact_str::CompactString;
use serde::{Serialize, Serializer};
use thiserror::Error;

/// `host:port`. The text is the same on all nodes: names are in lower case, IPs in their standard
/// form, and IPv6 in brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// A name or an IP, without brackets.
    pub host: CompactString,
    /// Not 0.
    pub port: u16,
}

/// The text is no `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is not a host:port such as 10.0.0.1:8848, node-1:8848 or [::1]:8848")]
pub struct HostPortError(String);

/// Nacos clients add this to the main port to get the gRPC port.
pub const GRPC_OFFSET: u16 = 1_000;
/// Other nodes add this to the main port to get the cluster port.
pub const PEER_OFFSET: u16 = 1_001;
/// The longest name in DNS.
const HOST_BYTES: usize = 253;

impl HostPort {
    /// The IP, unless the host is a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

/// The IPv6 address that an instance's host spells, with or without brackets.
pub fn ipv6_of(host: &str) -> Option<Ipv6Addr> {
    if !host.contains(':') {
        return None;
    }
    host.trim_matches(['[', ']']).parse().ok()
}

/// Whether two instances are on the same host. Frameworks spell IPv6 addresses in different ways.
pub fn is_same_host(one: &str, other: &str) -> bool {
    one == other || ipv6_of(one).is_some_and(|ip| ipv6_of(other) == Some(ip))
}

impl FromStr for HostPort {
    type Err = HostPortError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let illegal = || HostPortError(text.to_owned());
        let (host, port) = text.trim().rsplit_once(':').ok_or_else(illegal)?;

        // `parse` alone would accept a plus sign.
        let has_only_digits = port.bytes().all(|byte| byte.is_ascii_digit());
        let port = port.parse().map_err(|_| illegal())?;
        if !has_only_digits || port == 0 {
            return Err(illegal());
        }

        // Each host gets one spelling. Only an IPv6 address has colons, and it needs brackets.
        let in_brackets = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host = match in_brackets {
            Some(address) => match address.parse() {
                Ok(IpAddr::V6(address)) => address.to_string(),
                _ => return Err(illegal()),
            },
            None if host.contains(':') => return Err(illegal()),
            None => host.to_ascii_lowercase(),
        };

        let has_legal_bytes = host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte));
        if host.is_empty() || host.len() > HOST_BYTES || !has_legal_bytes {
            return Err(illegal());
        }

        Ok(Self {
            host: host.into(),
            port,
        })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(out, "[{}]:{}", self.host, self.port)
        } else {
            write!(out, "{}:{}", self.host, self.port)
        }
    }
}

impl Serialize for HostPort {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// A sort key that orders IPs numerically (`10.0.0.5` before `10.0.0.10`), and then by port. All
/// host names get the same, smallest key, so a stable sort keeps their order.
pub fn numeric_order(host: &str, port: u16) -> (Option<std::net::IpAddr>, Option<u16>) {
    let ip = host.parse().ok();
    (ip, ip.map(|_| port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_has_one_spelling() {
        for (given, spelt) in [
            ("10.0.0.1:8848", "10.0.0.1:8848"),
            (" Node-1.Example:80 ", "node-1.example:80"),
            ("[::1]:7000", "[::1]:7000"),
            ("[2001:DB8:0::1]:1", "[2001:db8::1]:1"),
        ] {
            assert_eq!(given.parse::<HostPort>().expect("legal").to_string(), spelt);
        }
    }

    #[test]
    fn what_is_no_address_is_rejected() {
        for given in [
            "",
            "a",
            "a:",
            ":1",
            "a:0",
            "a:65536",
            "a:+1",
            "::1:80",
            "[a]:1",
            "[1.2.3.4]:1",
            "a b:1",
            "[::1:1",
        ] {
            assert!(given.parse::<HostPort>().is_err(), "{given}");
        }
    }
}
