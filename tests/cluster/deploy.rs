//! Checks the files in `deploy/` and `docs/guides/` against the program: metrics, labels, settings,
//! ports and probes.
//!
//! This needs only the program. `tests/system/deploy` checks the same files with other tools, and
//! runs the documented commands.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use roster_model::{GRPC_OFFSET, PEER_OFFSET};
use roster_runtime::metrics::names;
use roster_settings::RawSettings;
use serde_json::Value;

use crate::support::{RunningNode, roster, run_command};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn text(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn below(dir: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join(dir))
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path());
    let (dirs, mut files): (Vec<_>, Vec<_>) = entries
        .filter(|path| {
            path.file_name()
                .is_some_and(|name| name != ".cache" && name != "__pycache__")
        })
        .partition(|path| path.is_dir());
    for dir in dirs {
        files.extend(below(&dir.to_string_lossy()));
    }
    files
}

/// A metric in an expression, with the labels and values that select its series.
type Used = (String, Vec<(String, String)>);

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The metrics in an expression, with their labels.
fn metrics_of(expression: &str) -> Vec<Used> {
    let begins = |at: usize| !expression[..at].ends_with(|c: char| is_name(c) || c == '"');
    let positions = expression
        .match_indices("roster_")
        .chain(expression.match_indices("process_"))
        .map(|(at, _)| at)
        .filter(|at| begins(*at));
    let used = positions.map(|at| {
        let rest = &expression[at..];
        let name: String = rest.chars().take_while(|c| is_name(*c)).collect();
        let braces = rest[name.len()..]
            .strip_prefix('{')
            .and_then(|rest| rest.split('}').next())
            .unwrap_or_default();
        let labels = braces.split("\",").filter_map(|pair| {
            let label = pair
                .trim()
                .split(['=', '!'])
                .next()
                .filter(|label| !label.is_empty())?;
            let value = pair.split('"').nth(1).unwrap_or_default();
            Some((label.to_owned(), value.to_owned()))
        });
        (name, labels.collect())
    });
    used.collect()
}

/// The labels by which an expression groups or joins.
fn groups_of(expression: &str) -> BTreeSet<String> {
    ["by (", "on (", "group_right (", "group_left ("]
        .iter()
        .flat_map(|word| expression.split(word).skip(1))
        .filter_map(|rest| rest.split(')').next())
        .flat_map(|labels| labels.split(','))
        .map(|label| label.trim().to_owned())
        .filter(|label| !label.is_empty())
        .collect()
}

/// The expressions of all alerts. Each may take several lines.
fn alert_expressions() -> Vec<String> {
    let rules = text("deploy/prometheus/roster.rules.yml");
    let found = rules.split("    expr:").skip(1).map(|rest| {
        let end = ["\n    for:", "\n    labels:"]
            .iter()
            .filter_map(|key| rest.find(key))
            .min()
            .expect("labels follow");
        rest[..end]
            .replace(">-", "")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    });
    found.collect()
}

/// The expressions and the variable queries of the dashboard.
fn dashboard_expressions() -> Vec<String> {
    fn collect(value: &Value, found: &mut Vec<String>) {
        match value {
            Value::Object(fields) => {
                for (key, value) in fields {
                    match value.as_str() {
                        Some(text) if key == "expr" || key == "query" => {
                            found.push(text.to_owned());
                        }
                        _ => collect(value, found),
                    }
                }
            }
            Value::Array(values) => values.iter().for_each(|value| collect(value, found)),
            _ => {}
        }
    }
    let dashboard: Value = serde_json::from_str(&text("deploy/grafana/roster.json")).expect("JSON");
    let mut found = Vec::new();
    collect(&dashboard, &mut found);
    found
}

/// The labels of each metric. For histograms there is one entry for each of their series.
fn labels() -> BTreeMap<String, BTreeSet<String>> {
    let owned = |labels: &[&str]| {
        labels
            .iter()
            .map(|label| (*label).to_owned())
            .collect::<BTreeSet<_>>()
    };
    let mut all = BTreeMap::new();
    for &names::MetricDescription {
        name, kind, labels, ..
    } in names::ALL
    {
        let own = owned(labels);
        if kind == names::MetricKind::Histogram {
            let mut of_buckets = own.clone();
            of_buckets.insert("le".to_owned());
            all.insert(format!("{name}_bucket"), of_buckets);
            all.insert(format!("{name}_sum"), own.clone());
            all.insert(format!("{name}_count"), own);
        } else {
            all.insert(name.to_owned(), own);
        }
    }
    all
}

#[test]
fn alerts_and_dashboard_use_metrics_and_labels_that_exist() {
    let known = labels();
    let (alerts, dashboard) = (alert_expressions(), dashboard_expressions());
    assert!(
        alerts.len() > 15 && dashboard.len() > 25,
        "{} and {}",
        alerts.len(),
        dashboard.len()
    );
    for expression in alerts.iter().chain(&dashboard) {
        let used = metrics_of(expression);
        let mut grouped = groups_of(expression);
        for given in ["job", "instance"] {
            grouped.remove(given);
        }
        for (name, chosen) in &used {
            let own = known
                .get(name)
                .unwrap_or_else(|| panic!("there is no metric {name}: {expression}"));
            for (label, _) in chosen
                .iter()
                .filter(|(label, _)| label != "job" && label != "instance")
            {
                assert!(
                    own.contains(label),
                    "{name} has no label {label}: {expression}"
                );
            }
            assert!(
                grouped.iter().all(|label| own.contains(label)),
                "{name} lacks one of {grouped:?}: {expression}"
            );
        }
    }
}

/// Compares the labels above with those of a real node, and the values in the alerts with those
/// that the node shows.
#[test]
fn a_node_has_the_labels_and_values_that_alerts_use() {
    let data = tempfile::tempdir().expect("a directory");
    let node = RunningNode::start(data.path(), &[]);
    let write = "/nacos/v2/ns/instance?serviceName=ledger&ip=10.0.0.9&port=5432&ephemeral=false";
    assert_eq!(node.ask("POST", write).0, 200);
    let shown = node.ask("GET", "/metrics").1;
    let lines: Vec<Used> = shown
        .lines()
        .filter(|line| !line.starts_with('#'))
        .flat_map(metrics_of)
        .collect();
    let known = labels();
    let mut values: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for (name, labels) in &lines {
        let found: BTreeSet<String> = labels.iter().map(|(label, _)| label.clone()).collect();
        // The series for all that is not named lacks these labels.
        let mut expected = known.get(name).cloned().expect(name);
        expected.retain(|label| {
            found.contains(label) || !["namespace", "group", "service"].contains(&label.as_str())
        });
        assert_eq!(expected, found, "{name}");
        for (label, value) in labels {
            values.entry((name, label)).or_default().insert(value);
        }
    }

    // The values of labels are in kebab-case, unless they are names or numbers.
    let no_enums = [
        "le",
        "operation",
        "type",
        "version",
        "namespace",
        "group",
        "service",
    ];
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    for ((name, label), shown) in &values {
        let is_kebab_case = shown.iter().all(|value| value.chars().all(is_allowed));
        assert!(
            is_kebab_case || no_enums.contains(label),
            "{label} of {name} is not in kebab-case: {shown:?}"
        );
    }

    // These series exist from the start with all their values. Others appear with the first event.
    let complete = [
        names::PHASE,
        names::PEERS,
        names::PUSHES,
        names::EXPIRED,
        names::RAFT_STATE,
        names::RAFT_MEMBERS,
        names::RAFT_PROBLEM,
    ];
    for (name, labels) in alert_expressions()
        .iter()
        .flat_map(|expression| metrics_of(expression))
    {
        for (label, wanted) in labels.iter().filter(|_| complete.contains(&name.as_str())) {
            let there = &values[&(name.as_str(), label.as_str())];
            assert!(
                wanted.split('|').all(|value| there.contains(value)),
                "{name} has no {label} {wanted}: {there:?}"
            );
        }
    }
}

/// The sample file with all settings, as if all lines were active.
fn active_sample() -> String {
    let is_setting = |line: &&str| {
        line.split_once(" = ")
            .is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_lowercase() || c == '_'))
    };
    let sample = text("deploy/roster.toml");
    let settings = sample
        .lines()
        .filter_map(|line| line.strip_prefix("# "))
        .filter(is_setting);
    settings.map(|line| format!("{line}\n")).collect()
}

fn loaded(file: &str) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("roster.toml");
    fs::write(&path, file).expect("written");
    let settings = RawSettings::default()
        .load(Some(&path))
        .unwrap_or_else(|error| panic!("{error}"));
    format!("{settings:?}")
}

/// Whether a line of the sample names files that must exist when a node starts, or a provider of
/// single sign-on.
fn needs_more(line: &str) -> bool {
    [
        "certificates",
        "peer_certificate_file",
        "peer_key_file",
        "peer_ca_file",
        "encryption_key_file",
        "oidc_issuer",
        "oidc_roles ",
        "oidc_ca_file",
    ]
    .iter()
    .any(|name| line.starts_with(name))
}

#[test]
fn the_sample_file_has_every_setting_with_its_default() {
    let sample = active_sample();
    let help = roster().args(["server", "--help"]).output().expect("runs");
    let help = String::from_utf8(help.stdout).expect("UTF-8");
    let flags = help
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix("--")?.split(' ').next());
    let flags: BTreeSet<String> = flags
        .filter(|flag| !["check", "config", "help"].contains(flag))
        .map(|flag| flag.replace('-', "_"))
        .collect();
    let named: BTreeSet<String> = sample
        .lines()
        .map(|line| line.split(' ').next().unwrap_or_default().into())
        .collect();
    assert_eq!(named, flags);
    // These have no default. The sample shows an example.
    let examples = [
        "advertise",
        "peer_secret",
        "peer_previous_secret",
        "admin_password",
        "tls",
    ];
    let is_default =
        |line: &&str| !needs_more(line) && !examples.iter().any(|name| line.starts_with(name));
    let defaults: String = sample
        .lines()
        .filter(is_default)
        .map(|line| format!("{line}\n"))
        .collect();
    assert_eq!(loaded(&defaults), loaded(""));
    let examples: String = sample
        .lines()
        .filter(|line| !needs_more(line))
        .map(|line| format!("{line}\n"))
        .collect();
    assert_ne!(loaded(&examples), loaded(""));
}

#[test]
fn a_node_accepts_the_settings_files() {
    let data = tempfile::tempdir().expect("a directory");
    let sample = data
        .path()
        .join("sample.toml")
        .to_string_lossy()
        .into_owned();
    let settings: Vec<String> = active_sample()
        .lines()
        .filter(|line| !needs_more(line))
        .map(str::to_owned)
        .collect();
    // No cluster starts with the secrets of the sample.
    let settings = settings.join("\n").replace("change me", "changed");
    fs::write(&sample, settings).expect("written");
    for file in [sample.as_str(), "deploy/roster.toml"] {
        // With the data of the first node, the second would connect to the address that the sample
        // advertises.
        let own = tempfile::tempdir().expect("a directory");
        let node = RunningNode::start(own.path(), &["--config", file]);
        assert_eq!(
            node.ask("GET", "/nacos/v3/admin/core/state/readiness").0,
            200
        );
    }
    let of_machines = format!(
        "{}peer_secret = 'a secret that is long enough'",
        text("deploy/systemd/roster.toml")
    );
    assert!(loaded(&of_machines).contains("192.0.2.13"));
}

#[test]
fn all_files_use_the_same_ports() {
    let main = 8_848;
    let (grpc, cluster) = (main + GRPC_OFFSET, main + PEER_OFFSET);
    let proxies = [
        "deploy/proxy/nginx.conf",
        "deploy/proxy/haproxy.cfg",
        "deploy/proxy/envoy.yaml",
    ];
    for file in proxies {
        let proxy = text(file);
        assert!(
            proxy.contains(&main.to_string()) && proxy.contains(&grpc.to_string()),
            "{file} forwards both ports"
        );
        assert!(
            !proxy.contains(&cluster.to_string()),
            "{file} does not forward the cluster port"
        );
        assert!(
            proxy.contains("/roster/v1/cluster") && proxy.contains("/ops/+raft"),
            "{file} protects the members"
        );
    }
    let services = text("deploy/helm/roster/templates/services.yaml");
    for (name, port) in [("http", main), ("grpc", grpc), ("cluster", cluster)] {
        assert!(
            services.contains(&format!("name: {name}, port: {port}, targetPort: {name}")),
            "{name}"
        );
    }
    for file in [&services, &text("deploy/kubernetes.yaml")] {
        let mut ports = file
            .lines()
            .filter(|line| line.contains("targetPort: grpc"));
        assert!(ports.all(|port| port.contains("appProtocol: tcp")));
    }
    let clients = services
        .split("---")
        .nth(1)
        .expect("the service of clients");
    assert!(
        !clients.contains(&format!("port: {cluster}")),
        "the cluster port is not for clients"
    );
    let compose = text("deploy/compose/compose.yaml");
    let published = compose
        .lines()
        .filter_map(|line| line.trim().strip_prefix("ports: "));
    for ports in published {
        let ports: Vec<u16> = ports
            .split([':', '"'])
            .filter_map(|part| part.parse().ok())
            .collect();
        let [outside, inside, outside_grpc, inside_grpc] = ports[..] else {
            panic!("{ports:?}")
        };
        assert_eq!(
            (outside_grpc - outside, inside_grpc - inside),
            (GRPC_OFFSET, GRPC_OFFSET)
        );
    }
    assert!(text("deploy/Dockerfile").contains(&format!("EXPOSE {main} {grpc} {cluster}")));
}

#[test]
fn a_node_serves_every_path_that_the_files_use() {
    let data = tempfile::tempdir().expect("a directory");
    // The paths must work with any context path.
    let node = RunningNode::start(data.path(), &["--context-path", "/other"]);
    let mut paths = BTreeSet::from(["/metrics".to_owned()]);
    for file in below("deploy").iter().chain(&below("docs/guides")) {
        let text = fs::read_to_string(file).unwrap_or_default();
        let ends = |c: char| !(c.is_ascii_alphanumeric() || "/_-".contains(c));
        let found = text
            .match_indices("/v3/console/health/")
            .map(|(at, _)| &text[at..]);
        paths.extend(found.map(|rest| rest.split(ends).next().unwrap_or_default().to_owned()));
    }
    assert_eq!(paths.len(), 3, "{paths:?}");
    for path in paths {
        assert_eq!(node.ask("GET", &path).0, 200, "{path}");
    }
}

/// Runs the command of the image's `HEALTHCHECK` in an environment with these variables.
fn image_health_check(variables: &[(&str, &str)]) -> Result<String, String> {
    let dockerfile = text("deploy/Dockerfile");
    let check = dockerfile
        .lines()
        .find(|line| line.starts_with("HEALTHCHECK"))
        .and_then(|line| line.split_once(" CMD "));
    let (_, command) = check.expect("a health check");
    let words: Vec<String> = serde_json::from_str(command).expect("the exec form");

    let mut command = roster();
    command.args(&words[1..]).envs(variables.iter().copied());
    run_command(&mut command)
}

#[test]
fn the_health_check_of_the_image_finds_a_node_at_another_port() {
    let data = tempfile::tempdir().expect("a directory");
    let node = RunningNode::start(data.path(), &[]);
    let (_, port) = node.address.rsplit_once(':').expect("a port");

    for host in ["0.0.0.0", "::", "127.0.0.1"] {
        let printed = image_health_check(&[("ROSTER_HOST", host), ("ROSTER_PORT", port)]);
        assert!(printed.expect(host).contains(&node.address));
    }

    let elsewhere = [
        ("ROSTER_PORT", "1"),
        ("ROSTER_SERVER", node.address.as_str()),
    ];
    image_health_check(&elsewhere).expect("ROSTER_SERVER has priority");
}

#[test]
fn images_have_the_version_of_the_program() {
    let image = format!("roster:{}", env!("CARGO_PKG_VERSION"));
    for file in [
        "deploy/kubernetes.yaml",
        "deploy/compose/compose.yaml",
        "deploy/Dockerfile",
    ] {
        assert!(text(file).contains(&image), "{file} names {image}");
    }
    assert!(text("deploy/helm/roster/Chart.yaml").contains(concat!(
        "appVersion: \"",
        env!("CARGO_PKG_VERSION"),
        "\""
    )));
    let toolchain = text("rust-toolchain.toml");
    let release = toolchain.split('"').nth(1).expect("a release");
    assert!(
        text("deploy/Dockerfile").contains(&format!("FROM rust:{release}-")),
        "the image builds with {release}"
    );
}

#[test]
fn metrics_and_labels_are_found_in_expressions() {
    let expression =
        r#"sum by (le, job) (rate(roster_a_bucket{x="1",y!~"2|3"}[5m])) / on (job) roster_b > 1"#;
    let labels = vec![
        ("x".to_owned(), "1".to_owned()),
        ("y".to_owned(), "2|3".to_owned()),
    ];
    assert_eq!(
        metrics_of(expression),
        [
            ("roster_a_bucket".to_owned(), labels),
            ("roster_b".to_owned(), vec![])
        ]
    );
    assert_eq!(
        groups_of(expression),
        BTreeSet::from(["job".to_owned(), "le".to_owned()])
    );
}

#[test]
fn the_example_with_curl_succeeds_only_if_the_instance_is_drained() {
    let page = text("docs/guides/drain.md");
    let example = page
        .split("```")
        .find_map(|block| block.strip_prefix("sh\n"))
        .expect("an example");
    let data = tempfile::tempdir().expect("a directory");
    let node = RunningNode::start(
        data.path(),
        &["--auth", "on", "--admin-password", "long-enough"],
    );
    let run = |script: &str, login| {
        let mut shell = std::process::Command::new("sh");
        shell.envs([
            ("ROSTER_SERVER", &*node.address),
            ("ROSTER_LOGIN", login),
            ("POD_IP", "10.0.0.5"),
            ("no_proxy", "*"),
        ]);
        shell
            .args(["-c", script])
            .output()
            .expect("runs")
            .status
            .success()
    };
    let admin = "nacos:long-enough";
    let call = |rest: &str| {
        let curl = "curl -f --retry 4 --retry-all-errors -u $ROSTER_LOGIN http://$ROSTER_SERVER/nacos/v1/ns/instance";
        assert!(run(&format!("{curl}{rest}"), admin), "{rest}");
    };
    let register = " -d serviceName=orders -d ip=$POD_IP -d port=8080";
    call(register);
    assert!(run(example, admin));
    call(register);
    call("/list?serviceName=orders");
    assert!(
        !run(&example.replace("30000}", "1000}"), admin),
        "a client has just read the list"
    );
    assert!(!run(example, "nacos:wrong"));
}
