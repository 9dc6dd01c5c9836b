//! Says what to do about certificates that other TLS libraries accept, but rustls does not.

use std::{fmt, sync::Arc};

use thiserror::Error;
use tokio_rustls::rustls::{
    self, CertificateError, DigitallySignedStruct, OtherError, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};

/// The keys that can sign a handshake or a certificate.
pub(super) const SUPPORTED_KEYS: &str =
    "RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519";

#[derive(Error)]
enum UnusableCertificate {
    #[error(
        "the certificate is a CA's, as a plain `openssl req -x509` makes it, so no server or client \
         can use it. Create it again with `-addext basicConstraints=critical,CA:FALSE -addext \
         subjectAltName=DNS:HOST`, or use `roster cert create`"
    )]
    Ca,
    #[error(
        "the certificate has X.509 version 1, which cannot name a host. Create it again with the \
         extension subjectAltName, or use `roster cert create`"
    )]
    Version1,
    #[error(
        "the certificate or its issuer uses an unsupported key or hash. Create them again with \
         SHA-256, and {SUPPORTED_KEYS}"
    )]
    Algorithm,
}

/// rustls prints the cause of an invalid certificate in this form.
impl fmt::Debug for UnusableCertificate {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// Replaces an error that only names a rule by one that says what to do.
pub(super) fn with_advice(error: rustls::Error) -> rustls::Error {
    let rustls::Error::InvalidCertificate(cause) = &error else {
        return error;
    };
    let advice = match cause {
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => UnusableCertificate::Ca,
            Some(webpki::Error::UnsupportedCertVersion) => UnusableCertificate::Version1,
            _ => return error,
        },
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            UnusableCertificate::Algorithm
        }
        _ => return error,
    };
    // The kind of the error decides which alert the other side gets.
    CertificateError::Other(OtherError(Arc::new(advice))).into()
}

/// The standard verifier. It accepts the same certificates, and adds advice to its errors.
#[derive(Debug)]
pub(super) struct AdvisingVerifier(pub(super) Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AdvisingVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0
            .verify_server_cert(certificate, issuers, name, ocsp_response, now)
            .map_err(with_advice)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use tokio_rustls::rustls::{
        ClientConnection, RootCertStore, ServerConnection, pki_types::PrivateKeyDer,
    };

    use super::*;
    use crate::tls::{TlsCredentials, TlsFiles, client};

    fn self_signed(is_ca: IsCa) -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
        params.is_ca = is_ca;
        let certificate = params.self_signed(&key).expect("signed");
        (
            certificate.into(),
            key.serialize_der().try_into().expect("PKCS 8"),
        )
    }

    /// What a client that trusts a self-signed certificate says to a server that presents it.
    fn handshake(is_ca: IsCa) -> Result<(), rustls::Error> {
        let (certificate, key) = self_signed(is_ca);
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;
        let settings = TlsCredentials::new(vec![certificate], key, None)?.server(false)?;
        let mut server = ServerConnection::new(settings.into())?;
        let name = "localhost".try_into().expect("a name");
        let mut client = ClientConnection::new(client(roots, None)?.into(), name)?;

        let mut bytes = Vec::new();
        client.write_tls(&mut bytes).expect("in memory");
        server.read_tls(&mut bytes.as_slice()).expect("in memory");
        server.process_new_packets()?;
        bytes.clear();
        server.write_tls(&mut bytes).expect("in memory");
        client.read_tls(&mut bytes.as_slice()).expect("in memory");
        client.process_new_packets()?;
        assert!(!client.is_handshaking());
        Ok(())
    }

    #[test]
    fn a_self_signed_certificate_works_as_its_own_ca_once_the_advice_is_followed() {
        let error = handshake(IsCa::Ca(BasicConstraints::Unconstrained)).expect_err("a CA");
        assert!(error.to_string().contains("CA:FALSE"), "{error}");
        handshake(IsCa::ExplicitNoCa).expect("no CA");
    }

    #[test]
    fn a_certificate_of_version_1_is_named() {
        const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
        let (certificate, key) = self_signed(IsCa::NoCa);
        let mut der = certificate.to_vec();
        let at = der
            .windows(5)
            .position(|bytes| bytes == VERSION_3)
            .expect("a version");
        der[at + 4] = 0;

        let error = TlsCredentials::new(vec![der.into()], key, None).expect_err("version 1");
        assert!(error.to_string().contains("X.509 version 1"), "{error}");
    }

    #[test]
    fn an_unsupported_key_is_blamed_on_its_own_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let [certificate, key] = ["node.pem", "node.key"].map(|name| dir.path().join(name));
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("made");
        std::fs::write(&certificate, made.cert.pem()).expect("written");
        // An empty sequence is a key of no known kind.
        let unknown = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n";
        std::fs::write(&key, unknown).expect("written");

        let files = TlsFiles {
            certificate,
            key,
            client_ca: None,
        };
        let error = files.load().err().expect("unsupported").to_string();
        assert!(
            error.contains("node.key is not supported; it must be RSA"),
            "{error}"
        );
    }
}
