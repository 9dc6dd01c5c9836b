//! No new cluster starts with a secret that everybody can look up, and an existing one is told to
//! change it.

use std::{fs, path::Path, process::Command};

use crate::{
    deploy,
    support::{DEADLINE, Launch, NodeProcess, doctor, first_finding, run_command, until},
};

const PUBLISHED: [&str; 2] = ["--peer-secret", "only-for-this-machine"];

async fn restart(node: &mut NodeProcess, more: &[&str]) {
    node.kill();
    node.launch.more = more.iter().map(ToString::to_string).collect();
    node.start_again();
    node.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_is_created_with_the_secret_of_the_guide() {
    let guide = deploy::text("docs/guides/deploy.md");
    let mut lines = guide.lines();
    let secret = lines.find_map(|line| line.strip_prefix("ROSTER_PEER_SECRET="));
    let dir = tempfile::tempdir().expect("a directory");
    let mut launch = Launch::single(dir.path().join("data"));
    launch.more = vec!["--peer-secret".into(), secret.expect("a secret").into()];

    let mut node = NodeProcess::start(launch);
    let status = until("the node exits", DEADLINE, async || node.has_ended()).await;

    assert!(!status.success());
    let log = node.log();
    assert!(log.contains("cannot create a cluster: the peer secret is an example"));
    // The attempt has left nothing that is in the way.
    node.launch.more[1] = "a secret of our own".into();
    node.start_again();
    node.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_cluster_keeps_working_and_is_critical_until_the_secret_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = NodeProcess::start_single(dir.path().join("data"), &[]).await;

    restart(&mut node, &PUBLISHED).await;
    let finding = first_finding(&node, "published-secret").await;
    assert!(finding.contains("critical"), "{finding}");

    let new = ["--peer-secret", "a secret of our own"];
    let previous = ["--peer-previous-secret", PUBLISHED[1]];
    restart(&mut node, &[new, previous].concat()).await;
    first_finding(&node, "published-secret").await;

    restart(&mut node, &new).await;
    let (_, findings) = doctor(&node).await;
    assert!(!findings.to_string().contains("published-secret"));

    // A replacement for a lost machine can still join.
    restart(&mut node, &PUBLISHED).await;
    let mut launch = Launch::joining(dir.path().join("joined"), &node.address);
    launch.more.extend(PUBLISHED.map(str::to_owned));
    NodeProcess::start(launch).wait_until_ready().await;
}

#[test]
fn the_nodes_of_the_compose_file_agree_on_a_random_secret() {
    let compose = deploy::text("deploy/compose/compose.yaml");
    let (_, rest) = compose.split_once("  - |\n").expect("a script");
    let (script, _) = rest.split_once("  - roster\n").expect("its end");

    // Starts the script three times at once, with a `roster` that prints its secret.
    let secrets = |volume: &Path, given: &str| {
        let program = volume.join("roster");
        fs::write(&program, "echo \"$ROSTER_PEER_SECRET\"\n").expect("written");
        let volume = volume.to_str().expect("a text");
        let script = script
            .replace("$$", "$")
            .replace("/var/lib/roster-secret", volume)
            .replace("exec roster", &format!("exec sh {volume}/roster"));
        let start = || {
            let mut shell = Command::new("sh");
            shell
                .args(["-ec", &script])
                .env("ROSTER_PEER_SECRET", given);
            run_command(&mut shell).expect("starts")
        };
        std::thread::scope(|scope| {
            let nodes = [(); 3].map(|()| scope.spawn(start));
            nodes.map(|node| node.join().expect("no panic").trim().to_owned())
        })
    };
    let [one, other] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));

    let first = secrets(one.path(), "");
    assert_eq!(first[0].len(), 32);
    assert!(first.iter().all(|secret| *secret == first[0]), "{first:?}");
    assert_eq!(secrets(one.path(), ""), first, "after a restart");
    assert_ne!(secrets(other.path(), ""), first, "in another project");
    assert_eq!(secrets(one.path(), "given"), ["given"; 3]);
}
