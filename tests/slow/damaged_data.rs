//! Disks that flip bits, go back in time or are full. A node has all data, or says what is wrong.

use std::{
    fs,
    path::{Path, PathBuf},
};

use roster_chaos::{copy_directory, files_below, flip_bit};

use crate::support::*;

const CONFIGS: usize = 100;

/// Copies the data directory of a node that does not run.
fn save(node: &NodeProcess) -> PathBuf {
    let copy = node.launch.data.with_extension("copy");
    copy_directory(&node.launch.data, &copy).expect("copies");
    copy
}

fn roll_back(node: &NodeProcess, copy: &Path) {
    fs::remove_dir_all(&node.launch.data).expect("is there");
    copy_directory(copy, &node.launch.data).expect("copies");
}

/// Damages each place in sled's file that has this text.
fn damage_value(node: &NodeProcess, text: &str) {
    let file = node.launch.data.join("raft/store/db/db");
    let bytes = fs::read(&file).expect("reads");
    let places = bytes
        .windows(text.len())
        .enumerate()
        .filter(|(_, window)| *window == text.as_bytes());
    assert_ne!(
        places
            .map(|(at, _)| flip_bit(&file, at as u64 * 8).expect("writes"))
            .collect::<Vec<_>>()
            .len(),
        0
    );
}

async fn node_with_configs(dir: &Path) -> NodeProcess {
    let node = NodeProcess::start_in(dir.join("data"), None);
    for number in 0..CONFIGS {
        publish_with_retries(
            &node,
            &format!("name-{number}-"),
            &random_text(if number % 20 == 0 { 20_000 } else { 20 }),
        )
        .await;
        if number == 10 {
            node.ok_with("POST", "/roster/v1/cluster/snapshot", "{}")
                .await;
        }
    }
    node
}

/// Starts a node. Returns its number of configs, or why it rejects.
async fn start_and_count(node: &mut NodeProcess) -> Result<usize, String> {
    let logged = node.log().len();
    node.start_again();
    // The store gives a damaged database a minute to open.
    until("the node serves or rejects", 4 * DEADLINE, async || {
        if node.has_ended().is_some() {
            return Some(Err(node.log()[logged..].to_owned()));
        }
        let (status, body) = call(
            &node.address,
            "GET",
            "/nacos/v1/cs/configs?search=blur&dataId=&group=&pageNo=1&pageSize=1",
            "",
        )
        .await
        .ok()?;
        if status == 200 {
            return serde_json::from_str::<serde_json::Value>(&body).ok()?["totalCount"]
                .as_u64()
                .map(|count| Ok(count as usize));
        }
        (!body.contains("STARTING")).then_some(Err(body))
    })
    .await
}

/// `BIT_FLIPS` sets how often each file is damaged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_flipped_bit_in_any_file_a_node_has_everything_or_names_the_damage() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = node_with_configs(dir.path()).await;
    node.stop().await;
    let intact = save(&node);
    let flips = std::env::var("BIT_FLIPS").map_or(1, |flips| flips.parse().expect("a number"));
    for file in files_below(&node.launch.data) {
        for _ in 0..if file.ends_with("db/db") {
            6 * flips
        } else {
            flips
        } {
            roll_back(&node, &intact);
            // sled reserves room at the end of its file.
            let used = fs::read(&file)
                .expect("reads")
                .iter()
                .rposition(|byte| *byte != 0)
                .unwrap_or(0) as u64
                + 1;
            let bit = flip_bit(&file, fastrand::u64(..used * 8)).expect("writes");
            match start_and_count(&mut node).await {
                Ok(count) => assert_eq!(count, CONFIGS, "bit {bit} of {file:?}"),
                Err(why) => assert!(
                    why.contains("damaged") && !node.is_ready().await,
                    "bit {bit} of {file:?}: {why}"
                ),
            }
            node.kill();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_crash_damage_is_noticed_and_recover_saves_the_rest() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = node_with_configs(dir.path()).await;
    let witness = || fs::read(node.launch.data.join("raft/store/witness")).expect("reads");
    // The first change of the witness may have begun before the last config.
    for version in 0..2 {
        let before = witness();
        put_done(&node, "ledger", 1, version).await;
        eventually("the witness follows the log", async || witness() != before).await;
    }
    node.kill();
    damage_value(&node, "name-30-");
    node.launch.more = vec!["--auth".into(), "on".into()];
    let why = start_and_count(&mut node).await.expect_err("rejects");
    assert!(
        why.contains("may be the only copy") && !why.contains("remove"),
        "{why}"
    );
    let (status, why) = node
        .http_with(
            "POST",
            "/nacos/v1/auth/login",
            "username=nacos&password=secret",
        )
        .await;
    assert!(
        status == 503 && why.contains("is damaged"),
        "{status} {why}"
    );
    node.stop().await;

    let report = run_cluster(&[
        "recover",
        "--data",
        path(&node.launch.data),
        "--advertise",
        &node.address,
    ])
    .expect("recovers");
    assert!(
        report.contains("public: 99 configs")
            && report.contains("lost: the changes in the log entries"),
        "{report}"
    );
    assert!(
        node.launch
            .data
            .join("raft.quarantine/1/raft/store/db/db")
            .exists()
    );
    node.launch.more.clear();
    assert_eq!(start_and_count(&mut node).await, Ok(99));
    publish_with_retries(&node, "later", "x").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_loses_nothing_if_the_log_is_intact() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = node_with_configs(dir.path()).await;
    node.stop().await;
    for file in files_below(&node.launch.data.join("raft"))
        .iter()
        .filter(|file| !file.ends_with("db/db"))
    {
        flip_bit(file, 3).expect("writes");
    }
    run_cluster(&[
        "recover",
        "--data",
        path(&node.launch.data),
        "--advertise",
        &node.address,
    ])
    .expect("recovers");
    assert_eq!(start_and_count(&mut node).await, Ok(CONFIGS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_follower_keeps_its_copy_and_rejoins_as_a_new_member() {
    // Only the leader that got the acknowledgements can notice, so a busy machine must not cause an
    // election.
    let mut cluster = Cluster::start_with(&["--raft-election-timeout", "5s"]).await;
    publish_with_retries(&cluster.nodes[0], "app", "first").await;
    same_state(&cluster.all(), DEADLINE).await;
    let follower = (leader(&cluster.nodes).await + 1) % 3;
    let node = &mut cluster.nodes[follower];
    let before = group(node).await.expect("answers")["memberId"].clone();
    node.kill();
    let copy = save(node);
    for content in ["second", "third"] {
        node.start_again();
        publish_with_retries(node, "app", content).await;
        node.stop().await;
    }
    roll_back(node, &copy);
    node.start_again();

    eventually("it votes as a new member", async || {
        group(node)
            .await
            .is_some_and(|raft| raft["memberId"].is_u64() && raft["memberId"] != before)
    })
    .await;
    has_config(node, "app", "third").await;
    let kept = node.launch.data.join("raft.quarantine/1");
    run_cluster(&[
        "recover",
        "--dry-run",
        "--data",
        path(&kept),
        "--advertise",
        &node.address,
    ])
    .expect("the copy is readable");
    eventually("all vote", async || voters(node).await == Some(3)).await;
    cluster.wait_until_whole().await;
    let node = &mut cluster.nodes[follower];
    first_finding(node, "quarantine").await;

    // The same copy again. Its member was replaced meanwhile.
    node.kill();
    roll_back(node, &copy);
    node.start_again();
    has_config(node, "app", "third").await;
    assert!(kept.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_data_differs_from_the_majority_stops_serving_and_keeps_it() {
    let mut cluster = Cluster::start().await;
    publish_with_retries(&cluster.nodes[0], "app", "common").await;
    same_state(&cluster.all(), DEADLINE).await;
    let [away, rolled_back, lagging] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    lagging.kill();
    rolled_back.kill();
    let copy = save(rolled_back);
    rolled_back.start_again();
    publish_with_retries(away, "app", "lost").await;
    rolled_back.kill();
    away.stop().await;
    roll_back(rolled_back, &copy);
    rolled_back.start_again();
    lagging.start_again();
    publish_with_retries(lagging, "app", "majority").await;

    for _restart in 0..2 {
        away.start_again();
        eventually("it has left Raft", async || {
            assert_ne!(config(away, "app&consistency=strong").await.1, "lost");
            group(away)
                .await
                .is_some_and(|raft| raft["state"] == "broken")
        })
        .await;
        first_finding(away, "diverged").await;
        assert_eq!(
            (config(away, "app").await.0, away.is_ready().await),
            (503, false)
        );
        assert_eq!(
            metric(&away.metrics().await, "roster_raft_problem", "diverged"),
            1.0
        );
        let file = away.launch.data.with_extension("backup");
        assert!(
            run_backup(&["create", path(&file), "--server", &away.address])
                .expect("has its copy")
                .contains("warning")
        );
        fs::remove_file(file).expect("is there");
        away.kill();
    }
    has_config(rolled_back, "app", "majority").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_node_with_a_full_disk_or_a_damaged_store_serves_current_data() {
    use roster_chaos::shim::{self, ShimFault};

    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::launch_with(
        &[LONG_WRITE_TIMEOUT; 3],
        Some(&shim::install(dir.path()).expect("a library")),
    );
    cluster.wait_until_whole().await;
    let [broken, healthy, _] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    publish_with_retries(broken, "app", "first-value").await;
    let subscriber = broken.connect("consumer").await;
    subscriber.subscribe("ledger").await;
    broken.start_fault(ShimFault::Full);
    publish_with_retries(healthy, "app", "second").await;
    eventually("the store has failed", async || {
        group(broken)
            .await
            .is_some_and(|raft| raft["state"] == "broken")
    })
    .await;
    publish_with_retries(healthy, "new", "third").await;
    has_config(broken, "new", "third").await;
    put_done(healthy, "ledger", 1, 1).await;
    eventually("its subscriber gets a push", async || {
        subscriber.lists().contains(&Ports::from([1]))
    })
    .await;
    assert_eq!(read(&broken.address, "ledger", 1).await, Ok(Some(1)));
    let file = dir.path().join("backup");
    run_backup(&["create", path(&file), "--server", &broken.address]).expect("needs no disk");
    assert!(
        run_backup(&["check", path(&file)])
            .expect("is intact")
            .contains("2 configs")
    );

    broken.kill();
    broken.start_fault(ShimFault::Nothing);
    flip_bit(&broken.launch.data.join("raft/store/witness"), 0).expect("writes");
    broken.start_again();
    let answer = until("it answers", DEADLINE, async || {
        Some(config(broken, "new").await).filter(|(status, _)| ![0, 503].contains(status))
    })
    .await;
    assert_eq!(answer.1, "third");
    assert!(
        first_finding(broken, "no-group")
            .await
            .contains("is damaged")
    );
    run_cluster(&["remove", &broken.address, "--server", &healthy.address]).expect("removes");
    until("a removed replica stops", DEADLINE, async || {
        broken.has_ended()
    })
    .await;
}
