//! What all commands share: lists of servers, the place of options, namespaces, JSON and `--watch`.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    process::{Command, Stdio},
    sync::mpsc::{Receiver, sync_channel},
};

use roster_process::ChildProcess;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Cluster, DEADLINE, RunningNode, eventually, roster, run_command, send_lines};

/// An address at which nothing listens.
const DEAD: &str = "127.0.0.1:1";

fn command(servers: &str, words: &str) -> Command {
    let mut command = roster();
    command.args(["--server", servers]).args(words.split(' '));
    command
}

fn run(servers: &str, words: &str) -> Result<String, String> {
    run_command(&mut command(servers, words))
}

#[track_caller]
fn assert_fails(result: Result<String, String>, words: &str) {
    let printed = result.expect_err(words);
    assert!(printed.contains(words), "{printed}");
}

fn start(settings: &[&str]) -> (TempDir, RunningNode) {
    let data = tempfile::tempdir().expect("a directory");
    let node = RunningNode::start(data.path(), settings);
    run(&node.address, "health --ready --wait 30s").expect("gets ready");
    (data, node)
}

/// Starts a server that passes for ready and makes empty plans, but refuses each other request with
/// `reason`, or closes the connection without one. Returns its address.
fn failing_node(reason: Option<&'static str>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut line = String::new();
            let _ = BufReader::new(&stream).read_line(&mut line);
            let (status, body) = match reason {
                _ if line.contains("/readiness") => (200, String::new()),
                _ if line.contains("/plans") => {
                    (200, json!(roster_schema::ChangePlan::default()).to_string())
                }
                Some(reason) => (
                    503,
                    json!({"reason": reason, "message": reason}).to_string(),
                ),
                None => continue,
            };
            let length = body.len();
            let head = format!("connection: close\r\ncontent-length: {length}");
            let _ = write!(stream, "HTTP/1.1 {status} -\r\n{head}\r\n\r\n{body}");
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    address
}

#[test]
fn a_change_fails_over_only_if_it_had_no_effect() {
    let (_data, node) = start(&[]);
    let behind = |first: &str| format!("{first},{}", node.address);

    // The kernel accepts connections for a frozen process too.
    let frozen = TcpListener::bind("127.0.0.1:0").expect("a port");
    let frozen_address = frozen.local_addr().expect("bound").to_string();
    let cut_off = failing_node(Some("no-quorum"));
    for (name, first) in [
        ("dead", DEAD),
        ("frozen", &*frozen_address),
        ("cut", &*cut_off),
    ] {
        run(&behind(first), &format!("namespace add {name}")).expect(name);
        assert!(run(&node.address, "namespace list").unwrap().contains(name));
    }

    for (reason, words) in [
        (None, "may still happen"),
        (Some("outcome-unknown"), "unknown"),
    ] {
        let servers = behind(&failing_node(reason));
        assert_fails(run(&servers, "namespace add twice"), words);
        let listed = run(&servers, "namespace list").expect("a read fails over");
        assert!(!listed.contains("twice"), "{listed}");
    }

    // A change with several steps may have made some of them.
    assert_fails(run(&behind(&cut_off), "cluster rebalance"), "no-quorum");
    let strict = failing_node(Some("permission-denied"));
    assert_fails(run(&behind(&strict), "namespace list"), "permission-denied");
}

#[test]
fn a_command_about_one_node_does_not_fail_over() {
    let (_data, node) = start(&[]);
    let servers = format!("{DEAD},{}", node.address);
    for words in [
        "cluster leave",
        "cluster snapshot",
        "cluster ok-to-stop",
        "user refused",
    ] {
        assert_fails(run(&servers, words), "about one node");
    }
    assert_fails(run(&servers, "health"), DEAD);
    assert_fails(run(&format!("{},{DEAD}", node.address), "health"), DEAD);
}

#[test]
fn a_login_counts_for_all_nodes_of_its_list() {
    let (home, node) = start(&["--auth", "on", "--admin-password", "not-a-secret"]);
    let password = home.path().join("password");
    std::fs::write(&password, "not-a-secret").expect("is written");
    let run = |servers: &str, words: &str| {
        let input = std::fs::File::open(&password).expect("opens");
        run_command(
            command(servers, words)
                .env("HOME", home.path())
                .stdin(input),
        )
    };

    let alias = node.address.replace("127.0.0.1", "localhost");
    let servers = format!("{DEAD},{},{alias}", node.address);
    run(&servers, "login --user nacos").expect("logs in");
    run(&alias, "user list").expect("has the token");
    run(&servers, "logout").expect("logs out");
    assert_fails(run(&alias, "user list"), "needs a login");
}

#[test]
fn the_namespace_variable_replaces_only_the_default_namespace() {
    let (data, node) = start(&[]);
    let with = |namespace: &str, words: &str| {
        run_command(command(&node.address, words).env("ROSTER_NAMESPACE", namespace))
    };
    with("prod", "namespace add prod").unwrap();

    let printed = with("prod", "instance register cart 127.0.0.5:80").unwrap();
    assert!(
        printed.contains("prod (from ROSTER_NAMESPACE)"),
        "{printed}"
    );
    let printed = with("prod", "instance -n public register orders 127.0.0.5:80").unwrap();
    assert!(!printed.contains("prod"), "{printed}");

    let listed = run(&node.address, "-n prod service list").unwrap();
    assert!(listed.contains("cart") && !listed.contains("orders"));
    let found = with("prod", "service search --limit 9").unwrap();
    assert!(found.contains("cart") && found.contains("orders"));

    let dump = data.path().join("dump.sql");
    std::fs::write(&dump, "").expect("is written");
    let import = format!("config import {}", dump.display());
    assert_fails(with("prod", &import), "its own namespaces");
    assert_fails(with("", "config remove a"), "is empty");
    assert_fails(with("*", "config apply . --prune"), "one namespace");
    assert_fails(
        with("prod", "-n prod cluster snapshot"),
        "unexpected argument",
    );
}

#[test]
fn json_is_that_of_the_native_api() {
    let (data, node) = start(&[]);
    let json = |words: &str| -> Value {
        let printed = run(&node.address, &format!("--json {words}")).expect(words);
        serde_json::from_str(&printed).expect(&printed)
    };

    json("user add ann");
    let (_, accounts) = node.ask("GET", roster_schema::endpoints::LIST_ACCOUNTS.path);
    assert_eq!(json("user list"), accounts.parse::<Value>().unwrap());
    assert_eq!(json("cluster snapshot"), json!({}));
    let backup = format!("cluster backup {}/backup", data.path().display());
    assert!(json(&backup)["bytes"].is_u64());
    for verb in ["promote", "transfer-leader"] {
        assert_eq!(
            json(&format!("cluster {verb} {}", node.address)),
            json!({"id": 1})
        );
    }
}

/// Starts `instance list orders` with `options`. Returns the lines of its standard output.
fn watch(servers: &str, options: &str) -> (ChildProcess, Receiver<String>) {
    let mut command = command(servers, &format!("instance list orders {options}"));
    let mut child = ChildProcess(command.stdout(Stdio::piped()).spawn().expect("starts"));
    let (send, lines) = sync_channel(100);
    send_lines(child.0.stdout.take().expect("piped"), send);
    (child, lines)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_shows_each_change_once_although_its_node_dies() {
    let mut cluster = Cluster::start().await;
    let servers = cluster.addresses();
    let last = cluster.nodes[2].address.clone();
    let change = async |words: &str| eventually(words, async || run(&last, words).is_ok()).await;

    change("instance register orders 127.0.0.5:1").await;
    for node in &cluster.nodes {
        eventually("it is replicated", async || {
            run(&node.address, "instance list orders").is_ok_and(|list| list.contains(".5:1"))
        })
        .await;
    }

    let (_table, lines) = watch(&servers, "--watch");
    let (_json, lists) = watch(&servers, "-w --json");
    let expect = |start: &str| {
        let line = lines.recv_timeout(DEADLINE).expect(start);
        let cells = Vec::from_iter(line.split_whitespace().skip(1));
        assert!(cells.join(" ").starts_with(start), "{line}");
    };
    let expect_list = |length: usize| {
        let line = lists.recv_timeout(DEADLINE).expect("a list");
        let list: roster_schema::InstanceList = serde_json::from_str(&line).expect(&line);
        assert_eq!(list.instances.len(), length);
    };
    expect("EVENT ADDRESS");
    expect("added 127.0.0.5:1");
    expect_list(1);

    cluster.nodes[0].kill();
    change("instance register orders 127.0.0.5:2").await;
    expect("added 127.0.0.5:2");
    expect_list(2);

    change("instance weight orders 127.0.0.5:2 3").await;
    expect("changed 127.0.0.5:2 DEFAULT 3.0");
    for address in ["127.0.0.5:1", "127.0.0.5:2"] {
        change(&format!("instance deregister orders {address}")).await;
        expect(&format!("removed {address}"));
    }
    change("instance register orders 127.0.0.5:3").await;
    expect("added 127.0.0.5:3");
}
