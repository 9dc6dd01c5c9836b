//! A running cluster changes the credentials by which its nodes recognize each other.

use crate::support::{
    Cluster, DEADLINE, WriteOutcome,
    certificates::{create, files_of},
    eventually, put, same_state, until,
};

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
            "--cluster-name roster",
        ),
        (files.clone(), "--peer-secret new"),
    ];
    for (version, (settings, rejected)) in (1..).zip(rounds) {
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
            std::mem::replace(&mut last.launch.more, words(rejected)),
        );
        last.start_again();
        let is_refused = |log: &str| {
            log.contains("differs from this node's")
                || log.contains("has a certificate and the other")
        };
        eventually("other credentials are rejected", async || {
            is_refused(&last.log()[logged..])
        })
        .await;
        last.kill();
        last.launch.more = settings;
        last.start_again();
        cluster.wait_until_whole().await;
    }
}
