//! Encryption at rest: switching it on, rotating the key, wrong keys, kills during a rotation, and
//! backups.

use std::{
    collections::BTreeMap,
    fs,
    io::Read,
    path::{Path, PathBuf},
    time::SystemTime,
};

use flate2::{Compression, bufread::DeflateEncoder};
use roster_model::md5_of;
use roster_process::free_ports;
use serde_json::json;

use crate::{
    backup::{self, path},
    support::{
        Cluster, DEADLINE, LONG_WRITE_DEADLINE, Launch, Node, eventually, group, has_config,
        publish_with_retries, random_text, roster, run_command, same_state, until,
    },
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
    let has_it = |content: &[u8]| {
        forms
            .iter()
            .any(|form| content.windows(form.len()).any(|window| window == *form))
    };
    files(dir)
        .into_iter()
        .filter(|(_, (content, _))| has_it(content))
        .map(|(file, _)| file)
        .collect()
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

async fn write_snapshot(node: &Node) {
    let applied = group(node).await.expect("answers")["applied"].as_u64();
    node.ok("POST", "/roster/v1/cluster/snapshot", "").await;
    eventually("it has a snapshot", async || {
        group(node)
            .await
            .is_some_and(|raft| raft["snapshot"].as_u64() >= applied)
    })
    .await;
}

/// Starts a node that must refuse to start, and must leave its data as it is. Returns its error.
async fn refusal(launch: Launch) -> String {
    let before = files(&launch.data);
    let mut node = Node::start(launch);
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_is_encrypted_and_rotated_node_by_node_until_no_file_has_a_secret() {
    let mut cluster = Cluster::start_with(LONG_WRITE_DEADLINE).await;
    let root = cluster.nodes[0]
        .launch
        .data
        .parent()
        .expect("a directory")
        .to_owned();
    let keys = root.join("keys");
    let [former, current, password, later] = [(); 4].map(|()| random_text(24));
    // A snapshot, the history and the log each get a secret.
    publish_with_retries(&cluster.nodes[0], "db", &former).await;
    write_snapshot(&cluster.nodes[0]).await;
    publish_with_retries(&cluster.nodes[0], "db", &current).await;
    // The audit trail gets these writes by other paths.
    let native =
        json!({"group": "g", "dataId": "db", "content": former, "expectedMd5": md5_of(&current)});
    cluster.nodes[0]
        .ok("POST", "/roster/v1/configs/content", &native.to_string())
        .await;
    let gray =
        json!({"group": "g", "dataId": "db", "content": former, "additionMap": {"tag": "blue"}});
    cluster.nodes[0]
        .connect("Publisher")
        .await
        .call("ConfigPublishRequest", gray)
        .await
        .expect("is published");
    publish_with_retries(&cluster.nodes[0], "db", &current).await;
    let link = json!({"site": "west", "urls": "http://127.0.0.1:1", "login": format!("reader:{password}"), "force": true});
    cluster.nodes[0]
        .ok("POST", "/roster/v1/sites", &link.to_string())
        .await;
    for secret in [&former, &current, &password] {
        assert!(
            !containing(&root, secret).is_empty(),
            "the search finds what is not encrypted"
        );
    }
    assert!(
        status(&cluster.nodes[0])
            .expect_err("is off")
            .contains("not encrypted")
    );

    let mut ids = Vec::new();
    for round in 0..2 {
        ids.push(add_key(&keys));
        for number in 0..3 {
            let node = &mut cluster.nodes[number];
            assert!(
                number == 0 || status(node).is_err(),
                "the nodes have different keys"
            );
            node.stop().await;
            if round == 0 {
                node.launch = with_keys(node.launch.clone(), &keys);
            }
            node.start_again();
            cluster.wait_until_whole().await;
            let findings = cluster.nodes[number]
                .ok("GET", "/roster/v1/doctor", "")
                .await;
            assert_eq!(
                findings.contains("unencrypted"),
                round == 0 && number < 2,
                "{findings}"
            );
            publish_with_retries(
                &cluster.nodes[number],
                &format!("later-{round}-{number}"),
                &later,
            )
            .await;
            // Large enough for a stored batch of changes.
            publish_with_retries(
                &cluster.nodes[number],
                "large",
                &format!("{later}{}", random_text(300_000)),
            )
            .await;
        }
        let printed = status(&cluster.nodes[0]).expect("all have the key");
        assert!(
            printed.contains(&format!(
                "no old data remains: all nodes use only the key {}",
                ids[round]
            )),
            "{printed}"
        );
        backup::run(&[
            "backup",
            path(&root.join(&ids[round])),
            "--server",
            &cluster.nodes[1].address,
        ])
        .expect("copies");
    }
    same_state(&cluster.all(), DEADLINE).await;
    write_snapshot(&cluster.nodes[2]).await;
    for secret in [&former, &current, &password, &later] {
        assert_eq!(containing(&root, secret), [""; 0].map(PathBuf::from));
    }
    for node in &cluster.nodes {
        has_config(node, "db", &current).await;
        assert!(
            containing(&node.launch.data, &ids[0]).is_empty(),
            "no snapshot has the old key"
        );
    }

    let scheduled = root.join("scheduled");
    let schedule = [
        "backup",
        path(&scheduled),
        "--keep",
        "1",
        "--server",
        &cluster.nodes[0].address,
    ];
    assert!(
        backup::run(&schedule)
            .expect_err("cannot be checked without the key")
            .contains("does not count")
    );

    let check = |id: &str| {
        backup::run(&[
            "check-backup",
            path(&root.join(id)),
            "--encryption-key-file",
            path(&keys),
        ])
    };
    assert!(
        check(&ids[0])
            .expect("the ring has its key")
            .contains(&format!("encrypted with the key {}", ids[0]))
    );
    drop_old_keys(&keys);
    assert!(
        check(&ids[0])
            .expect_err("its key is gone")
            .contains(&ids[0])
    );
    let (data, port) = (
        root.join("restored"),
        free_ports(1).expect("a free port")[0],
    );
    let (file, address) = (root.join(&ids[1]), format!("127.0.0.1:{port}"));
    let restore = [
        "restore",
        path(&file),
        "--data",
        path(&data),
        "--advertise",
        &address,
    ];
    assert!(
        backup::run(&restore)
            .expect_err("needs the key")
            .contains(&ids[1])
    );
    backup::run(&[&restore[..], &["--encryption-key-file", path(&keys)]].concat())
        .expect("restores");
    assert!(containing(&data, &current).is_empty());
    has_config(
        &Node::start(with_keys(
            Launch {
                port,
                data,
                ..Launch::default()
            },
            &keys,
        )),
        "db",
        &current,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_rotation_without_room_keeps_the_old_key_and_the_vote() {
    use roster_chaos::shim::{self, ShimFault};

    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    let old_key = add_key(&keys);
    let launch = Launch {
        port: free_ports(1).expect("a free port")[0],
        data: dir.path().join("data"),
        preloaded: Some(shim::install(dir.path()).expect("a library")),
        ..Launch::default()
    };
    let mut node = Node::start(with_keys(launch, &keys));
    publish_with_retries(&node, "before", "secret").await;
    add_key(&keys);

    // The disk fills up while the copy is created, or while it is written.
    for copy in ["raft/store.rewritten.new", "raft/store.rewritten"] {
        node.kill();
        node.limit_faults_to(copy);
        node.start_fault(ShimFault::Full);
        node.start_again();

        publish_with_retries(&node, "meanwhile", copy).await;
        crate::support::first_finding(&node, "old_key").await;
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
            .ok("GET", "/roster/v1/doctor", "")
            .await
            .contains("old_key")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_with_a_wrong_key_changes_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let (keys, other) = (dir.path().join("keys"), dir.path().join("other"));
    let id = add_key(&keys);
    add_key(&other);
    let plain = Launch {
        port: free_ports(1).expect("a free port")[0],
        data: dir.path().join("data"),
        ..Launch::default()
    };
    let run = async |launch: Launch| {
        let mut node = Node::start(launch);
        publish_with_retries(&node, "db", "secret").await;
        node.stop().await;
    };
    run(plain.clone()).await;
    run(with_keys(plain.clone(), &keys)).await;

    for wrong in [plain.clone(), with_keys(plain.clone(), &other)] {
        let error = refusal(wrong).await;
        assert!(
            error.contains(&format!("is encrypted with the key {id}")),
            "{error}"
        );
    }
    assert!(
        refusal(with_keys(plain, &dir.path().join("missing")))
            .await
            .contains("cannot access the key file")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_during_rotations_lose_nothing_and_a_node_with_another_key_can_join() {
    let dir = tempfile::tempdir().expect("a directory");
    let (keys, data) = (dir.path().join("keys"), dir.path().join("data"));
    add_key(&keys);
    let ports = free_ports(2).expect("free ports");
    let mut node = Node::start(with_keys(
        Launch {
            port: ports[0],
            data: data.clone(),
            ..Launch::default()
        },
        &keys,
    ));
    let contents = [(); 6].map(|()| random_text(100_000));
    for (number, content) in contents.iter().enumerate() {
        publish_with_retries(&node, &format!("config-{number}"), content).await;
        if number == 2 {
            write_snapshot(&node).await;
        }
    }
    // Each appears at a later step. A fast machine may pass a step between two looks, and is then
    // killed at the end.
    for step in [
        "store.rewritten.new",
        "store.rewritten",
        "store.rewritten/witness.new",
        "store.former",
    ] {
        node.kill();
        let done = format!("the old one is deleted key={}", add_key(&keys));
        node.start_again();
        let end = tokio::time::Instant::now() + DEADLINE;
        while !data.join("raft").join(step).exists() && !node.log().contains(&done) {
            assert!(
                tokio::time::Instant::now() < end,
                "the rotation does not end"
            );
            tokio::task::yield_now().await;
        }
    }
    node.kill();
    node.start_again();
    node.wait_until_ready().await;
    node.kill();
    drop_old_keys(&keys);
    node.start_again();
    for (number, content) in contents.iter().enumerate() {
        has_config(&node, &format!("config-{number}"), content).await;
    }
    status(&node).expect("nothing old remains");

    // A restored node has no log, so a new member gets its snapshot.
    let (file, restored) = (dir.path().join("backup"), dir.path().join("restored"));
    backup::run(&["backup", path(&file), "--server", &node.address]).expect("copies");
    node.stop().await;
    let restore = [
        "restore",
        path(&file),
        "--data",
        path(&restored),
        "--advertise",
        &node.address,
    ];
    backup::run(&[&restore[..], &["--encryption-key-file", path(&keys)]].concat())
        .expect("restores");
    node.launch.data = restored;
    node.start_again();
    let (other, address) = (dir.path().join("other"), format!("127.0.0.1:{}", ports[1]));
    add_key(&other);
    let more = ["--join", &node.address, "--advertise", &address]
        .map(String::from)
        .into();
    let joined = Node::start(with_keys(
        Launch {
            port: ports[1],
            data: dir.path().join("new"),
            more,
            ..Launch::default()
        },
        &other,
    ));
    has_config(&joined, "config-5", &contents[5]).await;
    assert!(containing(dir.path(), &contents[5]).is_empty());
    status(&joined).expect_err("the nodes have different keys");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_key_joins_only_if_its_operator_says_so() {
    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    add_key(&keys);
    let launch = Launch {
        port: free_ports(1).expect("a free port")[0],
        data: dir.path().join("data"),
        ..Launch::default()
    };
    let encrypted = Node::start(with_keys(launch, &keys));
    let secret = random_text(200);
    publish_with_retries(&encrypted, "db", &secret).await;

    let mut plain = Node::start_in(dir.path().join("plain"), Some(&encrypted.address));
    eventually("it says why it waits", async || {
        plain.log().contains("has no key")
    })
    .await;
    let refused = backup::run(&["join", &plain.address, "--server", &encrypted.address])
        .expect_err("the leader refuses it too");
    assert!(refused.contains("encryption_key_file"), "{refused}");
    assert!(containing(dir.path(), &secret).is_empty());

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
        let error = reset(key_file).expect_err("refused");
        assert!(error.contains("--encryption-key-file"), "{error}");
    }

    // Whoever can write the directory does not need the command.
    let forged = json!(roster_model::User::new("intruder", "a hash")).to_string();
    fs::write(node.launch.data.join("raft/admin-reset"), forged).expect("written");
    eventually("the node refuses the request", async || {
        node.log().contains("without this node's encryption key")
    })
    .await;

    // The node does not know this newer key yet.
    add_key(&keys);
    reset(Some(&keys)).expect("resets");
    let accounts = node.ok("GET", "/roster/v1/access/accounts", "").await;
    assert!(
        accounts.contains("rescuer") && !accounts.contains("intruder"),
        "{accounts}"
    );
}
