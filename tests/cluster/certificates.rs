//! Nodes with certificates form a cluster, and nobody else gets in.

use std::{fs, net::SocketAddr, path::Path, sync::Arc};

use prost::Message;
use roster_model::PEER_OFFSET;
use roster_net::tls::{self, NODE_NAME, TlsFiles};
use roster_wire::proto::peer::{Handshake, handshake::Step};
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use crate::support::{
    Cluster, DEADLINE, NO_EXPIRY, NodeProcess, Ports, WriteOutcome, all_show,
    certificates::{create, files_of},
    eventually, metric, put, read, same_state, until,
};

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
    eventually("a persistent write succeeds", async || {
        put(&first.address, "ledger", 1, 7).await == WriteOutcome::Done
    })
    .await;

    // The write needs only two nodes. The third rejects reads until it has caught up.
    let version = until("the last node has caught up", DEADLINE, async || {
        read(&last.address, "ledger", 1).await.ok()
    })
    .await;
    assert_eq!(version, Some(7));

    // Each of these may be forwarded to another node.
    let ports = Ports::from_iter(1..=20);
    for port in &ports {
        let target = format!(
            "/nacos/v2/ns/instance?serviceName=orders&ip=10.0.0.{port}&port={port}&{NO_EXPIRY}"
        );
        cluster.nodes[0].ok("POST", &target).await;
    }

    all_show(&cluster.all(), "orders", &ports, DEADLINE).await;
    same_state(&cluster.all(), DEADLINE).await;

    let metrics = first.metrics().await;
    let expiry = metric(
        &metrics,
        "roster_certificate_expiration_timestamp_seconds",
        "nodes",
    );
    assert!(expiry > 1e9, "{expiry}");

    // The renewal of the first node's certificate closes no connection.
    let times_logged = |text: &str| cluster.nodes[0].log().matches(text).count();
    let connections = times_logged("connected to a member");

    let renewed = ["n1.pem", "n1.key"];
    for file in renewed {
        fs::remove_file(all.join(file)).expect("removed");
    }
    create(&all, &["n1"]);
    for file in renewed {
        fs::copy(all.join(file), Path::new(&one).join(file)).expect("copied");
    }

    eventually("the renewed certificate is used", async || {
        times_logged("loaded the certificate for nodes") == 2
    })
    .await;
    assert!(cluster.is_whole().await);
    assert_eq!(times_logged("connected to a member"), connections);

    // The cluster port rejects the certificate of a client.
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

    let port = SocketAddr::from(([127, 0, 0, 1], first.launch.port + PEER_OFFSET));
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
        first.log().contains("is not for a node")
    })
    .await;

    // A node without a certificate cannot join.
    let stranger = NodeProcess::start_in(data.path().join("stranger"), Some(&first.address));

    let reason = "one of the two nodes has a certificate and the other does not";
    eventually(reason, async || {
        first.log().contains(reason) && stranger.log().contains(reason)
    })
    .await;
}
