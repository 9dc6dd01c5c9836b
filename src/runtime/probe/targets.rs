//! Which addresses a node may probe. Whoever registers an instance chooses where the node connects
//! to.

use std::{net::IpAddr, str::FromStr};

use thiserror::Error;

/// The addresses that are probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeTargets {
    /// Only loopback addresses, and no host names.
    Loopback,
    /// All but loopback, link-local and unspecified addresses. What listens there trusts the
    /// machine of the node.
    Remote,
    /// All.
    All,
}

/// The text is no [`ProbeTargets`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is neither loopback, remote nor all")]
pub struct ProbeTargetsError(String);

impl FromStr for ProbeTargets {
    type Err = ProbeTargetsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "loopback" => Ok(Self::Loopback),
            "remote" => Ok(Self::Remote),
            "all" => Ok(Self::All),
            _ => Err(ProbeTargetsError(text.to_owned())),
        }
    }
}

impl ProbeTargets {
    /// The default for a node that listens on `host`. If other machines can register instances,
    /// they must not be able to direct probes at the node's own machine.
    pub fn default_for(host: IpAddr) -> Self {
        if host.is_loopback() {
            Self::All
        } else {
            Self::Remote
        }
    }

    /// Whether probes of this IP address or host name are forbidden, as far as that is known
    /// without a lookup.
    pub fn excludes(self, host: &str) -> bool {
        match super::connect::parse_ip(host) {
            Some(ip) => !self.allows(ip),
            None if host.eq_ignore_ascii_case("localhost") => self != Self::All,
            None => self == Self::Loopback,
        }
    }

    /// Whether a probe may connect to this address.
    pub(super) fn allows(self, ip: IpAddr) -> bool {
        match (self, ip.to_canonical()) {
            (Self::All, _) => true,
            (Self::Loopback, ip) => ip.is_loopback(),
            (Self::Remote, ip) if ip.is_loopback() || ip.is_unspecified() => false,
            (Self::Remote, IpAddr::V4(ip)) => !ip.is_link_local(),
            (Self::Remote, IpAddr::V6(ip)) => !ip.is_unicast_link_local(),
        }
    }
}
