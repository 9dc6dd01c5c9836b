//! How a client reaches a server, and as whom.

use std::{fmt, sync::Arc, time::Duration};

use compact_str::CompactString;
use parking_lot::RwLock;
use tokio_rustls::rustls::{
    ClientConfig,
    pki_types::{InvalidDnsNameError, ServerName},
};

use super::message::NAMESPACE;

/// The address of a server, and the options of its clients.
#[derive(Clone, Debug)]
pub struct ServerEndpoint {
    /// The URL of the gRPC port, such as `http://127.0.0.1:9848`. The scheme stays `http` with TLS.
    pub uri: String,
    /// The longest wait for a connection or a response.
    pub timeout: Duration,
    /// The token of a login, which all requests carry.
    pub token: AccessToken,
    /// Whether clients announce that they can decode gzip.
    pub accepts_gzip: bool,
    /// The id of the namespace of all requests.
    pub namespace: CompactString,
    /// `None` for plain text.
    pub tls: Option<EndpointTls>,
}

impl ServerEndpoint {
    /// An endpoint without a login or TLS, for the namespace `public`.
    pub fn new(uri: String, timeout: Duration) -> Self {
        Self {
            uri,
            timeout,
            token: AccessToken::default(),
            accepts_gzip: true,
            namespace: NAMESPACE.into(),
            tls: None,
        }
    }
}

/// The token of a login. Clones share it, so open connections use a renewed token at once.
#[derive(Clone, Default)]
pub struct AccessToken(Arc<RwLock<Option<String>>>);

impl AccessToken {
    /// The current token. `None` before the first login.
    pub fn get(&self) -> Option<String> {
        self.0.read().clone()
    }

    /// Replaces the token for all clones.
    pub fn set(&self, token: String) {
        *self.0.write() = Some(token);
    }
}

impl fmt::Debug for AccessToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("AccessToken").finish_non_exhaustive()
    }
}

/// The TLS configuration for one server. It names the server, so it also works through a relay.
#[derive(Clone, Debug)]
pub struct EndpointTls {
    pub(super) config: Arc<ClientConfig>,
    pub(super) name: ServerName<'static>,
}

impl EndpointTls {
    /// Expects a certificate for `host`. Fails unless that is a DNS name or an IP address.
    pub fn new(mut config: ClientConfig, host: &str) -> Result<Self, InvalidDnsNameError> {
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            config: Arc::new(config),
            name: host.trim_matches(['[', ']']).to_owned().try_into()?,
        })
    }
}
