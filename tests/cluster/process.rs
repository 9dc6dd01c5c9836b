//! The `roster` program as a process: its output, its exit codes, and its commands against a
//! running node.

use std::{
    io,
    net::UdpSocket,
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::Path,
    process::{Command, Output},
    sync::mpsc::sync_channel,
};

use roster_process::{ChildProcess, free_ports};
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{RunningNode, eventually, roster, run_command};

fn start(data: &Path) -> RunningNode {
    RunningNode::start(data, &[])
}

impl RunningNode {
    fn cli(&self, args: &[&str]) -> Output {
        roster()
            .args(args)
            .args(["--server", &self.address])
            .output()
            .expect("runs")
    }

    fn cli_text(&self, args: &[&str]) -> String {
        let output = self.cli(args);
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    fn cli_json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.cli_text(&[args, &["--json"]].concat())).expect("JSON")
    }
}

/// Runs a command that must fail, and returns its only line of output.
fn error_of(command: &mut Command) -> String {
    let output = command.output().expect("runs");
    assert!(!output.status.success());
    let text = String::from_utf8(output.stderr).expect("UTF-8");
    assert_eq!(text.lines().count(), 1, "one line of output: {text}");
    text.trim_start_matches("roster: ").trim_end().to_owned()
}

fn data() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

#[test]
fn a_signal_stops_a_node_with_exit_code_0() {
    let data = data();
    for signal in [Signal::INT, Signal::TERM] {
        let mut node = start(data.path());
        node.wait_for_log("only this machine can connect; --host 0.0.0.0 allows all machines");
        // `wait` would close standard input, which also stops the node.
        let _input = node.child.0.stdin.take();
        node.child.signal(signal).expect("a process");
        let status = node.child.0.wait().expect("ends");
        assert_eq!(status.code(), Some(0), "{signal:?}");
    }
}

#[test]
fn a_taken_port_is_reported_in_one_line() {
    let data = data();
    let node = start(&data.path().join("a"));
    let port = node.address.rsplit_once(':').expect("a port").1;
    let mut second = roster();
    second
        .args(["server", "--port", port, "--data"])
        .arg(data.path().join("b"));
    let line = error_of(&mut second);
    assert!(
        line.starts_with(&format!("cannot listen on {}: ", node.address)),
        "{line}"
    );
}

#[test]
fn an_unusable_data_directory_is_reported_in_one_line() {
    let data = data();
    let file = data.path().join("file");
    std::fs::write(&file, "").expect("writes");
    let line = error_of(
        roster()
            .args(["server", "--port", "0", "--data"])
            .arg(&file),
    );
    assert!(
        line.starts_with("cannot write the data directory"),
        "{line}"
    );

    let node = start(&data.path().join("taken"));
    let line = error_of(
        roster()
            .args(["server", "--port", "0", "--data"])
            .arg(data.path().join("taken")),
    );
    assert!(line.contains("in use by another process"), "{line}");
    drop(node);

    std::fs::write(data.path().join("taken/clock"), "garbage").expect("writes");
    let line = error_of(
        roster()
            .args(["server", "--port", "0", "--data"])
            .arg(data.path().join("taken")),
    );
    assert!(line.contains("is damaged"), "{line}");
}

#[test]
fn errors_name_the_wrong_setting_and_where_it_came_from() {
    let data = data();
    let file = data.path().join("roster.toml");
    let from_file = |text: &str| {
        std::fs::write(&file, text).expect("writes");
        error_of(roster().args(["server", "--config"]).arg(&file))
    };
    let here = data.path().join("roster.toml").display().to_string();
    let unknown = from_file("push_windw = \"1s\"");
    assert!(
        unknown.starts_with("setting `push_windw` from the file")
            && unknown.contains("no such setting"),
        "{unknown}"
    );
    let bad = from_file("push_window = 5");
    assert!(
        bad.starts_with("setting `push_window` from the file") && bad.contains(&here),
        "{bad}"
    );
    let related = from_file("write_timeout = \"2s\"\nhttp_timeout = \"1s\"");
    assert!(
        related.starts_with("setting `http_timeout` from the file"),
        "{related}"
    );
    let syntax = from_file("push_window = ");
    assert!(syntax.contains(&here), "{syntax}");

    let unknown = error_of(roster().arg("server").env("ROSTER_PROT", "1"));
    assert!(
        unknown.starts_with("setting `prot` from the environment variable ROSTER_PROT"),
        "{unknown}"
    );
    let bad = error_of(
        roster()
            .arg("server")
            .env("ROSTER_KEEPALIVE_INTERVAL", "soon"),
    );
    assert!(
        bad.starts_with(
            "setting `keepalive_interval` from the environment variable ROSTER_KEEPALIVE_INTERVAL"
        ),
        "{bad}"
    );
    let port = error_of(roster().args(["server", "--port", "65000"]));
    assert!(
        port.starts_with("setting `port` from the flag --port"),
        "{port}"
    );
    let missing = error_of(roster().args(["server", "--config", "/nowhere.toml"]));
    assert!(missing.contains("/nowhere.toml"), "{missing}");
    let log = error_of(roster().args(["server", "--log", "roster=loud=x"]));
    assert!(log.starts_with("setting `log`"), "{log}");
}

#[test]
fn the_check_reads_the_ca_of_the_identity_provider() {
    let command = "server --check --auth on --oidc-issuer https://127.0.0.1:1 \
                   --oidc-client-id a --oidc-roles a=ROLE_ADMIN --oidc-ca-file /nowhere.pem";
    let error = error_of(roster().args(command.split_whitespace()));
    assert!(error.contains("/nowhere.pem"), "{error}");
}

#[test]
fn errors_name_the_wrong_cluster_setting_and_where_it_came_from() {
    let peers = error_of(roster().args(["server", "--peers", "a:1,a:1"]));
    assert!(
        peers.starts_with("setting `peers` from the flag --peers: a:1 is listed twice"),
        "{peers}"
    );
    let peers = error_of(roster().arg("server").env("ROSTER_PEERS", "a:1,b"));
    assert!(
        peers.starts_with(
            "setting `peers` from the environment variable ROSTER_PEERS: `b` is not a host:port"
        ),
        "{peers}"
    );
    let secret = error_of(roster().arg("server").env("ROSTER_PEER_SECRET", ""));
    assert!(
        secret
            .starts_with("setting `peer_secret` from the environment variable ROSTER_PEER_SECRET"),
        "{secret}"
    );

    let port = error_of(roster().args(["server", "--port", "0", "--peers", "a:1"]));
    assert!(
        port.starts_with(
            "setting `port` from the flag --port: must be the port of this node's entry in peers"
        ),
        "{port}"
    );
}

fn free_port() -> u16 {
    free_ports(1).expect("a free port")[0]
}

#[test]
fn a_node_that_is_not_among_its_peers_says_what_to_do() {
    let data = data();
    let port = free_port().to_string();
    let start = |peers: &str| {
        error_of(
            roster()
                .args(["server", "--port", &port, "--peers", peers, "--data"])
                .arg(data.path()),
        )
    };
    let remote = start(&format!("127.0.0.1:{port},10.0.0.1:{port}"));
    assert!(
        remote.contains("10.0.0.1") && remote.contains("--host 0.0.0.0"),
        "{remote}"
    );
    let absent = start("127.0.0.1:1,127.0.0.1:2");
    assert!(
        absent.contains("none of --peers is this node") && absent.contains("--advertise"),
        "{absent}"
    );
}

#[test]
fn flags_override_the_environment_and_the_environment_overrides_the_file() {
    let data = data();
    let file = data.path().join("roster.toml");
    std::fs::write(&file, "port = 65001\nhost = \"127.0.0.1\"").expect("writes");
    let with = |environment: Option<&str>, flag: &[&str]| {
        let mut command = roster();
        command.arg("server").arg("--config").arg(&file).args(flag);
        command.envs(environment.map(|port| ("ROSTER_PORT", port)));
        // This is for other commands, which run in the same container.
        command.env("ROSTER_SERVER", "https://n1:8848");
        command.env("ROSTER_NAMESPACE", "prod");
        error_of(&mut command)
    };
    assert!(with(None, &[]).starts_with("setting `port` from the file"));
    assert!(
        with(Some("65002"), &[])
            .starts_with("setting `port` from the environment variable ROSTER_PORT")
    );
    assert!(
        with(Some("65002"), &["--port", "65003"])
            .starts_with("setting `port` from the flag --port")
    );
}

#[test]
fn the_variables_of_service_links_are_no_settings() {
    let links = [
        ("ROSTER_PORT", "tcp://10.96.0.7:8848"),
        ("ROSTER_PORT_8848_TCP_ADDR", "10.96.0.7"),
        ("ROSTER_SERVICE_HOST", "10.96.0.7"),
        ("ROSTER_DNS_PORT", "udp://10.96.0.8:53"),
    ];
    let data = data();
    let file = data.path().join("roster.toml");
    let check = |settings: &str| {
        std::fs::write(&file, settings).expect("writes");
        let mut command = roster();
        command.args(["server", "--check", "--config"]).arg(&file);
        command.envs(links);
        command
    };

    let output = check("").output().expect("runs");
    assert!(output.status.success(), "{output:?}");

    // The link does not hide the port in the file.
    let error = error_of(&mut check("port = 65001"));
    assert!(error.starts_with("setting `port` from the file"), "{error}");
}

#[test]
fn commands_register_list_and_deregister_instances() {
    let data = data();
    let node = start(data.path());
    let orders = [
        "instance",
        "register",
        "orders",
        "10.0.0.1:8080",
        "--metadata",
        "zone=a",
    ];
    assert_eq!(
        node.cli_text(&orders),
        "registered 10.0.0.1:8080 for orders\n"
    );
    node.cli_text(&[
        "instance",
        "register",
        "orders",
        "10.0.0.2:8080",
        "--cluster",
        "c2",
    ]);

    let table = node.cli_text(&["instance", "list", "orders"]);
    let rows: Vec<Vec<&str>> = table
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(
        rows[0],
        ["ADDRESS", "CLUSTER", "WEIGHT", "HEALTHY", "METADATA"]
    );
    assert_eq!(
        rows[1],
        ["10.0.0.1:8080", "DEFAULT", "1.0", "true", "zone=a"]
    );
    let filtered = node.cli_json(&["instance", "list", "orders", "--clusters", "c2"]);
    assert_eq!(filtered["instances"].as_array().map(Vec::len), Some(1));
    let services = node.cli_json(&["service", "list"])["services"].take();
    assert_eq!(services[0]["service"], "orders");
    assert_eq!(services[0]["instanceCount"], 2);

    let gone = ["instance", "deregister", "orders", "10.0.0.1:8080"];
    assert_eq!(node.cli_json(&gone)["deregistered"], true);
    assert!(!node.cli(&gone).status.success());
    assert_eq!(
        node.cli_json(&["instance", "list", "orders"])["instances"]
            .as_array()
            .map(Vec::len),
        Some(1)
    );
}

/// A pipe without a reader, as when `head` has ended.
fn pipe_without_reader() -> io::PipeWriter {
    let (reader, writer) = io::pipe().expect("a pipe");
    drop(reader);
    writer
}

#[test]
fn commands_succeed_without_a_reader_of_their_output() {
    let data = data();
    let node = start(data.path());
    // With this instance, the removal of the other one gets no warning.
    node.cli_text(&["health", "--ready", "--wait", "--timeout", "2m"]);
    node.cli_text(&["instance", "register", "orders", "10.0.0.2:8080"]);
    let instance = ["orders", "10.0.0.1:8080"];
    for args in [
        &["service", "list"][..],
        &["service", "list", "--json"],
        &[&["instance", "register"], &instance[..]].concat(),
        &["service", "protect", "orders"],
        &["instance", "list", "orders"],
        &[&["instance", "deregister"], &instance[..]].concat(),
        &["status"],
        &["cluster", "compact"],
        &["health"],
    ] {
        let mut command = roster();
        command
            .args(args)
            .args(["--server", &node.address])
            .stdout(pipe_without_reader());
        let output = command.output().expect("runs");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{args:?}");
        assert!(output.status.success(), "{args:?}: {}", output.status);
    }
    // Other errors when writing the output are reported. A socket without a peer rejects writes.
    let unconnected = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let line = error_of(
        roster()
            .args(["service", "list", "--server", &node.address])
            .stdout(OwnedFd::from(unconnected)),
    );
    assert!(
        line.starts_with("cannot write to standard output: "),
        "{line}"
    );
}

#[test]
fn a_node_keeps_running_without_a_reader_of_its_log() {
    let data = data();
    let port = free_port().to_string();
    let mut command = roster();
    command
        .args(["server", "--port", &port, "--data"])
        .arg(data.path())
        .stderr(pipe_without_reader());
    let child = ChildProcess(command.spawn().expect("starts"));
    let mut node = RunningNode {
        child,
        log: sync_channel(0).1,
        address: format!("127.0.0.1:{port}"),
    };
    node.cli_text(&["health", "--ready", "--wait", "--timeout", "2m"]);
    node.child.signal(Signal::TERM).expect("a process");
    assert_eq!(node.child.0.wait().expect("ends").code(), Some(0));

    let failed = roster()
        .args(["server", "--config", "/nowhere.toml"])
        .stderr(pipe_without_reader())
        .status();
    assert_eq!(failed.expect("runs").code(), Some(1));
}

#[tokio::test]
async fn cluster_status_shows_the_node() {
    let data = data();
    let node = start(data.path());
    // On a slow machine, a node takes clients before it has elected itself.
    eventually("it is healthy", async || {
        node.cli(&["status"]).stdout.starts_with(b"healthy")
    })
    .await;

    let cluster = node.cli_json(&["status"]);
    assert_eq!(cluster["localNode"]["address"], node.address.as_str());
    assert_eq!(cluster["peers"], Value::Array(Vec::new()));
    let table = node.cli_text(&["status"]);
    let release = env!("CARGO_PKG_VERSION");
    let row = format!("{}  healthy  leader  yes    {release}", node.address);
    assert!(
        table.starts_with("healthy: can tolerate 0 node failures\n\n MEMBER")
            && table.contains(&row),
        "{table}"
    );
    assert_eq!(table.matches("ADDRESS").count(), 1, "{table}");
    assert!(!table.contains("upgrade"), "{table}");
}

#[test]
fn commands_print_the_errors_of_the_node() {
    let data = data();
    let node = start(data.path());
    node.cli_text(&["health", "--ready", "--wait", "--timeout", "2m"]);
    let long_address = format!("{}:1", "a".repeat(200));
    for (args, words) in [
        (
            &["instance", "register", "a b", "10.0.0.1:1"][..],
            "the service name cannot contain spaces",
        ),
        (
            &["instance", "register", "s", &long_address][..],
            "the IP address or host name can have at most",
        ),
        (
            &["instance", "register", "s", "i:1", "--cluster", "c_1"][..],
            "the cluster name can contain only",
        ),
        (
            &["service", "protect", "s", "--threshold", "1"][..],
            "no service",
        ),
    ] {
        let output = node.cli(args);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            !output.status.success()
                && text.starts_with("roster: rejected: ")
                && text.contains(words),
            "{text}"
        );
    }
    assert_eq!(
        node.cli_json(&["service", "list"])["services"]
            .as_array()
            .map(Vec::len),
        Some(0),
        "nothing changed"
    );
    let nobody = roster()
        .args(["service", "list", "--server", "127.0.0.1:1"])
        .output()
        .expect("runs");
    assert!(
        String::from_utf8_lossy(&nobody.stderr)
            .starts_with("roster: cannot reach a node at 127.0.0.1:1")
    );
}

#[test]
fn a_protected_service_reports_when_its_threshold_is_reached() {
    let data = data();
    let node = start(data.path());
    node.cli_text(&["instance", "register", "orders", "10.0.0.1:1"]);
    let reached = |node: &RunningNode| {
        node.cli_json(&["instance", "list", "orders"])["reachProtectionThreshold"] == true
    };
    assert!(!reached(&node));
    node.cli_text(&["service", "protect", "orders", "--threshold", "1"]);
    assert!(reached(&node));

    let shown = node.cli_text(&["service", "protect", "orders"]);
    assert_eq!(shown.trim_end(), "protection threshold of orders: 1");
    assert!(reached(&node), "showing the threshold keeps it");

    node.cli_text(&["service", "protect", "orders", "--off"]);
    assert!(!reached(&node));
    let shown = node.cli_text(&["service", "protect", "orders"]);
    assert_eq!(shown.trim_end(), "orders has no protection threshold");
}

#[test]
fn list_timestamps_grow_after_a_kill() {
    let data = data();
    let stamp = |node: &RunningNode| {
        let (_, list) = node.ask("GET", "/nacos/v1/ns/instance/list?serviceName=orders");
        serde_json::from_str::<serde_json::Value>(&list).expect("JSON")["lastRefTime"]
            .as_u64()
            .expect("a stamp")
    };
    let mut before = 0;
    for _ in 0..3 {
        let node = start(data.path());
        let now = stamp(&node);
        assert!(now > before, "{now} after {before}");
        before = now;
        node.child.signal(Signal::KILL).expect("a process");
    }
}

#[test]
fn operators_can_change_the_log_level() {
    let data = data();
    let node = start(data.path());
    let level = |level: &str| {
        let target = format!("/nacos/v1/ns/operator/log?logName=naming-main&logLevel={level}");
        assert_eq!(node.ask("PUT", &target).0, 200);
    };
    // The first change is not logged, because the new level hides it.
    level("WARN");
    level("NONSENSE");
    level("INFO");
    let line = node.wait_for_log("log level set");
    assert!(line.to_lowercase().contains("level=info"), "{line}");
}

/// `roster cert create` with the usual umask. Other tests open data directories, which changes
/// the umask of this process.
fn cert_command(dir: &Path, names: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"umask 022 && exec "$0" "$@""#])
        .arg(roster().get_program());
    command.args(["cert", "create", names, "--dir"]).arg(dir);
    command
}

#[test]
fn only_the_owner_can_read_the_keys_of_new_certificates() {
    let data = data();
    let certs = data.path().join("certs");
    run_command(&mut cert_command(&certs, "10.0.0.1,n1.example")).expect("creates");

    for (name, expected) in [
        ("ca.key", 0o600),
        ("10.0.0.1.key", 0o600),
        ("ca.pem", 0o644),
    ] {
        let metadata = certs.join(name).metadata().expect("exists");
        assert_eq!(metadata.permissions().mode() & 0o777, expected, "{name}");
    }
}

#[test]
fn no_certificate_is_created_twice_or_for_a_name_with_a_port() {
    let data = data();
    let certs = data.path().join("certs");
    run_command(&mut cert_command(&certs, "n2.example")).expect("creates");

    let twice = error_of(&mut cert_command(&certs, "n2.example"));
    assert!(twice.contains("n2.example.key already exists"), "{twice}");

    let with_port = run_command(&mut cert_command(&certs, "n3:8848")).expect_err("is no name");
    assert!(with_port.contains("without a port"), "{with_port}");
}

#[test]
fn commands_use_tls_and_the_log_says_why_a_client_is_rejected() {
    let data = data();
    let certs = data.path().join("certs");
    for names in ["10.0.0.1,n1.example", "n2.example"] {
        run_command(&mut cert_command(&certs, names)).expect("creates");
    }
    let file = |name: &str| certs.join(name).to_string_lossy().into_owned();

    let (certificate, key) = (file("10.0.0.1.pem"), file("10.0.0.1.key"));
    let settings = [
        "--tls=only",
        "--advertise=n1.example:8848",
        "--tls-certificate-file",
        &certificate,
        "--tls-key-file",
        &key,
    ];
    let node = RunningNode::start(&data.path().join("node"), &settings);

    // The CA comes from a flag or from a variable.
    let ca = &file("ca.pem");
    let url = format!("https://{}", node.address);
    run_command(roster().args(["health", "--server", &url, "--ca", ca])).expect("connects");

    let variables = [("ROSTER_SERVER", url.as_str()), ("ROSTER_CA", ca)];
    run_command(roster().arg("health").envs(variables)).expect("connects");

    // A CA means TLS, so no password is sent in the clear.
    run_command(roster().args(["health", "--server", &node.address, "--ca", ca]))
        .expect("connects");
    let plain = format!("http://{}", node.address);
    let error = error_of(roster().args(["health", "--server", &plain, "--ca", ca]));
    assert!(error.contains("need TLS"), "{error}");

    // Both sides explain a wrong CA, and a client without TLS.
    let wrong_ca = file("n2.example.pem");
    let error = error_of(roster().args(["health", "--server", &url, "--ca", &wrong_ca]));
    assert!(error.contains("certificate"), "{error}");
    node.wait_for_log("does not accept the certificate of this node");

    let error = error_of(roster().args(["health", "--server", &node.address]));
    assert!(error.contains("only accepts TLS"), "{error}");
    node.wait_for_log("Write https:// in front");

    // The node reloads its files, and warns that clients will reject the certificate of another.
    std::fs::copy(file("n2.example.key"), &key).expect("copied");
    std::fs::copy(file("n2.example.pem"), &certificate).expect("copied");
    node.wait_for_log("has no subject alternative name n1.example");
}

#[test]
fn what_happened_is_known_after_a_kill() {
    let data = data();
    let node = start(data.path());
    let address = ["10.0.0.5:8080"];
    node.cli_text(&[&["instance", "register", "orders"], &address[..]].concat());
    node.cli_text(&[&["instance", "deregister", "orders"], &address[..]].concat());
    let why = "It was deregistered over HTTP from 127.0.0.1.";
    // Whoever asks has the newest events written first.
    let told = node.cli_text(&["explain", "orders", "10.0.0.5:8080"]);
    assert!(told.contains(why), "{told}");

    // The node is killed. It writes its journal every few seconds, so the last write may have come
    // between the two changes. The next start would then restore the instance.
    drop(node);
    if let Err(error) = std::fs::remove_file(data.path().join("publications")) {
        assert_eq!(error.kind(), io::ErrorKind::NotFound, "{error}");
    }

    let again = start(data.path());
    let told = again.cli_text(&["explain", "10.0.0.5"]);
    let answer = told.lines().next().expect("an answer");
    assert!(
        answer.starts_with("10.0.0.5:8080 of orders has been missing since ")
            && answer.ends_with(why),
        "{told}"
    );
}

#[test]
fn an_override_that_ended_is_not_back_after_a_kill() {
    let (data, instance) = (
        data(),
        "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.5&port=80",
    );
    let node = start(data.path());
    for (method, more) in [("POST", ""), ("PUT", "&enabled=false"), ("DELETE", "")] {
        assert_eq!(node.ask(method, &format!("{instance}{more}")).0, 200);
    }
    // These follow the removal in the log.
    for port in ["1", "2"] {
        node.cli_text(&[
            "instance",
            "register",
            "other",
            &format!("10.0.0.6:{port}"),
            "--persistent",
        ]);
    }
    drop(node);
    let node = start(data.path());
    node.cli_text(&[
        "instance",
        "register",
        "other",
        "10.0.0.6:3",
        "--persistent",
    ]);
    assert_eq!(node.ask("POST", instance).0, 200);
    assert!(
        node.cli_text(&["instance", "list", "orders"])
            .contains("10.0.0.5")
    );
}

/// Checks that only the owner has access to `path`, and to all that is in it.
fn assert_private(path: &Path) {
    let mode = path.metadata().expect("exists").permissions().mode();
    assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());

    if path.is_dir() {
        for entry in path.read_dir().expect("a directory") {
            assert_private(&entry.expect("an entry").path());
        }
    }
}

#[test]
fn no_other_account_can_read_data_or_backups() {
    let (data, backups) = (data(), data());
    for run in ["new", "existing"] {
        let node = start(data.path());
        node.cli_text(&["instance", "register", run, "10.0.0.5:80", "--persistent"]);
        let backup = backups.path().join(run);
        node.cli_text(&["backup", "create", backup.to_str().expect("UTF-8")]);
        drop(node);
        assert_private(data.path());
        assert_private(&backup);
        assert!(
            Command::new("chmod")
                .args(["-R", "go+rX"])
                .arg(data.path())
                .status()
                .expect("runs")
                .success()
        );
    }
}

#[test]
fn chaos_rejects_a_requested_fault_that_it_cannot_inject() {
    let data = data();
    // `LD_PRELOAD` cannot name a path with a space.
    let report = data.path().join("a b");
    let error = error_of(
        roster()
            .args(["chaos", "--faults", "pause,full-disk", "--report"])
            .arg(&report),
    );
    assert!(error.starts_with("cannot inject full-disk here"), "{error}");
    assert!(!report.join("nodes").exists());
}

#[test]
fn the_short_help_of_the_server_fits_on_a_screen() {
    let help = String::from_utf8(
        roster()
            .args(["server", "-h"])
            .output()
            .expect("runs")
            .stdout,
    )
    .expect("UTF-8");
    assert!(
        help.lines().count() <= 24 && help.lines().all(|line| line.len() <= 100),
        "{help}"
    );
    assert!(
        ["--port", "--peers", "--help"]
            .iter()
            .all(|flag| help.contains(flag)),
        "{help}"
    );
}
