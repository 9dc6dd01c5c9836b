//! Notices the environment variables of Nacos' container image, for those who only change the
//! image. Roster reads none of them, and must not ignore them in silence.

use std::env;

use anyhow::ensure;
use roster_runtime::DataDir;
use roster_settings::ServerSettings;

/// The beginnings of the image's variables, and what to do instead. The first match counts.
/// Kubernetes itself sets names such as `NACOS_PORT` and `MYSQL_SERVICE_HOST`, so these are absent.
const ADVICE: [(&[&str], &str); 10] = [
    (
        &["NACOS_SERVERS", "NACOS_REPLICAS"],
        "the members are in ROSTER_PEERS",
    ),
    (
        &["NACOS_SERVER_IP", "PREFER_HOST_MODE"],
        "the address of this node is ROSTER_ADVERTISE",
    ),
    (
        &[
            "NACOS_APPLICATION_PORT",
            "NACOS_SERVER_PORT",
            "NACOS_CONSOLE_PORT",
        ],
        "the API and the console are at ROSTER_PORT",
    ),
    (
        &["SERVER_SERVLET_CONTEXTPATH", "NACOS_CONSOLE_CONTEXTPATH"],
        "the path prefix is ROSTER_CONTEXT_PATH",
    ),
    (
        &["NACOS_AUTH_IDENTITY_"],
        "nodes recognize each other by ROSTER_PEER_SECRET, and tools log in as a user",
    ),
    (
        &["NACOS_AUTH_TOKEN"],
        "the cluster creates its own key for tokens",
    ),
    (
        &["NACOS_AUTH_", "NACOS_SECURITY_"],
        "authentication is set with ROSTER_AUTH and ROSTER_ADMIN_PASSWORD",
    ),
    (
        &[
            "SPRING_DATASOURCE_PLATFORM",
            "MYSQL_SERVICE_DB_",
            "MYSQL_SERVICE_USER",
            "MYSQL_SERVICE_PASSWORD",
            "EMBEDDED_STORAGE",
        ],
        "all data is in ROSTER_DATA, which needs a volume; `roster migrate` copies that of Nacos",
    ),
    (&["FUNCTION_MODE"], "naming and configs are always served"),
    (
        &[
            "JVM_XM",
            "JVM_MS",
            "JVM_MMS",
            "NACOS_DEBUG",
            "TOMCAT_ACCESSLOG_",
        ],
        "there is no JVM",
    ),
];

/// Fails if the variables ask for a cluster, and this node would found a registry of its own.
/// Otherwise warns of each variable. The log gets only names, because some values are secrets.
pub(super) fn check_environment(settings: &ServerSettings) -> anyhow::Result<()> {
    let cluster = &settings.cluster;
    if cluster.peers.is_empty()
        && cluster.join.is_empty()
        && let Some(variable) = cluster_variable()
    {
        // A node with data knows its members, and an upgrade must not stop it.
        ensure!(
            DataDir::raft_in(&settings.data).exists(),
            "{variable} asks for a cluster, but only Nacos reads it, so this node would become a \
             separate registry. Put the addresses of all nodes into ROSTER_PEERS (the setting \
             `peers`), or those of a running cluster into ROSTER_JOIN. For a single node, set \
             MODE=standalone"
        );
        tracing::warn!(
            "{variable} forms no cluster; check the members with `roster cluster status`"
        );
    }

    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        if let Some(advice) = advice_for(&name) {
            tracing::warn!("ignoring {name}, a variable of Nacos: {advice}");
        }
    }
    Ok(())
}

/// The variable with which the image would start a cluster. That mode is its default.
fn cluster_variable() -> Option<&'static str> {
    let mode = env::var("MODE").unwrap_or_default();
    let servers = env::var("NACOS_SERVERS").unwrap_or_default();
    let replicas = env::var("NACOS_REPLICAS").unwrap_or_default();

    match mode.as_str() {
        "standalone" => None,
        "cluster" => Some("MODE=cluster"),
        _ if !servers.trim().is_empty() => Some("NACOS_SERVERS"),
        _ if replicas.parse().is_ok_and(|count: u32| count > 1) => Some("NACOS_REPLICAS"),
        _ => None,
    }
}

fn advice_for(variable: &str) -> Option<&'static str> {
    let (_, advice) = ADVICE
        .into_iter()
        .find(|(prefixes, _)| prefixes.iter().any(|prefix| variable.starts_with(prefix)))?;
    Some(advice)
}
