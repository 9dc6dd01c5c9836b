//! Nodes with certificates form a cluster, and nobody else gets in.

use std::{fs, net::SocketAddr, path::Path, sync::Arc};

use prost::Message;
use roster_model::PEER_OFFSET;
use roster_net::tls::{self, NODE_NAME, TlsFiles};
use roster_wire::proto::peer::{Handshake, handshake::Step};
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use crate::support::{
    Cluster, DEADLINE, Node, Ports, WriteOutcome, all_show, eventually, metric, put, read, roster,
    same_state, until,
};

pub fn create(dir: &Path, arguments: &[&str]) {
    let output = roster()
        .arg("cert")
        .args(arguments)
        .arg("--dir")
        .arg(dir)
        .output()
        .expect("runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// The directory that a user copies to the machine of this node.
pub fn files_of(name: &str, all: &Path) -> String {
    let dir = all.join(format!("for-{name}"));
    fs::create_dir(&dir).expect("created");
    for file in [&format!("{name}.pem"), &format!("{name}.key"), "ca.pem"] {
        fs::copy(all.join(file), dir.join(file)).expect("copied");
    }
    dir.to_string_lossy().into_owned()
}

/// Calls the cluster port with the certificate of a client.
async fn call_as_client(node: &Node, all: &Path) {
    let [certificate, key, ca] = ["orders.pem", "orders.key", "ca.pem"].map(|file| all.join(file));
    let own = TlsFiles {
        certificate,
        key,
        client_ca: None,
    }
    .load()
    .expect("usable")
    .0;
    let config = tls::client(tls::roots(&ca).expect("a CA"), Some(&own)).expect("settings");
    let port = SocketAddr::from(([127, 0, 0, 1], node.launch.port + PEER_OFFSET));
    let socket = TcpStream::connect(port).await.expect("connects");
    let name = ServerName::try_from(NODE_NAME).expect("a name");
    let mut socket = TlsConnector::from(Arc::new(config))
        .connect(name, socket)
        .await
        .expect("the CA is the same");
    let hello = Handshake {
        step: Some(Step::Hello(Vec::new().into())),
    }
    .encode_to_vec();
    let length = u16::try_from(hello.len()).expect("short").to_be_bytes();
    socket
        .write_all(&[&length, &*hello].concat())
        .await
        .expect("sent");
    socket.flush().await.expect("sent");
    eventually("the log has the reason", async || {
        node.log().contains("is not for a node")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_certificates_form_a_cluster_and_nobody_else_gets_in() {
    let data = tempfile::tempdir().expect("a directory");
    let all = data.path().join("certs");
    create(&all, &["n1", "n2", "n3"]);
    create(&all, &["--clients", "orders"]);
    let [one, two, three] = ["n1", "n2", "n3"].map(|name| files_of(name, &all));
    let cluster = Cluster::launch(&[
        &["--certificates", &one],
        &["--certificates", &two],
        &["--certificates", &three],
    ]);
    cluster.wait_until_whole().await;
    same_state(&cluster.all(), DEADLINE).await;
    let [first, last] = [&cluster.nodes[0], &cluster.nodes[2]];
    let written =
        async || (put(&first.address, "ledger", 1, 7).await == WriteOutcome::Done).then_some(());
    until("a persistent write succeeds", DEADLINE, written).await;
    // The write needs only two nodes. The third refuses reads until it has caught up.
    let answered = async || read(&last.address, "ledger", 1).await.ok();
    assert_eq!(
        until("the last node has caught up", DEADLINE, answered).await,
        Some(7)
    );
    // Each of these may be forwarded to another node.
    for port in 1..=20 {
        let target =
            format!("/nacos/v2/ns/instance?serviceName=orders&ip=10.0.0.{port}&port={port}");
        first.ok("POST", &target, "").await;
    }
    all_show(
        &cluster.all(),
        "orders",
        &Ports::from_iter(1..=20),
        DEADLINE,
    )
    .await;
    same_state(&cluster.all(), DEADLINE).await;
    assert!(
        metric(
            &first.metrics().await,
            "roster_certificate_expiry_seconds",
            "nodes"
        ) > 1e9
    );

    let logged = |text: &str| first.log().matches(text).count();
    let connections = logged("connected to a member");
    let renewed = ["n1.pem", "n1.key"];
    for file in renewed {
        fs::remove_file(all.join(file)).expect("removed");
    }
    create(&all, &["n1"]);
    for file in renewed {
        fs::copy(all.join(file), Path::new(&one).join(file)).expect("copied");
    }
    let is_loaded = async || (logged("loaded the certificate for nodes") == 2).then_some(());
    until("the renewed certificate is used", DEADLINE, is_loaded).await;
    assert!(cluster.is_whole().await);
    assert_eq!(
        logged("connected to a member"),
        connections,
        "no connection was closed"
    );

    call_as_client(first, &all).await;
    let mut stranger = Node::start_in(data.path().join("stranger"), Some(&first.address));
    let reason = "one of the two nodes uses TLS and the other does not";
    eventually(reason, async || {
        first.log().contains(reason) && stranger.log().contains(reason)
    })
    .await;
    stranger.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_changes_its_secret_and_then_moves_to_certificates() {
    let data = tempfile::tempdir().expect("a directory");
    let all = data.path().join("certs");
    create(&all, &["n1"]);
    let files = format!("--certificates {}", files_of("n1", &all));
    let mut cluster = Cluster::start_with(&["--peer-secret", "old"]).await;
    let words = |settings: &str| settings.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let rounds = [
        (
            "--peer-secret new --peer-previous-secret old".to_owned(),
            "--peer-secret other",
        ),
        ("--peer-secret new".to_owned(), "--peer-secret old"),
        // This stranger has no secret, like the nodes with a certificate.
        (
            format!("{files} --peer-tls-optional true --peer-previous-secret new"),
            "--cluster roster",
        ),
        (files.clone(), "--peer-secret new"),
    ];
    for (version, (settings, refused)) in (1..).zip(rounds) {
        same_state(&cluster.all(), DEADLINE).await;
        for number in 0..3 {
            cluster.nodes[number].stop().await;
            cluster.nodes[number].launch.more = words(&settings);
            cluster.nodes[number].start_again();
            cluster.wait_until_whole().await;
            let node = &cluster.nodes[number].address;
            let written = async || {
                (put(node, "ledger", 1, version).await == WriteOutcome::Done).then_some(())
            };
            until("a persistent write succeeds", DEADLINE, written).await;
        }
        let last = &mut cluster.nodes[2];
        last.stop().await;
        let (logged, settings) = (
            last.log().len(),
            std::mem::replace(&mut last.launch.more, words(refused)),
        );
        last.start_again();
        let is_refused = |log: &str| {
            log.contains("differs from that of this node") || log.contains("uses TLS and the other")
        };
        eventually("other credentials are refused", async || {
            is_refused(&last.log()[logged..])
        })
        .await;
        last.kill();
        last.launch.more = settings;
        last.start_again();
        cluster.wait_until_whole().await;
    }
}
