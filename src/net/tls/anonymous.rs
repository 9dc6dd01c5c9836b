//! TLS that encrypts a connection, but does not identify the server.

use std::sync::Arc;

use ring::{rand::SystemRandom, signature::Ed25519KeyPair};
use tokio_rustls::rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, Error, NamedGroup, ServerConfig,
    SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{
        CryptoProvider, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
    server::AlwaysResolvesServerRawPublicKeys,
    sign::CertifiedKey,
    version::TLS13,
};

use crate::tls::provider;

/// A value that only the two ends of one TLS connection share.
pub type ChannelBinding = [u8; 32];

/// The `tls-exporter` channel binding of an established connection (RFC 9266). A relay that ends
/// TLS has two connections, and so two different values.
pub fn channel_binding<D>(connection: &ConnectionCommon<D>) -> Result<ChannelBinding, Error> {
    connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None)
}

/// Builds the settings of a client that accepts any certificate. That is only for a server which
/// demands TLS where Roster would otherwise send the same bytes unencrypted.
pub fn unverified_client() -> Result<ClientConfig, Error> {
    let verifier = AnyServer(provider(), Identity::Certificate);
    Ok(ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// Builds the settings for calling and for answering between parties without certificates.
///
/// The server presents a random raw public key (RFC 7250), and the client accepts any. So they must
/// authenticate each other inside the connection, with proofs that cover its [`channel_binding`].
pub fn anonymous() -> Result<(ClientConfig, ServerConfig), Error> {
    // Both sides are Roster, so there is nothing to negotiate. X25519 is the cheapest group.
    let mut provider = Arc::unwrap_or_clone(provider());
    provider
        .kx_groups
        .retain(|group| group.name() == NamedGroup::X25519);
    let provider = Arc::new(provider);

    let mut caller = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer(provider.clone(), Identity::RawKey)))
        .with_no_client_auth();
    caller.resumption = Resumption::disabled();

    let resolver = AlwaysResolvesServerRawPublicKeys::new(Arc::new(random_key(&provider)?));
    let mut called = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(resolver));
    called.send_tls13_tickets = 0;
    Ok((caller, called))
}

fn random_key(provider: &CryptoProvider) -> Result<CertifiedKey, Error> {
    let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())
        .map_err(|_| Error::FailedToGetRandomBytes)?;
    let private = PrivatePkcs8KeyDer::from(document.as_ref().to_vec());
    let key = provider.key_provider.load_private_key(private.into())?;

    let public = key.public_key().expect("an Ed25519 key has a public key");
    Ok(CertifiedKey::new(vec![public.to_vec().into()], key.clone()))
}

/// How a server presents its public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Identity {
    RawKey,
    Certificate,
}

/// Accepts each server that has the private key of the public key that it presents.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>, Identity);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _key: &CertificateDer<'_>,
        _issuers: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        match self.1 {
            Identity::Certificate => verify_tls13_signature(message, key, signature, algorithms),
            Identity::RawKey => {
                let key = key.as_ref().into();
                verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
            }
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        self.1 == Identity::RawKey
    }
}
