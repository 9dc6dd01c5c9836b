//! Encryption at rest: switching it on, rotating the key, wrong keys, kills during a rotation, and
//! backups.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, Read},
    path::{Path, PathBuf},
    time::SystemTime,
};

use flate2::{Compression, bufread::DeflateEncoder};
use roster_model::md5_of;
use rustix::process::Signal;
use serde_json::json;

use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, Launch, Node, NodeProcess, eventually, group,
    has_config, path, publish_with_retries, random_text, roster, run_backup, run_cluster,
    run_command, same_state, until,
};

/// The content and the time of change of all files below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, Option<SystemTime>)> {
    let mut all = BTreeMap::new();
    for file in fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path())
    {
        if file.is_dir() {
            all.extend(files(&file));
        } else if let Ok(content) = fs::read(&file) {
            all.insert(
                file.clone(),
                (
                    content,
                    file.metadata().and_then(|file| file.modified()).ok(),
                ),
            );
        }
    }
    all
}

/// The files below a directory that have the beginning of a text: as it is, or compressed like the
/// content of a config. Its MD5 counts too, because that reveals a short password to somebody who
/// tries them all.
fn containing(dir: &Path, text: &str) -> Vec<PathBuf> {
    let mut compressed = Vec::new();
    DeflateEncoder::new(text.as_bytes(), Compression::new(3))
        .read_to_end(&mut compressed)
        .expect("compresses");
    let md5 = md5_of(text);
    let forms =
        [text.as_bytes(), &compressed, md5.as_bytes()].map(|form| &form[..form.len().min(100)]);

    files(dir)
        .into_iter()
        .filter(|(_, (content, _))| forms.iter().any(|form| has_bytes(content, form)))
        .map(|(file, _)| file)
        .collect()
}

/// Skips from candidate to candidate, because `windows` is slow for megabytes in a debug build.
fn has_bytes(mut content: &[u8], bytes: &[u8]) -> bool {
    while !content.is_empty() {
        content.skip_until(bytes[0]).expect("is in memory");
        if content.starts_with(&bytes[1..]) {
            return true;
        }
    }
    false
}

#[track_caller]
fn assert_in_no_file(dir: &Path, text: &str) {
    let files = containing(dir, text);
    assert!(files.is_empty(), "found in {files:?}");
}

/// Adds a key, and returns its id.
fn add_key(file: &Path) -> String {
    let printed =
        run_command(roster().args(["encryption", "add-key", path(file)])).expect("adds a key");
    printed.split(' ').next().expect("an id").to_owned()
}

/// Removes all keys but the primary one.
fn drop_old_keys(file: &Path) {
    fs::write(
        file,
        fs::read_to_string(file)
            .expect("reads")
            .lines()
            .next()
            .expect("a key"),
    )
    .expect("writes");
}

fn with_keys(launch: Launch, keys: &Path) -> Launch {
    Launch {
        more: [
            launch.more,
            vec!["--encryption-key-file".into(), path(keys).into()],
        ]
        .concat(),
        ..launch
    }
}

fn status(node: &Node) -> Result<String, String> {
    run_command(roster().args(["encryption", "status", "--server", &node.address]))
}

fn back_up(node: &Node, file: &Path) {
    run_backup(&["create", path(file), "--server", &node.address]).expect("copies");
}

/// Restores a backup into the data directory of a node that is yet to start.
fn restore(file: &Path, launch: &Launch, keys: Option<&Path>) -> Result<String, String> {
    let advertise = format!("--advertise=127.0.0.1:{}", launch.port);
    let mut arguments = vec![
        "restore",
        path(file),
        "--data",
        path(&launch.data),
        &advertise,
    ];
    if let Some(keys) = keys {
        arguments.extend(["--encryption-key-file", path(keys)]);
    }
    run_backup(&arguments)
}

async fn write_snapshot(node: &Node) {
    let applied = group(node).await.expect("answers")["appliedIndex"].as_u64();
    node.ok("POST", "/roster/v1/cluster/snapshot").await;
    eventually("it has a snapshot", async || {
        group(node)
            .await
            .is_some_and(|raft| raft["snapshotIndex"].as_u64() >= applied)
    })
    .await;
}

/// Starts a node that must refuse to start, and must leave its data as it is. Returns its error.
async fn rejection(launch: Launch) -> String {
    let before = files(&launch.data);
    let mut node = NodeProcess::start(launch);
    assert!(
        !until("it ends", DEADLINE, async || node.has_ended())
            .await
            .success()
    );
    assert!(
        files(&node.launch.data) == before,
        "the data directory has changed"
    );
    node.log().lines().last().expect("an error").to_owned()
}

/// Texts that no file of an encrypted cluster may contain.
struct Secrets {
    /// The earlier content of the config `db`.
    former: String,
    /// The content of the config `db`.
    current: String,
    /// The password for a linked site.
    password: String,
    /// The content of the configs that are written while nodes restart.
    later: String,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_is_encrypted_and_rotated_node_by_node_until_no_file_has_a_secret() {
    let mut cluster = Cluster::start_with(LONG_WRITE_TIMEOUT).await;
    let first_data = cluster.nodes[0].launch.data.clone();
    let root = first_data.parent().expect("a directory");
    let secrets = store_secrets(&cluster.nodes[0]).await;

    // The search finds what is not encrypted.
    for secret in [&secrets.former, &secrets.current, &secrets.password] {
        assert!(!containing(root, secret).is_empty());
    }

    let printed = status(&cluster.nodes[0]).expect_err("is off");
    assert!(printed.contains("not encrypted"), "{printed}");

    // Switch encryption on.
    let keys = root.join("keys");
    let old_key = add_key(&keys);
    for node in &mut cluster.nodes {
        node.launch = with_keys(node.launch.clone(), &keys);
    }
    let warnings = roll_out(&mut cluster, &old_key, &secrets).await;
    assert_eq!(
        warnings,
        [0, 1],
        "doctor warns until the last node has a key"
    );
    let old_backup = root.join("old.backup");
    back_up(&cluster.nodes[1], &old_backup);

    // Rotate the key.
    let new_key = add_key(&keys);
    let warnings = roll_out(&mut cluster, &new_key, &secrets).await;
    assert!(warnings.is_empty(), "{warnings:?}");
    let new_backup = root.join("new.backup");
    back_up(&cluster.nodes[1], &new_backup);

    // Now no file has a secret or the old key.
    same_state(&cluster.all(), DEADLINE).await;
    write_snapshot(&cluster.nodes[2]).await;

    assert_in_no_file(root, &secrets.former);
    assert_in_no_file(root, &secrets.current);
    assert_in_no_file(root, &secrets.password);
    assert_in_no_file(root, &secrets.later);

    for node in &cluster.nodes {
        has_config(node, "db", &secrets.current).await;
        assert_in_no_file(&node.launch.data, &old_key);
    }

    // A scheduled backup does not count without the key.
    let dir = root.join("scheduled");
    let schedule = [
        "create",
        path(&dir),
        "--keep=1",
        "--server",
        &cluster.nodes[0].address,
    ];

    let rejected = run_backup(&schedule).expect_err("cannot be checked without the key");
    assert!(rejected.contains("does not count"), "{rejected}");

    // The old backup needs the old key.
    let check = [
        "check",
        path(&old_backup),
        "--encryption-key-file",
        path(&keys),
    ];
    let contents = run_backup(&check).expect("the ring has its key");
    let encrypted = format!("encrypted with the key {old_key}");
    assert!(contents.contains(&encrypted), "{contents}");

    drop_old_keys(&keys);
    let rejected = run_backup(&check).expect_err("its key is gone");
    assert!(rejected.contains(&old_key), "{rejected}");

    // A restore needs the key, and encrypts the restored data.
    let launch = Launch::single(new_backup.with_file_name("restored"));
    let rejected = restore(&new_backup, &launch, None).expect_err("needs the key");
    assert!(rejected.contains(&new_key), "{rejected}");

    restore(&new_backup, &launch, Some(&keys)).expect("restores");
    assert_in_no_file(&launch.data, &secrets.current);

    let restored = NodeProcess::start(with_keys(launch, &keys));
    has_config(&restored, "db", &secrets.current).await;
}

/// Writes secrets by each path that leads to a file.
async fn store_secrets(node: &NodeProcess) -> Secrets {
    let [former, current, password, later] = [(); 4].map(|()| random_text(24));

    // A snapshot, the history and the log each get a secret.
    publish_with_retries(node, "db", &former).await;
    write_snapshot(node).await;
    publish_with_retries(node, "db", &current).await;

    // The audit log gets these writes by other paths.
    let native =
        json!({"group": "g", "dataId": "db", "content": former, "expectedMd5": md5_of(&current)});
    node.ok_with("POST", "/roster/v1/configs/content", &native.to_string())
        .await;
    let gray =
        json!({"group": "g", "dataId": "db", "content": former, "additionMap": {"tag": "blue"}});
    let publisher = node.connect("Publisher").await;
    publisher
        .call("ConfigPublishRequest", gray)
        .await
        .expect("is published");
    publish_with_retries(node, "db", &current).await;

    let link = json!({"site": "west", "urls": ["http://127.0.0.1:1"], "user": "reader", "password": password, "force": true});
    node.ok_with("POST", "/roster/v1/sites", &link.to_string())
        .await;

    Secrets {
        former,
        current,
        password,
        later,
    }
}

/// Restarts one node after the other with a new primary key, and writes to each. Returns the
/// numbers of the nodes after whose restart `roster doctor` warned of unencrypted data.
async fn roll_out(cluster: &mut Cluster, key: &str, secrets: &Secrets) -> Vec<usize> {
    let mut warnings = Vec::new();
    for number in 0..3 {
        if number > 0 {
            status(&cluster.nodes[number]).expect_err("the nodes have different keys");
        }
        cluster.nodes[number].stop().await;
        cluster.nodes[number].start_again();
        cluster.wait_until_whole().await;

        let node = &cluster.nodes[number];
        let findings = node.ok("GET", "/roster/v1/doctor").await;
        if findings.contains("unencrypted") {
            warnings.push(number);
        }

        let name = format!("later-{}", random_text(8));
        publish_with_retries(node, &name, &secrets.later).await;
        // Large enough for a stored batch of changes.
        let large = format!("{}{}", secrets.later, random_text(300_000));
        publish_with_retries(node, "large", &large).await;
    }

    let printed = status(&cluster.nodes[0]).expect("all have the key");
    let done = format!("no old data remains: all nodes use only the key {key}");
    assert!(printed.contains(&done), "{printed}");
    warnings
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_rotation_without_room_keeps_the_old_key_and_the_vote() {
    use roster_chaos::shim::{self, ShimFault};

    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    let old_key = add_key(&keys);
    let launch = Launch {
        preloaded: Some(shim::install(dir.path()).expect("a library")),
        ..Launch::single(dir.path().join("data"))
    };
    let mut node = NodeProcess::start(with_keys(launch, &keys));
    publish_with_retries(&node, "before", "secret").await;
    add_key(&keys);

    // The disk fills up while the copy is created, or while it is written.
    for copy in ["raft/store.rewritten.new", "raft/store.rewritten"] {
        node.kill();
        node.limit_faults_to(copy);
        node.start_fault(ShimFault::Full);
        node.start_again();

        publish_with_retries(&node, "meanwhile", copy).await;
        crate::support::first_finding(&node, "old-key").await;
        assert!(status(&node).expect_err("has old data").contains(&old_key));
        assert!(
            !node.launch.data.join(copy).exists(),
            "the room is free again"
        );
    }

    node.kill();
    node.start_fault(ShimFault::Nothing);
    node.start_again();
    has_config(&node, "before", "secret").await;
    has_config(&node, "meanwhile", "raft/store.rewritten").await;
    status(&node).expect("nothing old remains");
    assert!(
        !node
            .ok("GET", "/roster/v1/doctor")
            .await
            .contains("old-key")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_file_without_the_key_in_use_is_rejected_while_the_node_runs() {
    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    let id = add_key(&keys);
    let flag = ["--encryption-key-file", path(&keys)];
    let cluster = Cluster::start_with(&flag).await;
    let [node, other] = [&cluster.nodes[0], &cluster.nodes[1]];

    let data = path(&node.launch.data);
    let check = || {
        run_command(
            roster()
                .args(["server", "--check", "--data", data])
                .args(flag),
        )
    };
    let ok_to_stop = |timeout| {
        run_cluster(&[
            "ok-to-stop",
            &node.address,
            "--server",
            &other.address,
            "--timeout",
            timeout,
        ])
    };

    // A rotation keeps the old key.
    add_key(&keys);
    check().expect("has the key");
    ok_to_stop("2m").expect("has the key");

    drop_old_keys(&keys);
    let rejection = format!("is encrypted with the key {id}");
    assert!(check().expect_err("lacks the key").contains(&rejection));
    eventually("ok-to-stop names the key", async || {
        ok_to_stop("0s")
            .expect_err("lacks the key")
            .contains(&rejection)
    })
    .await;
    eventually("doctor names the key", async || {
        let report = run_command(roster().args(["doctor", "--server", &other.address]));
        report.is_err_and(|printed| printed.contains("would fail to restart"))
    })
    .await;

    node.signal(Signal::HUP);
    eventually("the reload is rejected", async || {
        node.log().contains(&rejection)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_with_a_wrong_key_changes_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let (keys, other) = (dir.path().join("keys"), dir.path().join("other"));
    let id = add_key(&keys);
    add_key(&other);
    let plain = Launch::single(dir.path().join("data"));
    let run = async |launch: Launch| {
        let mut node = NodeProcess::start(launch);
        publish_with_retries(&node, "db", "secret").await;
        node.stop().await;
    };
    run(plain.clone()).await;
    run(with_keys(plain.clone(), &keys)).await;

    for wrong in [plain.clone(), with_keys(plain.clone(), &other)] {
        let error = rejection(wrong).await;
        assert!(
            error.contains(&format!("is encrypted with the key {id}")),
            "{error}"
        );
    }
    assert!(
        rejection(with_keys(plain, &dir.path().join("missing")))
            .await
            .contains("cannot access the key file")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_during_rotations_lose_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    add_key(&keys);
    let mut node = NodeProcess::start(with_keys(Launch::single(dir.path().join("data")), &keys));

    // Half of the configs are in a snapshot, and the others only in the log.
    let contents = [(); 6].map(|()| random_text(100_000));
    for (number, content) in contents.iter().enumerate() {
        publish_with_retries(&node, &format!("config-{number}"), content).await;
        if number == 2 {
            write_snapshot(&node).await;
        }
    }
    node.kill();

    // Each of these files appears at a later step of a rotation.
    for file in [
        "store.rewritten.new",
        "store.rewritten",
        "store.rewritten/witness.new",
        "store.former",
    ] {
        rotate_and_kill_at(&mut node, &keys, file).await;
    }

    // Let the last rotation finish, so that the old keys are no longer needed.
    node.start_again();
    node.wait_until_ready().await;
    node.kill();
    drop_old_keys(&keys);

    node.start_again();
    for (number, content) in contents.iter().enumerate() {
        has_config(&node, &format!("config-{number}"), content).await;
    }
    status(&node).expect("nothing old remains");
}

/// Starts a node with a new key, and kills it as soon as `file` exists. A fast machine may pass
/// that step between two checks. The node is then killed at the end of the rotation.
async fn rotate_and_kill_at(node: &mut NodeProcess, keys: &Path, file: &str) {
    let file = node.launch.data.join("raft").join(file);
    let done = format!("the old one is deleted key={}", add_key(keys));
    node.start_again();

    // `eventually` would sleep through most steps.
    let end = tokio::time::Instant::now() + DEADLINE;
    while !file.exists() && !node.log().contains(&done) {
        assert!(
            tokio::time::Instant::now() < end,
            "the rotation does not end"
        );
        tokio::task::yield_now().await;
    }
    node.kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_another_key_joins_by_a_snapshot() {
    let dir = tempfile::tempdir().expect("a directory");
    let [keys, other_keys] = ["keys", "other"].map(|name| dir.path().join(name));
    add_key(&keys);
    add_key(&other_keys);
    let mut node = NodeProcess::start(with_keys(Launch::single(dir.path().join("data")), &keys));
    let secret = random_text(300_000);
    publish_with_retries(&node, "db", &secret).await;

    let mut joining = Launch::single(dir.path().join("new"));
    joining.more = vec![
        format!("--join={}", node.address),
        format!("--advertise=127.0.0.1:{}", joining.port),
    ];

    // A restored node has no log, so a new member gets its snapshot.
    let file = dir.path().join("backup");
    back_up(&node, &file);
    node.stop().await;
    node.launch.data = dir.path().join("restored");
    restore(&file, &node.launch, Some(keys.as_path())).expect("restores");
    node.start_again();

    let joined = NodeProcess::start(with_keys(joining, &other_keys));
    has_config(&joined, "db", &secret).await;
    assert_in_no_file(dir.path(), &secret);
    status(&joined).expect_err("the nodes have different keys");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_key_joins_only_if_its_operator_says_so() {
    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    add_key(&keys);
    let launch = Launch::single(dir.path().join("data"));
    let encrypted = NodeProcess::start(with_keys(launch, &keys));
    let secret = random_text(200);
    publish_with_retries(&encrypted, "db", &secret).await;

    let mut plain = NodeProcess::start_in(dir.path().join("plain"), Some(&encrypted.address));
    eventually("it says why it waits", async || {
        plain.log().contains("has no key")
    })
    .await;
    let rejected = run_cluster(&["add", &plain.address, "--server", &encrypted.address])
        .expect_err("the leader rejects it too");
    assert!(rejected.contains("encryption_key_file"), "{rejected}");
    assert_in_no_file(dir.path(), &secret);

    plain.kill();
    plain.launch.more.push("--join-unencrypted".into());
    plain.start_again();
    has_config(&plain, "db", &secret).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resetting_an_admin_needs_the_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let [keys, other_keys] = ["keys", "other"].map(|name| dir.path().join(name));
    add_key(&keys);
    add_key(&other_keys);
    let cluster = Cluster::start_with(&["--encryption-key-file", path(&keys)]).await;
    let node = &cluster.nodes[0];
    crate::support::leader(&cluster.nodes).await;
    let reset = |key_file: Option<&PathBuf>| {
        run_command(
            roster()
                .args([
                    "user",
                    "reset-admin",
                    "rescuer",
                    "--data",
                    path(&node.launch.data),
                ])
                .envs(key_file.map(|file| ("ROSTER_ENCRYPTION_KEY_FILE", file))),
        )
    };

    for key_file in [None, Some(&other_keys)] {
        let error = reset(key_file).expect_err("rejected");
        assert!(error.contains("--encryption-key-file"), "{error}");
    }

    // Whoever can write the directory does not need the command.
    let forged = json!(roster_model::User::new("intruder", "a hash")).to_string();
    fs::write(node.launch.data.join("raft/admin-reset"), forged).expect("written");
    eventually("the node rejects the request", async || {
        node.log().contains("without this node's encryption key")
    })
    .await;

    // The node does not know this newer key yet.
    add_key(&keys);
    reset(Some(&keys)).expect("resets");
    let accounts = node.ok("GET", "/roster/v1/access/accounts").await;
    assert!(
        accounts.contains("rescuer") && !accounts.contains("intruder"),
        "{accounts}"
    );
}
