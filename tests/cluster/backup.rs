//! Backup and restore, and recovery after most nodes were lost, with the commands for operators.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Command, Stdio},
};

use roster::chaos::free_ports;

use crate::support::{
    Cluster, DEADLINE, Launch, Node, Ports, WriteOutcome, all_show, group, leader, put, roster, same_state, until,
};

/// Runs `roster cluster` and returns its output, or its error.
fn run(arguments: &[&str]) -> Result<String, String> {
    let output = roster().arg("cluster").args(arguments).output().expect("runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a text")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_backup_is_a_new_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports = free_ports(2).expect("free ports");
    let launch = |index: usize| Launch {
        port: ports[index],
        data: dir.path().join(format!("node{index}")),
        ..Launch::default()
    };
    let node = Node::start(launch(0));
    node.wait_until_ready().await;
    leader(std::slice::from_ref(&node)).await;
    for port in 1..=3 {
        assert_eq!(put(&node.address, "ledger", port, 1).await, WriteOutcome::Done);
    }
    let file = dir.path().join("backup");
    run(&["backup", path(&file), "--server", &node.address]).expect("copies");
    assert!(run(&["backup", path(&file), "--server", &node.address]).is_err(), "an existing file is not replaced");
    assert_eq!(put(&node.address, "ledger", 4, 1).await, WriteOutcome::Done, "written after the backup");
    let (data, address) = (launch(1).data, format!("127.0.0.1:{}", ports[1]));
    let restore = ["restore", path(&file), "--data", path(&data), "--advertise", &address];
    run(&restore).expect("restores");
    let refused = run(&restore).expect_err("the directory is not empty");
    assert!(refused.contains("empty directory"), "{refused}");
    let restored = Node::start(launch(1));
    restored.wait_until_ready().await;
    leader(std::slice::from_ref(&restored)).await;
    all_show(&[&restored], "ledger", &Ports::from([1, 2, 3]), DEADLINE).await;
    assert_eq!(put(&restored.address, "ledger", 5, 1).await, WriteOutcome::Done);
    let groups = (group(&node).await.expect("answers"), group(&restored).await.expect("answers"));
    assert_ne!(groups.0["group"], groups.1["group"], "the restored node has a new group");
}

/// Answers the next request with the header of a backup of 10 bytes, and with its first bytes.
fn begin_answer(listener: &TcpListener, bytes: &str) -> TcpStream {
    let (mut stream, _) = listener.accept().expect("a request");
    assert_ne!(stream.read(&mut [0; 4_096]).expect("a request"), 0);
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\n{bytes}").expect("is sent");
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
        command.args(["cluster", "backup", path(&file), "--server", &address]);
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("starts")
    };
    let names = || fs::read_dir(dir.path()).expect("a directory").count();

    let cut_off = start();
    drop(begin_answer(&listener, "some"));
    let output = cut_off.wait_with_output().expect("ends");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains("stopped sending"), "{message}");
    assert_eq!(names(), 0, "no file is left");

    for signal in ["-INT", "-TERM", "-KILL"] {
        let interrupted = start();
        let _open = begin_answer(&listener, "some");
        until("the first bytes are written", DEADLINE, async || {
            let mut files = fs::read_dir(dir.path()).ok()?;
            files.any(|file| file.is_ok_and(|file| file.metadata().is_ok_and(|file| file.len() == 4))).then_some(())
        })
        .await;
        assert!(!file.exists());
        let sent = Command::new("kill").args([signal, &interrupted.id().to_string()]).status();
        assert!(sent.expect("kill runs").success());
        assert!(!interrupted.wait_with_output().expect("ends").status.success());
        assert_eq!(names(), usize::from(signal == "-KILL"), "{signal}");
    }

    let whole = start();
    let _open = begin_answer(&listener, "all of it.");
    assert!(whole.wait_with_output().expect("ends").status.success());
    assert_eq!((fs::read_to_string(&file).expect("a file"), names()), ("all of it.".to_owned(), 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_remaining_node_recovers_and_the_others_join_it() {
    let mut cluster = Cluster::start().await;
    leader(&cluster.nodes).await;
    assert_eq!(put(&cluster.nodes[0].address, "ledger", 1, 1).await, WriteOutcome::Done);
    all_show(&cluster.all(), "ledger", &Ports::from([1]), DEADLINE).await;
    let (data, address) = (cluster.nodes[0].launch.data.clone(), cluster.nodes[0].address.clone());
    let recover = ["recover", "--data", path(&data), "--advertise", &address];
    let refused = run(&recover).expect_err("the node is running");
    assert!(refused.contains("in use"), "{refused}");
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &cluster.nodes[1..] {
        fs::remove_dir_all(&node.launch.data).expect("its data");
    }
    let message = run(&[&recover[..], &["--dry-run"]].concat()).expect("says");
    assert!(message.contains("Nothing was changed"), "{message}");
    run(&recover).expect("recovers");
    for node in &mut cluster.nodes {
        node.start_again();
    }
    until("the other nodes have joined", DEADLINE, async || {
        let raft = group(&cluster.nodes[0]).await?;
        let votes = raft["voters"].as_array()?.iter().filter(|voter| voter["votes"] == true).count();
        (votes == 3).then_some(())
    })
    .await;
    cluster.wait_until_whole().await;
    all_show(&cluster.all(), "ledger", &Ports::from([1]), DEADLINE).await;
    assert_eq!(put(&cluster.nodes[2].address, "ledger", 2, 1).await, WriteOutcome::Done);
    same_state(&cluster.all(), DEADLINE).await;
}
