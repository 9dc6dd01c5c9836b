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
    let settings = loaded(
        flags,
        "cluster = 'c'\nself_preservation = 40\nsync_window = '0s'",
    )
    .expect("legal");
    assert_eq!(
        (
            settings.node.self_preservation,
            settings.node.member.sync_window
        ),
        (Some(40), 0)
    );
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
    assert_eq!(
        (node.loading_limit, node.self_preservation),
        (recommended.loading_limit, recommended.self_preservation)
    );
    assert_eq!((cluster.name.as_str(), cluster.secret), ("roster", None));
}

#[test]
fn a_wrong_value_is_refused_with_the_name_of_its_setting() {
    for (file, words) in [
        ("peers = 'n1'", "setting `peers`", "`n1` is no host:port"),
        (
            "peers = ['n1:8848', 5]",
            "setting `peers`",
            "expected a string",
        ),
        (
            "peers = 'n1:0'",
            "setting `peers`",
            "`n1:0` is no host:port",
        ),
        ("peers = 'n1:64535'", "setting `peers`", "at most 64534"),
        (
            "peers = 'n1:1,N1:1'",
            "setting `peers`",
            "n1:1 is listed twice",
        ),
        (
            "advertise = 'n1:65535'",
            "setting `advertise`",
            "at most 64534",
        ),
        ("peers = 'n1:1'\nport = 0", "setting `port`", "not 0"),
        ("cluster = ' '", "setting `cluster`", "must not be empty"),
        (
            "peer_secret = ''",
            "setting `peer_secret`",
            "must not be empty",
        ),
        (
            "peer_previous_secret = 'old'",
            "setting `peer_previous_secret`",
            "the new peer_secret",
        ),
        (
            "peer_tls_optional = true",
            "setting `peer_tls_optional`",
            "needs certificates",
        ),
        (
            "peer_secret = 4711",
            "setting `peer_secret`",
            "double quotes",
        ),
        (
            "peer_route = 'n1=n2'",
            "setting `peer_route`",
            "`n1=n2` is no route",
        ),
        (
            "peer_suspect = '500ms'",
            "setting `peer_suspect`",
            "must be longer than peer_heartbeat",
        ),
        (
            "peer_heartbeat = '0s'",
            "setting `peer_heartbeat`",
            "at least 1ms",
        ),
        (
            "node_lease = 'kotlin=5s'",
            "setting `node_lease`",
            "`kotlin=5s` is no lease",
        ),
        (
            "node_lease = 'java=5m'",
            "setting `node_lease`",
            "at most 240s",
        ),
        (
            "reconnect_lease = 'go=1m'",
            "setting `reconnect_lease`",
            "not be longer than node_lease",
        ),
        (
            "self_preservation = 101",
            "setting `self_preservation`",
            "at most 100",
        ),
        (
            "context_path = '/a b'",
            "setting `context_path`",
            "`/a b` is not a valid path",
        ),
        (
            "context_path = '/metrics'",
            "setting `context_path`",
            "always serves other pages",
        ),
        (
            "cors_origins = 'ops.example.com'",
            "setting `cors_origins`",
            "`ops.example.com` is not an origin",
        ),
        (
            "cors_origins = ['*', 'http://a']",
            "setting `cors_origins`",
            "* alone allows all",
        ),
    ]
    .map(|(file, setting, problem)| (file, [setting, "from the file", problem]))
    {
        let fault = loaded(RawSettings::default(), file)
            .expect_err(file)
            .to_string();
        assert!(
            words.iter().all(|word| fault.contains(word)),
            "{file}: {fault}"
        );
        assert!(!fault.contains("4711"), "{fault}");
    }
}
