//! Settings are read, checked and refused.

use roster_engine::node;

use super::{raw::*, *};

fn loaded(flags: RawSettings, file: &str) -> Result<ServerSettings, SettingsError> {
    let data = tempfile::tempdir().expect("a directory");
    let path = data.path().join("roster.toml");
    std::fs::write(&path, file).expect("written");
    flags.load(Some(&path))
}

fn text(all: &[impl ToString]) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}

#[test]
fn peers_may_be_a_list_or_a_string_in_the_file() {
    for file in [
        "peers = ['n1:8848', 'N2:8848']",
        "peers = 'n1:8848, n2:8848,'",
    ] {
        let settings = loaded(RawSettings::default(), file).expect("legal");
        assert_eq!(
            text(&settings.cluster.peers),
            ["n1:8848", "n2:8848"],
            "{file}"
        );
    }
    let flags = RawSettings {
        peers: "n3:8848".parse().ok(),
        ..RawSettings::default()
    };
    let settings = loaded(flags, "peers = 'n1:8848'").expect("legal");
    assert_eq!(
        text(&settings.cluster.peers),
        ["n3:8848"],
        "the flag wins over the file"
    );
}

#[test]
fn cluster_settings_are_read_from_flags_and_file() {
    let flags = RawSettings {
        advertise: "N1:8848".parse().ok(),
        peer_secret: "mellon".parse().ok(),
        peer_route: "n2:8848=127.0.0.1:9".parse().ok(),
        ..RawSettings::default()
    };
    assert!(!format!("{flags:?}").contains("mellon"));
    let settings = loaded(flags, "cluster = 'c'\nsync_window = '0s'").expect("legal");
    assert_eq!(settings.node.member.sync_window, 0);
    let cluster = settings.cluster;
    assert_eq!(text(cluster.advertise.as_slice()), ["n1:8848"]);
    assert_eq!(
        cluster.secret.as_ref().map(SecretSetting::reveal),
        Some("mellon")
    );
    assert_eq!(text(&cluster.routes), ["n2:8848=127.0.0.1:9"]);
    assert_eq!(cluster.name, "c");
    assert!(!format!("{cluster:?}").contains("mellon"));
    let ServerSettings { cluster, node, .. } = loaded(RawSettings::default(), "").expect("legal");
    assert_eq!((cluster.peers, cluster.advertise), (Vec::new(), None));
    let recommended = node::NodeSettings::DEFAULT;
    assert_eq!(node.member, recommended.member);
    assert_eq!(node.loading_limit, recommended.loading_limit);
    assert_eq!((cluster.name.as_str(), cluster.secret), ("roster", None));
}

/// Asserts that a file is refused, and that the message names the problem and the setting in the
/// first line of the file. Returns the message.
#[track_caller]
fn assert_refused(file: &str, problem: &str) -> String {
    let (name, _) = file.split_once(" = ").expect("a setting");
    let error = loaded(RawSettings::default(), file).expect_err(file);

    let message = error.to_string();
    for words in [&format!("setting `{name}`"), "from the file", problem] {
        assert!(message.contains(words), "{file}: {message}");
    }
    message
}

#[test]
fn a_wrong_address_is_refused() {
    assert_refused("peers = 'n1'", "`n1` is no host:port");
    assert_refused("peers = ['n1:8848', 5]", "expected a string");
    assert_refused("peers = 'n1:0'", "`n1:0` is no host:port");
    assert_refused("peers = 'n1:64535'", "at most 64534");
    assert_refused("peers = 'n1:1,N1:1'", "n1:1 is listed twice");

    assert_refused("advertise = 'n1:65535'", "at most 64534");
    assert_refused("port = 0\npeers = 'n1:1'", "not 0");
    assert_refused("peer_route = 'n1=n2'", "`n1=n2` is no route");
}

#[test]
fn incomplete_credentials_of_a_node_are_refused() {
    assert_refused("cluster = ' '", "must not be empty");
    assert_refused("peer_secret = ''", "must not be empty");
    assert_refused("peer_previous_secret = 'old'", "the new peer_secret");
    assert_refused("peer_tls_optional = true", "needs certificates");
}

#[test]
fn no_namespace_is_open_unless_it_is_named() {
    let settings = loaded(RawSettings::default(), "auth = 'on'").expect("legal");
    assert!(settings.anonymous.is_none());

    assert_refused("anonymous_namespaces = 'dev'", "while auth is off");
    assert_refused("anonymous_namespaces = '*'\nauth = 'on'", "by its id");
    assert_refused("anonymous_namespaces = ['']\nauth = 'on'", "by its id");
    assert_refused("anonymous_namespaces = 'a:b'\nauth = 'on'", "namespace");
}

#[test]
fn a_secret_without_quotes_is_refused_and_not_printed() {
    let message = assert_refused("peer_secret = 4711", "double quotes");

    assert!(!message.contains("4711"), "{message}");
}

#[test]
fn wrong_settings_of_failure_detection_are_refused() {
    assert_refused(
        "peer_suspect = '500ms'",
        "must be longer than peer_heartbeat",
    );
    assert_refused("peer_heartbeat = '0s'", "at least 1ms");

    assert_refused("node_lease = 'kotlin=5s'", "`kotlin=5s` is no lease");
    assert_refused("node_lease = 'java=5m'", "at most 240s");
    assert_refused("reconnect_lease = 'go=1m'", "not be longer than node_lease");

    assert_refused("snapshot_entries = 1000000001", "at most 1000000000");
}

#[test]
fn a_wrong_context_path_or_cors_origin_is_refused() {
    assert_refused("context_path = '/a b'", "`/a b` is not a valid path");
    assert_refused("context_path = '/metrics'", "always serves other pages");

    assert_refused(
        "cors_origins = 'ops.example.com'",
        "`ops.example.com` is not an origin",
    );
    assert_refused("cors_origins = ['*', 'http://a']", "* alone allows all");
}
