//! This version reads the data directory and the backup of each release (`tests/releases`), and
//! rejects newer data and that of development builds. `tests/releases/README.md` describes the samples.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
};

use roster_model::{ClusterVersion, DataTooOld};
use roster_store::{Store, StoreError, encryption::KeyRing, read_snapshot};
use serde_json::{Value, json};
use zip::{ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::support::{
    NodeProcess, eventually, group, leader, path, put_done, read, roster, run_cluster, run_command,
};

/// What a node logs after an upgrade.
const RAISED: &str = "the cluster version was raised";

/// Requests that make the data, each with a request that shows it and a text in the response.
const DATA: [[&str; 3]; 7] = [
    [
        "POST /nacos/v1/console/namespaces?customNamespaceId=dev&namespaceName=Development",
        "/nacos/v1/console/namespaces",
        "Development",
    ],
    [
        "POST /nacos/v1/ns/service?serviceName=orders&ephemeral=false&protectThreshold=0.25",
        "/nacos/v1/ns/service?serviceName=orders",
        "0.25",
    ],
    [
        "PUT /nacos/v1/ns/operator/switches?entry=pushCacheMillis&value=12345",
        "/nacos/v1/ns/operator/switches",
        "12345",
    ],
    [
        "POST /nacos/v1/auth/users?username=ann&password=not-a-secret",
        "/nacos/v1/auth/users?pageNo=1&pageSize=9",
        "ann",
    ],
    [
        "POST /nacos/v1/auth/roles?username=ann&role=shop",
        "/nacos/v1/auth/roles?pageNo=1&pageSize=9",
        "shop",
    ],
    [
        "POST /nacos/v1/cs/configs?dataId=a&group=G&content=first&appName=former",
        "/nacos/v1/cs/history?search=accurate&dataId=a&group=G",
        "former",
    ],
    [
        "POST /nacos/v1/cs/configs?dataId=a&group=G&content=second",
        "/nacos/v1/cs/configs?dataId=a&group=G",
        "second",
    ],
];

async fn start(data: &Path) -> NodeProcess {
    let node = NodeProcess::start_in(data.to_owned(), None);
    node.wait_until_ready().await;
    leader(std::slice::from_ref(&node)).await;
    node
}

fn backup_command(command: &str, file: &Path, more: &[&str]) {
    let output = roster()
        .args(["backup", command])
        .arg(file)
        .args(more)
        .output()
        .expect("runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// The content of all files below a directory. None for a directory.
fn content(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let paths = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .map(|entry| entry.expect("an entry").path());
    paths
        .flat_map(|path| {
            content(&path)
                .into_iter()
                .chain([(path.clone(), fs::read(&path).ok())])
        })
        .collect()
}

/// Writes the files of this release. Half of the data is in a snapshot, and the rest only in the
/// log.
async fn write_release(to: &Path, data: &Path) {
    let mut node = start(data).await;
    put_done(&node, "ledger", 1, 7).await;
    node.ok(
        "POST",
        "/nacos/v1/ns/instance?serviceName=web&ip=127.0.0.9&port=80",
    )
    .await;
    for (number, [request, ..]) in DATA.into_iter().enumerate() {
        let (method, target) = request.split_once(' ').expect("two words");
        node.ok(method, target).await;
        if number == DATA.len() / 2 {
            node.ok_with("POST", "/roster/v1/cluster/snapshot", "{}")
                .await;
            eventually("a snapshot", async || {
                group(&node)
                    .await
                    .is_some_and(|raft| raft["snapshotIndex"].is_u64())
            })
            .await;
        }
    }
    fs::create_dir_all(to).expect("is made");
    backup_command("create", &to.join("backup"), &["--server", &node.address]);
    node.stop().await;
    let mut zip = ZipWriter::new(File::create(to.join("data.zip")).expect("a file"));
    for (path, bytes) in content(data) {
        let (name, options) = (
            path.strip_prefix(data).expect("below"),
            SimpleFileOptions::default(),
        );
        match bytes {
            Some(bytes) => zip
                .start_file_from_path(name, options)
                .and_then(|()| Ok(zip.write_all(&bytes)?)),
            None => zip.add_directory_from_path(name, options),
        }
        .expect("is written");
    }
    zip.finish().expect("is written");
}

fn unpack(archive: &Path, to: &Path) {
    let mut zip = ZipArchive::new(File::open(archive).expect("a file")).expect("a zip");
    zip.extract(to).expect("is unpacked");
}

async fn assert_has_all(data: &Path) {
    let node = start(data).await;
    assert_eq!(read(&node.address, "ledger", 1).await, Ok(Some(7)));
    for [_, target, text] in DATA {
        let shown = node.ok("GET", target).await;
        assert!(shown.contains(text), "{target}: {shown}");
    }
    put_done(&node, "ledger", 2, 1).await;
    assert_eq!(
        node.cluster().await.expect("answers")["peers"],
        json!([]),
        "its former address is no member"
    );
    assert!(
        !node.log().contains("starting without"),
        "the journal is readable"
    );
}

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_directory_and_the_backup_of_each_release_can_be_used() {
    let own = releases().join("next");
    if !own.join("data.zip").exists() {
        write_release(
            &own,
            &tempfile::tempdir()
                .expect("a directory")
                .path()
                .join("data"),
        )
        .await;
        panic!(
            "the data in {} was missing. It is written now; commit it",
            own.display()
        );
    }
    let all = fs::read_dir(releases())
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path());
    for release in all.filter(|path| path.is_dir()) {
        let dir = tempfile::tempdir().expect("a directory");
        let (kept, restored) = (dir.path().join("kept"), dir.path().join("restored"));
        if release.join("data.zip").exists() {
            unpack(&release.join("data.zip"), &kept);
            assert_has_all(&kept).await;
        }

        let place = [
            "--data",
            restored.to_str().expect("a text"),
            "--advertise",
            "127.0.0.1:8848",
        ];
        backup_command("restore", &release.join("backup"), &place);
        assert_has_all(&restored).await;
    }
}

#[test]
fn a_data_directory_with_a_newer_cluster_version_is_rejected_and_not_changed() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&releases().join("next/data.zip"), dir.path());
    let line = format!("roster-cluster-version {}", ClusterVersion::NEWEST.0 + 1);
    let sealed = format!("{line} {:08x}\n", crc32fast::hash(line.as_bytes()));
    fs::write(dir.path().join("raft/version"), sealed).expect("is written");
    assert_directory_is_rejected(dir.path(), "Use a newer release of Roster");
}

/// Checks that a command fails with `words`, and does not change the directory `data`.
fn assert_rejected(command: &[&str], data: &Path, words: &str) {
    let before = content(data);
    let output = roster()
        .args(command)
        .arg("--data")
        .arg(data)
        .output()
        .expect("runs");

    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && said.contains(words),
        "{command:?}: {said}"
    );
    assert!(content(data) == before, "{command:?} changed the directory");
}

fn assert_directory_is_rejected(data: &Path, words: &str) {
    assert_rejected(&["server", "--port", "0"], data, words);
    assert_rejected(
        &["cluster", "recover", "--advertise", "127.0.0.1:8848"],
        data,
        words,
    );
}

#[test]
fn a_data_directory_of_a_development_build_is_rejected_and_not_changed() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(
        &releases().join("1.0.0-rc.1/data-of-version-4.zip"),
        dir.path(),
    );
    assert_directory_is_rejected(dir.path(), "has cluster version 4");

    // A recovery finds the version in the data itself.
    fs::write(dir.path().join("raft/version"), "damaged").expect("is written");
    let recover = ["cluster", "recover", "--advertise", "127.0.0.1:8848"];
    assert_rejected(&recover, dir.path(), "has cluster version 4");
}

#[test]
fn a_replay_of_the_first_release_gives_the_state_of_its_backup() {
    for name in [".", "before-raise", "late-raise"] {
        let sample = releases().join("1.0.0-rc.1").join(name);
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&sample.join("data.zip"), dir.path());

        let keys = KeyRing::default();
        let (expected, meta) = read_snapshot(&sample.join("backup"), &keys).expect("is read");
        let store = Store::open(&dir.path().join("raft/store"), &keys).expect("opens");

        let replayed = store.shared().current();
        assert_eq!(replayed.meta.last_log_id, meta.last_log_id, "{name}");
        assert_eq!(replayed.state.hash(), expected.hash(), "{name}");
    }
}

/// The members of these samples have fixed addresses, so only one can run here.
/// `src/store/tests/format6.rs` checks that all three agree.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_killed_leader_of_an_earlier_release_is_recovered_with_all_acknowledged_data() {
    for sample in [
        "1.0.0-rc.2/cluster.zip",
        "1.0.0-rc.2/cluster-encrypted.zip",
        "1.0.0-rc.3/cluster.zip",
        "1.0.0-rc.3/cluster-encrypted.zip",
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&releases().join(sample), dir.path());
        let expected = fs::read(dir.path().join("expected.json")).expect("a file");
        let expected: Value = serde_json::from_slice(&expected).expect("JSON");
        let data = dir
            .path()
            .join(expected["leader"].as_str().expect("a name"));
        let key_file = dir.path().join("keys");
        let mut keys = Vec::new();
        if key_file.exists() {
            keys.extend(["--encryption-key-file", path(&key_file)]);
        }

        let recover = [
            "recover",
            "--advertise",
            "127.0.0.1:8848",
            "--data",
            path(&data),
        ];
        let printed = run_cluster(&[&recover[..], &keys].concat()).expect("recovers");
        assert!(!printed.contains("damaged"), "{sample}: {printed}");

        let node = NodeProcess::start_single(data, &keys).await;
        for read in expected["reads"].as_array().expect("reads") {
            let [target, text] = [0, 1].map(|at| read[at].as_str().expect("a text"));
            let shown = node.ok("GET", target).await;
            assert!(shown.contains(text), "{sample}: {target}: {shown}");
        }
        put_done(&node, "ledger", 1, 1).await;
    }
}

#[test]
fn a_backup_of_a_development_build_is_rejected() {
    let backup = releases().join("1.0.0-rc.1/backup-of-version-4");
    let read = read_snapshot(&backup, &KeyRing::default());
    assert!(matches!(
        read,
        Err(StoreError::TooOld(_, DataTooOld(ClusterVersion(4))))
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_the_newest_version_has_no_upgrade_to_finish() {
    const REMINDER: &str = "roster cluster finish-upgrade";
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(&dir.path().join("data")).await;
    let run = |words: &[&str]| run_command(roster().args(words).args(["--server", &node.address]));

    for command in [&["doctor"][..], &["status"]] {
        let printed = run(command).unwrap_or_else(|printed| printed);
        assert!(!printed.contains(REMINDER), "{printed}");
    }

    // A script may end each upgrade with the command.
    let printed = run(&["cluster", "finish-upgrade", "--json"]).expect("finishes");
    assert_eq!(
        printed.trim(),
        json!({"clusterVersion": ClusterVersion::NEWEST}).to_string()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_new_cluster_nor_a_restart_logs_a_raise() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    for run in 1..=2 {
        let mut node = start(&data).await;
        put_done(&node, "ledger", 1, run).await;
        eventually("the version is noted", async || {
            data.join("raft/version").exists()
        })
        .await;
        node.stop().await;
        assert!(!node.log().contains(RAISED), "in run {run}");
    }
}
