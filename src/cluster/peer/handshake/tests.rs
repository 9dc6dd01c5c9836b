//! Handshakes of nodes that match, and of those that do not.

use roster_model::Suffrage;
use roster_wire::peer::Phase;
use tokio::io::duplex;

use super::*;

fn credentials(id: u128, cluster: &str, secret: &str) -> NodeCredentials {
    let settings = PeerSettings {
        cluster: cluster.into(),
        secret: secret.into(),
        ..PeerSettings::default()
    };
    let this = Incarnation {
        node: NodeId(id),
        since: 5,
    };
    NodeCredentials::new(
        &settings,
        &Cluster {
            this,
            address: "n:8848".into(),
            phase: Phase::Serving,
            suffrage: Suffrage::Voter,
            peers: Vec::new(),
        },
    )
}

/// The results of the caller and of the listener.
async fn shake(
    caller: &NodeCredentials,
    listener: &NodeCredentials,
) -> [Result<(Incarnation, CompactString), HandshakeError>; 2] {
    let (mut one, mut two) = duplex(10_000);
    let (greeted, welcomed) = tokio::join!(
        caller.as_caller(&caller.methods[0], &mut one),
        listener.as_listener(&mut two)
    );
    let of = |(_, node): (_, RemoteNode)| (node.incarnation, node.address);
    [greeted.map(of), welcomed.map(of)]
}

#[tokio::test]
async fn both_nodes_learn_who_the_other_is() {
    for secret in ["", "s"] {
        let (caller, listener) = (credentials(1, "a", secret), credentials(2, "a", secret));
        let node = |id| {
            Ok((
                Incarnation {
                    node: NodeId(id),
                    since: 5,
                },
                "n:8848".into(),
            ))
        };
        assert_eq!(shake(&caller, &listener).await, [node(2), node(1)]);
    }
}

#[tokio::test]
async fn both_nodes_learn_why_they_do_not_match() {
    let listener = credentials(2, "a", "s");
    let cluster = HandshakeError::Cluster {
        ours: "a".into(),
        theirs: "b".into(),
    };
    for (caller, expected) in [
        (credentials(1, "a", "t"), HandshakeError::Secret),
        (credentials(1, "a", ""), HandshakeError::Secret),
        (credentials(1, "b", "s"), cluster),
        (credentials(2, "a", "s"), HandshakeError::OwnId(NodeId(2))),
    ] {
        let told = HandshakeError::RejectedByPeer(expected.to_string());
        assert_eq!(shake(&caller, &listener).await, [Err(told), Err(expected)]);
    }
    let without = credentials(2, "a", "");
    assert_eq!(
        shake(&credentials(1, "a", "s"), &without).await[1],
        Err(HandshakeError::Secret)
    );
}

#[tokio::test]
async fn a_node_that_cannot_recognize_others_rejects_them() {
    let unprotected = NodeCredentials {
        unprotected: true,
        ..credentials(2, "a", "")
    };
    let told = HandshakeError::RejectedByPeer(HandshakeError::Unprotected.to_string());
    assert_eq!(
        shake(&credentials(1, "a", ""), &unprotected).await,
        [Err(told), Err(HandshakeError::Unprotected)]
    );
    let hello = credentials(1, "a", "").hello();
    assert_eq!(
        unprotected.check_hello(&hello).map(|_| ()),
        Err(HandshakeError::Unprotected),
        "also when it calls"
    );
}

#[test]
fn a_hello_of_another_version_or_without_an_incarnation_is_rejected() {
    let hello = credentials(1, "a", "s").hello();
    let hello = proto::Hello::decode(hello).expect("a hello");
    let rejection = |hello: proto::Hello| {
        credentials(2, "a", "s")
            .check_hello(&hello.encode_to_vec().into())
            .map(|_| ())
    };
    assert_eq!(
        rejection(proto::Hello {
            version: 1,
            cluster: "b".into(),
            ..hello.clone()
        }),
        Err(HandshakeError::Version(1))
    );
    assert!(matches!(
        rejection(proto::Hello {
            incarnation: None,
            ..hello
        }),
        Err(HandshakeError::Illegible(_))
    ));
}

#[tokio::test]
async fn a_caller_with_an_older_protocol_is_told_how_to_upgrade() {
    let hello = proto::Hello {
        version: 6,
        ..proto::Hello::default()
    };
    let (mut caller, socket) = duplex(10_000);
    send(&mut caller, Step::Hello(hello.encode_to_vec().into()))
        .await
        .expect("is sent");

    let rejection = credentials(2, "a", "s").as_listener(socket).await.err();
    assert_eq!(rejection, Some(HandshakeError::Version(6)));

    let told = receive(&mut caller).await.expect_err("is rejected");
    assert!(told.to_string().contains("stop all nodes"), "{told}");
}

/// The transcript of two nodes with the same secret, and the caller's proof for it.
fn proven_transcript() -> (Transcript, Vec<u8>) {
    let (caller, listener) = (credentials(1, "a", "s"), credentials(2, "a", "s"));
    let transcript = Transcript {
        binding: [7; 32],
        hellos: Hellos {
            caller: caller.hello(),
            listener: listener.hello(),
        },
    };

    let proof = caller.methods[0].prove(HandshakeSide::Caller, &transcript);
    (transcript, proof.to_vec())
}

fn verify_at_listener(hellos: Hellos, proof: &[u8]) -> Result<(), HandshakeError> {
    let (transcript, _) = proven_transcript();
    let transcript = Transcript {
        hellos,
        ..transcript
    };
    credentials(2, "a", "s").methods[0].verify(HandshakeSide::Caller, &transcript, proof)
}

#[test]
fn a_proof_that_is_sent_back_to_the_caller_is_invalid() {
    let (transcript, proof) = proven_transcript();
    let caller = credentials(1, "a", "s");

    let result = caller.methods[0].verify(HandshakeSide::Listener, &transcript, &proof);

    assert_eq!(result, Err(HandshakeError::Secret));
}

#[test]
fn only_the_complete_proof_is_valid() {
    let (transcript, proof) = proven_transcript();
    assert_eq!(verify_at_listener(transcript.hellos, &proof), Ok(()));

    for length in [0, 31] {
        let result = verify_at_listener(proven_transcript().0.hellos, &proof[..length]);
        assert_eq!(result, Err(HandshakeError::Secret), "{length} bytes");
    }
}

#[test]
fn a_proof_covers_each_field_of_both_hellos() {
    let (Transcript { hellos, .. }, proof) = proven_transcript();
    let changes: [fn(&mut proto::Hello); 5] = [
        |hello| hello.version += 1,
        |hello| hello.cluster.push('b'),
        |hello| hello.address.push('0'),
        |hello| {
            let incarnation = hello.incarnation.as_mut().expect("an incarnation");
            incarnation.node.as_mut().expect("a node").low += 1;
        },
        |hello| hello.incarnation.as_mut().expect("an incarnation").since += 1,
    ];

    for change in changes {
        let changed = |hello: &Bytes| {
            let mut hello = proto::Hello::decode(hello.clone()).expect("a hello");
            change(&mut hello);
            Bytes::from(hello.encode_to_vec())
        };
        let caller_changed = Hellos {
            caller: changed(&hellos.caller),
            listener: hellos.listener.clone(),
        };
        let listener_changed = Hellos {
            caller: hellos.caller.clone(),
            listener: changed(&hellos.listener),
        };

        for forged in [caller_changed, listener_changed] {
            assert_eq!(
                verify_at_listener(forged, &proof),
                Err(HandshakeError::Secret)
            );
        }
    }
}

#[test]
fn a_proof_covers_the_boundary_between_the_hellos() {
    let (Transcript { hellos, .. }, proof) = proven_transcript();

    let joined = Hellos {
        caller: [&*hellos.caller, &*hellos.listener].concat().into(),
        listener: Bytes::new(),
    };

    assert_eq!(
        verify_at_listener(joined, &proof),
        Err(HandshakeError::Secret)
    );
}

/// Passes the next step from one side to the other.
async fn pass_step(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) {
    let step = receive(from).await.expect("a step");
    send(to, step).await.expect("sent");
}

#[tokio::test]
async fn a_relay_that_ends_tls_cannot_pass_the_proof_on() {
    let (caller, listener) = (credentials(1, "a", "s"), credentials(2, "a", "s"));
    let ((one, mut front), (mut back, two)) = (duplex(10_000), duplex(10_000));
    let relay = async {
        pass_step(&mut front, &mut back).await;
        pass_step(&mut back, &mut front).await;
        let tls = PeerTls::anonymous().expect("a key");
        let mut front = tls.answer(front).await.expect("TLS");
        let mut back = tls.call(back).await.expect("TLS");
        pass_step(&mut front, &mut back).await;
        receive(&mut back).await
    };

    let (greeted, welcomed, answer) = tokio::join!(
        caller.as_caller(&caller.methods[0], one),
        listener.as_listener(two),
        relay
    );

    assert!(greeted.is_err());
    assert_eq!(welcomed.map(|_| ()), Err(HandshakeError::Secret));
    let rejection = HandshakeError::RejectedByPeer(HandshakeError::Secret.to_string());
    assert_eq!(answer, Err(rejection));
}

#[tokio::test]
async fn a_caller_rejects_a_listener_that_accepts_it_without_a_proof() {
    let (one, mut two) = duplex(10_000);
    let impostor = async {
        let impostor = credentials(2, "a", "guess");
        impostor.welcome(&mut two, Ok(())).await.expect("a hello");
        let tls = impostor.anonymous_tls().expect("a key");
        let mut two = tls.answer(two).await.expect("TLS");
        let proof = receive_proof(&mut two).await.expect("a proof");
        send(&mut two, Step::Proof(proof)).await.expect("sent");
    };
    let caller = credentials(1, "a", "s");
    let (greeted, ()) = tokio::join!(caller.as_caller(&caller.methods[0], one), impostor);
    assert_eq!(greeted.map(|_| ()), Err(HandshakeError::Secret));
}

#[tokio::test]
async fn a_caller_without_the_secret_gets_nothing_that_depends_on_it() {
    let mut keys = Vec::new();
    for _ in 0..2 {
        let (mut one, two) = duplex(10_000);
        let guesser = async {
            let guesser = credentials(1, "a", "guess");
            guesser.greet(&mut one).await.expect("a hello");
            let tls = guesser.anonymous_tls().expect("a key");
            let mut one = tls.call(one).await.expect("TLS");
            keys.push(one.get_ref().1.peer_certificates().expect("a key").to_vec());
            send(&mut one, Step::Proof(vec![7; 32].into()))
                .await
                .expect("sent");
            receive(&mut one).await
        };
        let listener = credentials(2, "a", "s");
        let (answer, welcomed) = tokio::join!(guesser, listener.as_listener(two));
        assert!(
            matches!(answer, Err(HandshakeError::RejectedByPeer(_))),
            "{answer:?}"
        );
        assert_eq!(welcomed.map(|_| ()), Err(HandshakeError::Secret));
    }
    assert_ne!(keys[0], keys[1], "the key does not come from the secret");
}

#[tokio::test]
async fn other_protocols_are_rejected_at_once() {
    let illegible = HandshakeError::Illegible(MessageError::Range("the length of a handshake"));
    let others: [(&[u8], _); 5] = [
        (b"PRI * HTTP/2.0", illegible.clone()),
        (b"GET / HTTP/1.1", illegible.clone()),
        (&[0xff; 40], illegible),
        (
            &[0, 0],
            MessageError::Missing("a step of the handshake").into(),
        ),
        (b"\x16\x03\x01\x02\x00", PeerTlsError::OneSided.into()),
    ];
    for (bytes, expected) in others {
        let (mut one, mut two) = duplex(10_000);
        one.write_all(bytes).await.expect("sent");
        // `one` stays open, so nothing waits for more bytes.
        let welcomed = credentials(2, "a", "s")
            .as_listener(&mut two)
            .await
            .map(|_| ());
        assert_eq!(welcomed, Err(expected));
    }
}

#[tokio::test]
async fn a_rejection_is_one_line() {
    let (mut one, mut two) = duplex(10_000);
    send(&mut one, Step::Refusal("no\n2026 ERROR".into()))
        .await
        .expect("sent");
    assert_eq!(
        receive(&mut two).await,
        Err(HandshakeError::RejectedByPeer("no 2026 ERROR".into()))
    );
}

#[test]
fn a_secret_is_not_shown() {
    let shown = format!(
        "{:?}",
        PeerSettings {
            secret: "hush".into(),
            ..PeerSettings::default()
        }
    );
    assert!(!shown.contains("hush"), "{shown}");
}
