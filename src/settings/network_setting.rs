//! A network in CIDR notation, or a single address.

use std::{net::IpAddr, str::FromStr};

use ipnet::IpNet;
use thiserror::Error;

/// A network in a setting. An address without a prefix length stands for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkSetting(pub IpNet);

/// A text is no [`NetworkSetting`].
#[derive(Debug, Error)]
#[error("`{0}` is neither an IP address nor a network such as 192.0.2.0/24")]
pub struct NetworkError(String);

impl FromStr for NetworkSetting {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let network = match text.parse::<IpAddr>() {
            Ok(address) => address.into(),
            Err(_) => text.parse().map_err(|_| NetworkError(text.to_owned()))?,
        };
        Ok(Self(network))
    }
}
