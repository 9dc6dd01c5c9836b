//! Which instances get the secrets of their health check (`docs/design/liveness.md`).

use std::{collections::BTreeSet, net::IpAddr};

use compact_str::{CompactString, ToCompactString};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{HealthChecker, HostPort};

/// HTTP headers that are no credentials.
const PLAIN_HEADERS: [&str; 5] = [
    "accept",
    "content-type",
    "host",
    "user-agent",
    "x-forwarded-proto",
];

/// The instances to which a health check may send its secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRecipients {
    /// Instances as `host:port`, spelled as they were registered.
    addresses: BTreeSet<CompactString>,
    /// Networks in CIDR notation.
    networks: BTreeSet<CompactString>,
    /// Whether a user other than an admin has chosen them. They then get only that user's secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
}

/// The text names no recipient.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is neither an instance such as 10.0.0.5:8080, nor a network such as 10.0.0.0/24")]
pub struct SecretRecipientError(CompactString);

impl SecretRecipients {
    /// Parses addresses of instances, IP addresses and networks.
    pub fn parse(entries: &[CompactString]) -> Result<Self, SecretRecipientError> {
        let mut recipients = Self::default();
        for entry in entries {
            let text = entry.trim();
            if let Ok(network) = text
                .parse()
                .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
            {
                recipients.networks.insert(network.to_compact_string());
            } else if text
                .rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
            {
                recipients.addresses.insert(text.into());
            } else {
                return Err(SecretRecipientError(entry.clone()));
            }
        }
        Ok(recipients)
    }

    /// The entries as [`Self::parse`] takes them.
    pub fn entries(&self) -> impl Iterator<Item = &CompactString> {
        self.networks.iter().chain(&self.addresses)
    }

    /// Whether the instance at this address is a recipient. A host name is in no network, because
    /// its owner decides what it resolves to.
    pub fn includes(&self, ip: &str, port: u16) -> bool {
        let is_in_network = |ip: IpAddr| {
            let mut networks = self.networks.iter().flat_map(|text| text.parse::<IpNet>());
            networks.any(|network| network.contains(&ip))
        };
        self.addresses.contains(&entry(ip, port)) || ip.parse().is_ok_and(is_in_network)
    }

    /// Adds the instance at this address, unless it is a recipient already.
    pub fn insert(&mut self, ip: &str, port: u16) {
        if !self.includes(ip, port) {
            self.addresses.insert(entry(ip, port));
        }
    }

    /// Removes the instance at this address. Networks stay.
    pub fn remove(&mut self, ip: &str, port: u16) {
        self.addresses.remove(&entry(ip, port));
    }

    /// The bytes of its entries.
    pub fn bytes(&self) -> usize {
        /// The memory of an empty entry. Not `size_of`, because all builds must count alike.
        const ENTRY: usize = 24;
        self.entries().map(|entry| ENTRY + entry.len()).sum()
    }
}

fn entry(ip: &str, port: u16) -> CompactString {
    let host = ip.trim_matches(['[', ']']).into();
    HostPort { host, port }.to_compact_string()
}

impl HealthChecker {
    /// Whether it sends anything that may be a credential: a password, a query string, or an
    /// unusual header.
    pub fn has_secrets(&self) -> bool {
        match self {
            Self::Tcp | Self::None => false,
            Self::Http { path, headers, .. } => {
                let is_plain = |name: &str| {
                    let mut plain = PLAIN_HEADERS.iter();
                    plain.any(|plain| plain.eq_ignore_ascii_case(name.trim()))
                };
                let headers = headers.reveal().split('|');
                let mut pairs = headers.filter_map(|header| header.split_once(':'));
                path.reveal().contains('?') || pairs.any(|(name, _)| !is_plain(name))
            }
            Self::Mysql { password, .. } => password
                .as_ref()
                .is_some_and(|password| !password.reveal().is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recipient_is_an_instance_or_a_network() {
        let entries = ["10.0.0.0/24", " DB-1:3306", "[::1]:80"].map(Into::into);
        let recipients = SecretRecipients::parse(&entries).unwrap();
        for (ip, port) in [("10.0.0.9", 1), ("DB-1", 3306), ("::1", 80), ("[::1]", 80)] {
            assert!(recipients.includes(ip, port), "{ip}");
        }
        for (ip, port) in [("10.0.1.9", 1), ("DB-1", 80), ("10.0.0.9.example", 1)] {
            assert!(!recipients.includes(ip, port), "{ip}");
        }
        for invalid in ["", "db", "10.0.0.0/33", "a:b"] {
            assert!(SecretRecipients::parse(&[invalid.into()]).is_err());
        }
    }

    #[test]
    fn only_what_may_be_a_credential_is_a_secret() {
        for (path, headers, has_secrets) in [
            ("/up", "", false),
            ("/up", "Host: shop|ACCEPT:*/*", false),
            ("/up", "Host: shop|X-Token:1", true),
            ("/up?token=1", "", true),
        ] {
            let checker = HealthChecker::http(path.into(), headers.into(), 200).unwrap();
            assert_eq!(checker.has_secrets(), has_secrets, "{path} {headers}");
        }
    }
}
