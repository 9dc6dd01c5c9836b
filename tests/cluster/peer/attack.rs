//! What somebody learns and achieves who reads the connections between nodes, or takes part in
//! them, without the secret.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use prost::Message;
use ring::digest;
use roster_cluster::peer::PeerTls;
use roster_net::tls::TlsFiles;
use roster_wire::proto::peer::{Handshake, handshake::Step};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::{
    recorder::{Recording, record},
    support::{DEADLINE, Member, MemberSetup, NOBODY, bind, main_address, numbered},
};
use crate::support::roster;

/// It does not occur by chance.
const SECRET: &str = "2mnhw0xYyNnA1cU5lN5Q";

/// Two members that have talked through proxies. The second recording is of the connections to the
/// second member.
async fn recorded_pair(tls: Option<Arc<PeerTls>>) -> ([Member; 2], [Recording; 2]) {
    let ((one, at_one), (two, at_two)) = (bind().await, bind().await);
    let ((to_one, before_one), (to_two, before_two)) = (bind().await, bind().await);
    let recordings = [record(to_one, at_one), record(to_two, at_two)];
    let mut both = [
        Member::start(
            MemberSetup {
                secret: SECRET,
                tls: tls.clone(),
                ..MemberSetup::new(1, &[(2, before_two)])
            },
            one,
        ),
        Member::start(
            MemberSetup {
                secret: SECRET,
                tls,
                ..MemberSetup::new(2, &[(1, before_one)])
            },
            two,
        ),
    ];
    for member in &mut both {
        member.linked().await;
    }
    both[0]
        .peers
        .deliver(both[1].incarnation().node, numbered(1));
    assert_eq!(both[1].said().await.2, numbered(1));
    (both, recordings)
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[tokio::test]
async fn neither_the_secret_nor_a_hash_of_it_is_sent() {
    let (_both, recordings) = recorded_pair(None).await;
    let mut known = vec![SECRET.as_bytes().to_vec()];
    let algorithms = [
        &digest::SHA1_FOR_LEGACY_USE_ONLY,
        &digest::SHA256,
        &digest::SHA384,
        &digest::SHA512,
    ];
    known.extend(algorithms.map(|algorithm| {
        digest::digest(algorithm, SECRET.as_bytes())
            .as_ref()
            .to_vec()
    }));
    for Recording {
        to_target,
        from_target,
    } in recordings
    {
        for bytes in [to_target.lock(), from_target.lock()] {
            assert!(
                contains(&bytes, b"test"),
                "the recording has the name of the cluster"
            );
            for secret in &known {
                let hexadecimal: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
                let base64 = BASE64_STANDARD.encode(secret);
                for form in [
                    &**secret,
                    hexadecimal.as_bytes(),
                    base64.trim_end_matches('=').as_bytes(),
                ] {
                    assert!(!contains(&bytes, form));
                }
            }
        }
    }
}

#[tokio::test]
async fn with_a_secret_only_the_hellos_can_be_read() {
    let (_both, recordings) = recorded_pair(None).await;
    for recording in recordings {
        for bytes in [recording.to_target.lock(), recording.from_target.lock()] {
            let (_hello, rest) = split_step(&bytes);
            assert_eq!(rest.first(), Some(&0x16), "TLS follows the hello");
            assert!(!contains(&bytes, b"PRI *"), "the start of HTTP/2");
        }
    }
}

#[tokio::test]
async fn with_certificates_nothing_can_be_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let created = roster()
        .args(["cert", "create", "n1", "--dir"])
        .arg(dir.path())
        .output()
        .expect("runs");
    assert!(created.status.success(), "{created:?}");
    let [certificate, key, ca] = ["n1.pem", "n1.key", "ca.pem"].map(|file| dir.path().join(file));
    let (credentials, _) = TlsFiles {
        certificate,
        key,
        client_ca: Some(ca),
    }
    .load()
    .expect("usable");
    let tls = Arc::new(PeerTls::new(&credentials).expect("a certificate for a node"));

    let (_both, recordings) = recorded_pair(Some(tls)).await;
    for Recording {
        to_target,
        from_target,
    } in recordings
    {
        for bytes in [to_target.lock(), from_target.lock()] {
            assert_eq!(bytes.first(), Some(&0x16), "TLS from the first byte on");
            // Names of the cluster, a node and the gRPC service, and the start of HTTP/2.
            for text in ["test", "n1:8848", "n2:8848", "Peer", "PRI *"] {
                assert!(!contains(&bytes, text.as_bytes()), "{text}");
            }
        }
    }
}

/// Cuts off the first step of a recorded handshake, with its length before it.
fn split_step(recorded: &[u8]) -> (&[u8], &[u8]) {
    recorded.split_at(2 + usize::from(u16::from_be_bytes([recorded[0], recorded[1]])))
}

/// Reads a step of the handshake.
async fn step(socket: &mut TcpStream) -> Step {
    let read = async {
        let mut bytes = vec![0; socket.read_u16().await.expect("a length").into()];
        socket.read_exact(&mut bytes).await.expect("a step");
        Handshake::decode(&*bytes)
            .expect("a step")
            .step
            .expect("known")
    };
    timeout(DEADLINE, read).await.expect("in time")
}

#[tokio::test]
async fn a_recorded_connection_cannot_be_repeated() {
    let (mut both, [_, recording]) = recorded_pair(None).await;
    let recorded = recording.to_target.lock().clone();
    let mut attacker = TcpStream::connect(both[1].address).await.expect("connects");
    attacker.write_all(&recorded).await.expect("sent");
    assert!(matches!(step(&mut attacker).await, Step::Hello(_)));

    // An admitted connection would deliver the first message again.
    let ended = timeout(DEADLINE, attacker.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the node closes the connection");
    both[0]
        .peers
        .deliver(both[1].incarnation().node, numbered(2));
    assert_eq!(both[1].said().await.2, numbered(2));
}

#[tokio::test]
async fn a_node_does_not_accept_what_it_sent_itself() {
    let (echo, at_echo) = bind().await;
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = echo.accept().await {
            let (mut from, mut to) = socket.split();
            let _ = tokio::io::copy(&mut from, &mut to).await;
        }
    });
    let ((listener, address), (mirror, at_mirror)) = (bind().await, bind().await);
    let recording = record(mirror, address);
    let mut node = Member::start(
        MemberSetup::new(1, &[(2, at_echo), (3, at_mirror)]),
        listener,
    );
    let mut rejected = [node.unlinked().await, node.unlinked().await];
    rejected.sort();
    assert_eq!(rejected, [main_address(2), main_address(3)]);
    let sent = recording.to_target.lock().clone();
    let mut rest = &*sent;
    while !rest.is_empty() {
        let (step, more) = split_step(rest);
        let step = Handshake::decode(&step[2..]).expect("a step").step;
        assert!(
            matches!(step, Some(Step::Hello(_))),
            "the node proves nothing to itself"
        );
        rest = more;
    }
}

#[tokio::test]
async fn silent_connections_do_not_keep_members_out() {
    let ((listener, address), (other, at_other)) = (bind().await, bind().await);
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(address).await.expect("connects"));
    }
    let _node = Member::start(MemberSetup::new(1, &[(2, NOBODY)]), listener);
    let mut member = Member::start(MemberSetup::new(2, &[(1, address)]), other);
    assert_eq!(member.linked().await.0, main_address(1));
    drop((silent, at_other));
}

#[tokio::test]
async fn idle_connections_do_not_delay_the_next_handshake() {
    let member = Member::first(&[]).await;
    let (mut callers, accepted): (Vec<_>, Vec<_>) =
        (0..3_000).map(|_| tokio::io::duplex(4_096)).unzip();
    let accepted = tokio_stream::iter(
        accepted
            .into_iter()
            .map(|socket| Ok((socket, Some(NOBODY)))),
    );
    tokio::time::pause();
    tokio::spawn(futures_util::StreamExt::count(
        roster_cluster::peer::authenticate(member.peers.clone(), accepted),
    ));
    let last = callers.last_mut().expect("many");
    last.write_all(b"no handshake").await.expect("sent");
    let answered = timeout(std::time::Duration::from_millis(100), last.read_u8()).await;
    answered
        .expect("before any handshake times out")
        .expect("a rejection");
}
