//! What all commands share: lists of servers, the place of options, namespaces, JSON, exit codes
//! and `--watch`.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    process::{Command, Stdio},
    sync::mpsc::{Receiver, sync_channel},
};

use roster_process::ChildProcess;
use roster_schema::{ErrorCode, ErrorResponse};
use serde_json::{Value, json};
use strum::VariantArray;
use tempfile::TempDir;

use crate::support::{
    Cluster, DEADLINE, RunningNode, SHORT_SUSPECT_TIMEOUT, eventually, roster, run_command,
    send_lines,
};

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
    run(&node.address, "health --ready --wait --timeout 2m").expect("gets ready");
    (data, node)
}

/// Starts a server that rejects requests with `reason`, or closes the connection without one.
fn failing_node(reason: Option<&'static str>) -> String {
    scripted_node(move |_| reason.map(rejection))
}

/// The status and the body of a rejection.
fn rejection(reason: &str) -> (u16, String) {
    let body = json!({"reason": reason, "message": reason});
    (503, body.to_string())
}

/// Starts a server that passes for ready and makes empty plans. For each other request line,
/// `answer` gives the status and the body, or `None` to close the connection. Returns its address.
fn scripted_node(mut answer: impl FnMut(&str) -> Option<(u16, String)> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut line = String::new();
            let _ = BufReader::new(&stream).read_line(&mut line);
            let (status, body) = if line.contains("/readiness") {
                (200, String::new())
            } else if line.contains("/plans") {
                (200, json!(roster_schema::ChangePlan::default()).to_string())
            } else if let Some(response) = answer(&line) {
                response
            } else {
                continue;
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
        run(&behind(first), &format!("namespace create {name}")).expect(name);
        assert!(run(&node.address, "namespace list").unwrap().contains(name));
    }

    for (reason, words) in [
        (None, "may still happen"),
        (Some("outcome-unknown"), "unknown"),
    ] {
        let servers = behind(&failing_node(reason));
        assert_fails(run(&servers, "namespace create twice"), words);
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
        "cluster compact",
        "cluster ok-to-stop",
        "user denied",
    ] {
        assert_fails(run(&servers, words), "queries a single node");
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
    assert_fails(run(&alias, "user list"), "requires credentials");
}

#[test]
fn a_rejected_login_gets_the_advice_that_fits() {
    let (_data, node) = start(&["--auth", "on", "--admin-password", "not-a-secret"]);
    let advice = |login: &str| {
        run_command(command(&node.address, "user list").env("ROSTER_LOGIN", login))
            .expect_err(login)
    };
    assert!(advice("nacos").contains("must be user:password"));
    assert!(advice("nacos:wrong").contains("reset-admin"));
    let other = advice("ann:wrong");
    assert!(other.contains("is wrong") && !other.contains("reset-admin"));
}

#[test]
fn the_namespace_variable_replaces_only_the_default_namespace() {
    let (data, node) = start(&[]);
    let with = |namespace: &str, words: &str| {
        run_command(command(&node.address, words).env("ROSTER_NAMESPACE", namespace))
    };
    with("prod", "namespace create prod").unwrap();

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
    assert_fails(with("", "config delete a"), "is empty");
    assert_fails(with("*", "config apply . --prune"), "one namespace");

    std::fs::write(data.path().join(".namespace"), "dev").expect("is written");
    let apply = format!("config apply {}", data.path().display());
    assert_fails(with("prod", &apply), "declares the namespace dev");
    assert_fails(
        with("prod", "-n prod cluster compact"),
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

    json("user create ann");
    let (_, accounts) = node.ask("GET", roster_schema::endpoints::LIST_ACCOUNTS.path);
    assert_eq!(json("user list"), accounts.parse::<Value>().unwrap());
    assert_eq!(json("cluster compact"), json!({}));
    let backup = format!("backup create {}/backup", data.path().display());
    assert!(json(&backup)["bytes"].is_u64());
    for verb in ["promote", "transfer-leader"] {
        assert_eq!(
            json(&format!("cluster {verb} {}", node.address)),
            json!({"memberId": 1})
        );
    }
}

/// Runs a command with `--json`. Returns its exit code, and the one document that it has printed.
#[track_caller]
fn outcome(servers: &str, words: &str) -> (i32, Value) {
    let output = command(servers, words)
        .arg("--json")
        .output()
        .expect("runs");
    let Ok(printed) = serde_json::from_slice(&output.stdout) else {
        panic!("{words}: {output:?}");
    };
    (output.status.code().expect("it exits"), printed)
}

/// Checks the exit code of a command, and the reason of the error that it prints as JSON.
#[track_caller]
fn assert_ends_with(servers: &str, words: &str, code: i32, reason: &str) {
    let (actual, error) = outcome(servers, words);
    assert_eq!(
        (actual, error["reason"].as_str()),
        (code, Some(reason)),
        "{words}: {error}"
    );
    serde_json::from_value::<ErrorResponse>(error).expect("an error of the native API");
}

#[test]
fn only_a_missing_name_has_the_exit_code_for_not_found() {
    let (_data, node) = start(&[]);
    // After a persistent write, the node surely has a quorum.
    for words in [
        "namespace create dev",
        "instance register orders 127.0.0.5:80",
    ] {
        run(&node.address, words).expect(words);
    }

    for (words, code, reason) in [
        ("config get missing", 4, "config-not-found"),
        ("config list -n missing", 4, "namespace-not-found"),
        ("user delete missing", 4, "user-not-found"),
        ("host drain 127.0.0.6 --reason test", 4, "address-not-found"),
        ("service protect orders --threshold 2", 1, "out-of-range"),
        ("cluster remove 127.0.0.1:9", 4, "member-not-found"),
        ("cluster transfer-leader", 1, "conflict"),
        ("cluster leave", 1, "conflict"),
        ("cluster add 127.0.0.1:1", 5, "unavailable"),
        ("config set a no-such-file", 1, "command-failed"),
        ("config diff no-such-directory", 2, "command-failed"),
    ] {
        assert_ends_with(&node.address, words, code, reason);
    }

    // These have printed a result, so no second document follows.
    for (words, member) in [
        ("user delete missing --dry-run", "steps"),
        ("explain 127.0.0.6", "events"),
    ] {
        let (code, printed) = outcome(&node.address, words);
        assert!(code == 4 && printed[member].is_array(), "{code}: {printed}");
    }

    let ignored = outcome(&node.address, "user delete missing --ignore-not-found");
    assert_eq!(ignored, (0, json!({})));
}

#[test]
fn a_wrong_option_is_explained_by_the_names_of_options() {
    for (words, explanation) in [
        ("config set a - --tag prod", "--gray-tag"),
        ("host drain 127.0.0.6 --reason test --for 31d", "--for"),
        ("host drain 127.0.0.6 --reason test --for 0s", "--for"),
        ("user extend-rotation ann --keep-old 31d", "--keep-old"),
    ] {
        let output = command(DEAD, words).output().expect("runs");
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{words}: {printed}");
        assert!(printed.contains(explanation), "{words}: {printed}");
    }
}

#[test]
fn a_command_that_reaches_no_node_says_that_nothing_was_changed() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(dir.path().join("SHOP")).expect("created");
    let diff = format!("config diff {}", dir.path().display());
    let backup = format!(
        "backup create {} --keep 1 --timeout 0s",
        dir.path().display()
    );

    for words in [
        "config get a",
        "config delete a --ignore-not-found",
        "instance drain orders 127.0.0.5:80",
        "doctor",
        &diff,
        &backup,
    ] {
        assert_ends_with(DEAD, words, 5, "unavailable");
    }
    assert_eq!(outcome(DEAD, "health"), (1, json!({"alive": false})));
}

#[test]
fn the_exit_code_says_whether_a_failed_request_may_have_changed_something() {
    let page = |status: u16, body: &str| Some((status, body.to_owned()));
    let unconfirmed = json!({"reason": "service-not-found", "message": "",
        "unresponsiveNodes": ["n2:8848"]});

    // The codes are those of a read, of a change, and of a change with several steps.
    for (answer, codes) in [
        (Some(rejection("no-quorum")), [5, 5, 6]),
        (Some(rejection("unavailable")), [5, 5, 6]),
        (Some(rejection("cut-off")), [5, 5, 6]),
        (Some(rejection("outcome-unknown")), [5, 6, 6]),
        (None, [5, 6, 6]),
        (page(502, "Bad Gateway"), [5, 6, 6]),
        (page(504, r#"{"message": "timeout"}"#), [5, 6, 6]),
        (
            page(500, r#"{"reason": "internal", "message": ""}"#),
            [1, 6, 6],
        ),
        (page(404, "Not Found"), [1, 1, 1]),
        (page(404, &unconfirmed.to_string()), [5, 5, 5]),
        (Some(rejection("permission-denied")), [1, 1, 1]),
        (Some(rejection("instance-elsewhere")), [1, 1, 1]),
    ] {
        let case = format!("{answer:?}");
        let node = scripted_node(move |_| answer.clone());
        let commands = [
            "namespace list",
            "namespace create dev",
            "cluster rebalance",
        ];
        for (words, expected) in commands.into_iter().zip(codes) {
            let (code, error) = outcome(&node, words);
            assert_eq!(code, expected, "{words} after {case}");
            assert!(code != 6 || error["reason"] == "outcome-unknown", "{error}");
        }
    }
}

#[test]
fn a_rejected_step_does_not_claim_that_the_whole_command_changed_nothing() {
    let node = scripted_node(|_| Some(rejection("no-quorum")));
    for (words, has_steps) in [
        ("namespace create dev", false),
        // For these, the node itself says whether a step was done.
        ("instance drain orders 127.0.0.5:80", false),
        ("host drain 127.0.0.5 --reason test", false),
        ("cluster remove 127.0.0.1:9", false),
        ("cluster rebalance", true),
    ] {
        let (_, error) = outcome(&node, words);
        let message = error["message"].to_string();
        assert_eq!(message.contains("earlier steps"), has_steps, "{message}");
    }
}

#[test]
fn each_reason_for_a_missing_name_has_the_exit_code_for_not_found() {
    for code in ErrorCode::VARIANTS {
        let reason: &'static str = code.into();
        if reason.ends_with("-not-found") {
            // A node that lacks an operation has said nothing about the name.
            let exit_code = if reason == "path-not-found" { 1 } else { 4 };
            assert_ends_with(
                &failing_node(Some(reason)),
                "namespace list",
                exit_code,
                reason,
            );
        }
    }
}

#[test]
fn an_outage_after_a_change_does_not_say_that_nothing_was_changed() {
    let mut is_removed = false;
    let node = scripted_node(move |line| {
        if line.starts_with("DELETE") {
            is_removed = true;
            return Some((200, "{}".to_owned()));
        }
        Some(rejection(if is_removed {
            "unavailable"
        } else {
            "config-not-found"
        }))
    });

    assert_eq!(outcome(&node, "config delete a --wait").0, 6);
    // Now the same command fails before its change.
    assert_ends_with(&node, "config delete a --wait", 5, "unavailable");
}

#[test]
fn a_rollback_without_a_revision_restores_the_previous_content() {
    let (data, node) = start(&[]);
    let run = |words: &str| run(&node.address, words);
    let set = |content: &str, options: &str| {
        let file = data.path().join("content");
        std::fs::write(&file, content).expect("is written");
        run(&format!("config set a {} {options}", file.display())).expect(content);
    };

    set("one", "-g g");
    assert_fails(run("config rollback a -g g"), "no previous content");
    assert_fails(run("config rollback a"), "there is no config");

    // Gray releases, and versions with the same content, are not candidates.
    set("two", "-g g");
    set("two", "-g g --description new");
    set("gray", "-g g --gray-tag blue");
    set("grayer", "-g g --gray-tag blue");
    run("config rollback a -g g").unwrap();
    assert_fails(run("config rollback a -g g"), "is rolled back already");
    assert_eq!(run("config get a -g g").unwrap(), "one");

    // A pipeline publishes the bad content again.
    set("two", "-g g");
    run("config rollback a -g g").unwrap();
    assert_eq!(run("config get a -g g").unwrap(), "one");
    set("two", "-g g");

    run("config delete a -g g").unwrap();
    run("config rollback a -g g").unwrap();
    assert_eq!(run("config get a -g g").unwrap(), "two");
}

#[test]
fn only_running_gray_releases_are_listed() {
    let (data, node) = start(&[]);
    let file = data.path().join("content");
    std::fs::write(&file, "text").expect("is written");
    let file = file.display();
    for words in [
        format!("config set plain {file}"),
        format!("config set shop {file}"),
        format!("config set shop {file} --gray-ips 127.0.0.7"),
        format!("config set shop {file} --gray-tag blue"),
        "config gray stop shop --gray-tag blue".to_owned(),
    ] {
        run(&node.address, &words).expect(&words);
    }

    let listed = run(&node.address, "config gray list").unwrap();
    assert!(
        listed.contains("shop") && listed.contains("127.0.0.7"),
        "{listed}"
    );
    assert_eq!(listed.lines().count(), 2, "{listed}");
    assert_eq!(
        outcome(&node.address, "config gray list plain"),
        (0, json!({"grayReleases": []}))
    );

    run(
        &node.address,
        &format!("config set new {file} --gray-tag red"),
    )
    .unwrap();
    let listed = run(&node.address, "config gray list new").unwrap();
    assert!(listed.contains("red"), "{listed}");
}

#[test]
fn a_drain_without_a_service_covers_all_services_at_the_address() {
    let (_data, node) = start(&[]);
    let run = |words: &str| run(&node.address, words);
    let count_drained = || run("instance disabled").unwrap().matches("drained").count();
    run("instance register cart 127.0.0.5:80").unwrap();
    run("instance register orders 127.0.0.5:80 -g shop").unwrap();

    // A group must not seem to narrow the drain.
    assert_fails(run("instance drain 127.0.0.5:80 -g shop"), "required");
    assert_fails(
        run("instance drain 127.0.0.5:80 127.0.0.6:80 --ignore-not-found"),
        "one address",
    );
    assert_fails(run("instance drain cart"), "IP:PORT");
    assert_eq!(count_drained(), 0);

    run("instance drain cart -n public 127.0.0.5:80").unwrap();
    assert_eq!(count_drained(), 1);
    run("instance drain 127.0.0.5:80").unwrap();
    assert_eq!(count_drained(), 2);
}

#[test]
fn hosts_in_maintenance_are_listed() {
    let (_data, node) = start(&[]);
    let run = |words: &str| run(&node.address, words).expect(words);

    run("host drain 127.0.0.5 --reason kernel --allow-empty");
    let listed = run("host list");
    assert!(
        listed.contains("127.0.0.5") && listed.contains("kernel"),
        "{listed}"
    );

    run("host enable 127.0.0.5");
    assert_eq!(
        outcome(&node.address, "host list"),
        (0, json!({"hosts": [], "truncated": false}))
    );
}

#[test]
fn creating_a_role_never_assigns_an_existing_one() {
    let (_data, node) = start(&[]);
    let run = |words: &str| run(&node.address, words);
    for words in [
        "user create ann",
        "user create bob",
        "role create shop --user ann",
    ] {
        run(words).expect(words);
    }

    assert_fails(run("role create shop --user bob"), "already exists");
    assert_fails(run("role create ROLE_ADMIN --user bob"), "already exists");
    let roles = run("role list").unwrap();
    assert!(roles.contains("ann") && !roles.contains("bob"), "{roles}");
}

#[test]
fn the_usual_verbs_of_other_tools_work_too() {
    let (_data, node) = start(&[]);
    for words in [
        "namespace add dev",
        "namespace remove dev",
        "user add ann",
        "user remove ann",
        "config remove missing --ignore-not-found",
    ] {
        run(&node.address, words).expect(words);
    }
    assert_ends_with(
        &node.address,
        "config restore missing --revision 1",
        4,
        "config-not-found",
    );
}

#[test]
fn a_mistaken_restore_is_not_pointed_to_a_recovery() {
    let printed = run_command(roster().args(["cluster", "restore"])).unwrap_err();
    assert!(printed.contains("unrecognized subcommand"), "{printed}");
    assert!(!printed.contains("recover"), "{printed}");

    let printed = run_command(roster().args(["cluster", "remov"])).unwrap_err();
    assert!(printed.contains("'remove'"), "{printed}");
}

#[test]
fn a_health_check_keeps_the_options_that_are_left_out() {
    let (_data, node) = start(&[]);
    let check = |options: &str| {
        run(&node.address, &format!("service check db {options}"))?;
        run(&node.address, "service check db")
    };
    let kept = |shown: String| ["8081", "17000", "Bearer"].map(|value| shown.contains(value));
    run(
        &node.address,
        "instance register db 127.0.0.5:1 --persistent",
    )
    .expect("registers");

    let first = check("--http /a --port 8081 --interval 17s --header Authorization:Bearer");
    assert_eq!(kept(first.unwrap()), [true, true, true]);
    assert_eq!(kept(check("--http /b").unwrap()), [true, true, true]);
    assert_eq!(
        kept(check("--mysql --user app").unwrap()),
        [true, true, false]
    );

    assert_fails(check("--mysql"), "ROSTER_CHECK_PASSWORD");
    assert_eq!(
        kept(check("--mysql --replace").unwrap()),
        [false, false, false]
    );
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
    let mut cluster = Cluster::start_with(SHORT_SUSPECT_TIMEOUT).await;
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

    change("instance set-weight orders 127.0.0.5:2 3").await;
    expect("changed 127.0.0.5:2 DEFAULT 3.0");
    for address in ["127.0.0.5:1", "127.0.0.5:2"] {
        change(&format!("instance deregister orders {address}")).await;
        expect(&format!("removed {address}"));
    }
    change("instance register orders 127.0.0.5:3").await;
    expect("added 127.0.0.5:3");
}
