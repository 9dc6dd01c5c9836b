//! The settings of a node. `raw.rs` has the list of all settings, from which flags, environment
//! variables and the file are read.
//!
//! Flags have priority over `ROSTER_…` environment variables, these over the TOML file, and the
//! file over the defaults. An unknown or wrong setting stops the start before the node opens a file
//! or a port. The error names the setting and its origin.

mod certificates;
mod cluster;
mod dns;
mod duration_setting;
mod lease;
mod network_setting;
mod raw;
mod size_setting;
mod sources;
mod switch_setting;
#[cfg(test)]
mod tests;
mod tls;

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

pub use cluster::{ClusterSettings, SecretError, SecretSetting};
pub(crate) use cluster::{ListSetting, OptionalSetting};
pub use raw::{LogFormat, RawSettings};
use roster_api::{dns::DnsSettings, http};
use roster_auth as auth;
use roster_bridge::KubernetesScope;
use roster_cluster::raft;
use roster_engine::{acl::AnonymousAccess, node};
use roster_model::NamespaceQuotas;
use roster_ops::recorder::RecorderSettings;
use roster_runtime::{connection, probe::ProbeTargets};
use roster_store::encryption::KeyRing;
pub use sources::SettingsError;
pub(crate) use tls::TlsMode;
pub use tls::TlsSettings;

/// All settings of one node, checked.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// Address to listen on.
    pub host: IpAddr,
    /// Main port, for HTTP. 0 chooses free ports. gRPC clients use this port +
    /// [`roster_model::GRPC_OFFSET`].
    pub port: u16,
    /// Data directory of this node.
    pub data: PathBuf,
    /// The keys that encrypt the data and backups. Empty if encryption is off.
    pub encryption_keys: KeyRing,
    /// Log filter in the syntax of `tracing`.
    pub log: String,
    /// Format of log lines.
    pub log_format: LogFormat,
    /// TLS on the ports for clients. `None` if it is off.
    pub tls: Option<TlsSettings>,
    /// The cluster.
    pub cluster: ClusterSettings,
    /// The registry, the pushes and the exchange with other members.
    pub node: node::NodeSettings,
    /// The addresses that health checks may connect to.
    pub probe_targets: ProbeTargets,
    /// None without a bridge to Kubernetes.
    pub kubernetes: Option<KubernetesScope>,
    /// Client connections.
    pub connection: connection::ConnectionSettings,
    /// The Raft group, which keeps persistent instances.
    pub raft: raft::RaftSettings,
    /// Whether requests need permissions.
    pub auth: auth::AuthMode,
    /// What applications may do without a login. `None` if they need one everywhere.
    pub anonymous: Option<AnonymousAccess>,
    /// Single sign-on, if it is on.
    pub oidc: Option<auth::oidc::OidcSettings>,
    /// The password of the first admin. Without one it is random.
    pub admin_password: Option<SecretSetting>,
    /// The flight recorder, if it is on.
    pub recorder: Option<RecorderSettings>,
    /// The HTTP API.
    pub http: http::HttpSettings,
    /// The networks of proxies whose headers name the client.
    pub trusted_proxies: Vec<ipnet::IpNet>,
    /// How long an HTTP/1.1 connection may be idle, or not read a response, before it is closed.
    pub http_idle_timeout: Duration,
    /// The DNS server, if it is on.
    pub dns: Option<DnsSettings>,
    /// When the node stops, it closes its connections gradually over this time.
    pub shutdown_grace_period: Duration,
    /// How many instances and configs each namespace may have.
    pub quotas: Arc<NamespaceQuotas>,
    /// The pause between two rounds of automatic rebalancing. None if it is off.
    pub rebalance_interval: Option<Duration>,
    /// The values from which all of the above were made.
    given: Arc<raw::CompleteSettings>,
}

impl ServerSettings {
    /// The names of the settings that have another value in `other`. A new primary key counts as a
    /// change of `encryption_key_file`.
    pub fn differences(&self, other: &Self) -> Vec<&'static str> {
        let mut names = self.given.differences(&other.given);
        if self.encryption_keys.primary_id() != other.encryption_keys.primary_id() {
            names.push("encryption_key_file");
        }
        names.sort_unstable();
        names.dedup();
        names
    }
}
