//! Settings are read, checked and rejected.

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
        ..RawSettings::default()
    };
    assert!(!format!("{flags:?}").contains("mellon"));
    let settings = loaded(flags, "cluster_name = 'c'\nunstable_sync_window = '0s'").expect("legal");
    assert_eq!(settings.node.member.sync_window, 0);
    let cluster = settings.cluster;
    assert_eq!(text(cluster.advertise.as_slice()), ["n1:8848"]);
    assert_eq!(
        cluster.secret.as_ref().map(SecretSetting::reveal),
        Some("mellon")
    );
    assert_eq!(cluster.name, "c");
    assert!(!format!("{cluster:?}").contains("mellon"));
    let ServerSettings { cluster, node, .. } = loaded(RawSettings::default(), "").expect("legal");
    assert_eq!((cluster.peers, cluster.advertise), (Vec::new(), None));
    let recommended = node::NodeSettings::DEFAULT;
    assert_eq!(node.member, recommended.member);
    assert_eq!(node.startup_sync_timeout, recommended.startup_sync_timeout);
    assert_eq!((cluster.name.as_str(), cluster.secret), ("roster", None));
}

/// Asserts that a file is rejected, and that the message names the problem and the setting in the
/// first line of the file. Returns the message.
#[track_caller]
fn assert_rejected(file: &str, problem: &str) -> String {
    let (name, _) = file.split_once(" = ").expect("a setting");
    let error = loaded(RawSettings::default(), file).expect_err(file);

    let message = error.to_string();
    for words in [&format!("setting `{name}`"), "from the file", problem] {
        assert!(message.contains(words), "{file}: {message}");
    }
    message
}

#[test]
fn a_wrong_address_is_rejected() {
    assert_rejected("peers = 'n1'", "`n1` is not a host:port");
    assert_rejected("peers = ['n1:8848', 5]", "expected a string");
    assert_rejected("peers = 'n1:0'", "`n1:0` is not a host:port");
    assert_rejected("peers = 'n1:64535'", "at most 64534");
    assert_rejected("peers = 'n1:1,N1:1'", "n1:1 is listed twice");

    assert_rejected("advertise = 'n1:65535'", "at most 64534");
    assert_rejected("port = 0\npeers = 'n1:1'", "not 0");
}

#[test]
fn incomplete_credentials_of_a_node_are_rejected() {
    assert_rejected("cluster_name = ' '", "must not be empty");
    assert_rejected("peer_secret = ''", "must not be empty");
    assert_rejected("peer_previous_secret = 'old'", "the new peer_secret");
    assert_rejected("peer_tls_optional = true", "needs certificates");
}

#[test]
fn no_namespace_is_open_unless_it_is_named() {
    let settings = loaded(RawSettings::default(), "auth = 'on'").expect("legal");
    assert!(settings.anonymous.is_none());

    assert_rejected("anonymous_namespaces = 'dev'", "while auth is off");
    assert_rejected("anonymous_namespaces = '*'\nauth = 'on'", "by its id");
    assert_rejected("anonymous_namespaces = ['']\nauth = 'on'", "by its id");
    assert_rejected("anonymous_namespaces = 'a:b'\nauth = 'on'", "namespace");
}

#[test]
fn a_secret_without_quotes_is_rejected_and_not_printed() {
    let message = assert_rejected("peer_secret = 4711", "double quotes");

    assert!(!message.contains("4711"), "{message}");
}

#[test]
fn wrong_settings_of_failure_detection_are_rejected() {
    assert_rejected(
        "peer_suspect_timeout = '500ms'",
        "must be longer than the interval between heartbeats, 500ms",
    );
    assert_rejected("unstable_peer_heartbeat = '0s'", "at least 1ms");

    assert_rejected(
        "node_down_lease = 'kotlin=5s'",
        "`kotlin=5s` is not a valid lease",
    );
    assert_rejected("node_down_lease = 'java=5m'", "at most 240s");
    assert_rejected(
        "reconnect_lease = 'go=1m'",
        "not be longer than node_down_lease",
    );

    assert_rejected(
        "unstable_snapshot_entries = 1000000001",
        "at most 1000000000",
    );
}

#[test]
fn sizes_may_have_a_unit() {
    let file = "max_config_bytes = '512KiB'\nmax_metadata_bytes = 2048\n\
                storage_quota = 'shop=2MiB, *=1000'";
    let settings = loaded(RawSettings::default(), file).expect("legal");

    assert_eq!(settings.node.max_config_bytes, 524_288);
    assert_eq!(settings.node.registry.metadata, 2_048);
    assert_eq!(settings.quotas.storage.of("shop"), Some(2_097_152));
    assert_eq!(settings.quotas.storage.of("other"), Some(1_000));
}

#[test]
fn a_wrong_size_is_rejected() {
    assert_rejected("max_config_bytes = '2MiB'", "at least 1B and at most 1MiB");
    assert_rejected("max_client_bytes = '64M'", "`64M` is not a size");
    assert_rejected("max_client_bytes = -1", "`-1` is not a size");
    assert_rejected("max_client_bytes = 1.5", "whole number of bytes");

    assert_rejected(
        "storage_quota = 'shop=5s'",
        "`shop=5s` is not a valid quota",
    );
    assert_rejected(
        "instance_quota = 'shop=5KiB'",
        "`shop=5KiB` is not a valid quota",
    );
}

#[test]
fn a_long_push_window_needs_no_unstable_setting() {
    let settings = loaded(RawSettings::default(), "push_window = '2s'").expect("legal");

    let push = settings.node.push;
    assert_eq!((push.window, push.window_max), (2_000, 2_000));
}

#[test]
fn a_wrong_context_path_or_cors_origin_is_rejected() {
    assert_rejected("context_path = '/a b'", "`/a b` is not a valid path");
    assert_rejected("context_path = '/metrics'", "always serves other pages");

    assert_rejected(
        "cors_origins = 'ops.example.com'",
        "`ops.example.com` is not an origin",
    );
    assert_rejected("cors_origins = ['*', 'http://a']", "* alone allows all");
}

#[test]
fn auth_may_be_a_boolean() {
    for (value, mode) in [
        ("true", auth::AuthMode::On),
        ("'true'", auth::AuthMode::On),
        ("'ON'", auth::AuthMode::On),
        ("false", auth::AuthMode::Off),
        ("'observe'", auth::AuthMode::Observe),
    ] {
        let settings = loaded(RawSettings::default(), &format!("auth = {value}")).expect(value);
        assert_eq!(settings.auth, mode, "{value}");
    }

    assert_rejected("auth = 'enable'", "neither off, observe nor on");
    assert_rejected("tls = 'true'", "neither off, both nor only");
}

#[test]
fn spaces_separate_values_that_cannot_contain_them() {
    let file = r#"
        peers = "n1:8848 n2:8848\nn3:8848"
        auth = "on"
        oidc_issuer = "https://sso.example.com"
        oidc_roles = "Domain Admins=ROLE_ADMIN, shop=shop"
    "#;
    let settings = loaded(RawSettings::default(), file).expect("legal");

    let peers = text(&settings.cluster.peers);
    assert_eq!(peers, ["n1:8848", "n2:8848", "n3:8848"]);
    assert_eq!(settings.oidc.expect("it is on").roles.len(), 2);
}

#[test]
fn a_trusted_proxy_needs_no_prefix_length() {
    let file = "trusted_proxies = '192.0.2.5 2001:db8::1, 10.0.0.0/8'";
    let settings = loaded(RawSettings::default(), file).expect("legal");

    let proxies = text(&settings.trusted_proxies);
    assert_eq!(proxies, ["192.0.2.5/32", "2001:db8::1/128", "10.0.0.0/8"]);
    assert_rejected("trusted_proxies = 'proxy'", "neither an IP address nor");
}
