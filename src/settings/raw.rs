//! Reads the settings from flags, environment and file, checks them, and converts them to
//! [`ServerSettings`].

#![allow(
    rustdoc::bare_urls,
    reason = "the comments of settings are their help texts"
)]

use std::{
    fmt,
    net::IpAddr,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::{Args, ValueEnum};
use compact_str::CompactString;
use roster_api::{
    dns::{DnsSettings, ZoneName},
    http::{self, WebOrigin},
};
use roster_auth::{
    AuthMode,
    oidc::{ClientSecret, OidcSettings, RoleMapping, SecureUrl},
};
use roster_bridge::KubernetesScope;
use roster_cluster::raft;
use roster_engine::{
    acl::AnonymousAccess, distro::LeaseSettings, health::SuspicionDetector,
    membership::MemberSettings, node, push, registry,
};
use roster_model::{
    ContextPath, DEFAULT_NAMESPACE, HostPort, Millis, NamespaceQuotas, PEER_OFFSET, ParamName,
    QuotaTable, StorageLimits, Suffrage, check_param, limits,
};
use roster_ops::recorder::RecorderSettings;
use roster_runtime::{
    LogFilter, OpenFileShares,
    connection::{self, Limits, Liveness},
    probe::ProbeTargets,
};
use roster_store::encryption::KeyRing;
use serde::Deserialize;

use super::lease::{SdkLeaseSetting, override_leases};
use crate::{
    ClusterSettings, ListSetting, OptionalSetting, SecretSetting, ServerSettings, SettingsError,
    TlsMode, TlsSettings,
    certificates::{NodeFiles, peer_files},
    cluster::{CommaListSetting, check_addresses},
    dns::RawDnsSettings,
    duration_setting::{DurationSetting, POSITIVE, SHORT, SHORT_POSITIVE},
    network_setting::NetworkSetting,
    size_setting::{KIB, MIB, SizeSetting, StorageQuotaSetting},
    sources::{SettingSources, reject_if},
    switch_setting::AuthModeSetting,
    tls::RawTlsFiles,
};

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// For limits of memory. With 0 everything would be rejected.
const POSITIVE_SIZE: RangeInclusive<SizeSetting> = SizeSetting(1)..=SizeSetting(usize::MAX / 4);
/// For the content of one config, whose limit can only be lowered.
const CONFIG_SIZE: RangeInclusive<SizeSetting> = SizeSetting(1)..=SizeSetting(limits::CONFIG_BYTES);
/// For the persistent data. The reserves for drains and logouts are fractions of it.
const STORAGE_SIZE: RangeInclusive<SizeSetting> = SizeSetting(MIB)..=*POSITIVE_SIZE.end();

/// The placeholder in `--help`, such as `TIME` or `PATH`, for a setting whose Rust type is spelled
/// `kind`.
fn value_name(kind: &str) -> &'static str {
    let names = [
        ("List", "LIST"),
        ("Duration", "TIME"),
        ("Size", "SIZE"),
        ("PathBuf", "PATH"),
        ("bool", "BOOL"),
        ("Mode", "MODE"),
    ];
    let other = if kind.starts_with('u') { "N" } else { "TEXT" };
    names
        .into_iter()
        .find(|(part, _)| kind.contains(part))
        .map_or(other, |(_, name)| name)
}

/// Each setting is `name: type = default`, and then the range of its values, unless all values of
/// the type work. `[heading]` begins a section of `--help`. `-h` shows only the settings without a
/// heading. Settings whose name begins with `unstable_` are hidden.
macro_rules! settings {
    ($([$heading:expr] $(
        $(#[doc = $help:literal])+ $(#[arg($($shown:tt)+)])?
        $name:ident: $kind:ty = $default:expr $(, $range:expr)?;
    )*)*) => {
        /// Every setting as it was given. `None` if it was not given.
        #[derive(Args, Clone, Debug, Default)]
        pub struct RawSettings {
            $($($(#[doc = $help])+
            #[arg(
                long, help_heading = $heading, value_name = value_name(stringify!($kind)),
                hide = stringify!($name).starts_with("unstable_")
                $(, $($shown)+)?
            )]
            pub $name: Option<$kind>,)*)*
        }

        /// Every setting, with the default where none was given.
        #[derive(Clone)]
        pub(crate) struct CompleteSettings { $($($name: $kind,)*)* }

        impl CompleteSettings {
            /// The names of the settings that have another value in `other`.
            pub(crate) fn differences(&self, other: &Self) -> Vec<&'static str> {
                let mut names = Vec::new();
                $($(if self.$name != other.$name {
                    names.push(stringify!($name));
                })*)*
                names
            }

            /// Flags have priority over `given`, and `given` over the defaults.
            fn merge(
                flags: RawSettings,
                given: &mut SettingSources,
            ) -> Result<Self, SettingsError> {
                // With a `?` in each field of one expression, the code that drops the earlier
                // fields would be quadratic.
                let mut all = Self { $($($name: $default,)*)* };
                $($(if let Some(value) = given.read(stringify!($name), flags.$name)? {
                    all.$name = value;
                })*)*
                $($($(given.check(stringify!($name), &all.$name, &$range)?;)?)*)*
                Ok(all)
            }
        }
    };
}

settings! {
    [None::<&str>]
    /// Address to listen on; 0.0.0.0 for all [default: 127.0.0.1]
    host: IpAddr = IpAddr::from([127, 0, 0, 1]);
    /// HTTP port; gRPC uses +1000, other nodes +1001 [default: 8848]
    port: u16 = 8_848;
    /// Data directory [default: roster-data]
    data: PathBuf = PathBuf::from("roster-data");
    /// HOST:PORT of all nodes of a new cluster, separated by commas
    peers: ListSetting<HostPort> = ListSetting::default();
    /// HOST:PORT that other nodes use to reach this node
    advertise: OptionalSetting<HostPort> = OptionalSetting(None);
    /// HOST:PORT of members of a running cluster to join
    join: ListSetting<HostPort> = ListSetting::default();
    /// Directory with files from `roster cert create`; enables TLS
    certificates: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// Authentication: off, observe or on [default: on, or off for loopback]
    #[arg(hide_possible_values = true)]
    auth: AuthModeSetting = AuthModeSetting(None);
    /// Log level, or a filter such as info,audit=info [default: info]
    log: String = LogFilter::DEFAULT.to_owned();

    [Some("Security")]
    /// Password of the first admin, `nacos`, of a new cluster; use ROSTER_ADMIN_PASSWORD or the
    /// file [default: a random one]
    admin_password: OptionalSetting<SecretSetting> = OptionalSetting(None);
    /// Namespaces in which applications may register, discover and read configs without
    /// credentials, separated by commas [default: none]
    anonymous_namespaces: ListSetting<CompactString> = ListSetting::default();
    /// Shared secret of the cluster nodes; use ROSTER_PEER_SECRET or the file, because other users
    /// of this machine can see flags
    peer_secret: OptionalSetting<SecretSetting> = OptionalSetting(None);
    /// File from `roster encryption add-key`; enables encryption of stored data and backups
    /// [default: none]
    encryption_key_file: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// Accept clients with TLS: off, both (with and without), or only [default: both if there is a
    /// certificate, otherwise off]
    tls: OptionalSetting<TlsMode> = OptionalSetting(None);
    /// PEM file with this node's certificate chain; enables TLS for
    /// clients [default: none]
    tls_certificate_file: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// PEM file with the private key of the certificate [default: none]
    tls_key_file: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// PEM file with the CAs for certificates of clients; clients without a certificate are still
    /// accepted [default: none]
    tls_client_ca_file: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// Reject clients without a certificate; the Rust SDK cannot present one [default: false]
    tls_client_certificate_required: bool = false;
    /// PEM file with the certificate of this node for other nodes, which then need certificates
    /// too [default: none]
    peer_certificate_file: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// PEM file with the private key of peer_certificate_file [default: none]
    peer_key_file: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// PEM file with the CA of all nodes; nodes without a certificate of this CA are rejected
    /// [default: none]
    peer_ca_file: OptionalSetting<PathBuf> = OptionalSetting(None);
    /// While the secret changes: also accept nodes with this one; use ROSTER_PEER_PREVIOUS_SECRET
    /// or the file [default: none]
    peer_previous_secret: OptionalSetting<SecretSetting> = OptionalSetting(None);
    /// While certificates are introduced: also accept nodes without one that know the secret
    /// [default: false]
    peer_tls_optional: bool = false;

    [Some("Single sign-on")]
    /// URL of an OpenID Connect provider, exactly as its tokens name it; enables single sign-on
    /// [default: none]
    oidc_issuer: OptionalSetting<SecureUrl> = OptionalSetting(None);
    /// Client id of Roster at the provider [default: roster]
    oidc_client_id: String = "roster".to_owned();
    /// Client secret; use ROSTER_OIDC_CLIENT_SECRET or the file [default: none, for a public
    /// client]
    oidc_client_secret: OptionalSetting<SecretSetting> = OptionalSetting(None);
    /// URL at which browsers reach the console, for example through a proxy; the console needs it
    /// for single sign-on [default: none]
    oidc_console_url: OptionalSetting<SecureUrl> = OptionalSetting(None);
    /// Which value of the roles claim gives which role, such as platform=ROLE_ADMIN,shop-team=shop
    /// [default: none]
    oidc_roles: CommaListSetting<RoleMapping> = ListSetting::default();
    /// Claim with the groups of a user or application; dots select nested fields [default: groups]
    oidc_roles_claim: String = "groups".to_owned();
    /// Scopes that a sign-in asks for besides openid, separated by commas [default: none]
    oidc_scopes: ListSetting<String> = ListSetting::default();
    /// Audiences that application tokens may have, separated by commas [default:
    /// oidc_client_id]
    oidc_audiences: CommaListSetting<String> = ListSetting::default();
    /// PEM file with the CA of the provider's certificate [default: the system CAs]
    oidc_ca_file: OptionalSetting<PathBuf> = OptionalSetting(None);

    [Some("Cluster")]
    /// With join: join as a non-voter, which serves clients but does not count toward the quorum
    /// [default: false]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    non_voter: bool = false;
    /// Remove a non-voter that no member reaches for this long; it joins again if it returns
    /// [default: 5m]
    non_voter_timeout: DurationSetting = DurationSetting(Duration::from_secs(300)), POSITIVE;
    /// Join without a key file although the members encrypt their data [default: false]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    join_unencrypted: bool = false;
    /// Name of the cluster; nodes with another cluster name are rejected [default: roster]
    cluster_name: String = "roster".to_owned();
    /// Report a node as skewed when its clock differs by more than this [default: 1m]
    max_clock_skew: DurationSetting = DurationSetting(Duration::from_secs(60)), POSITIVE;
    /// Suspect a node after this long without a heartbeat [default: 2s]
    peer_suspect_timeout: DurationSetting = DurationSetting(Duration::from_secs(2)), SHORT_POSITIVE;
    /// While starting, wait at most this long for the instances that other nodes know [default:
    /// 55s]
    startup_sync_timeout: DurationSetting = DurationSetting(Duration::from_secs(55));
    /// Timeout for changes of persistent instances; SDKs give up after 3s [default: 2500ms]
    write_timeout: DurationSetting = DurationSetting(Duration::from_millis(2_500)), SHORT_POSITIVE;
    /// Interval between heartbeats of the Raft leader [default: 200ms]
    raft_heartbeat_interval: DurationSetting =
        DurationSetting(Duration::from_millis(200)), SHORT_POSITIVE;
    /// Raft election timeout; each node adds up to half as much at random [default: 650ms]
    raft_election_timeout: DurationSetting =
        DurationSetting(Duration::from_millis(650)), SHORT_POSITIVE;

    [Some("Registry and pushes")]
    /// How long instances stay after the node of their client is down, by SDK [default:
    /// java=30s,go=20s,python=55s,rust=40s,csharp=35s,other=35s]
    node_down_lease: CommaListSetting<SdkLeaseSetting> = ListSetting::default();
    /// How long instances stay after a node or a proxy ended their connection, by SDK; at most
    /// node_down_lease [default: java=10s,go=10s,python=40s,rust=25s,csharp=35s,other=35s]
    reconnect_lease: CommaListSetting<SdkLeaseSetting> = ListSetting::default();
    /// How long an instance over HTTP may miss heartbeats while a node is silent or most are down,
    /// unless it sets its own timeouts [default: 65s]
    heartbeat_lease: DurationSetting =
        DurationSetting(Duration::from_millis(LeaseSettings::DEFAULT.heartbeat)), SHORT;
    /// Addresses for health checks: loopback, remote (all but loopback and link-local ones) or all
    /// [default: all if host is a loopback address, otherwise remote]
    probe_targets: OptionalSetting<ProbeTargets> = OptionalSetting(None);
    /// Bridge the Services with the label roster/bridge=true in these Kubernetes namespaces; * for
    /// all. pay=prod+test maps one to namespaces of Roster [default: none]
    kubernetes_namespaces: OptionalSetting<KubernetesScope> = OptionalSetting(None);
    /// Remove a service without settings after it had no instances for this long [default: 1m]
    empty_service_retention: DurationSetting = DurationSetting(Duration::from_secs(60));
    /// After a push, wait this long and send all further changes of the service as one push; Nacos
    /// waits 500ms [default: 100ms]
    push_window: DurationSetting = DurationSetting(Duration::from_millis(100)), SHORT;

    [Some("Connections")]
    /// Probe a client after it was silent for this long [default: 20s]
    keepalive_interval: DurationSetting = DurationSetting(Duration::from_secs(20)), POSITIVE;
    /// Mark the instances of a gRPC provider as unhealthy after it was silent for this long; a
    /// pause below a third of it changes nothing; 0s for never [default: 8s]
    provider_suspect_timeout: DurationSetting =
        DurationSetting(Duration::from_millis(SuspicionDetector::DEFAULT_TIMEOUT_MILLIS)), SHORT;
    /// Limit for client connections; 0 for no limit [default: 0]
    max_connections: usize = 0;
    /// Limit for client connections from one IP address; 0 for no limit [default: 0]
    max_connections_per_ip: usize = 0;
    /// After each such interval, move a few clients from the nodes with too many connections; 0s
    /// for never [default: 30s]
    rebalance_interval: DurationSetting = DurationSetting(Duration::from_secs(30));
    /// When the node stops, close its connections gradually over this long [default: 1s]
    shutdown_grace_period: DurationSetting = DurationSetting(Duration::from_secs(1)), SHORT;

    [Some("Size limits")]
    /// Memory for what clients keep open: requests, responses, streams, and connections other than
    /// those of SDKs with permissions [default: 512MiB]
    max_inflight_bytes: SizeSetting = SizeSetting(512 * MIB), POSITIVE_SIZE;
    /// Limit for the instances and subscriptions of one gRPC client; more are rejected [default:
    /// 64MiB]
    max_client_bytes: SizeSetting = SizeSetting(64 * MIB), POSITIVE_SIZE;
    /// Limit for the metadata of one instance, as UTF-8 (keys and values); Nacos allows 1024
    /// characters [default: 64KiB]
    max_metadata_bytes: SizeSetting = SizeSetting(64 * KIB), POSITIVE_SIZE;
    /// Limit for the content of one config; at most 1MiB [default: 1MiB]
    max_config_bytes: SizeSetting = SizeSetting(limits::CONFIG_BYTES), CONFIG_SIZE;
    /// Limit for all persistent data; a namespace gets three quarters of what the others leave
    /// [default: 256MiB]
    max_storage_bytes: SizeSetting = SizeSetting(StorageLimits::DEFAULT_TOTAL), STORAGE_SIZE;
    /// Limits for the instances of namespaces, such as shop=50000,*=10000; * is each other
    /// namespace [default: none]
    instance_quota: OptionalSetting<QuotaTable> = OptionalSetting(None);
    /// Limits for the configs of namespaces, in the same form [default: none]
    config_quota: OptionalSetting<QuotaTable> = OptionalSetting(None);
    /// Limits for the persistent data of namespaces, such as shop=128MiB,*=16MiB [default: none]
    storage_quota: OptionalSetting<StorageQuotaSetting> = OptionalSetting(None);

    [Some("HTTP")]
    /// Timeout for HTTP requests [default: 30s]
    http_timeout: DurationSetting = DurationSetting(Duration::from_secs(30)), POSITIVE;
    /// Close an HTTP/1.1 connection that sends no request, or does not read a response, for this
    /// long [default: 1m]
    http_idle_timeout: DurationSetting = DurationSetting(Duration::from_secs(60)), POSITIVE;
    /// Serve the instances as Prometheus targets below /nacos/prometheus [default: true]
    prometheus_discovery: bool = true;
    /// Name all namespaces and services in the metrics, also to a scraper that may not read them
    /// [default: false]
    public_metric_names: bool = false;
    /// Path prefix of the Nacos API; / for none [default: /nacos]
    context_path: ContextPath = ContextPath::default();
    /// Web origins that may call this node (CORS), such as https://ops.example.com, separated by
    /// commas; * for all [default: none]
    cors_origins: ListSetting<WebOrigin> = ListSetting::default();
    /// Addresses or networks of proxies whose X-Forwarded-For names the client, such as 192.0.2.5
    /// or 10.0.0.0/8, separated by commas [default: none]
    trusted_proxies: ListSetting<NetworkSetting> = ListSetting::default();

    [Some("DNS")]
    /// Port for DNS, over UDP and TCP, such as 8853; 0 disables DNS [default: 0]
    dns_port: u16 = 0;
    /// Namespaces that DNS serves to everybody, separated by commas; names without a namespace use
    /// the first [default: public]
    dns_namespaces: ListSetting<CompactString> = ListSetting(vec![DEFAULT_NAMESPACE.into()]);
    /// Zone of all DNS names, such as nacos or services.example.com [default: nacos]
    dns_zone: ZoneName = ZoneName::default();
    /// How long resolvers may keep a DNS answer, in whole seconds [default: 1s]
    dns_ttl: DurationSetting = DurationSetting(Duration::from_secs(1));
    /// Limit for DNS queries over UDP from one IP address per second; more get no answer; 0 for no
    /// limit [default: 20000]
    max_dns_queries_per_ip: u32 = 20_000;

    [Some("Log and flight recorder")]
    /// Format of log lines [default: text]
    log_format: LogFormat = LogFormat::Text;
    /// Size of the files for `roster explain`; 0 for none [default: 64MiB]
    max_recorder_bytes: SizeSetting = SizeSetting(64 * MIB);
    /// How long events are kept for `roster explain`; 0s for not at all [default: 1d]
    recorder_retention: DurationSetting = DurationSetting(Duration::from_secs(24 * 3_600));

    // Tests need these. The prefix hides them from the help and the reference, and any release may
    // change or remove them.
    [Some("Unstable")]
    /// Collect changes for this long before they are sent to other nodes [default: 50ms]
    unstable_sync_window: DurationSetting = DurationSetting(Duration::from_millis(50)), SHORT;
    /// Interval between heartbeats to other nodes [default: 500ms]
    unstable_peer_heartbeat: DurationSetting =
        DurationSetting(Duration::from_millis(500)), SHORT_POSITIVE;
    /// How long a node waits for another one to answer a forwarded write or a query [default:
    /// 1500ms]
    unstable_peer_request_timeout: DurationSetting =
        DurationSetting(Duration::from_millis(1_500)), SHORT_POSITIVE;
    /// Write a Raft snapshot after this many log entries, and proportionally more if the persistent
    /// data exceeds 24 MiB [default: 20000]
    unstable_snapshot_entries: u64 = 20_000, 1..=1_000_000_000;
    /// How long a restarted node looks for a leader before it serves its stored data, which may be
    /// outdated [default: 5s]
    unstable_recovery_limit: DurationSetting = DurationSetting(Duration::from_secs(5));
    /// The push window grows up to this when a service causes too much push traffic [default: 1s]
    unstable_push_window_max: DurationSetting = DurationSetting(Duration::from_secs(1)), SHORT;
    /// Timeout for the client's ack of a push [default: 5s]
    unstable_push_ack_timeout: DurationSetting = DurationSetting(Duration::from_secs(5)), POSITIVE;
    /// Wait this long before retrying a failed push; doubles with each failure [default: 1s]
    unstable_push_retry: DurationSetting = DurationSetting(Duration::from_secs(1)), POSITIVE;
    /// Longest wait before a push is retried [default: 30s]
    unstable_push_retry_max: DurationSetting = DurationSetting(Duration::from_secs(30)), POSITIVE;
    /// Interval between checks for silent clients [default: 3s]
    unstable_connection_scan: DurationSetting = DurationSetting(Duration::from_secs(3)), POSITIVE;
    /// Disconnect a probed client that does not respond within this time [default: 5s]
    unstable_connection_detection_timeout: DurationSetting =
        DurationSetting(Duration::from_secs(5)), POSITIVE;
    /// When a request arrives before its connection is set up, wait up to this long for the set-up
    /// [default: 300ms]
    unstable_setup_hold: DurationSetting = DurationSetting(Duration::from_millis(300)), SHORT;
    /// Close a gRPC connection that is not set up within this time [default: 1m]
    unstable_setup_deadline: DurationSetting = DurationSetting(Duration::from_secs(60)), POSITIVE;
    /// Disconnect a client when more pushes than this wait for it; one list has at most 10 MiB
    /// [default: 64MiB]
    unstable_push_connection_bytes: SizeSetting = SizeSetting(64 * MIB), POSITIVE_SIZE;
    /// Limit for requests and responses in progress on one connection; more are rejected [default:
    /// 64MiB]
    unstable_request_connection_bytes: SizeSetting = SizeSetting(64 * MIB), POSITIVE_SIZE;
}

impl RawSettings {
    /// Completes these flags from the environment, the file at `config` and the defaults, and
    /// checks the result.
    pub fn load(self, config: Option<&Path>) -> Result<ServerSettings, SettingsError> {
        let mut sources = SettingSources::default();
        if let Some(path) = config {
            sources.add_file(path)?;
        }
        sources.add_environment();

        let complete = CompleteSettings::merge(self, &mut sources)?;
        if let Some(name) = sources.unread() {
            let problem = "there is no such setting; `roster server --help` lists all settings";
            return Err(sources.error(name, &problem));
        }

        complete
            .validate()
            .map_err(|(setting, problem)| sources.error(setting, &problem))
    }
}

fn millis(span: DurationSetting) -> Millis {
    span.0.as_millis() as Millis
}

/// A limit for which 0 means that there is none.
fn limit(value: usize) -> Option<usize> {
    (value > 0).then_some(value)
}

/// Shows no values, because [`ServerSettings`] has them in their final form.
impl fmt::Debug for CompleteSettings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("CompleteSettings").finish_non_exhaustive()
    }
}

impl CompleteSettings {
    /// Checks all settings, and builds their final form. An error names the first wrong setting and
    /// its problem.
    fn validate(mut self) -> Result<ServerSettings, (&'static str, String)> {
        let given = Arc::new(self.clone());
        self.check_relations()?;
        self.find_certificates()?;

        let tls = self.tls()?;
        let cluster = self.cluster()?;
        let dns = self.dns()?;
        let encryption_keys = self.encryption_keys()?;
        let oidc = self.oidc()?;
        let anonymous = self.anonymous()?;
        Ok(ServerSettings {
            anonymous,
            dns,
            encryption_keys,
            oidc,
            ..self.into_settings(given, tls, cluster)
        })
    }

    /// Checks the rules beyond the range of each value, mostly those between settings. An error
    /// names the first wrong setting and its problem.
    fn check_relations(&self) -> Result<(), (&'static str, String)> {
        reject_if(
            self.port > u16::MAX - PEER_OFFSET,
            "port",
            "must be at most 64534, because the node also uses port + 1000 and port + 1001",
        )?;

        reject_if(
            self.unstable_push_retry_max.0 < self.unstable_push_retry.0,
            "unstable_push_retry_max",
            "must not be below unstable_push_retry",
        )?;
        reject_if(
            self.http_timeout.0 <= self.write_timeout.0,
            "http_timeout",
            "must be longer than write_timeout; otherwise a request times out before its write \
             has failed or succeeded",
        )?;

        let leases = self.leases();
        // Each SDK has its own leases. Capping changes them only if one of them is too long.
        let exceeds_node_down_lease = leases.reconnect.at_most(&leases.node) != leases.reconnect;
        reject_if(
            exceeds_node_down_lease,
            "reconnect_lease",
            "must not be longer than node_down_lease of the same SDK",
        )?;

        let origins = &self.cors_origins.0;
        reject_if(
            origins.len() > 1 && origins.iter().any(WebOrigin::is_any),
            "cors_origins",
            "contains * and other origins; * alone allows all",
        )?;

        self.check_cluster()
    }

    /// Checks the addresses, the name, the timeouts and the version limit of the cluster. An error
    /// names the first wrong setting and its problem.
    fn check_cluster(&self) -> Result<(), (&'static str, String)> {
        check_addresses(&self.peers.0).map_err(|problem| ("peers", problem))?;
        check_addresses(self.advertise.0.as_slice()).map_err(|problem| ("advertise", problem))?;
        reject_if(
            self.port == 0 && !self.peers.0.is_empty(),
            "port",
            "must be the port of this node's entry in peers, not 0",
        )?;
        reject_if(
            self.cluster_name.trim().is_empty(),
            "cluster_name",
            "must not be empty",
        )?;

        let heartbeat = self.unstable_peer_heartbeat;
        reject_if(
            self.peer_suspect_timeout <= heartbeat,
            "peer_suspect_timeout",
            &format!("must be longer than the interval between heartbeats, {heartbeat}"),
        )?;
        reject_if(
            self.raft_election_timeout.0 < self.raft_heartbeat_interval.0 * 3,
            "raft_election_timeout",
            "must be at least three times raft_heartbeat_interval; otherwise one late heartbeat \
             causes an election",
        )?;

        self.check_join()
    }

    /// Checks the addresses in `join`, and the settings that need it or contradict it.
    fn check_join(&self) -> Result<(), (&'static str, String)> {
        check_addresses(&self.join.0).map_err(|problem| ("join", problem))?;

        let joins = !self.join.0.is_empty();
        reject_if(
            joins && !self.peers.0.is_empty(),
            "join",
            "cannot be combined with peers: peers creates a new cluster, join adds this node to a \
             running one",
        )?;
        reject_if(
            self.non_voter && !joins,
            "non_voter",
            "needs join: a non-voter joins a running cluster. To take the vote from a member, use \
             `roster cluster demote`",
        )?;
        reject_if(
            joins && self.port == 0,
            "port",
            "must not be 0 with join, because the other nodes need to know the port",
        )
    }

    /// Fills in the TLS files from the directory `certificates`, if that is set: those for clients
    /// unless `tls_certificate_file` or `tls_key_file` is set, and those for nodes unless
    /// `peer_certificate_file`, `peer_key_file` or `peer_ca_file` is set.
    fn find_certificates(&mut self) -> Result<(), (&'static str, String)> {
        let Some(dir) = self.certificates.0.take() else {
            return Ok(());
        };

        let for_clients = self.tls_certificate_file.0.is_none() && self.tls_key_file.0.is_none();
        let for_nodes = self.peer_certificate_file.0.is_none()
            && self.peer_key_file.0.is_none()
            && self.peer_ca_file.0.is_none();
        if !for_clients && !for_nodes {
            return Ok(());
        }

        let files = NodeFiles::find(&dir).map_err(|problem| ("certificates", problem))?;
        if for_clients {
            self.tls_certificate_file.0 = Some(files.certificate.clone());
            self.tls_key_file.0 = Some(files.key.clone());
        }
        if for_nodes {
            self.peer_certificate_file.0 = Some(files.certificate);
            self.peer_key_file.0 = Some(files.key);
            self.peer_ca_file.0 = Some(files.ca);
        }
        Ok(())
    }

    /// Moves the TLS settings for clients out of `self`, and validates them. `None` if TLS is off.
    /// An error names the setting and its problem.
    fn tls(&mut self) -> Result<Option<TlsSettings>, (&'static str, String)> {
        let files = RawTlsFiles {
            certificate: self.tls_certificate_file.0.take(),
            key: self.tls_key_file.0.take(),
            client_ca: self.tls_client_ca_file.0.take(),
        };
        TlsSettings::new(files, self.tls.0, self.tls_client_certificate_required)
    }

    /// Moves the cluster settings out of `self`, and checks that their secrets and certificates are
    /// complete and keep strangers out. An error names the setting and its problem.
    fn cluster(&mut self) -> Result<ClusterSettings, (&'static str, String)> {
        let files = RawTlsFiles {
            certificate: self.peer_certificate_file.0.take(),
            key: self.peer_key_file.0.take(),
            client_ca: self.peer_ca_file.0.take(),
        };
        let cluster = ClusterSettings {
            peers: std::mem::take(&mut self.peers.0),
            join: std::mem::take(&mut self.join.0),
            suffrage: Suffrage::from_non_voter(self.non_voter),
            advertise: self.advertise.0.take(),
            name: std::mem::take(&mut self.cluster_name),
            secret: self.peer_secret.0.take(),
            tls: peer_files(files)?,
            previous_secret: self.peer_previous_secret.0.take(),
            is_tls_optional: self.peer_tls_optional,
            request_timeout: self.unstable_peer_request_timeout.0,
        };

        cluster.check_protection(self.host)?;
        cluster.check_transition()?;
        Ok(cluster)
    }

    /// Moves the DNS settings out of `self`, and validates them. `None` if DNS is off. An error
    /// names the setting and its problem.
    fn dns(&mut self) -> Result<Option<DnsSettings>, (&'static str, String)> {
        let given = RawDnsSettings {
            port: self.dns_port,
            namespaces: std::mem::take(&mut self.dns_namespaces.0),
            zone: self.dns_zone.clone(),
            ttl: self.dns_ttl,
            queries_per_ip: self.max_dns_queries_per_ip,
        };
        given.check()
    }

    fn auth(&self) -> AuthMode {
        self.auth.0.unwrap_or(if self.host.is_loopback() {
            AuthMode::Off
        } else {
            AuthMode::On
        })
    }

    /// What applications may do without credentials. `None` if they need one everywhere. An error
    /// names the setting and its problem.
    fn anonymous(&self) -> Result<Option<AnonymousAccess>, (&'static str, String)> {
        const NAME: &str = "anonymous_namespaces";
        let namespaces = &self.anonymous_namespaces.0;
        if namespaces.is_empty() {
            return Ok(None);
        }

        reject_if(
            self.auth() == AuthMode::Off,
            NAME,
            "has no effect while auth is off, because everything is open then; set auth to on",
        )?;
        for namespace in namespaces {
            reject_if(
                namespace.trim().is_empty() || namespace.contains('*'),
                NAME,
                "must name each namespace by its id, such as public",
            )?;
            check_param(ParamName::Namespace, namespace)
                .map_err(|problem| (NAME, problem.to_string()))?;
        }

        AnonymousAccess::new(namespaces.clone())
            .map(Some)
            .map_err(|problem| (NAME, problem.to_string()))
    }

    /// The settings of single sign-on. `None` if it is off. An error names the setting and its
    /// problem.
    fn oidc(&self) -> Result<Option<OidcSettings>, (&'static str, String)> {
        let Some(issuer) = self.oidc_issuer.0.clone() else {
            let has_roles = !self.oidc_roles.0.is_empty();
            reject_if(has_roles, "oidc_roles", "needs oidc_issuer")?;
            return Ok(None);
        };

        reject_if(
            self.auth() == AuthMode::Off,
            "oidc_issuer",
            "has no effect while auth is off; set auth to on",
        )?;
        reject_if(
            self.oidc_roles.0.is_empty(),
            "oidc_issuer",
            "needs oidc_roles, because nobody can sign in without a role",
        )?;

        let mut audiences = self.oidc_audiences.0.clone();
        if audiences.is_empty() {
            audiences.push(self.oidc_client_id.clone());
        }

        let console_url = self.oidc_console_url.0.as_ref();
        let secret = self.oidc_client_secret.0.as_ref();
        Ok(Some(OidcSettings {
            issuer,
            audiences,
            client_id: self.oidc_client_id.clone(),
            client_secret: secret.map(|secret| ClientSecret::new(secret.reveal().to_owned())),
            console_url: console_url.map(|url| url.console_base(&self.context_path)),
            scopes: self.oidc_scopes.0.clone(),
            roles_claim: self.oidc_roles_claim.clone(),
            roles: self.oidc_roles.0.clone(),
            ca: self.oidc_ca_file.0.clone(),
        }))
    }

    /// Reads the key file. The ring is empty if there is none. An error names the setting and its
    /// problem.
    fn encryption_keys(&self) -> Result<KeyRing, (&'static str, String)> {
        let Some(file) = &self.encryption_key_file.0 else {
            return Ok(KeyRing::default());
        };
        KeyRing::load(file).map_err(|error| ("encryption_key_file", error.to_string()))
    }

    /// The settings of the flight recorder. `None` if it is off, because its size or its age is 0.
    fn recorder(&self) -> Option<RecorderSettings> {
        let settings = RecorderSettings {
            bytes: self.max_recorder_bytes.0 as u64,
            age: self.recorder_retention.0,
        };
        Some(settings).filter(|settings| settings.bytes > 0 && !settings.age.is_zero())
    }

    fn registry(&self) -> registry::RegistryLimits {
        registry::RegistryLimits {
            empty_service_retention: millis(self.empty_service_retention),
            client: self.max_client_bytes.0,
            metadata: self.max_metadata_bytes.0,
            ..node::NodeSettings::DEFAULT.registry
        }
    }

    /// The default leases of each SDK, overridden by the configured ones. A default reconnect lease
    /// is capped at the node lease; a configured one is not.
    fn leases(&self) -> LeaseSettings {
        let node = override_leases(LeaseSettings::DEFAULT.node, &self.node_down_lease.0);
        let reconnect = override_leases(
            LeaseSettings::DEFAULT.reconnect.at_most(&node),
            &self.reconnect_lease.0,
        );
        LeaseSettings {
            node,
            reconnect,
            heartbeat: millis(self.heartbeat_lease),
        }
    }

    /// The Raft settings. The election timeout ranges from `raft_election_timeout` to 1.5 times
    /// that.
    fn raft(&self) -> raft::RaftSettings {
        raft::RaftSettings {
            write_timeout: self.write_timeout.0,
            heartbeat: self.raft_heartbeat_interval.0,
            election: (
                self.raft_election_timeout.0,
                self.raft_election_timeout.0.mul_f64(1.5),
            ),
            snapshot_entries: self.unstable_snapshot_entries,
            recovery: self.unstable_recovery_limit.0,
            non_voter_timeout: self.non_voter_timeout.0,
            join_unencrypted: self.join_unencrypted,
            ..raft::RaftSettings::DEFAULT
        }
    }

    /// The settings of the engine.
    fn node(&self) -> node::NodeSettings {
        node::NodeSettings {
            registry: self.registry(),
            member: MemberSettings {
                heartbeat: millis(self.unstable_peer_heartbeat),
                suspect: millis(self.peer_suspect_timeout),
                skew: millis(self.max_clock_skew),
                sync_window: millis(self.unstable_sync_window),
            },
            max_config_bytes: self.max_config_bytes.0,
            leases: self.leases(),
            startup_sync_timeout: millis(self.startup_sync_timeout),
            trace: self.recorder().is_some(),
            push: push::PushSettings {
                window: millis(self.push_window),
                window_max: millis(self.unstable_push_window_max).max(millis(self.push_window)),
                ack_timeout: millis(self.unstable_push_ack_timeout),
                retry: millis(self.unstable_push_retry),
                retry_max: millis(self.unstable_push_retry_max),
                ..push::PushSettings::default()
            },
        }
    }

    /// The timeouts and limits of client connections.
    fn connection(&self) -> connection::ConnectionSettings {
        connection::ConnectionSettings {
            liveness: Liveness {
                scan: millis(self.unstable_connection_scan),
                idle: millis(self.keepalive_interval),
                detection_timeout: millis(self.unstable_connection_detection_timeout),
                provider_suspect_timeout: Some(millis(self.provider_suspect_timeout))
                    .filter(|timeout| *timeout > 0),
            },
            limits: Limits {
                total: limit(self.max_connections),
                per_ip: limit(self.max_connections_per_ip),
            },
            setup_hold: self.unstable_setup_hold.0,
            setup_deadline: self.unstable_setup_deadline.0,
            push_budget: self.unstable_push_connection_bytes.0,
            connection_budget: self.unstable_request_connection_bytes.0,
            node_budget: self.max_inflight_bytes.0,
            sockets: OpenFileShares::of_process().clients(self.dns_port != 0),
            metadata: self.max_metadata_bytes.0,
        }
    }

    /// Builds the final settings from values that are already validated. `auth` and `probe_targets`
    /// get their defaults here, which depend on `host`. The caller sets those that are off by
    /// default, such as `dns`.
    fn into_settings(
        mut self,
        given: Arc<Self>,
        tls: Option<TlsSettings>,
        cluster: ClusterSettings,
    ) -> ServerSettings {
        let default_targets = ProbeTargets::default_for(self.host);
        let kubernetes = self.kubernetes_namespaces.0.take();

        ServerSettings {
            given,
            auth: self.auth(),
            recorder: self.recorder(),
            node: self.node(),
            connection: self.connection(),
            raft: self.raft(),
            probe_targets: self.probe_targets.0.unwrap_or(default_targets),
            kubernetes: kubernetes.filter(|scope| !scope.watched().is_empty()),
            cluster,
            admin_password: self.admin_password.0.take(),
            tls,
            host: self.host,
            port: self.port,
            data: self.data,
            log: self.log,
            log_format: self.log_format,
            http: http::HttpSettings {
                prometheus_discovery: self.prometheus_discovery,
                public_metric_names: self.public_metric_names,
                context: self.context_path,
                browsers: http::BrowserRules {
                    origins: self.cors_origins.0,
                    is_loopback: self.host.is_loopback(),
                },
                timeout: self.http_timeout.0,
                max_config_bytes: self.max_config_bytes.0,
            },
            trusted_proxies: self.trusted_proxies.0.iter().map(|proxy| proxy.0).collect(),
            http_idle_timeout: self.http_idle_timeout.0,
            // Placeholders: `validate` sets these.
            anonymous: None,
            dns: None,
            oidc: None,
            encryption_keys: KeyRing::default(),
            shutdown_grace_period: self.shutdown_grace_period.0,
            quotas: Arc::new(NamespaceQuotas {
                instances: self.instance_quota.0.unwrap_or_default(),
                configs: self.config_quota.0.unwrap_or_default(),
                storage: self.storage_quota.0.unwrap_or_default().0,
                storage_total: self.max_storage_bytes.0,
            }),
            rebalance_interval: Some(self.rebalance_interval.0)
                .filter(|interval| !interval.is_zero()),
        }
    }
}
