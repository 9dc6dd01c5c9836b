//! A certificate with its key.

use std::{sync::Arc, time::Duration};

use thiserror::Error;
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use webpki::EndEntityCert;

use crate::tls::{
    advice::{AdvisingVerifier, with_advice},
    provider,
};

/// The protocols that a server offers (ALPN). Clients that could use both get HTTP/1.1, as they do
/// without TLS. gRPC clients only ask for `h2`.
const PROTOCOLS: [&[u8]; 2] = [b"http/1.1", b"h2"];

/// Certificates of nodes have this name. So other certificates of the same CA do not open the
/// cluster port.
pub const NODE_NAME: &str = "node.roster.internal";

/// The certificate and the key of a node, and the CAs for certificates of clients or other nodes.
#[derive(Debug)]
pub struct TlsCredentials {
    certified: Arc<CertifiedKey>,
    client_ca: Option<Arc<RootCertStore>>,
    expires: Duration,
}

impl TlsCredentials {
    /// Combines a certificate chain, its key, and the CAs for the other side. Fails if the key does
    /// not belong to the first certificate, but not if that has expired.
    pub(super) fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        client_ca: Option<RootCertStore>,
    ) -> Result<Self, rustls::Error> {
        let certified = CertifiedKey::from_der(chain, key, &provider()).map_err(with_advice)?;
        let expires = expiry(certified.end_entity_cert()?)?;
        Ok(Self {
            certified: Arc::new(certified),
            client_ca: client_ca.map(Arc::new),
            expires,
        })
    }

    /// The time at which the certificate expires, as the duration since the Unix epoch (1970).
    pub fn expires(&self) -> Duration {
        self.expires
    }

    /// Whether the certificate is issued for this host name or IP address. Its issuer and its
    /// expiry are not checked.
    pub fn covers(&self, host: &str) -> bool {
        self.certified
            .end_entity_cert()
            .is_ok_and(|certificate| covers(certificate, host))
    }

    /// The settings for a port that clients connect to. If there are CAs for clients, the
    /// certificate of a client must come from one of them. With `required` each client needs a
    /// certificate.
    pub fn server(&self, required: bool) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?;

        let builder = match &self.client_ca {
            None => builder.with_no_client_auth(),
            Some(roots) => {
                let mut verifier =
                    WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
                if !required {
                    verifier = verifier.allow_unauthenticated();
                }
                let verifier = verifier
                    .build()
                    .map_err(|error| rustls::Error::General(error.to_string()))?;
                builder.with_client_cert_verifier(verifier)
            }
        };

        let mut config =
            builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(self.certified.clone())));
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
        Ok(config)
    }

    /// Builds the TLS settings for connections between nodes: for calling, and for answering. Both
    /// sides need a certificate from one of the CAs. Fails if other nodes would reject this
    /// certificate. Only the calling side checks the name `NODE_NAME` during the TLS handshake, so
    /// the answering side must call `is_node` afterwards.
    pub fn between_nodes(&self) -> Result<(ClientConfig, ServerConfig), NodeCertificateError> {
        let roots = self
            .client_ca
            .as_ref()
            .ok_or(NodeCertificateError::OtherCa)?;
        self.check_node(roots)?;
        let mut caller = client(RootCertStore::clone(roots), Some(self))?;
        let mut called = self.server(true)?;
        called.alpn_protocols.clear();
        // Each new connection checks the certificates again.
        caller.resumption = Resumption::disabled();
        called.session_storage = Arc::new(NoServerSessionStorage {});
        called.send_tls13_tickets = 0;
        Ok((caller, called))
    }

    /// Fails unless this certificate has the name [`NODE_NAME`] and comes from one of `roots`, as
    /// other nodes demand. An expired certificate passes, so that the node can still start and
    /// serve clients.
    fn check_node(&self, roots: &Arc<RootCertStore>) -> Result<(), NodeCertificateError> {
        let certificate = self.certified.end_entity_cert()?;
        if !is_node(certificate) {
            return Err(NodeCertificateError::NotForNodes);
        }

        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
        let verifier = verifier
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?;

        let issuers = self.certified.cert.get(1..).unwrap_or_default();
        match verifier.verify_client_cert(certificate, issuers, UnixTime::now()) {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => Err(NodeCertificateError::OtherCa),
            Err(rustls::Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            ))
            | Ok(_) => Ok(()),
            Err(error) => Err(with_advice(error).into()),
        }
    }
}

/// Why other nodes would reject a certificate.
#[derive(Debug, Error)]
pub enum NodeCertificateError {
    /// It is for a client or for another server.
    #[error(
        "it is not for a node, because it does not have the subject alternative name {NODE_NAME}; \
         `roster cert create` creates one"
    )]
    NotForNodes,
    /// It comes from another CA.
    #[error("it does not come from a CA in peer_ca_file")]
    OtherCa,
    /// Something else is wrong.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// Whether a certificate has the subject alternative name [`NODE_NAME`]. Its issuer and its expiry
/// are not checked.
pub fn is_node(certificate: &CertificateDer<'_>) -> bool {
    covers(certificate, NODE_NAME)
}

/// Whether a certificate is valid for this host name or IP address. Its issuer and its expiry are
/// not checked.
fn covers(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let Ok(name) = ServerName::try_from(host) else {
        return false;
    };
    EndEntityCert::try_from(certificate)
        .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&name).is_ok())
}

/// Builds the TLS settings of a client that trusts only servers with a certificate from the CAs in
/// `roots`. `own` is the certificate that the client presents if a server asks for one.
pub fn client(
    roots: RootCertStore,
    own: Option<&TlsCredentials>,
) -> Result<ClientConfig, rustls::Error> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let builder = if roots.is_empty() {
        builder.with_root_certificates(roots)
    } else {
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider())
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        let verifier = Arc::new(AdvisingVerifier(verifier));
        builder
            .dangerous()
            .with_custom_certificate_verifier(verifier)
    };
    Ok(match own {
        None => builder.with_no_client_auth(),
        Some(own) => builder
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.certified.clone()))),
    })
}

/// Reads when a certificate expires, as the duration since the Unix epoch (1970). Fails if the
/// certificate is valid at no time.
fn expiry(certificate: &CertificateDer<'_>) -> Result<Duration, rustls::Error> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let validity = parsed.validity();

    match u64::try_from(validity.not_after.timestamp()) {
        Ok(seconds) if validity.not_before <= validity.not_after => {
            Ok(Duration::from_secs(seconds))
        }
        _ => Err(rustls::Error::General(
            "invalid period of validity".to_owned(),
        )),
    }
}

/// When the first of these certificates expires, since 1970. The maximum if there are none.
pub fn chain_expiry(chain: &[CertificateDer<'_>]) -> Duration {
    let ends = chain
        .iter()
        .map(|certificate| expiry(certificate).unwrap_or_default());
    ends.min().unwrap_or(Duration::MAX)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn the_end_and_the_names_of_a_certificate_are_known() {
        let names = ["n1.example", "*.pods.example", "10.0.0.1", "::1"].map(str::to_owned);
        let mut params = CertificateParams::new(names).expect("names");
        params.not_after = date_time_ymd(2031, 2, 3);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("signed").der().clone();
        assert_eq!(
            chain_expiry(std::slice::from_ref(&certificate)).as_secs(),
            1_927_843_200
        );
        assert_eq!(chain_expiry(&[]), Duration::MAX);
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let credentials = TlsCredentials::new(vec![certificate], key, None).expect("usable");
        assert_eq!(credentials.expires().as_secs(), 1_927_843_200);
        assert!(
            ["n1.example", "roster-0.pods.example", "10.0.0.1", "::1"]
                .iter()
                .all(|name| credentials.covers(name))
        );
        assert!(
            !["n2.example", "pods.example", "10.0.0.2", "a b"]
                .iter()
                .any(|name| credentials.covers(name))
        );
    }
}
