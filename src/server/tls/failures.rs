//! Tells operators why clients cannot connect with TLS, and what to do. The clients themselves only
//! say that they are not connected.

use std::{io, net::SocketAddr};

use roster_runtime::LogLimit;
use tokio_rustls::rustls::{AlertDescription, Error};

/// Why a client cannot connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Problem {
    /// An HTTP client without TLS, but only TLS is accepted.
    PlainHttp,
    /// The same with a gRPC client.
    PlainGrpc,
    /// The client does not accept the certificate of this node.
    Rejected,
    /// The client says that the certificate of this node has expired.
    Expired,
    /// The client has no certificate, but needs one.
    NoCertificate,
    /// The certificate of the client is not accepted.
    WrongCertificate,
    /// The client and this node have no common version of TLS, or no common cipher.
    Incompatible,
}

impl Problem {
    /// Classifies the error of a failed TLS handshake. `None` if there is no advice for the
    /// operator.
    pub(super) fn of(error: &Error) -> Option<Self> {
        use AlertDescription as Alert;
        match error {
            Error::AlertReceived(
                Alert::UnknownCA
                | Alert::BadCertificate
                | Alert::CertificateUnknown
                | Alert::UnsupportedCertificate,
            ) => Some(Self::Rejected),
            Error::AlertReceived(Alert::CertificateExpired) => Some(Self::Expired),
            Error::AlertReceived(Alert::ProtocolVersion | Alert::HandshakeFailure)
            | Error::PeerIncompatible(_) => Some(Self::Incompatible),
            Error::NoCertificatesPresented => Some(Self::NoCertificate),
            Error::InvalidCertificate(_) => Some(Self::WrongCertificate),
            _ => None,
        }
    }

    /// The text for the log that tells the operator what is wrong, and what to do.
    fn advice(self) -> &'static str {
        match self {
            Self::PlainHttp => {
                "it does not use TLS, but the setting `tls` is \"only\". Write https:// in front \
                 of the server address in the client"
            }
            Self::PlainGrpc => {
                "it does not use TLS, but the setting `tls` is \"only\". Turn TLS on in the \
                 client. Java: nacos.remote.client.rpc.tls.enable=true, Go: WithTLS, Python: \
                 tls_config, Rust: the feature tls"
            }
            Self::Rejected => {
                "it does not accept the certificate of this node. Give the client the file with \
                 the CA of this certificate, and check that the certificate has the host name or \
                 IP address that the client uses"
            }
            Self::Expired => "the certificate of this node has expired, or a clock is wrong",
            Self::NoCertificate => {
                "it has no certificate, but the setting `tls_client_certificate_required` is on. \
                 Give it one"
            }
            Self::WrongCertificate => {
                "its certificate is not valid. Give it one that comes from a CA in the file \
                 `tls_client_ca_file`"
            }
            Self::Incompatible => {
                "it has no version of TLS in common with this node, which needs TLS 1.2 or 1.3"
            }
        }
    }

    /// Logs a warning with advice that the client at `peer` cannot connect. `logged` limits this to
    /// once an hour for each IP address and problem, so that clients that retry cannot flood the
    /// log.
    pub(super) fn report(self, logged: &LogLimit, peer: SocketAddr, error: Option<&io::Error>) {
        let client = peer.ip().to_canonical();
        if logged.allows(client.into(), (client, self)) {
            let error = error.map(|error| format!(" ({error})")).unwrap_or_default();
            tracing::warn!(%client, "a client cannot connect: {}{error}", self.advice());
        }
    }
}
