//! Backup and restore, and recovery after most nodes were lost, with the commands for operators.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::Stdio,
    time::{Duration, SystemTime},
};

use roster_chaos::flip_bit;
use roster_process::{ChildProcess, free_ports};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{
    Cluster, DEADLINE, Launch, Node, NodeProcess, Ports, RunningNode, SHORT_ELECTION_TIMEOUT,
    SHORT_WRITE_TIMEOUT, WriteOutcome, all_show, config, eventually, group, leader, metric, path,
    publish_with_retries, put, put_done, roster, run_at, run_backup, run_cluster, same_state,
    until, voters,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_backup_is_a_new_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_in(dir.path().join("old"), None);
    node.wait_until_ready().await;
    leader(std::slice::from_ref(&node)).await;
    for port in 1..=3 {
        put_done(&node, "ledger", port, 1).await;
    }
    let file = dir.path().join("backup");
    run_backup(&["create", path(&file), "--server", &node.address]).expect("copies");
    assert!(
        run_backup(&["create", path(&file), "--server", &node.address]).is_err(),
        "an existing file is not replaced"
    );
    assert_eq!(
        put(&node.address, "ledger", 4, 1).await,
        WriteOutcome::Done,
        "written after the backup"
    );
    let (data, port) = (
        dir.path().join("new"),
        free_ports(1).expect("a free port")[0],
    );
    let address = format!("127.0.0.1:{port}");
    let restore = [
        "restore",
        path(&file),
        "--data",
        path(&data),
        "--advertise",
        &address,
    ];
    run_backup(&restore).expect("restores");
    let rejected = run_backup(&restore).expect_err("the directory is not empty");
    assert!(rejected.contains("empty directory"), "{rejected}");
    let restored = NodeProcess::start(Launch {
        port,
        data,
        ..Launch::default()
    });
    restored.wait_until_ready().await;
    leader(std::slice::from_ref(&restored)).await;
    all_show(&[&restored], "ledger", &Ports::from([1, 2, 3]), DEADLINE).await;
    put_done(&restored, "ledger", 5, 1).await;
    let groups = (
        group(&node).await.expect("answers"),
        group(&restored).await.expect("answers"),
    );
    assert_ne!(
        groups.0["clusterId"], groups.1["clusterId"],
        "the restored node has a new group"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scheduled_backups_keep_the_newest_and_only_a_good_one_counts() {
    let backups = tempfile::tempdir().expect("a directory");
    let dir = backups.path();
    // The last backup waits for the write timeout, and the others must succeed within it.
    let timers = [&["--write-timeout", "5s"], SHORT_ELECTION_TIMEOUT].concat();
    let mut cluster = Cluster::start_with(&timers).await;
    publish_with_retries(&cluster.nodes[0], "db", "secret").await;
    assert_eq!(last_backup_at(&cluster.nodes[0]).await, None);
    eventually("the cluster has its version", async || {
        let raft = group(&cluster.nodes[0]).await;
        raft.is_some_and(|raft| raft["clusterVersion"] != 1)
    })
    .await;

    // Only old backups of this cluster are removed. Their names end with the id of the cluster.
    let node = &cluster.nodes[0];
    back_up_into(dir, node, 2).expect("succeeds");
    let first = file_names(dir).pop_first().expect("a backup");
    let (_, ending) = first.rsplit_once('-').expect("names its cluster");
    // An attempt has no id if it began while its node was not a member yet.
    let without_id = "roster-2003-02-01T000000Z.backup.unconfirmed";
    fs::rename(dir.join(&first), dir.join(without_id)).expect("renames");

    let to_remove = BTreeSet::from([
        format!("roster-2001-01-01T000000Z-{ending}"),
        format!("roster-2003-01-01T000000Z-{ending}.unconfirmed"),
        format!("roster-2003-01-01T000000Z-{ending}.unconfirmed.new"),
    ]);
    let to_keep = BTreeSet::from([
        format!("roster-2002-01-01T000000Z-{ending}"),
        format!("roster-2999-01-01T000000Z-{ending}"),
        "roster-before-the-upgrade.backup".to_owned(),
        "roster-2000-01-01T000000Z.backup".to_owned(),
        // Nothing shows that this file is of this cluster.
        "roster-2000-01-01T000000Z.backup.unconfirmed".to_owned(),
    ]);
    for name in to_remove.union(&to_keep) {
        fs::write(dir.join(name), "").expect("writes");
    }

    back_up_into(dir, node, 2).expect("succeeds");
    let names = file_names(dir);
    assert!(names.is_disjoint(&to_remove), "{names:?}");
    assert!(names.is_superset(&to_keep), "{names:?}");
    assert_eq!(names.len(), to_keep.len() + 1, "one is new: {names:?}");

    // A directory takes one backup per second, and the next one may come sooner.
    let new = names.difference(&to_keep).next().expect("one is new");
    let backdated = format!("roster-2004-01-01T000000Z-{ending}");
    fs::rename(dir.join(new), dir.join(backdated)).expect("renames");

    // A restarted node knows the time of the last good backup.
    cluster.nodes[1].kill();
    cluster.nodes[1].start_again();
    cluster.wait_until_whole().await;

    let (first, restarted) = (&cluster.nodes[0], &cluster.nodes[1]);
    let last_success = until("a restarted node knows the time", DEADLINE, async || {
        let expected = last_backup_at(first).await?;
        last_backup_at(restarted).await.filter(|at| *at == expected)
    })
    .await;

    let started = metric(&first.metrics().await, "roster_start_time_seconds", "");
    assert!(
        (last_success - started).abs() < 3_600.0,
        "{last_success} is a point in time, like {started}"
    );

    // A backup that no leader confirms removes nothing.
    cluster.nodes[1..].iter_mut().for_each(NodeProcess::kill);
    let before = file_names(dir);

    let rejected = back_up_into(dir, &cluster.nodes[0], 1).expect_err("no leader confirms it");
    assert!(rejected.contains("may be outdated"), "{rejected}");
    assert!(
        rejected.contains(".backup.unconfirmed"),
        "it will never displace a good one: {rejected}"
    );

    let after = file_names(dir);
    assert!(after.is_superset(&before), "{before:?} became {after:?}");

    assert_eq!(
        last_backup_at(&cluster.nodes[0]).await,
        Some(last_success),
        "an unconfirmed backup is no success"
    );
}

/// The time of the last good backup in seconds since 1970, if there was one.
async fn last_backup_at(node: &Node) -> Option<f64> {
    let metrics = node.metrics().await;
    let seconds = metrics
        .lines()
        .find_map(|line| line.strip_prefix("roster_backup_last_success_timestamp_seconds "))?;
    seconds.parse().ok()
}

/// Makes one attempt at a scheduled backup.
fn back_up_into(dir: &Path, node: &Node, keep: usize) -> Result<String, String> {
    let keep = format!("--keep={keep}");
    let server = format!("--server={}", node.address);
    run_backup(&["create", path(dir), &keep, "--timeout=0s", &server])
}

fn file_names(dir: &Path) -> BTreeSet<String> {
    fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").file_name())
        .map(|name| name.into_string().expect("UTF-8"))
        .collect()
}

/// Starts a scheduled backup into `dir`, and returns when it has failed for `reason` and waits.
async fn start_failing_backup(dir: &Path, server: &str, reason: &str) -> ChildProcess {
    let log = dir.with_extension("log");
    let mut command = roster();
    command
        .args([
            "backup",
            "create",
            path(dir),
            "--keep",
            "5",
            "--server",
            server,
        ])
        .stdout(Stdio::null())
        .stderr(fs::File::create(&log).expect("a file"));
    let child = ChildProcess(command.spawn().expect("starts"));

    eventually(&format!("a retry after `{reason}`"), async || {
        let log = fs::read_to_string(&log).expect("a log");
        log.lines()
            .any(|line| line.contains(reason) && line.contains("; trying again in"))
    })
    .await;
    child
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_backup_waits_for_a_leader_and_for_its_node() {
    let mut cluster = Cluster::start_with(SHORT_WRITE_TIMEOUT).await;
    publish_with_retries(&cluster.nodes[0], "db", "secret").await;
    cluster.nodes[1..].iter_mut().for_each(NodeProcess::kill);

    let root = tempfile::tempdir().expect("a directory");
    let mut backups = Vec::new();
    for (servers, reason) in [
        (cluster.addresses(), "may be outdated"),
        (cluster.nodes[1].address.clone(), "cannot reach"),
    ] {
        let dir = root.path().join(reason);
        backups.push((start_failing_backup(&dir, &servers, reason).await, dir));
    }

    // The short timeout has made the first attempt fail. On a slow machine it would fail all.
    for node in &mut cluster.nodes[1..] {
        let flags = &mut node.launch.more;
        flags.retain(|flag| !SHORT_WRITE_TIMEOUT.contains(&flag.as_str()));
        node.start_again();
    }

    for (mut backup, dir) in backups {
        let status = until("it ends", DEADLINE, async || {
            backup.0.try_wait().expect("a process")
        })
        .await;
        let log = fs::read_to_string(dir.with_extension("log")).expect("a log");
        assert!(status.success(), "{log}");

        let files = Vec::from_iter(fs::read_dir(dir).expect("reads").flatten());
        assert_eq!(files.len(), 1, "failed attempts leave nothing: {files:?}");
        assert!(path(&files[0].path()).ends_with(".backup"));
    }
}

#[tokio::test]
async fn the_retries_of_a_backup_end_in_time_or_at_a_signal() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = root.path().join("backups");
    let said = run_backup(&[
        "create",
        path(&dir),
        "--keep=1",
        "--timeout=1s",
        "--server=127.0.0.1:1",
    ])
    .expect_err("no node");
    assert!(said.contains("roster: cannot reach"), "{said}");

    let mut backup = start_failing_backup(&dir, "127.0.0.1:1", "cannot reach").await;
    backup.signal(Signal::TERM).expect("a process");
    let status = until("it ends", DEADLINE, async || {
        backup.0.try_wait().expect("a process")
    })
    .await;
    assert_eq!(status.code(), Some(1));
}

#[test]
fn a_backup_without_a_login_is_not_retried() {
    let root = tempfile::tempdir().expect("a directory");
    let node = RunningNode::start(&root.path().join("data"), &["--auth", "on"]);
    let said = run_backup(&[
        "create",
        path(root.path()),
        "--keep=1",
        "--server",
        &node.address,
    ])
    .expect_err("no login");
    assert!(said.starts_with("roster: rejected"), "{said}");
}

#[test]
fn a_scheduled_backup_does_not_replace_one_of_the_same_second() {
    let dir = tempfile::tempdir().expect("a directory");
    #[expect(
        clippy::disallowed_methods,
        reason = "the command names its file by the real time"
    )]
    let now = SystemTime::now();
    for second in 0..600 {
        let time = humantime::format_rfc3339_seconds(now + Duration::from_secs(second));
        fs::write(
            dir.path()
                .join(format!("roster-{time}.backup").replace(':', "")),
            "",
        )
        .expect("is written");
    }
    let rejected = run_backup(&[
        "create",
        path(dir.path()),
        "--keep",
        "1",
        "--server",
        "127.0.0.1:1",
    ])
    .expect_err("is taken");
    assert!(rejected.contains("already exists"), "{rejected}");
}

/// Answers the next request with the header of a backup of 10 bytes, and with its first bytes.
fn begin_answer(listener: &TcpListener, bytes: &str) -> TcpStream {
    let (mut stream, _) = listener.accept().expect("a request");
    assert_ne!(stream.read(&mut [0; 4_096]).expect("a request"), 0);
    write!(
        stream,
        "HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\n{bytes}"
    )
    .expect("is sent");
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_file_appears_only_when_it_is_complete() {
    let dir = tempfile::tempdir().expect("a directory");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let file = dir.path().join("backup");
    let start = || {
        let mut command = roster();
        command.args(["backup", "create", path(&file), "--server", &address]);
        command
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("starts")
    };
    let names = || fs::read_dir(dir.path()).expect("a directory").count();

    let cut_off = start();
    drop(begin_answer(&listener, "some"));
    let output = cut_off.wait_with_output().expect("ends");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains("stopped sending"),
        "{message}"
    );
    assert_eq!(names(), 0, "no file is left");

    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let interrupted = start();
        let _open = begin_answer(&listener, "some");
        until("the first bytes are written", DEADLINE, async || {
            let mut files = fs::read_dir(dir.path()).ok()?;
            files
                .any(|file| {
                    file.is_ok_and(|file| file.metadata().is_ok_and(|file| file.len() == 4))
                })
                .then_some(())
        })
        .await;
        assert!(!file.exists());
        kill_process(Pid::from_child(&interrupted), signal).expect("a process");
        assert!(
            !interrupted
                .wait_with_output()
                .expect("ends")
                .status
                .success()
        );
        assert_eq!(names(), usize::from(signal == Signal::KILL), "{signal:?}");
    }

    let whole = start();
    let _open = begin_answer(&listener, "all of it.");
    assert!(whole.wait_with_output().expect("ends").status.success());
    assert_eq!(
        (fs::read_to_string(&file).expect("a file"), names()),
        ("all of it.".to_owned(), 1)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_remaining_node_recovers_and_the_others_join_it() {
    let mut cluster = Cluster::start().await;
    leader(&cluster.nodes).await;
    put_done(&cluster.nodes[0], "ledger", 1, 1).await;
    all_show(&cluster.all(), "ledger", &Ports::from([1]), DEADLINE).await;
    let (data, address) = (
        cluster.nodes[0].launch.data.clone(),
        cluster.nodes[0].address.clone(),
    );
    let recover = ["recover", "--data", path(&data), "--advertise", &address];
    let rejected = run_cluster(&recover).expect_err("the node is running");
    assert!(rejected.contains("in use"), "{rejected}");
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &cluster.nodes[1..] {
        fs::remove_dir_all(&node.launch.data).expect("its data");
    }
    let message = run_cluster(&[&recover[..], &["--dry-run"]].concat()).expect("says");
    assert!(message.contains("Nothing was changed"), "{message}");
    run_cluster(&recover).expect("recovers");
    for node in &mut cluster.nodes {
        node.start_again();
    }
    eventually("the other nodes have joined", async || {
        voters(&cluster.nodes[0]).await == Some(3)
    })
    .await;
    cluster.wait_until_whole().await;
    all_show(&cluster.all(), "ledger", &Ports::from([1]), DEADLINE).await;
    put_done(&cluster.nodes[2], "ledger", 2, 1).await;
    same_state(&cluster.all(), DEADLINE).await;
}

/// The persistent instance of the namespace `shop`.
const SHOP_INSTANCE: &str =
    "/nacos/v2/ns/instance?namespaceId=shop&serviceName=db&ip=127.0.0.9&port=1&ephemeral=false";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_restored_into_the_running_cluster_after_a_preview() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_in(dir.path().join("data"), None);
    let file = dir.path().join("backup");
    fill_shop(&node).await;

    let said = run_backup(&["create", path(&file), "--server", &node.address]).expect("copies");
    assert!(!said.contains("warning"), "{said}");

    let contents = run_backup(&["check", path(&file)]).expect("is intact");
    let summary = "namespace shop: 3 configs, 1 persistent instances";
    assert!(contents.contains(summary), "{contents}");

    change_shop(&node).await;

    // The preview changes nothing.
    let preview = restore_shop(&node, &file, &["--overwrite", "--dry-run"]).expect("compares");
    for line in [
        "replace  config shop:g:changed",
        "create   config shop:g:deleted",
        "create   instance shop:DEFAULT_GROUP:db 127.0.0.9:1",
        "Plan: 2 to create, 2 to replace, 0 to remove",
    ] {
        assert!(preview.contains(line), "{preview}");
    }

    assert_eq!(config(&node, "deleted&tenant=shop").await.0, 404);

    // The restore changes only what the backup has.
    restore_shop(&node, &file, &["--overwrite"]).expect("restores");

    for (name, content) in [
        ("changed&tenant=shop", "old"),
        ("deleted&tenant=shop", "old"),
        ("added&tenant=shop", "new"),
        ("other", "new"),
    ] {
        assert_eq!(config(&node, name).await.1, content, "{name}");
    }
    let hosts = node.instances("db&namespace=shop").await.expect("answers");
    assert_eq!(hosts[0]["weight"], 7.0);

    restore_shop(&node, &file, &[]).expect("nothing differs");
    let preview = restore_shop(&node, &file, &["--overwrite", "--dry-run"]).expect("compares");
    let empty_plan = "Plan: 0 to create, 0 to replace, 0 to remove";
    assert!(preview.contains(empty_plan), "{preview}");

    // A damaged backup is rejected.
    flip_bit(&file, fastrand::u64(..)).expect("a file");
    run_backup(&["check", path(&file)]).expect_err("is damaged");
    restore_shop(&node, &file, &[]).expect_err("is damaged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_keeps_later_changes_and_starts_no_gray_release() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_in(dir.path().join("data"), None);
    let file = dir.path().join("backup");
    fill_shop(&node).await;
    publish_with_retries(&node, "same&tenant=shop&tag=blue", "trial").await;
    assert_eq!(config(&node, "same&tenant=shop&tag=blue").await.1, "trial");
    run_backup(&["create", path(&file), "--server", &node.address]).expect("copies");
    change_shop(&node).await;
    run_at(
        &node,
        "config gray stop same -n shop --group g --gray-tag blue",
    );

    let preview = restore_shop(&node, &file, &["--dry-run"]).expect("compares");
    let said = restore_shop(&node, &file, &[]).expect_err("skips what differs");

    assert_eq!(config(&node, "deleted&tenant=shop").await.1, "old");
    assert_eq!(config(&node, "changed&tenant=shop").await.1, "new");
    assert!(
        preview.contains("skip     config shop:g:changed"),
        "{preview}"
    );
    for line in [
        "create   config g:deleted",
        "skip     config g:changed: it differs",
        "skip     config g:same tag_blue: a restore does not start gray releases",
        "roster audit --operation restoreNamespace -n shop",
    ] {
        assert!(said.contains(line), "{said}");
    }
    let audit = run_at(&node, "audit --operation restoreNamespace -n shop");
    assert!(audit.contains("naming/db 127.0.0.9:1"), "{audit}");

    restore_shop(&node, &file, &["--overwrite"]).expect_err("skips the gray release");
    assert_eq!(config(&node, "changed&tenant=shop").await.1, "old");
    assert_ne!(config(&node, "same&tenant=shop&tag=blue").await.1, "trial");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_configs_are_restored_with_all_attributes_and_can_be_reverted() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_in(dir.path().join("data"), None);
    let file = dir.path().join("backup");
    fill_shop(&node).await;
    let attributes = "type=yaml&desc=d&appName=a&config_tags=t&use=u&effect=e&schema=s\
                      &encryptedDataKey=k";
    publish_with_retries(&node, &format!("deleted&tenant=shop&{attributes}"), "old").await;
    let show = async || {
        let target = "/nacos/v1/cs/configs?show=all&group=g&dataId=deleted&tenant=shop";
        let shown = node.get(target).await;
        let names = "type desc appName configTags use effect schema encryptedDataKey".split(' ');
        Vec::from_iter(names.map(|name| shown[name].clone()))
    };
    let expected = ["yaml", "d", "a", "t", "u", "e", "s", "k"];
    assert_eq!(show().await, expected);
    run_backup(&["create", path(&file), "--server", &node.address]).expect("copies");
    change_shop(&node).await;

    let said = restore_shop(&node, &file, &["deleted", "g/chagned"]).expect_err("has a typo");
    assert!(said.contains("Did you mean g/changed?"), "{said}");
    assert_eq!(config(&node, "deleted&tenant=shop").await.0, 404);

    let options = ["deleted", "g/changed", "--overwrite"];
    let said = restore_shop(&node, &file, &options).expect("restores");
    assert!(said.contains("restored 2 of 2 values"), "{said}");
    assert_eq!(config(&node, "changed&tenant=shop").await.1, "old");
    assert_eq!(show().await, expected);

    let mut lines = said.lines();
    let revert = lines.find_map(|line| line.strip_prefix("to revert: roster "));
    run_at(&node, revert.expect("a command"));
    assert_eq!(config(&node, "changed&tenant=shop").await.1, "new");
    assert_eq!(config(&node, "deleted&tenant=shop").await.0, 404);

    // A service comes with its instances and their overrides.
    restore_shop(&node, &file, &["db"]).expect("restores");
    let hosts = node.instances("db&namespace=shop").await.expect("answers");
    assert_eq!(hosts[0]["weight"], 7.0);
    assert_eq!(config(&node, "deleted&tenant=shop").await.0, 404);
}

/// Fills the namespace `shop`, and adds one config outside of it.
async fn fill_shop(node: &Node) {
    for name in ["changed", "deleted", "same"] {
        publish_with_retries(node, &format!("{name}&tenant=shop"), "old").await;
    }
    publish_with_retries(node, "other", "old").await;

    let weighted = format!("{SHOP_INSTANCE}&weight=7");
    node.ok("POST", SHOP_INSTANCE).await;
    node.ok("PUT", &weighted).await;
}

async fn change_shop(node: &Node) {
    for name in ["changed&tenant=shop", "added&tenant=shop", "other"] {
        publish_with_retries(node, name, "new").await;
    }

    let deleted = "/nacos/v1/cs/configs?group=g&dataId=deleted&tenant=shop";
    node.ok("DELETE", deleted).await;
    node.ok("DELETE", SHOP_INSTANCE).await;
}

fn restore_shop(node: &Node, file: &Path, options: &[&str]) -> Result<String, String> {
    let server = format!("--server={}", node.address);
    let restore = ["restore-namespace", path(file), "shop", &server];
    run_backup(&[&restore[..], options].concat())
}
