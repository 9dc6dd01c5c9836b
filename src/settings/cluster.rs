//! Settings of the cluster: its members, its name and its secret, and how they are written.

use std::{fmt, marker::PhantomData, net::IpAddr, str::FromStr, time::Duration};

use roster_model::{HostPort, PEER_OFFSET, Secret, Suffrage};
use roster_net::tls::TlsFiles;
use roster_platform::input::without_line_end;
use serde::{Deserialize, Deserializer, de};
use thiserror::Error;
use toml::Value;

/// The shortest secret of a node that other machines can reach. Whoever records a handshake can try
/// guesses offline.
const MIN_SECRET_CHARS: usize = 16;

/// The secrets that Roster's documentation and deployment files have ever shown.
const PUBLISHED_SECRETS: [&str; 5] = [
    "change me",
    "change me to the generated secret",
    "change-me",
    "change-me-to-the-generated-secret",
    "only-for-this-machine",
];

/// The cluster that this node belongs to, as it was configured.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Main addresses of all nodes of a new cluster, including this one. Empty for a single node.
    pub peers: Vec<HostPort>,
    /// Main addresses of members of the running cluster that this node joins. Empty if it joins
    /// none.
    pub join: Vec<HostPort>,
    /// Whether this node joins as a voter.
    pub suffrage: Suffrage,
    /// Main address of this node, as it is written in `peers` and as other nodes reach it.
    pub advertise: Option<HostPort>,
    /// Name of the cluster. Nodes with another cluster name are rejected.
    pub name: String,
    /// The shared secret. Nodes that do not know it are rejected.
    pub secret: Option<SecretSetting>,
    /// The certificate of this node for other nodes, its key, and the CA of all nodes.
    pub tls: Option<TlsFiles>,
    /// While the secret changes: the one that some nodes still have.
    pub previous_secret: Option<SecretSetting>,
    /// While certificates are introduced: nodes without one are accepted if they know the secret.
    pub is_tls_optional: bool,
    /// How long this node waits for another one to answer a forwarded write or a query.
    pub request_timeout: Duration,
}

impl ClusterSettings {
    /// Whether a secret or a certificate is set, with which other nodes must prove that they belong
    /// to the cluster.
    pub fn is_protected(&self) -> bool {
        self.secret.is_some() || self.tls.is_some()
    }

    /// Whether a secret that everybody can look up is enough to be accepted as a node.
    pub fn accepts_published_secret(&self) -> bool {
        let needs_certificate = self.tls.is_some() && !self.is_tls_optional;
        let mut secrets = self.secret.iter().chain(&self.previous_secret);
        !needs_certificate && secrets.any(|secret| PUBLISHED_SECRETS.contains(&secret.reveal()))
    }

    /// Checks the settings for a rolling change of credentials: `peer_previous_secret` needs a new
    /// secret or certificates, and `peer_tls_optional` needs both certificates and a secret. An
    /// error names the setting, and says what to do.
    pub(crate) fn check_transition(&self) -> Result<(), (&'static str, String)> {
        if self.previous_secret.is_some() && !self.is_protected() {
            Err((
                "peer_previous_secret",
                "also set the new peer_secret, or certificates".into(),
            ))
        } else if self.is_tls_optional
            && (self.tls.is_none() || (self.secret.is_none() && self.previous_secret.is_none()))
        {
            Err((
                "peer_tls_optional",
                "it needs certificates, and the secret of the nodes that have none".into(),
            ))
        } else {
            Ok(())
        }
    }

    /// Fails if strangers could join: the listening address `host` is not loopback, and the secret
    /// is short, or other nodes are configured and there is neither a secret nor a certificate. The
    /// previous secret may be short, so that it can be replaced. An error names the setting, and
    /// says what to do.
    pub(crate) fn check_protection(&self, host: IpAddr) -> Result<(), (&'static str, String)> {
        if host.is_loopback() {
            return Ok(());
        }

        if let Some(secret) = &self.secret
            && secret.reveal().chars().count() < MIN_SECRET_CHARS
        {
            let problem = format!(
                "{host} lets other machines connect, so the secret needs at least \
                 {MIN_SECRET_CHARS} characters; create one with `openssl rand -base64 24`"
            );
            return Err(("peer_secret", problem));
        }

        let has_others = self.peers.len() > 1 || !self.join.is_empty();
        if has_others && !self.is_protected() {
            let problem = format!(
                "{host} lets other machines connect, so the nodes must recognize each other: give \
                 each node a certificate (`roster cert create` creates them, and --certificates \
                 names their directory), or set the same peer_secret on all nodes"
            );
            return Err(("host", problem));
        }
        Ok(())
    }
}

/// A password or a shared secret, without a final line break. `Debug` does not print it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretSetting(Secret);

impl SecretSetting {
    /// The secret in plain text. Do not log it.
    pub fn reveal(&self) -> &str {
        self.0.reveal()
    }
}

/// The secret is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("must not be empty")]
pub struct SecretError;

impl FromStr for SecretSetting {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = without_line_end(text);
        if text.is_empty() {
            Err(SecretError)
        } else {
            Ok(Self(text.into()))
        }
    }
}

/// An optional value, written as a string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OptionalSetting<T>(pub Option<T>);

/// A list of values: separated by commas or white space, or an array of strings in the file. With
/// `ALLOWS_SPACES` a value may contain spaces, so only commas separate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListSetting<T, const ALLOWS_SPACES: bool = false>(pub Vec<T>);

/// A list whose values may contain spaces, such as `Domain Admins=ROLE_ADMIN`.
pub type CommaListSetting<T> = ListSetting<T, true>;

impl<T, const ALLOWS_SPACES: bool> Default for ListSetting<T, ALLOWS_SPACES> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: FromStr, const ALLOWS_SPACES: bool> FromStr for ListSetting<T, ALLOWS_SPACES> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text
            .split(|c: char| c == ',' || (c.is_whitespace() && !ALLOWS_SPACES))
            .map(str::trim)
            .filter(|part| !part.is_empty());
        parts.map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

impl<T: FromStr> FromStr for OptionalSetting<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(|value| Self(Some(value)))
    }
}

impl<'de, T: FromStr<Err: fmt::Display>> Deserialize<'de> for OptionalSetting<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // The value may be a secret, so the error must not show it.
        match Value::deserialize(from)? {
            Value::String(text) => text.parse().map_err(de::Error::custom),
            _ => Err(de::Error::custom(
                "is not a string; put the value in double quotes",
            )),
        }
    }
}

impl<'de, T: FromStr<Err: fmt::Display>, const ALLOWS_SPACES: bool> Deserialize<'de>
    for ListSetting<T, ALLOWS_SPACES>
{
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ListReader::<T, ALLOWS_SPACES>(PhantomData))
    }
}

struct ListReader<T, const ALLOWS_SPACES: bool>(PhantomData<T>);

impl<'de, T: FromStr<Err: fmt::Display>, const ALLOWS_SPACES: bool> de::Visitor<'de>
    for ListReader<T, ALLOWS_SPACES>
{
    type Value = ListSetting<T, ALLOWS_SPACES>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("values separated by commas, or an array of strings")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut texts: A) -> Result<Self::Value, A::Error> {
        let mut all = Vec::new();
        while let Some(text) = texts.next_element::<String>()? {
            all.push(text.parse().map_err(de::Error::custom)?);
        }
        Ok(ListSetting(all))
    }
}

/// Fails, with a message for the operator, if a main address is listed twice, or its port leaves no
/// room for the gRPC and cluster ports above it.
pub(crate) fn check_addresses(addresses: &[HostPort]) -> Result<(), String> {
    for (position, address) in addresses.iter().enumerate() {
        if address.port > u16::MAX - PEER_OFFSET {
            return Err(format!(
                "{address}: the port must be at most 64534, because the node also uses port + \
                 1000 and port + 1001"
            ));
        }
        if addresses[..position].contains(address) {
            return Err(format!("{address} is listed twice"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_not_shown() {
        let secret: SecretSetting = "mellon".parse().expect("legal");
        assert!(!format!("{secret:?}").contains("mellon"));
        assert_eq!(secret.reveal(), "mellon");
        assert_eq!("mellon\r\n".parse(), Ok(secret));
        assert_eq!("\n".parse::<SecretSetting>(), Err(SecretError));
        assert_eq!("".parse::<SecretSetting>(), Err(SecretError));
    }
}
