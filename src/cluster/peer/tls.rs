//! TLS between nodes: with certificates for nodes from the CA of the cluster, or without any.

use std::{pin::Pin, sync::Arc};

use parking_lot::RwLock;
use roster_net::tls::{
    ChannelBinding, NODE_NAME, NodeCertificateError, TlsCredentials, anonymous, channel_binding,
    is_node,
};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::{
    TlsAcceptor, TlsConnector, TlsStream,
    rustls::{CertificateError, ClientConfig, Error, ServerConfig, pki_types::ServerName},
};

use crate::peer::HandshakeError;

/// A connection between two nodes. It is always encrypted.
pub(super) type PeerStream<S> = Box<TlsStream<PeerSocket<S>>>;

/// A socket whose first byte can be peeked at, and which fails when it carries no bytes for long.
pub(super) type PeerSocket<S> = BufReader<Pin<Box<TimeoutStream<S>>>>;

/// Why two nodes cannot use TLS with each other.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum PeerTlsError {
    /// Only one of the two nodes has a certificate.
    #[error(
        "one of the two nodes has a certificate and the other does not; all nodes need \
         peer_certificate_file, peer_key_file and peer_ca_file, or none"
    )]
    OneSided,
    /// The other side has no certificate.
    #[error("the other side has no certificate; `roster cert create` creates one for each node")]
    NoCertificate,
    /// The certificate comes from another CA.
    #[error(
        "the certificate of the other side does not come from a CA in peer_ca_file of this node"
    )]
    OtherCa,
    /// The certificate has expired, or is not valid yet.
    #[error(
        "the certificate of the other side has expired or is not valid yet; renew it, or set the \
         clocks right"
    )]
    Expired,
    /// The certificate is for a client or another server.
    #[error(
        "the certificate of the other side is not for a node, because it does not have the \
         subject alternative name {NODE_NAME}; `roster cert create` creates one"
    )]
    NotForNodes,
    /// Something else is wrong.
    #[error("no TLS connection is possible: {0}")]
    Failed(String),
}

impl From<&Error> for PeerTlsError {
    fn from(error: &Error) -> Self {
        use CertificateError as Wrong;
        // The times in an expiry error are dropped. Each distinct error text is logged once, so a
        // text with the current time would be logged at every attempt.
        match error {
            // The other side begins with its `Hello`, as a node without a certificate does.
            Error::InvalidMessage(_) => Self::OneSided,
            Error::NoCertificatesPresented => Self::NoCertificate,
            Error::InvalidCertificate(Wrong::UnknownIssuer | Wrong::BadSignature) => Self::OtherCa,
            Error::InvalidCertificate(
                Wrong::Expired
                | Wrong::ExpiredContext { .. }
                | Wrong::NotValidYet
                | Wrong::NotValidYetContext { .. },
            ) => Self::Expired,
            Error::InvalidCertificate(
                Wrong::NotValidForName
                | Wrong::NotValidForNameContext { .. }
                | Wrong::InvalidPurpose
                | Wrong::InvalidPurposeContext { .. },
            ) => Self::NotForNodes,
            other => Self::Failed(other.to_string()),
        }
    }
}

/// How this node starts TLS with other nodes.
#[derive(Debug)]
pub struct PeerTls(RwLock<Sides>);

/// The settings for both ends of a connection.
#[derive(Clone, Debug)]
struct Sides {
    caller: Arc<ClientConfig>,
    called: Arc<ServerConfig>,
}

impl Sides {
    /// Builds the TLS settings for calling other nodes and for answering them. Fails if other nodes
    /// would not accept the certificate.
    fn new(credentials: &TlsCredentials) -> Result<Self, NodeCertificateError> {
        let (caller, called) = credentials.between_nodes()?;
        Ok(Self {
            caller: Arc::new(caller),
            called: Arc::new(called),
        })
    }
}

impl PeerTls {
    /// Builds the TLS settings for connections between nodes. Fails if other nodes would not accept
    /// the certificate.
    pub fn new(credentials: &TlsCredentials) -> Result<Self, NodeCertificateError> {
        Sides::new(credentials).map(|sides| Self(RwLock::new(sides)))
    }

    /// Builds the TLS settings of a node without a certificate. They authenticate nobody.
    pub(super) fn anonymous() -> Result<Self, PeerTlsError> {
        let (caller, called) = anonymous().map_err(|error| PeerTlsError::from(&error))?;
        Ok(Self(RwLock::new(Sides {
            caller: Arc::new(caller),
            called: Arc::new(called),
        })))
    }

    /// Uses a renewed certificate and CA for new connections; open connections are unaffected. If
    /// other nodes would not accept the certificate, this fails and the old one stays in use.
    pub fn renew(&self, credentials: &TlsCredentials) -> Result<(), NodeCertificateError> {
        *self.0.write() = Sides::new(credentials)?;
        Ok(())
    }

    /// Does the client side of the TLS handshake on a connection that this node opened. With
    /// certificates, it fails unless the other side has one for nodes from the cluster's CA.
    pub(super) async fn call<S>(&self, socket: S) -> Result<Box<TlsStream<S>>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connector = TlsConnector::from(self.0.read().caller.clone());
        let name = ServerName::try_from(NODE_NAME)
            .map_err(|error| PeerTlsError::Failed(error.to_string()))?;
        Ok(Box::new(connector.connect(name, socket).await?.into()))
    }

    /// Does the server side of the TLS handshake. That proves at most that the caller has some
    /// certificate from the cluster's CA; [`check_caller_certificate`] checks that it is a node's.
    pub(super) async fn answer<S>(&self, socket: S) -> Result<Box<TlsStream<S>>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let acceptor = TlsAcceptor::from(self.0.read().called.clone());
        Ok(Box::new(acceptor.accept(socket).await?.into()))
    }
}

/// The value that ties the proofs of the handshake to this connection.
pub(super) fn binding_of<S>(socket: &TlsStream<S>) -> Result<ChannelBinding, PeerTlsError> {
    let binding = match socket {
        TlsStream::Client(socket) => channel_binding(socket.get_ref().1),
        TlsStream::Server(socket) => channel_binding(socket.get_ref().1),
    };
    binding.map_err(|error| PeerTlsError::from(&error))
}

/// Fails unless the caller's certificate was issued for a node.
pub(super) fn check_caller_certificate<S>(socket: &TlsStream<S>) -> Result<(), PeerTlsError> {
    let (_, connection) = socket.get_ref();
    let certificate = connection.peer_certificates().and_then(<[_]>::first);
    if certificate.is_some_and(is_node) {
        Ok(())
    } else {
        Err(PeerTlsError::NotForNodes)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
        KeyPair, date_time_ymd,
    };
    use roster_engine::membership::Cluster;
    use roster_model::{Incarnation, NodeId, Suffrage};
    use roster_net::tls::{RootCertStore, TlsFiles, client, roots};
    use roster_wire::peer::Phase;
    use tokio::io::duplex;

    use super::*;
    use crate::peer::{PeerSettings, handshake};

    struct Authority {
        pem: String,
        issuer: Issuer<'static, KeyPair>,
    }

    impl Authority {
        fn new(name: &str) -> Self {
            let (mut params, key) = (
                CertificateParams::default(),
                KeyPair::generate().expect("a key"),
            );
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
            let pem = params.self_signed(&key).expect("signed").pem();
            Self {
                pem,
                issuer: Issuer::new(params, key),
            }
        }

        /// A new certificate, for a side that trusts `trusted`.
        fn issue(
            &self,
            trusted: &Self,
            change: impl FnOnce(&mut CertificateParams),
        ) -> (TlsCredentials, RootCertStore) {
            let mut params = CertificateParams::new([NODE_NAME.to_owned()]).expect("a name");
            params.extended_key_usages = vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ];
            change(&mut params);
            let key = KeyPair::generate().expect("a key");
            let pem = params.signed_by(&key, &self.issuer).expect("signed").pem();
            let dir = tempfile::tempdir().expect("a directory");
            let files = [
                ("node.pem", pem),
                ("node.key", key.serialize_pem()),
                ("ca.pem", trusted.pem.clone()),
            ];
            let [certificate, key, ca] = files.map(|(name, content)| {
                let path = dir.path().join(name);
                fs::write(&path, content).expect("written");
                path
            });
            let roots = roots(&ca).expect("a CA");
            (
                TlsFiles {
                    certificate,
                    key,
                    client_ca: Some(ca),
                }
                .load()
                .expect("usable")
                .0,
                roots,
            )
        }

        fn node(&self) -> PeerTls {
            PeerTls::new(&self.issue(self, |_| {}).0).expect("a certificate for a node")
        }
    }

    /// Calls with any certificate, or without one. A node would refuse to start with a wrong one.
    fn caller(own: Option<&TlsCredentials>, roots: RootCertStore) -> PeerTls {
        let tls = Authority::new("ours").node();
        tls.0.write().caller = Arc::new(client(roots, own).expect("settings"));
        tls
    }

    /// How the handshake ends for the caller and for the called node.
    async fn connect(tls: [Option<PeerTls>; 2]) -> [Result<(), HandshakeError>; 2] {
        let mut ids = 1..;
        let [caller, called] = tls.map(|tls| {
            let settings = PeerSettings {
                tls: tls.map(Arc::new),
                ..PeerSettings::default()
            };
            let this = Incarnation {
                node: NodeId(ids.next().expect("endless")),
                since: 5,
            };
            let cluster = Cluster {
                this,
                address: "n:8848".into(),
                phase: Phase::Serving,
                suffrage: Suffrage::Voter,
                peers: Vec::new(),
            };
            handshake::NodeCredentials::new(&settings, &cluster)
        });
        let (one, two) = duplex(100_000);
        let (greeted, welcomed) = tokio::join!(
            async {
                caller
                    .as_caller(&caller.methods()[0], one)
                    .await
                    .map(|(socket, _)| assert_eq!(check_caller_certificate(&socket), Ok(())))
            },
            async {
                called
                    .as_listener(two)
                    .await
                    .map(|(socket, _)| assert_eq!(check_caller_certificate(&socket), Ok(())))
            },
        );
        [greeted, welcomed]
    }

    #[tokio::test]
    async fn only_nodes_with_a_certificate_for_nodes_are_accepted() {
        let (ca, other) = (Authority::new("ours"), Authority::new("theirs"));
        assert_eq!(
            connect([Some(ca.node()), Some(ca.node())]).await,
            [Ok(()), Ok(())]
        );

        let client = ca.issue(&ca, |params| {
            params.subject_alt_names.clear();
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        });
        let server = ca.issue(&ca, |params| {
            params.subject_alt_names = CertificateParams::new(["n1.example".to_owned()])
                .expect("a name")
                .subject_alt_names;
        });
        let expired = ca.issue(&ca, |params| params.not_after = date_time_ymd(2020, 1, 1));
        let foreign = other.issue(&ca, |_| {});
        for ((own, roots), rejection, told) in [
            (client, PeerTlsError::NotForNodes, "is not for a node"),
            (server, PeerTlsError::NotForNodes, "is not for a node"),
            (expired, PeerTlsError::Expired, "CertificateExpired"),
            (foreign, PeerTlsError::OtherCa, "UnknownCA"),
        ] {
            let [greeted, welcomed] =
                connect([Some(caller(Some(&own), roots)), Some(ca.node())]).await;
            assert_eq!(welcomed, Err(rejection.into()));
            assert!(
                matches!(&greeted, Err(HandshakeError::RejectedByPeer(why)) if why.contains(told)),
                "{greeted:?}"
            );
        }
        let without = caller(None, ca.issue(&ca, |_| {}).1);
        let [_, welcomed] = connect([Some(without), Some(ca.node())]).await;
        assert_eq!(welcomed, Err(PeerTlsError::NoCertificate.into()));
    }

    #[tokio::test]
    async fn a_caller_only_accepts_certificates_for_nodes() {
        let (ca, other) = (Authority::new("ours"), Authority::new("theirs"));
        let (foreign, _) = other.issue(&ca, |_| {});
        let (server, _) = ca.issue(&ca, |params| {
            params.subject_alt_names = CertificateParams::new(["n1.example".to_owned()])
                .expect("a name")
                .subject_alt_names;
        });
        for (own, rejection) in [
            (foreign, PeerTlsError::OtherCa),
            (server, PeerTlsError::NotForNodes),
        ] {
            let called = ca.node();
            called.0.write().called = Arc::new(own.server(true).expect("settings"));
            assert_eq!(
                connect([Some(ca.node()), Some(called)]).await[0],
                Err(rejection.into())
            );
        }
    }

    #[tokio::test]
    async fn nodes_with_and_without_a_certificate_say_what_is_wrong() {
        let ca = Authority::new("ours");
        for tls in [[Some(ca.node()), None], [None, Some(ca.node())]] {
            assert_eq!(
                connect(tls).await,
                [(); 2].map(|()| Err(PeerTlsError::OneSided.into()))
            );
        }
    }

    #[test]
    fn a_node_rejects_a_certificate_that_others_would_reject() {
        let (ca, other) = (Authority::new("ours"), Authority::new("theirs"));
        let new = |(own, _): (TlsCredentials, _)| {
            PeerTls::new(&own)
                .map(|_| ())
                .map_err(|error| error.to_string())
        };
        let nameless = new(ca.issue(&ca, |params| params.subject_alt_names.clear()));
        assert!(
            nameless
                .expect_err("a client")
                .contains("does not have the subject alternative name")
        );
        assert!(
            new(other.issue(&ca, |_| {}))
                .expect_err("another CA")
                .contains("does not come from a CA")
        );
        assert_eq!(
            new(ca.issue(&ca, |params| params.not_after = date_time_ymd(2020, 1, 1))),
            Ok(())
        );
    }
}
