//! The handshake: mutual authentication of two nodes.
//!
//! With certificates, the connection first becomes a TLS connection. Then both nodes send a `Hello` with random bytes, and a proof
//! that they know the secret of the cluster. The secret itself is never sent. `proto/peer.proto` describes the steps.
//!
//! Promises:
//! - A proof is only valid on its own connection, from its own side, and together with both unchanged `Hello`s.
//! - A node that accepts a connection proves nothing until the caller has proved that it knows the secret.

use std::{io, ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use compact_str::CompactString;
use prost::Message;
use ring::hmac;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::rustls;
use tokio_util::either::Either;
use tonic::{Code, Status};

use crate::{
    cluster::peer::{
        PeerSettings,
        tls::{PeerStream, PeerTls, PeerTlsError, check_caller},
    },
    engine::membership::Cluster,
    model::{Incarnation, NodeId},
    proto::{peer as proto, peer::handshake::Step},
    runtime::draw_bits,
    wire::peer::{MessageError, PROTOCOL_VERSION, decode_life, encode_life},
};

/// The most bytes of a step. HTTP and TLS begin with bytes that would be a greater length, so they are refused at once.
const STEP_BYTES: u16 = 4 * 1024;

/// The first bytes of TLS records.
const TLS_RECORDS: RangeInclusive<u16> = 0x14..=0x17;

/// Why two nodes do not talk to each other.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum HandshakeError {
    /// The other side sends something else than a handshake.
    #[error("the other side does not speak the cluster protocol of Roster: {0}")]
    Illegible(#[from] MessageError),
    /// The other node has another version of the protocol.
    #[error(
        "the other node speaks version {0} of the cluster protocol, and this node speaks version {PROTOCOL_VERSION}"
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
        "this node lets other machines connect, but has neither peer_secret nor peer_certificate, so it refuses all nodes; \
         set one of them and restart it"
    )]
    Unprotected,
    /// The secrets of the two nodes differ.
    #[error("the secret of the cluster (peer_secret) differs from that of this node")]
    Secret,
    /// The other node has the id of this node.
    #[error("{0} is this node's own id: either the node dialled itself, or a data directory was copied")]
    OwnId(NodeId),
    /// The other node is not a member.
    #[error("node {id} at {address:?} is not a member: neither its address nor its id is known here")]
    Stranger {
        /// Id of the other node.
        id: NodeId,
        /// The main address that the other node names.
        address: String,
    },
    /// A newer run of the calling node is connected already.
    #[error("node {0} is connected already after a later start: a data directory was copied")]
    Outlived(NodeId),
    /// The other node refuses this one, and says why.
    #[error("{0}")]
    Told(String),
    /// The connection ended.
    #[error("the connection ended during the handshake: {0}")]
    Ended(io::ErrorKind),
    /// The system has no random numbers.
    #[error("no handshake is possible without random numbers: {0}")]
    Random(#[from] getrandom::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(rustls::Error::AlertReceived(alert)) => {
                Self::Told(format!("the TLS connection was refused ({alert:?}); the log over there has the reason"))
            }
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

/// The node at the other end of a connection. It knows the secret of the cluster, but need not be a member.
#[derive(Clone, Debug)]
pub struct RemoteNode {
    pub(super) life: Incarnation,
    pub(super) address: CompactString,
}

/// How this node identifies itself, and what other nodes must know.
pub(super) struct NodeCredentials {
    cluster: CompactString,
    /// The secret of the cluster.
    key: hmac::Key,
    tls: Option<Arc<PeerTls>>,
    unprotected: bool,
    this: Incarnation,
    address: CompactString,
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

impl Hellos {
    /// What a side confirms with its proof.
    fn signed_by(&self, side: HandshakeSide) -> Vec<u8> {
        [&[side as u8], &(self.caller.len() as u64).to_be_bytes()[..], &self.caller, &self.listener].concat()
    }
}

impl NodeCredentials {
    pub(super) fn new(settings: &PeerSettings, cluster: &Cluster) -> Self {
        Self {
            cluster: settings.cluster.clone(),
            key: hmac::Key::new(hmac::HMAC_SHA256, settings.secret.0.as_bytes()),
            tls: settings.tls.clone(),
            unprotected: settings.unprotected,
            this: cluster.this,
            address: cluster.address.clone(),
        }
    }

    /// Does the handshake on a connection that this node opened. Returns who answers, and the connection for everything else.
    pub(super) async fn as_caller<S>(&self, socket: S) -> Result<(PeerStream<S>, RemoteNode), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut socket = match &self.tls {
            None => Either::Left(socket),
            Some(tls) => Either::Right(Box::new(tls.call(socket).await?)),
        };
        let caller = self.hello()?;
        send(&mut socket, Step::Hello(caller.clone())).await?;
        let listener = receive_hello(&mut socket).await?;
        let node = self.check(&listener)?;
        let hellos = Hellos { caller, listener };
        send(&mut socket, Step::Proof(self.prove(HandshakeSide::Caller, &hellos))).await?;
        self.verify(HandshakeSide::Listener, &hellos, &receive_proof(&mut socket).await?)?;
        Ok((socket, node))
    }

    /// Does the handshake on a connection that another node opened. Returns who calls, and the connection for everything else.
    /// Tells the caller why it is refused.
    pub(super) async fn as_listener<S>(&self, socket: S) -> Result<(PeerStream<S>, RemoteNode), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut socket = match &self.tls {
            None => Either::Left(socket),
            Some(tls) => Either::Right(Box::new(tls.answer(socket).await?)),
        };
        match self.check_caller(&mut socket).await {
            Ok(caller) => Ok((socket, caller)),
            Err(refusal) => {
                // The caller may be gone.
                let _ = send(&mut socket, Step::Refusal(refusal.to_string())).await;
                Err(refusal)
            }
        }
    }

    async fn check_caller<S>(&self, socket: &mut PeerStream<S>) -> Result<RemoteNode, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let caller = receive_hello(socket).await?;
        check_caller(socket)?;
        let node = self.check(&caller)?;
        let listener = self.hello()?;
        send(socket, Step::Hello(listener.clone())).await?;
        let hellos = Hellos { caller, listener };
        self.verify(HandshakeSide::Caller, &hellos, &receive_proof(socket).await?)?;
        send(socket, Step::Proof(self.prove(HandshakeSide::Listener, &hellos))).await?;
        Ok(node)
    }

    /// A new `Hello` of this node, encoded.
    fn hello(&self) -> Result<Bytes, HandshakeError> {
        let hello = proto::Hello {
            version: PROTOCOL_VERSION,
            cluster: self.cluster.as_str().into(),
            challenge: draw_bits()?.to_be_bytes().to_vec().into(),
            address: self.address.as_str().into(),
            life: Some(encode_life(self.this)),
        };
        Ok(hello.encode_to_vec().into())
    }

    /// Checks the `Hello` of another node. Starts with the version: the other fields may mean something else in another version.
    fn check(&self, hello: &Bytes) -> Result<RemoteNode, HandshakeError> {
        if self.unprotected {
            return Err(HandshakeError::Unprotected);
        }
        let hello = proto::Hello::decode(hello.clone()).map_err(|_| MessageError::Missing("a hello"))?;
        if hello.version != PROTOCOL_VERSION {
            return Err(HandshakeError::Version(hello.version));
        }
        if hello.cluster != self.cluster {
            return Err(HandshakeError::Cluster { ours: self.cluster.clone(), theirs: hello.cluster });
        }
        let life = decode_life(hello.life)?;
        if life.node == self.this.node {
            return Err(HandshakeError::OwnId(life.node));
        }
        Ok(RemoteNode { life, address: hello.address.into() })
    }

    fn prove(&self, side: HandshakeSide, hellos: &Hellos) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.key, &hellos.signed_by(side)).as_ref())
    }

    /// Checks the proof of the other side. Takes the same time for all wrong ones.
    fn verify(&self, side: HandshakeSide, hellos: &Hellos, proof: &[u8]) -> Result<(), HandshakeError> {
        hmac::verify(&self.key, &hellos.signed_by(side), proof).map_err(|_| HandshakeError::Secret)
    }
}

async fn send(socket: &mut (impl AsyncWrite + Unpin), step: Step) -> Result<(), HandshakeError> {
    let step = proto::Handshake { step: Some(step) }.encode_to_vec();
    let length = u16::try_from(step.len()).ok().filter(|length| *length <= STEP_BYTES);
    let length = length.ok_or(MessageError::Range("the length of the cluster name"))?;
    socket.write_all(&[&length.to_be_bytes(), &*step].concat()).await?;
    Ok(socket.flush().await?)
}

async fn receive(socket: &mut (impl AsyncRead + Unpin)) -> Result<Step, HandshakeError> {
    let length = socket.read_u16().await?;
    if TLS_RECORDS.contains(&(length >> 8)) {
        return Err(PeerTlsError::OneSided.into());
    }
    if length > STEP_BYTES {
        return Err(MessageError::Range("the length of a handshake").into());
    }
    let mut step = vec![0; length.into()];
    socket.read_exact(&mut step).await?;
    let step = proto::Handshake::decode(&*step).ok().and_then(|handshake| handshake.step);
    match step.ok_or(MessageError::Missing("a step of the handshake"))? {
        // It goes into the log, and the other side may be anybody.
        Step::Refusal(why) => Err(HandshakeError::Told(why.replace(char::is_control, " "))),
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
mod tests {
    use tokio::io::duplex;

    use super::*;
    use crate::wire::peer::Phase;

    fn credentials(id: u128, cluster: &str, secret: &str) -> NodeCredentials {
        let settings = PeerSettings { cluster: cluster.into(), secret: secret.into(), ..PeerSettings::default() };
        let this = Incarnation { node: NodeId(id), since: 5 };
        NodeCredentials::new(
            &settings,
            &Cluster { this, address: "n:8848".into(), phase: Phase::Serving, peers: Vec::new() },
        )
    }

    /// The results of the caller and of the listener.
    async fn shake(
        caller: &NodeCredentials,
        listener: &NodeCredentials,
    ) -> [Result<(Incarnation, CompactString), HandshakeError>; 2] {
        let (mut one, mut two) = duplex(10_000);
        let (greeted, welcomed) = tokio::join!(caller.as_caller(&mut one), listener.as_listener(&mut two));
        let of = |(_, node): (_, RemoteNode)| (node.life, node.address);
        [greeted.map(of), welcomed.map(of)]
    }

    #[tokio::test]
    async fn both_nodes_learn_who_the_other_is() {
        for secret in ["", "s"] {
            let (caller, listener) = (credentials(1, "a", secret), credentials(2, "a", secret));
            let node = |id| Ok((Incarnation { node: NodeId(id), since: 5 }, "n:8848".into()));
            assert_eq!(shake(&caller, &listener).await, [node(2), node(1)]);
        }
    }

    #[tokio::test]
    async fn both_nodes_learn_why_they_do_not_match() {
        let listener = credentials(2, "a", "s");
        let cluster = HandshakeError::Cluster { ours: "a".into(), theirs: "b".into() };
        for (caller, expected) in [
            (credentials(1, "a", "t"), HandshakeError::Secret),
            (credentials(1, "a", ""), HandshakeError::Secret),
            (credentials(1, "b", "s"), cluster),
            (credentials(2, "a", "s"), HandshakeError::OwnId(NodeId(2))),
        ] {
            let told = HandshakeError::Told(expected.to_string());
            assert_eq!(shake(&caller, &listener).await, [Err(told), Err(expected)]);
        }
        let without = credentials(2, "a", "");
        assert_eq!(shake(&credentials(1, "a", "s"), &without).await[1], Err(HandshakeError::Secret));
    }

    #[tokio::test]
    async fn a_node_that_cannot_recognize_others_refuses_them() {
        let unprotected = NodeCredentials { unprotected: true, ..credentials(2, "a", "") };
        let told = HandshakeError::Told(HandshakeError::Unprotected.to_string());
        assert_eq!(shake(&credentials(1, "a", ""), &unprotected).await, [Err(told), Err(HandshakeError::Unprotected)]);
        let hello = credentials(1, "a", "").hello().expect("random numbers");
        assert_eq!(unprotected.check(&hello).map(|_| ()), Err(HandshakeError::Unprotected), "also when it calls");
    }

    #[test]
    fn a_hello_of_another_version_or_without_a_life_is_refused() {
        let hello = credentials(1, "a", "s").hello().expect("random numbers");
        let hello = proto::Hello::decode(hello).expect("a hello");
        let refusal = |hello: proto::Hello| credentials(2, "a", "s").check(&hello.encode_to_vec().into()).map(|_| ());
        assert_eq!(
            refusal(proto::Hello { version: 1, cluster: "b".into(), ..hello.clone() }),
            Err(HandshakeError::Version(1))
        );
        assert!(matches!(refusal(proto::Hello { life: None, ..hello }), Err(HandshakeError::Illegible(_))));
    }

    #[test]
    fn a_proof_is_only_valid_for_its_side_and_both_unchanged_hellos() {
        let (caller, listener) = (credentials(1, "a", "s"), credentials(2, "a", "s"));
        let hello = |of: &NodeCredentials| of.hello().expect("random numbers");
        let hellos = Hellos { caller: hello(&caller), listener: hello(&listener) };
        let proof = caller.prove(HandshakeSide::Caller, &hellos);
        assert_eq!(listener.verify(HandshakeSide::Caller, &hellos, &proof), Ok(()));
        assert_eq!(caller.verify(HandshakeSide::Listener, &hellos, &proof), Err(HandshakeError::Secret), "sent back");
        assert_eq!(
            listener.verify(HandshakeSide::Caller, &hellos, &proof[..31]),
            Err(HandshakeError::Secret),
            "too short"
        );
        assert_eq!(listener.verify(HandshakeSide::Caller, &hellos, &[]), Err(HandshakeError::Secret), "empty");

        let changes: [fn(&mut proto::Hello); 6] = [
            |hello| hello.version += 1,
            |hello| hello.cluster.push('b'),
            |hello| hello.challenge = vec![7; 16].into(),
            |hello| hello.address.push('0'),
            |hello| hello.life.as_mut().and_then(|life| life.node.as_mut()).expect("a node").low += 1,
            |hello| hello.life.as_mut().expect("a life").since += 1,
        ];
        for change in changes {
            let changed = |hello: &Bytes| {
                let mut hello = proto::Hello::decode(hello.clone()).expect("a hello");
                change(&mut hello);
                Bytes::from(hello.encode_to_vec())
            };
            let of_caller = Hellos { caller: changed(&hellos.caller), listener: hellos.listener.clone() };
            let of_listener = Hellos { caller: hellos.caller.clone(), listener: changed(&hellos.listener) };
            for changed in [of_caller, of_listener] {
                assert_eq!(listener.verify(HandshakeSide::Caller, &changed, &proof), Err(HandshakeError::Secret));
            }
        }
        let moved = [&*hellos.caller, &*hellos.listener].concat();
        let moved = Hellos { caller: moved.into(), listener: Bytes::new() };
        assert_eq!(
            listener.verify(HandshakeSide::Caller, &moved, &proof),
            Err(HandshakeError::Secret),
            "another border"
        );
    }

    #[tokio::test]
    async fn a_caller_refuses_a_listener_that_accepts_it_without_a_proof() {
        let (mut one, mut two) = duplex(10_000);
        let impostor = async {
            receive_hello(&mut two).await.expect("a hello");
            let hello = credentials(2, "a", "guess").hello().expect("random numbers");
            send(&mut two, Step::Hello(hello)).await.expect("sent");
            let proof = receive_proof(&mut two).await.expect("a proof");
            send(&mut two, Step::Proof(proof)).await.expect("sent");
        };
        let caller = credentials(1, "a", "s");
        let (greeted, ()) = tokio::join!(caller.as_caller(&mut one), impostor);
        assert_eq!(greeted.map(|_| ()), Err(HandshakeError::Secret));
    }

    #[tokio::test]
    async fn a_caller_without_the_secret_gets_no_proof() {
        let (mut one, mut two) = duplex(10_000);
        let guesser = async {
            let hello = credentials(1, "a", "guess").hello().expect("random numbers");
            send(&mut one, Step::Hello(hello)).await.expect("sent");
            receive_hello(&mut one).await.expect("a hello");
            send(&mut one, Step::Proof(vec![7; 32].into())).await.expect("sent");
            receive(&mut one).await
        };
        let listener = credentials(2, "a", "s");
        let (answer, welcomed) = tokio::join!(guesser, listener.as_listener(&mut two));
        assert!(matches!(answer, Err(HandshakeError::Told(_))), "{answer:?}");
        assert_eq!(welcomed.map(|_| ()), Err(HandshakeError::Secret));
    }

    #[tokio::test]
    async fn other_protocols_are_refused_at_once() {
        let illegible = HandshakeError::Illegible(MessageError::Range("the length of a handshake"));
        let others: [(&[u8], _); 5] = [
            (b"PRI * HTTP/2.0", illegible.clone()),
            (b"GET / HTTP/1.1", illegible.clone()),
            (&[0xff; 40], illegible),
            (&[0, 0], MessageError::Missing("a step of the handshake").into()),
            (b"\x16\x03\x01\x02\x00", PeerTlsError::OneSided.into()),
        ];
        for (bytes, expected) in others {
            let (mut one, mut two) = duplex(10_000);
            one.write_all(bytes).await.expect("sent");
            // `one` stays open, so nothing waits for more bytes.
            let welcomed = credentials(2, "a", "s").as_listener(&mut two).await.map(|_| ());
            assert_eq!(welcomed, Err(expected));
        }
    }

    #[tokio::test]
    async fn a_refusal_is_one_line() {
        let (mut one, mut two) = duplex(10_000);
        send(&mut one, Step::Refusal("no\n2026 ERROR".into())).await.expect("sent");
        assert_eq!(receive(&mut two).await, Err(HandshakeError::Told("no 2026 ERROR".into())));
    }

    #[test]
    fn a_secret_is_not_shown() {
        let shown = format!("{:?}", PeerSettings { secret: "hush".into(), ..PeerSettings::default() });
        assert!(!shown.contains("hush"), "{shown}");
    }
}
