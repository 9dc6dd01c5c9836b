//! Notices the environment variables and the volume for the container images of Nacos and r-nacos,
//! for those who only change the image. Roster uses none of them, and must not ignore them in
//! silence.

use std::{
    env, fs,
    path::{self, Path},
};

use anyhow::ensure;
use roster_runtime::DataDir;
use roster_settings::ServerSettings;

/// Where the image of Nacos keeps its data.
const NACOS_DATA: &str = "/home/nacos/data";
/// The variable with which a node of r-nacos joins a cluster.
const RNACOS_JOIN: &str = "RNACOS_RAFT_JOIN_ADDR";

/// The beginnings of the images' variables, and what to do instead. The first match counts.
/// Kubernetes itself sets names such as `NACOS_PORT` and `MYSQL_SERVICE_HOST`, so these are absent.
const ADVICE: [(&[&str], &str); 11] = [
    (
        &["NACOS_SERVERS", "NACOS_REPLICAS"],
        "the members are in ROSTER_PEERS",
    ),
    (
        &[
            "NACOS_SERVER_IP",
            "PREFER_HOST_MODE",
            "RNACOS_RAFT_NODE_ADDR",
        ],
        "the address of this node is ROSTER_ADVERTISE",
    ),
    (
        &["RNACOS_RAFT_"],
        "the members of a new cluster are in ROSTER_PEERS, and later nodes use ROSTER_JOIN",
    ),
    (
        &[
            "NACOS_APPLICATION_PORT",
            "NACOS_SERVER_PORT",
            "NACOS_CONSOLE_PORT",
            "RNACOS_HTTP_PORT",
            "RNACOS_HTTP_CONSOLE_PORT",
            "RNACOS_GRPC_PORT",
        ],
        "the API and the console are at ROSTER_PORT, and gRPC is 1000 above it",
    ),
    (
        &["SERVER_SERVLET_CONTEXTPATH", "NACOS_CONSOLE_CONTEXTPATH"],
        "the path prefix is ROSTER_CONTEXT_PATH",
    ),
    (
        &["NACOS_AUTH_IDENTITY_", "RNACOS_CLUSTER_TOKEN"],
        "nodes recognize each other by ROSTER_PEER_SECRET, and tools log in as a user",
    ),
    (
        &["NACOS_AUTH_TOKEN"],
        "the cluster creates its own key for tokens",
    ),
    (
        &[
            "NACOS_AUTH_",
            "NACOS_SECURITY_",
            "RNACOS_ENABLE_OPEN_API_AUTH",
            "RNACOS_INIT_ADMIN_",
        ],
        "authentication is set with ROSTER_AUTH and ROSTER_ADMIN_PASSWORD, and \
         ROSTER_ANONYMOUS_NAMESPACES admits applications without credentials",
    ),
    (
        &[
            "SPRING_DATASOURCE_PLATFORM",
            "MYSQL_SERVICE_DB_",
            "MYSQL_SERVICE_USER",
            "MYSQL_SERVICE_PASSWORD",
            "EMBEDDED_STORAGE",
            "RNACOS_DATA_DIR",
            "RNACOS_CONFIG_DB_",
        ],
        "all data is in ROSTER_DATA, which needs a volume; `roster migrate` copies the data from \
         Nacos",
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
/// Otherwise warns of each variable, and of an unused volume. The log gets only the names of
/// variables, because some values are secrets.
pub(super) fn check_environment(settings: &ServerSettings) -> anyhow::Result<()> {
    let cluster = &settings.cluster;
    if cluster.peers.is_empty()
        && cluster.join.is_empty()
        && let Some(variable) = cluster_variable()
    {
        // A node with data knows its members, and an upgrade must not stop it.
        ensure!(
            DataDir::raft_in(&settings.data).exists(),
            "{variable} asks for a cluster, but Roster does not read it, so this node would become \
             a separate registry. Put the addresses of all nodes into ROSTER_PEERS (the setting \
             `peers`), or those of a running cluster into ROSTER_JOIN. For a single node, remove \
             the variables that ask for a cluster"
        );
        tracing::warn!("{variable} forms no cluster; check the members with `roster status`");
    }

    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        if let Some(advice) = advice_for(&name) {
            tracing::warn!("ignoring {name}, a variable of Nacos or r-nacos: {advice}");
        }
    }

    // Only Linux has this file, and containers run on nothing else.
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let data = path::absolute(&settings.data)?;
    if has_unused_volume(&mounts, &data) {
        let problem = format!(
            "the volume at {NACOS_DATA} is not used: this node keeps its data in {}, which is lost \
             with the container unless it is on a named volume. Mount one at /var/lib/roster \
             instead; see docs/guides/containers.md",
            data.display()
        );
        ensure!(DataDir::raft_in(&settings.data).exists(), problem);
        tracing::warn!("{problem}");
    }
    Ok(())
}

/// Whether something is mounted for the data of Nacos, although the directory `data` is elsewhere.
/// `mounts` has the format of `/proc/self/mountinfo`, whose fifth field is the mount point.
fn has_unused_volume(mounts: &str, data: &Path) -> bool {
    let mut mount_points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    !data.starts_with(NACOS_DATA)
        && mount_points.any(|point| Path::new(point).starts_with(NACOS_DATA))
}

/// The variable with which an image would start a cluster. For Nacos, that mode is the default.
fn cluster_variable() -> Option<&'static str> {
    if env::var(RNACOS_JOIN).is_ok_and(|address| !address.trim().is_empty()) {
        return Some(RNACOS_JOIN);
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    /// Compose files for the image of Nacos 3 mount a volume at `/home/nacos/data`.
    #[test]
    fn a_volume_for_the_data_of_nacos_is_noticed_unless_it_is_used() {
        for (mount_point, data, is_unused) in [
            ("/home/nacos/data", "/var/lib/roster/data", true),
            ("/home/nacos/data/derby-data", "/var/lib/roster/data", true),
            ("/home/nacos/data", "/home/nacos/data/roster", false),
            ("/home/nacos/database", "/var/lib/roster/data", false),
            ("/home", "/var/lib/roster/data", false),
        ] {
            let mounts = format!(
                "600 500 0:52 / / rw,relatime - overlay overlay rw\n\
                 610 600 8:1 /home/nacos/data {mount_point} rw,relatime - ext4 /dev/sda1 rw\n"
            );
            let found = has_unused_volume(&mounts, Path::new(data));
            assert_eq!(found, is_unused, "{mount_point} {data}");
        }
    }
}
