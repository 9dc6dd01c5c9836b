//! The handshake: mutual authentication of two nodes.
//!
//! Both nodes send a `Hello`. Then each proves that it knows the secret of the cluster, without
//! sending it. With certificates, TLS begins before the `Hello`s, and otherwise after them.
//! `proto/peer.proto` describes the steps.
//!
//! Promises:
//! - The proofs, and everything after them, are encrypted.
//! - A proof is only valid on its own TLS connection, from its own side, and together with both
//!   unchanged `Hello`s. So a relay cannot end TLS and pass the proofs on.
//! - A node that accepts a connection proves nothing until the caller has proved that it knows the
//!   secret.

use std::{
    io,
    ops::RangeInclusive,
    sync::{Arc, atomic::AtomicUsize},
};

use bytes::Bytes;
use compact_str::CompactString;
use prost::Message;
use ring::hmac;
use roster_engine::membership::Cluster;
use roster_model::{Incarnation, NodeId};
use roster_net::tls::ChannelBinding;
use roster_wire::{
    peer::{MessageError, PROTOCOL_VERSION, decode_incarnation, encode_incarnation},
    proto::{peer as proto, peer::handshake::Step},
};
use thiserror::Error;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::{TlsStream, rustls};
use tonic::{Code, Status};

use crate::peer::{
    IDLE_TIMEOUT, PeerSettings,
    tls::{PeerSocket, PeerStream, PeerTls, PeerTlsError, binding_of, check_caller_certificate},
};

/// The maximum number of bytes of a step. HTTP and TLS begin with bytes that would be a greater
/// length, so they are rejected at once.
const STEP_BYTES: u16 = 4 * 1024;

/// The first bytes of TLS records.
const TLS_RECORDS: RangeInclusive<u16> = 0x14..=0x17;

/// Why two nodes do not talk to each other.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum HandshakeError {
    /// The other side sends something else than a handshake.
    #[error("the other side does not speak the cluster protocol of Roster: {0}")]
    Illegible(#[from] MessageError),
    /// The other node has another version of the protocol. The text names neither side as "this
    /// node", because both write it to their logs.
    #[error(
        "the two nodes run releases of Roster that cannot form a cluster (versions {0} and \
         {PROTOCOL_VERSION} of the cluster protocol). To upgrade, stop all nodes, give them the \
         same binary, and start them again (docs/guides/upgrade.md)"
    )]
    Version(u32),
    /// The other node belongs to another cluster.
    #[error("this node is of cluster {ours:?}, not of {theirs:?}")]
    Cluster {
        /// The cluster of this node.
        ours: CompactString,
        /// The cluster of the other node.
        theirs: String,
    },
    /// The two nodes cannot use TLS with each other.
    #[error(transparent)]
    Tls(#[from] PeerTlsError),
    /// This node has nothing that distinguishes other nodes from strangers.
    #[error(
        "this node lets other machines connect, but has neither peer_secret nor \
         peer_certificate_file, so it rejects all nodes; set one of them and restart it"
    )]
    Unprotected,
    /// The secrets of the two nodes differ.
    #[error("the cluster's peer_secret differs from this node's")]
    Secret,
    /// The other node has the id of this node.
    #[error(
        "{0} is this node's own id: either the node dialled itself, or a data directory was copied"
    )]
    OwnId(NodeId),
    /// The other node is not a member.
    #[error("node {id} at {address:?} is not a member: no member has that address")]
    Stranger {
        /// Id of the other node.
        id: NodeId,
        /// The main address that the other node names.
        address: String,
    },
    /// Another run of the calling node answers at the address of a member.
    #[error("node {0} is running elsewhere: it has just restarted, or a data directory was copied")]
    Duplicate(NodeId),
    /// The node at the address of a member has data of another Raft group.
    #[error("{0} belongs to another cluster")]
    OtherGroup(CompactString),
    /// A newer run of the calling node is connected already.
    #[error("node {0} is connected already after a later start: a data directory was copied")]
    Outlived(NodeId),
    /// The other node rejects this one, and says why.
    #[error("{0}")]
    RejectedByPeer(String),
    /// The connection ended.
    #[error("the connection ended during the handshake: {0}")]
    Ended(io::ErrorKind),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(rustls::Error::AlertReceived(alert)) => Self::RejectedByPeer(format!(
                "the TLS connection was rejected ({alert:?}); the other node's log has the reason"
            )),
            Some(error) => PeerTlsError::from(error).into(),
            None => Self::Ended(error.kind()),
        }
    }
}

impl HandshakeError {
    /// The gRPC status for this error.
    pub(super) fn status(&self) -> Status {
        let code = match self {
            HandshakeError::Outlived(_) => Code::FailedPrecondition,
            _ => Code::PermissionDenied,
        };
        Status::new(code, self.to_string())
    }
}

/// The node at the other end of a connection. It knows the secret of the cluster, but need not be a
/// member.
#[derive(Clone, Debug)]
pub struct RemoteNode {
    pub(super) incarnation: Incarnation,
    pub(crate) address: CompactString,
    /// The bytes that have arrived on the connection, if the other node opened it.
    pub(super) received: Arc<AtomicUsize>,
}

/// How this node identifies itself, and what other nodes must know.
pub(super) struct NodeCredentials {
    cluster: CompactString,
    /// Usually one. While the secret changes or certificates are introduced there are more, the
    /// preferred one first.
    methods: Vec<AuthenticationMethod>,
    /// For the methods without a certificate.
    anonymous_tls: Result<PeerTls, PeerTlsError>,
    unprotected: bool,
    this: Incarnation,
    address: CompactString,
}

/// One way in which two nodes recognize each other.
pub(super) struct AuthenticationMethod {
    /// The secret of the cluster.
    key: hmac::Key,
    certificate: Option<Arc<PeerTls>>,
}

/// The two ends of a connection.
#[derive(Clone, Copy)]
enum HandshakeSide {
    Caller = 1,
    Listener = 2,
}

/// The encoded `Hello`s of a connection.
struct Hellos {
    caller: Bytes,
    listener: Bytes,
}

/// What the proofs of a connection cover.
struct Transcript {
    binding: ChannelBinding,
    hellos: Hellos,
}

impl Transcript {
    fn new<S>(socket: &TlsStream<S>, hellos: Hellos) -> Result<Self, PeerTlsError> {
        let binding = binding_of(socket)?;
        Ok(Self { binding, hellos })
    }

    /// The bytes that `side` signs as its proof. It can be neither reflected, replayed nor relayed.
    fn signed_by(&self, side: HandshakeSide) -> Vec<u8> {
        let Hellos { caller, listener } = &self.hellos;
        [
            &[side as u8],
            &self.binding[..],
            &(caller.len() as u64).to_be_bytes(),
            caller,
            listener,
        ]
        .concat()
    }
}

impl NodeCredentials {
    /// Derives the accepted authentication methods from the settings: the current secret, the
    /// previous secret, and, while certificates are optional, both without a certificate.
    pub(super) fn new(settings: &PeerSettings, cluster: &Cluster) -> Self {
        let mut secrets = vec![&settings.secret];
        secrets.extend(&settings.previous_secret);
        let allows_secret_only = settings.tls.is_some() && settings.is_tls_optional;

        // The methods are tried in this order, so those that give up the certificate come last.
        let mut methods = Vec::new();
        let mut fallbacks = Vec::new();
        for secret in secrets {
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret.0.as_bytes());
            methods.push(AuthenticationMethod {
                key: key.clone(),
                certificate: settings.tls.clone(),
            });
            // Without a certificate, only a secret keeps strangers out.
            if allows_secret_only && !secret.0.is_empty() {
                fallbacks.push(AuthenticationMethod {
                    key,
                    certificate: None,
                });
            }
        }
        methods.append(&mut fallbacks);

        Self {
            cluster: settings.cluster.clone(),
            methods,
            anonymous_tls: PeerTls::anonymous(),
            unprotected: settings.unprotected,
            this: cluster.this,
            address: cluster.address.clone(),
        }
    }

    /// The authentication methods, the preferred one first. A caller tries each on a new
    /// connection. There is at least one.
    pub(super) fn methods(&self) -> &[AuthenticationMethod] {
        &self.methods
    }

    /// Does the handshake on a connection that this node opened. Returns the connection, ready for
    /// gRPC, and the node that answers.
    pub(super) async fn as_caller<S>(
        &self,
        method: &AuthenticationMethod,
        socket: S,
    ) -> Result<(PeerStream<S>, RemoteNode), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut socket = peer_socket(socket);
        let ((hellos, node), mut socket) = if let Some(tls) = &method.certificate {
            let mut socket = tls.call(socket).await?;
            (self.greet(&mut socket).await?, socket)
        } else {
            let greeted = self.greet(&mut socket).await?;
            (greeted, self.anonymous_tls()?.call(socket).await?)
        };

        // Both sides prove that they have the secret, the caller first.
        let transcript = Transcript::new(&socket, hellos)?;
        let own_proof = method.prove(HandshakeSide::Caller, &transcript);
        send(&mut socket, Step::Proof(own_proof)).await?;
        let proof = receive_proof(&mut socket).await?;
        method.verify(HandshakeSide::Listener, &transcript, &proof)?;

        Ok((socket, node))
    }

    /// Does the handshake on a connection that another node opened. Returns the connection, ready
    /// for gRPC, and the calling node, which need not be a member. A rejected caller is sent the
    /// reason.
    pub(super) async fn as_listener<S>(
        &self,
        socket: S,
    ) -> Result<(PeerStream<S>, RemoteNode), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        // A caller with a certificate begins with TLS, and any other with its `Hello`.
        let mut socket = peer_socket(socket);
        let has_certificate = socket
            .fill_buf()
            .await?
            .first()
            .is_some_and(|byte| TLS_RECORDS.contains(&u16::from(*byte)));

        // If this node does not allow the caller's choice, it goes on with its preferred method.
        // The handshake then fails with an error that explains the mismatch.
        let method = self
            .methods_with(has_certificate)
            .next()
            .unwrap_or(&self.methods[0]);
        let ((hellos, node), mut socket) = if let Some(tls) = &method.certificate {
            let mut socket = tls.answer(socket).await?;
            let certificate = check_caller_certificate(&socket);
            let welcomed = self.welcome(&mut socket, certificate).await;
            (report_rejection(&mut socket, welcomed).await?, socket)
        } else {
            let welcomed = self.welcome(&mut socket, Ok(())).await;
            let welcomed = report_rejection(&mut socket, welcomed).await?;
            (welcomed, self.anonymous_tls()?.answer(socket).await?)
        };

        let transcript = Transcript::new(&socket, hellos)?;
        let proven = self
            .answer_proof(&mut socket, &transcript, has_certificate)
            .await;
        report_rejection(&mut socket, proven).await?;
        Ok((socket, node))
    }

    fn methods_with(&self, certificate: bool) -> impl Iterator<Item = &AuthenticationMethod> {
        self.methods
            .iter()
            .filter(move |method| method.certificate.is_some() == certificate)
    }

    fn anonymous_tls(&self) -> Result<&PeerTls, PeerTlsError> {
        self.anonymous_tls.as_ref().map_err(Clone::clone)
    }

    /// The caller's part in the exchange of `Hello`s. Also returns who the listener claims to be.
    async fn greet(
        &self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<(Hellos, RemoteNode), HandshakeError> {
        let caller = self.hello();
        send(socket, Step::Hello(caller.clone())).await?;
        let listener = receive_hello(socket).await?;
        let node = self.check_hello(&listener)?;
        Ok((Hellos { caller, listener }, node))
    }

    /// The listener's part in the exchange of `Hello`s. Also returns who the caller claims to be. A
    /// caller whose `certificate` is wrong gets no `Hello`.
    async fn welcome(
        &self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
        certificate: Result<(), PeerTlsError>,
    ) -> Result<(Hellos, RemoteNode), HandshakeError> {
        // Unread bytes would reset the connection before the caller has read the rejection.
        let caller = receive_hello(socket).await?;
        certificate?;
        let node = self.check_hello(&caller)?;

        let listener = self.hello();
        send(socket, Step::Hello(listener.clone())).await?;
        Ok((Hellos { caller, listener }, node))
    }

    /// Verifies the caller's proof, and only then sends the listener's.
    async fn answer_proof(
        &self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
        transcript: &Transcript,
        has_certificate: bool,
    ) -> Result<(), HandshakeError> {
        // The caller may have the current secret or the previous one.
        let proof = receive_proof(socket).await?;
        let is_proven = |method: &&AuthenticationMethod| {
            method
                .verify(HandshakeSide::Caller, transcript, &proof)
                .is_ok()
        };
        let method = self
            .methods_with(has_certificate)
            .find(is_proven)
            .ok_or(HandshakeError::Secret)?;

        let own_proof = method.prove(HandshakeSide::Listener, transcript);
        send(socket, Step::Proof(own_proof)).await
    }

    /// Builds the encoded first message of a handshake: this node's protocol version, cluster,
    /// address and incarnation.
    fn hello(&self) -> Bytes {
        let hello = proto::Hello {
            version: PROTOCOL_VERSION,
            cluster: self.cluster.as_str().into(),
            address: self.address.as_str().into(),
            incarnation: Some(encode_incarnation(self.this)),
        };
        hello.encode_to_vec().into()
    }

    /// Decodes another node's `Hello`, and returns who it claims to be; its proof is checked later.
    /// Fails for another protocol version or cluster, for this node's own id, and always if this
    /// node is `unprotected`: open to other machines, with neither a secret nor a certificate.
    ///
    /// The version comes first, because the other fields may mean something else in another
    /// version.
    fn check_hello(&self, hello: &Bytes) -> Result<RemoteNode, HandshakeError> {
        if self.unprotected {
            return Err(HandshakeError::Unprotected);
        }

        let hello =
            proto::Hello::decode(hello.clone()).map_err(|_| MessageError::Missing("a hello"))?;
        if hello.version != PROTOCOL_VERSION {
            return Err(HandshakeError::Version(hello.version));
        }
        if hello.cluster != self.cluster {
            return Err(HandshakeError::Cluster {
                ours: self.cluster.clone(),
                theirs: hello.cluster,
            });
        }

        let incarnation = decode_incarnation(hello.incarnation)?;
        if incarnation.node == self.this.node {
            return Err(HandshakeError::OwnId(incarnation.node));
        }
        Ok(RemoteNode {
            incarnation,
            address: hello.address.into(),
            received: Arc::default(),
        })
    }
}

impl AuthenticationMethod {
    /// Computes the HMAC by which `side` proves that it knows the cluster secret.
    fn prove(&self, side: HandshakeSide, transcript: &Transcript) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.key, &transcript.signed_by(side)).as_ref())
    }

    /// Checks that `side` has made `proof` with the cluster secret. The comparison takes constant
    /// time.
    fn verify(
        &self,
        side: HandshakeSide,
        transcript: &Transcript,
        proof: &[u8],
    ) -> Result<(), HandshakeError> {
        hmac::verify(&self.key, &transcript.signed_by(side), proof)
            .map_err(|_| HandshakeError::Secret)
    }
}

/// Wraps a socket, so that it fails when it is idle for too long, and its first byte can be peeked
/// at.
fn peer_socket<S: AsyncRead + AsyncWrite>(socket: S) -> PeerSocket<S> {
    let mut socket = TimeoutStream::new(socket);
    socket.set_read_timeout(Some(IDLE_TIMEOUT));
    // HTTP/2 stops reading while it cannot write.
    socket.set_write_timeout(Some(IDLE_TIMEOUT));
    // The first byte tells whether a caller has a certificate. Longer reads pass by the buffer.
    BufReader::with_capacity(1, Box::pin(socket))
}

/// Sends the caller the reason if a step of the listener has failed.
async fn report_rejection<T>(
    socket: &mut (impl AsyncWrite + Unpin),
    result: Result<T, HandshakeError>,
) -> Result<T, HandshakeError> {
    let Err(rejection) = result else {
        return result;
    };
    // The caller may be gone.
    let _ = send(socket, Step::Refusal(rejection.to_string())).await;
    Err(rejection)
}

/// Writes one step of the handshake, preceded by its length in two bytes.
async fn send(socket: &mut (impl AsyncWrite + Unpin), step: Step) -> Result<(), HandshakeError> {
    let step = proto::Handshake { step: Some(step) }.encode_to_vec();
    let length = u16::try_from(step.len())
        .ok()
        .filter(|length| *length <= STEP_BYTES);
    let length = length.ok_or(MessageError::Range("the length of the cluster name"))?;
    socket
        .write_all(&[&length.to_be_bytes(), &*step].concat())
        .await?;
    Ok(socket.flush().await?)
}

/// Reads one step of the handshake. A rejection by the other node becomes an error, and so does
/// unexpected TLS.
async fn receive(socket: &mut (impl AsyncRead + Unpin)) -> Result<Step, HandshakeError> {
    let length = socket.read_u16().await?;
    // If the other side speaks TLS, the first byte is the type of a record.
    let first_byte = length >> 8;
    if TLS_RECORDS.contains(&first_byte) {
        return Err(PeerTlsError::OneSided.into());
    }
    if length > STEP_BYTES {
        return Err(MessageError::Range("the length of a handshake").into());
    }

    let mut bytes = vec![0; length.into()];
    socket.read_exact(&mut bytes).await?;
    let step = proto::Handshake::decode(&*bytes)
        .ok()
        .and_then(|handshake| handshake.step);

    match step.ok_or(MessageError::Missing("a step of the handshake"))? {
        // The reason goes into the log, and the other side may be anybody.
        Step::Refusal(why) => Err(HandshakeError::RejectedByPeer(
            why.replace(char::is_control, " "),
        )),
        step => Ok(step),
    }
}

async fn receive_hello(socket: &mut (impl AsyncRead + Unpin)) -> Result<Bytes, HandshakeError> {
    match receive(socket).await? {
        Step::Hello(hello) => Ok(hello),
        _ => Err(MessageError::Missing("a hello").into()),
    }
}

async fn receive_proof(socket: &mut (impl AsyncRead + Unpin)) -> Result<Bytes, HandshakeError> {
    match receive(socket).await? {
        Step::Proof(proof) => Ok(proof),
        _ => Err(MessageError::Missing("a proof").into()),
    }
}

#[cfg(test)]
mod tests;
