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
        let told = HandshakeError::RefusedByPeer(expected.to_string());
        assert_eq!(shake(&caller, &listener).await, [Err(told), Err(expected)]);
    }
    let without = credentials(2, "a", "");
    assert_eq!(
        shake(&credentials(1, "a", "s"), &without).await[1],
        Err(HandshakeError::Secret)
    );
}

#[tokio::test]
async fn a_node_that_cannot_recognize_others_refuses_them() {
    let unprotected = NodeCredentials {
        unprotected: true,
        ..credentials(2, "a", "")
    };
    let told = HandshakeError::RefusedByPeer(HandshakeError::Unprotected.to_string());
    assert_eq!(
        shake(&credentials(1, "a", ""), &unprotected).await,
        [Err(told), Err(HandshakeError::Unprotected)]
    );
    let hello = credentials(1, "a", "").hello().expect("random numbers");
    assert_eq!(
        unprotected.check_hello(&hello).map(|_| ()),
        Err(HandshakeError::Unprotected),
        "also when it calls"
    );
}

#[test]
fn a_hello_of_another_version_or_without_a_life_is_refused() {
    let hello = credentials(1, "a", "s").hello().expect("random numbers");
    let hello = proto::Hello::decode(hello).expect("a hello");
    let refusal = |hello: proto::Hello| {
        credentials(2, "a", "s")
            .check_hello(&hello.encode_to_vec().into())
            .map(|_| ())
    };
    assert_eq!(
        refusal(proto::Hello {
            version: 1,
            cluster: "b".into(),
            ..hello.clone()
        }),
        Err(HandshakeError::Version(1))
    );
    assert!(matches!(
        refusal(proto::Hello {
            incarnation: None,
            ..hello
        }),
        Err(HandshakeError::Illegible(_))
    ));
}

#[test]
fn a_proof_is_only_valid_for_its_side_and_both_unchanged_hellos() {
    let (caller, listener) = (credentials(1, "a", "s"), credentials(2, "a", "s"));
    let hello = |of: &NodeCredentials| of.hello().expect("random numbers");
    let hellos = Hellos {
        caller: hello(&caller),
        listener: hello(&listener),
    };
    let proof = caller.methods[0].prove(HandshakeSide::Caller, &hellos);
    assert_eq!(
        listener.methods[0].verify(HandshakeSide::Caller, &hellos, &proof),
        Ok(())
    );
    assert_eq!(
        caller.methods[0].verify(HandshakeSide::Listener, &hellos, &proof),
        Err(HandshakeError::Secret),
        "sent back"
    );
    assert_eq!(
        listener.methods[0].verify(HandshakeSide::Caller, &hellos, &proof[..31]),
        Err(HandshakeError::Secret),
        "too short"
    );
    assert_eq!(
        listener.methods[0].verify(HandshakeSide::Caller, &hellos, &[]),
        Err(HandshakeError::Secret),
        "empty"
    );

    let changes: [fn(&mut proto::Hello); 6] = [
        |hello| hello.version += 1,
        |hello| hello.cluster.push('b'),
        |hello| hello.challenge = vec![7; 16].into(),
        |hello| hello.address.push('0'),
        |hello| {
            hello
                .incarnation
                .as_mut()
                .and_then(|incarnation| incarnation.node.as_mut())
                .expect("a node")
                .low += 1;
        },
        |hello| hello.incarnation.as_mut().expect("an incarnation").since += 1,
    ];
    for change in changes {
        let changed = |hello: &Bytes| {
            let mut hello = proto::Hello::decode(hello.clone()).expect("a hello");
            change(&mut hello);
            Bytes::from(hello.encode_to_vec())
        };
        let of_caller = Hellos {
            caller: changed(&hellos.caller),
            listener: hellos.listener.clone(),
        };
        let of_listener = Hellos {
            caller: hellos.caller.clone(),
            listener: changed(&hellos.listener),
        };
        for changed in [of_caller, of_listener] {
            assert_eq!(
                listener.methods[0].verify(HandshakeSide::Caller, &changed, &proof),
                Err(HandshakeError::Secret)
            );
        }
    }
    let moved = [&*hellos.caller, &*hellos.listener].concat();
    let moved = Hellos {
        caller: moved.into(),
        listener: Bytes::new(),
    };
    assert_eq!(
        listener.methods[0].verify(HandshakeSide::Caller, &moved, &proof),
        Err(HandshakeError::Secret),
        "another border"
    );
}

#[tokio::test]
async fn a_caller_refuses_a_listener_that_accepts_it_without_a_proof() {
    let (mut one, mut two) = duplex(10_000);
    let impostor = async {
        receive_hello(&mut two).await.expect("a hello");
        let hello = credentials(2, "a", "guess")
            .hello()
            .expect("random numbers");
        send(&mut two, Step::Hello(hello)).await.expect("sent");
        let proof = receive_proof(&mut two).await.expect("a proof");
        send(&mut two, Step::Proof(proof)).await.expect("sent");
    };
    let caller = credentials(1, "a", "s");
    let (greeted, ()) = tokio::join!(caller.as_caller(&caller.methods[0], &mut one), impostor);
    assert_eq!(greeted.map(|_| ()), Err(HandshakeError::Secret));
}

#[tokio::test]
async fn a_caller_without_the_secret_gets_no_proof() {
    let (mut one, mut two) = duplex(10_000);
    let guesser = async {
        let hello = credentials(1, "a", "guess")
            .hello()
            .expect("random numbers");
        send(&mut one, Step::Hello(hello)).await.expect("sent");
        receive_hello(&mut one).await.expect("a hello");
        send(&mut one, Step::Proof(vec![7; 32].into()))
            .await
            .expect("sent");
        receive(&mut one).await
    };
    let listener = credentials(2, "a", "s");
    let (answer, welcomed) = tokio::join!(guesser, listener.as_listener(&mut two));
    assert!(
        matches!(answer, Err(HandshakeError::RefusedByPeer(_))),
        "{answer:?}"
    );
    assert_eq!(welcomed.map(|_| ()), Err(HandshakeError::Secret));
}

#[tokio::test]
async fn other_protocols_are_refused_at_once() {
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
async fn a_refusal_is_one_line() {
    let (mut one, mut two) = duplex(10_000);
    send(&mut one, Step::Refusal("no\n2026 ERROR".into()))
        .await
        .expect("sent");
    assert_eq!(
        receive(&mut two).await,
        Err(HandshakeError::RefusedByPeer("no 2026 ERROR".into()))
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
