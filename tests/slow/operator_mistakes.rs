//! An operator makes a mistake. It is rejected or named, and the advice is safe.

use std::fs;

use crate::support::{
    certificates::{create, files_of},
    *,
};

/// Stops a node and starts it with these flags.
fn restart_with(node: &mut NodeProcess, flags: &[&str]) {
    node.kill();
    node.launch.more = flags.iter().map(ToString::to_string).collect();
    node.start_again();
}

fn empty(node: &mut NodeProcess) {
    node.kill();
    fs::remove_dir_all(&node.launch.data).expect("is there");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_leaves_no_living_quorum_is_rejected_and_a_lost_quorum_is_named() {
    let mut cluster = Cluster::start().await;
    publish_with_retries(&cluster.nodes[0], "app", "first").await;
    same_state(&cluster.all(), DEADLINE).await;
    let [first, second, dead] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    dead.kill();
    publish_with_retries(first, "app", "second").await;
    for command in [&["leave"][..], &["remove", &second.address]] {
        let rejected = run_cluster(&[command, &["--server", &first.address]].concat())
            .expect_err("is rejected");
        assert!(
            rejected.contains("no living quorum") && rejected.contains(&dead.address),
            "{rejected}"
        );
    }
    publish_with_retries(first, "app", "third").await;

    empty(second);
    assert!(
        first_finding(first, "no-quorum")
            .await
            .contains(&dead.address)
    );
    let file = first.launch.data.with_extension("backup");
    assert!(
        run_backup(&["create", path(&file), "--server", &first.address])
            .expect("copies")
            .contains("may be missing acknowledged changes")
    );
    second.start_again();
    assert!(
        first_finding(first, "lost-disks")
            .await
            .contains(&second.address)
    );
    assert_ne!(
        config(second, "app").await.0,
        404,
        "an empty node does not speak for the cluster"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_nodes_beside_each_other_raise_an_alert_and_stop_no_healthy_cluster() {
    let mut cluster = Cluster::start().await;
    publish_with_retries(&cluster.nodes[0], "app", "first").await;
    same_state(&cluster.all(), DEADLINE).await;
    let file = cluster.nodes[0].launch.data.with_extension("backup");
    run_backup(&["create", path(&file), "--server", &cluster.nodes[0].address]).expect("copies");
    let restore = |node: &mut NodeProcess| {
        empty(node);
        run_backup(&[
            "restore",
            path(&file),
            "--data",
            path(&node.launch.data),
            "--advertise",
            &node.address,
        ])
        .expect("restores");
        node.start_again();
    };
    restore(&mut cluster.nodes[2]);
    first_finding(&cluster.nodes[2], "foreign-nodes").await;
    for healthy in &cluster.nodes[..2] {
        publish_with_retries(healthy, "app", "second").await;
        assert!(!healthy.log().contains("does not serve"));
    }

    first_finding(&cluster.nodes[0], "foreign-nodes").await;
    cluster.nodes[..2].iter_mut().for_each(NodeProcess::kill);
    for healthy in &mut cluster.nodes[..2] {
        restart_with(healthy, &["--startup-sync-timeout", "10m"]);
    }
    cluster.nodes[0].wait_until_ready().await;

    cluster.nodes[..2].iter_mut().for_each(restore);
    for node in &cluster.nodes {
        first_finding(node, "foreign-nodes").await;
        has_config(node, "app", "first").await;
    }
    let [_, second, third] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    empty(second);
    second.start_again();
    eventually("an empty node does not choose a cluster", async || {
        second.log().contains("belong to different clusters")
    })
    .await;
    empty(third);
    third.start_again();
    for node in &cluster.nodes {
        has_config(node, "app", "first").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_began_alone_or_at_another_address_is_told_so() {
    let dir = tempfile::tempdir().expect("a directory");
    let [mut first, mut second] =
        ["first", "second"].map(|name| NodeProcess::start_in(dir.path().join(name), None));
    publish_with_retries(&first, "app", "own").await;
    leader(std::slice::from_ref(&second)).await;
    let address = second.address.clone();
    restart_with(
        &mut second,
        &["--join", &first.address, "--advertise", &address],
    );

    // The node that began alone is a separate cluster, and says so.
    first_finding(&second, "separate-cluster").await;
    eventually("it rejects writes with the reason", async || {
        let (status, why) = publish(&second, "app", "stray").await;
        status == 503 && why.contains("another cluster")
    })
    .await;
    assert!(!second.is_ready().await);

    assert!(first.is_ready().await);

    let (stored, current) = (
        first.address.clone(),
        format!("localhost:{}", first.launch.port),
    );
    empty(&mut second);
    restart_with(&mut first, &["--advertise", &current]);
    second.start_again();
    let advice = format!("roster cluster recover --data DIR --advertise {current}");
    let names_all = |why: String| {
        why.contains(&format!("stored the address {stored}")) && why.contains(&advice)
    };
    eventually("the joining node names the cause", async || {
        group(&second)
            .await
            .is_some_and(|raft| names_all(raft["message"].to_string()))
    })
    .await;
    first.kill();
    run_cluster(&[
        "recover",
        "--data",
        path(&first.launch.data),
        "--advertise",
        &current,
    ])
    .expect("recovers");
    first.start_again();
    eventually("it has joined", async || voters(&second).await == Some(2)).await;

    // Now all addresses change.
    first.kill();
    second.kill();
    let moved = NodeProcess::start_in(second.launch.data.clone(), None);
    let finding = first_finding(&moved, "wrong-address").await;
    assert!(
        finding.contains(&second.address) && finding.contains(&moved.address),
        "{finding}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_has_the_data_directory_resets_the_admin_password() {
    let dir = tempfile::tempdir().expect("a directory");
    let (data, port) = (
        dir.path().join("data"),
        roster_process::free_ports(1).expect("a free port")[0],
    );
    let mut launcher = roster_process::NodeLauncher::new(roster(), port, &data)
        .log_to(&dir.path().join("log"))
        .expect("a file");
    launcher.command.envs([
        ("ROSTER_AUTH", "on"),
        ("ROSTER_ADMIN_PASSWORD", "12345678"),
        ("ROSTER_CHECK_PASSWORD", "x"),
    ]);
    let _node = launcher.start().expect("starts");
    let list_users = |password: Option<&str>| {
        let login = password.map(|password| {
            (
                "ROSTER_LOGIN",
                format!("{}:{password}", roster_model::FIRST_ADMIN),
            )
        });
        run_command(
            roster()
                .args(["user", "list", "--server", &format!("127.0.0.1:{port}")])
                .envs(login),
        )
    };
    eventually("the first password works", async || {
        list_users(Some("12345678")).is_ok()
    })
    .await;
    assert!(
        list_users(None)
            .expect_err("requires credentials")
            .contains("ROSTER_LOGIN")
    );

    let printed =
        run_command(roster().args(["user", "reset-admin", "--data", path(&data)])).expect("resets");
    list_users(printed.split_whitespace().last()).expect("the new password works");
    assert!(
        list_users(Some("12345678"))
            .expect_err("the old one does not")
            .contains("ROSTER_LOGIN")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_different_auth_settings_and_wrong_certificates_first() {
    let dir = tempfile::tempdir().expect("a directory");
    let [own, foreign] = ["own", "foreign"].map(|name| {
        create(&dir.path().join(name), &["localhost"]);
        files_of("localhost", &dir.path().join(name))
    });
    let flags: &[&str] = &["--certificates", &own];
    let mut cluster =
        Cluster::launch(&[flags, flags, &["--certificates", &own, "--auth", "observe"]]);
    cluster.wait_until_whole().await;
    let [first, _, last] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    assert!(
        first_finding(first, "auth-differs")
            .await
            .contains(&format!("observe at {}", last.address))
    );

    let (server, ca) = (
        format!("https://localhost:{}", first.launch.port),
        format!("{foreign}/ca.pem"),
    );
    let rejected = run_command(roster().args(["status", "--server", &server, "--ca", &ca]))
        .expect_err("has another CA");
    assert!(rejected.contains("with --ca"), "{rejected}");

    restart_with(last, &["--certificates", &foreign]);
    assert!(
        first_finding(first, "handshake-rejected")
            .await
            .contains("does not come from a CA")
    );
    fs::copy(
        format!("{foreign}/localhost.key"),
        format!("{own}/localhost.key"),
    )
    .expect("copies");
    eventually("the rejected files are named", async || {
        doctor(first)
            .await
            .1
            .to_string()
            .contains("the new certificate for nodes was rejected")
    })
    .await;
}
