//! The names, types and descriptions of all metrics.
//!
//! The names follow the conventions of Prometheus, which a test in `src/tests.rs` checks. Values of
//! labels that Roster chooses are in kebab-case, like the enums of the native API.

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum MetricKind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// A distribution.
    Histogram,
}

/// What Prometheus and the reference page say about a metric.
#[derive(Clone, Copy, Debug)]
pub struct MetricDescription {
    /// The name, without the suffixes of a histogram.
    pub name: &'static str,
    /// The type.
    pub kind: MetricKind,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// Its meaning, as one line.
    pub help: &'static str,
}

/// Defines a constant for the name of each metric, and [`ALL`]. The comment of an entry is its help
/// text.
macro_rules! metrics {
    ($(
        $(#[doc = $help:literal])+
        $visibility:vis $constant:ident: $kind:ident $name:literal $labels:expr;
    )*) => {
        $($(#[doc = $help])+ $visibility const $constant: &str = $name;)*

        /// All metrics of a node.
        pub const ALL: &[MetricDescription] = &[$(MetricDescription {
            name: $constant,
            kind: MetricKind::$kind,
            labels: &$labels,
            help: concat!($($help),+).trim_ascii_start(),
        }),*];
    };
}

metrics! {
    /// Always 1. The label is the release of Roster that this node runs.
    pub(crate) BUILD_INFO: Gauge "roster_build_info" ["version"];
    /// gRPC clients that are connected to this node.
    pub(crate) CONNECTIONS: Gauge "roster_connections" [];
    /// Closed client connections, by reason.
    pub DISCONNECTIONS: Counter "roster_disconnections_total" ["reason"];
    /// How often this node suspected a gRPC provider because it had stopped answering.
    pub(crate) SUSPICIONS: Counter "roster_suspicions_total" [];
    /// Clients in the registry.
    pub(crate) CLIENTS: Gauge "roster_clients" [];
    /// Services that the list of services shows.
    pub SERVICES: Gauge "roster_services" ["namespace"];
    /// Instances in the whole cluster, as this node knows them.
    pub INSTANCES: Gauge "roster_instances" ["namespace"];
    /// Services that lost some or all of their available instances.
    pub LOSSES: Gauge "roster_services_with_losses"
        ["lost", "subscribed", "reason", "namespace", "group", "service"];
    /// Subscriptions (pairs of client and service).
    pub SUBSCRIPTIONS: Gauge "roster_subscriptions" ["namespace"];
    /// Open xDS streams.
    pub XDS_STREAMS: Gauge "roster_xds_streams" [];
    /// Open watches over HTTP and gRPC, without xDS.
    pub WATCHES: Gauge "roster_watches" [];
    /// 1 while this node follows an origin that does not answer.
    pub ORIGIN_STALE: Gauge "roster_origin_stale" ["origin"];
    /// Services whose callers at this node get a linked site instead of their own.
    pub FAILOVERS: Gauge "roster_failover_services" ["origin"];
    /// Age of the data of an origin that this node follows.
    pub ORIGIN_AGE: Gauge "roster_origin_age_seconds" ["origin"];
    /// Changes that this node has imported from an origin or exported to it.
    pub ORIGIN_WRITES: Counter "roster_origin_writes_total" ["origin", "direction"];
    /// Configs in the whole cluster.
    pub CONFIGS: Gauge "roster_configs" ["namespace"];
    /// Memory of all configs without their former versions, in bytes.
    pub(crate) CONFIG_BYTES: Gauge "roster_config_bytes" [];
    /// Pairs of a client and a config that it listens to.
    pub(crate) LISTENERS: Gauge "roster_config_listeners" [];
    /// Size of the cache for encoded instance lists and configs, in bytes.
    pub(crate) LIST_CACHE_BYTES: Gauge "roster_list_cache_bytes" [];
    /// Services whose instance list is larger than half of the message limit of a subscriber.
    pub(crate) LARGE_LISTS: Gauge "roster_large_lists" [];
    /// Requests and responses rejected because of a memory limit or overload, by budget.
    pub REJECTED_MESSAGES: Counter "roster_rejected_messages_total" ["budget"];
    /// Connections that were closed, or lost their unfinished requests, because their caller held
    /// more than its share of max_inflight_bytes.
    pub SHED_CONNECTIONS: Counter "roster_shed_connections_total" [];
    /// How much of a limit is in use, for the user, address or namespace that is closest to it. At
    /// 1 it rejects new work, or for `previous-versions` drops them.
    pub LIMIT_USAGE: Gauge "roster_limit_usage_ratio" ["limit"];
    /// Bytes of the former versions of configs. At 64 MiB, old versions are dropped.
    pub CONFIG_HISTORY_BYTES: Gauge "roster_config_history_bytes" [];
    /// When a TLS certificate of this node expires, in seconds since 1970. The listener is that for
    /// `clients` or that for `nodes`.
    pub CERTIFICATE_EXPIRATION: Gauge "roster_certificate_expiration_timestamp_seconds"
        ["listener"];
    /// Services and subscribers that wait for a push.
    pub(crate) PUSH_PENDING: Gauge "roster_push_pending" [];
    /// Pushes that were sent, including retries.
    pub(crate) PUSHES_SENT: Counter "roster_pushes_sent_total" [];
    /// Finished pushes, by result: `acked`, `rejected` or `timed-out` if they were sent, and
    /// otherwise `unchanged` or `oversized`.
    pub PUSHES: Counter "roster_pushes_total" ["result"];
    /// Seconds from a change to the acknowledgement by a subscriber.
    pub(crate) PUSH_DELAY: Histogram "roster_push_delay_seconds" [];
    /// Pushes over UDP, by result: `sent`, `failed`, `oversized` or `dropped`.
    pub UDP_PUSHES: Counter "roster_udp_pushes_total" ["result"];
    /// Datagrams that were no expected acknowledgement of a push over UDP.
    pub UDP_IGNORED: Counter "roster_udp_ignored_datagrams_total" [];
    /// DNS queries, by result.
    pub DNS_QUERIES: Counter "roster_dns_queries_total" ["result"];
    /// DNS responses that were truncated, by transport.
    pub DNS_TRUNCATED: Counter "roster_dns_truncated_responses_total" ["transport"];
    /// Unary gRPC requests, by type and result.
    pub GRPC_REQUESTS: Counter "roster_grpc_requests_total" ["type", "result"];
    /// Seconds that this node took to answer unary gRPC requests, by type.
    pub(crate) GRPC_REQUEST_DURATION: Histogram "roster_grpc_request_duration_seconds" ["type"];
    /// HTTP requests, by operation, API and class of status.
    pub HTTP_REQUESTS: Counter "roster_http_requests_total" ["operation", "api", "status"];
    /// Seconds until this node began to send its HTTP responses, by operation and API. Long polls
    /// and drains include their wait.
    pub(crate) HTTP_REQUEST_DURATION: Histogram "roster_http_request_duration_seconds"
        ["operation", "api"];
    /// Changes of the registry, by kind.
    pub CHANGES: Counter "roster_changes_total" ["change"];
    /// Instances that need heartbeats.
    pub(crate) HEARTBEAT_INSTANCES: Gauge "roster_heartbeat_instances" [];
    /// Instances without heartbeats that became unhealthy or were removed.
    pub EXPIRED: Counter "roster_expired_instances_total" ["to"];
    /// Publications whose lease expired before their client had registered them again.
    pub(crate) LEASES_EXPIRED: Counter "roster_leases_expired_total" [];
    /// Instances that some node of the cluster checks.
    pub(crate) PROBED: Gauge "roster_probed_instances" [];
    /// Health checks of this node, by result.
    pub PROBES: Counter "roster_probes_total" ["result"];
    /// Seconds by which health checks began late.
    pub(crate) PROBE_DELAY: Histogram "roster_probe_delay_seconds" [];
    /// Instances whose health was changed by checks of this node.
    pub PROBE_CHANGES: Counter "roster_probe_changes_total" ["to"];
    /// 1 while this node has a stream to the peer.
    pub PEER_CONNECTED: Gauge "roster_peer_connected" ["peer"];
    /// Messages between nodes, by direction.
    pub PEER_MESSAGES: Counter "roster_peer_messages_total" ["direction"];
    /// Bytes of messages between nodes, by direction.
    pub PEER_BYTES: Counter "roster_peer_bytes_total" ["direction"];
    /// Dropped messages between nodes, by reason.
    pub PEER_DROPPED: Counter "roster_peer_messages_dropped_total" ["reason"];
    /// Writes forwarded to the responsible node, by result.
    pub FORWARDS: Counter "roster_forwards_total" ["result"];
    /// Log lines, audit entries and recorded events that this node could not write, by output.
    pub(crate) DROPPED_ENTRIES: Counter "roster_dropped_entries_total" ["output"];
    /// When this node started, in seconds since 1970 by the clock of the cluster.
    pub(crate) START_TIME: Gauge "roster_start_time_seconds" [];
    /// 1 for the current phase of this node: starting, serving or stopping.
    pub PHASE: Gauge "roster_phase" ["phase"];
    /// 1 for the health state of this node.
    pub NODE_HEALTH: Gauge "roster_node_health" ["state"];
    /// 1 for the verdict of this node on the cluster: healthy, degraded, no-leader or no-quorum.
    pub CLUSTER_HEALTH: Gauge "roster_cluster_health" ["verdict"];
    /// How many more voters can fail without the loss of the quorum, as this node sees it.
    pub FAILURE_TOLERANCE: Gauge "roster_failure_tolerance" [];
    /// Other nodes, by state.
    pub PEERS: Gauge "roster_peers" ["state"];
    /// Other nodes whose clock differs by more than max_clock_skew.
    pub(crate) PEERS_SKEWED: Gauge "roster_peers_clock_skewed" [];
    /// Publications (one client's instances of one service), including removed ones that are
    /// remembered.
    pub(crate) DISTRO_RECORDS: Gauge "roster_distro_records" [];
    /// Publications whose owner is down; they stay until their lease expires.
    pub(crate) DISTRO_ORPHANS: Gauge "roster_distro_orphans" [];
    /// Removed publications that are remembered.
    pub(crate) DISTRO_TOMBSTONES: Gauge "roster_distro_tombstones" [];
    /// Changes of publications not yet sent to other nodes, summed over these nodes.
    pub(crate) DISTRO_PENDING: Gauge "roster_distro_pending" [];
    /// States of publications exchanged with other nodes, by result.
    pub DISTRO_STATES: Counter "roster_distro_states_total" ["result"];
    /// Messages with publications that were not acknowledged in time.
    pub(crate) DISTRO_TIMEOUTS: Counter "roster_distro_timeouts_total" [];
    /// Digests of other nodes that differed from the state of this node.
    pub(crate) DISTRO_DIFFERENCES: Counter "roster_distro_differences_total" [];
    /// Publications requested or removed because digests differed.
    pub(crate) DISTRO_REPAIRED: Counter "roster_distro_repaired_total" [];
    /// Comparisons after differing digests that found no difference.
    pub(crate) DISTRO_REPAIRED_NOTHING: Counter "roster_distro_repaired_nothing_total" [];
    /// Publications of HTTP clients that this node took over.
    pub(crate) DISTRO_CLAIMED: Counter "roster_distro_claimed_total" [];
    /// 1 for how this node takes part in Raft: as a member, waiting, broken or removed.
    pub RAFT_STATE: Gauge "roster_raft_state" ["state"];
    /// 1 for each problem that this node has found with its persistent data.
    pub RAFT_PROBLEM: Gauge "roster_raft_problem" ["kind"];
    /// 1 if this node is the Raft leader.
    pub RAFT_IS_LEADER: Gauge "roster_raft_is_leader" [];
    /// 1 if this node is the Raft leader or follows one.
    pub RAFT_HAS_LEADER: Gauge "roster_raft_has_leader" [];
    /// Newest Raft term that this node knows.
    pub RAFT_TERM: Gauge "roster_raft_term" [];
    /// Index of the last entry in the Raft log of this node.
    pub RAFT_LAST_LOG_INDEX: Gauge "roster_raft_last_log_index" [];
    /// Index of the last Raft entry that this node knows to be committed.
    pub RAFT_COMMIT_INDEX: Gauge "roster_raft_commit_index" [];
    /// Index of the last Raft entry that this node has applied.
    pub RAFT_APPLIED_INDEX: Gauge "roster_raft_applied_index" [];
    /// Index of the last Raft entry in the newest snapshot of this node.
    pub RAFT_SNAPSHOT_INDEX: Gauge "roster_raft_snapshot_index" [];
    /// Index of the last Raft entry that this node has purged from its log.
    pub RAFT_PURGED_INDEX: Gauge "roster_raft_purged_index" [];
    /// Members of the Raft group, by suffrage: `voter`, `non-voter`, or `learner` until a new voter
    /// has caught up.
    pub RAFT_MEMBERS: Gauge "roster_raft_members" ["suffrage"];
    /// The cluster version that this node has applied.
    pub CLUSTER_VERSION: Gauge "roster_cluster_version" [];
    /// When `roster backup create --keep` last stored a good backup of the cluster, in seconds
    /// since 1970. Absent before the first.
    pub BACKUP_LAST_SUCCESS: Gauge "roster_backup_last_success_timestamp_seconds" [];
    /// Keys in the applied Raft state.
    pub RAFT_KEYS: Gauge "roster_raft_keys" [];
    /// Upper half of the hash of the applied Raft state; equal on nodes that applied the same
    /// entries.
    pub RAFT_HASH: Gauge "roster_raft_state_hash" [];
    /// Changes of persistent data proposed through this node, by result.
    pub RAFT_PROPOSALS: Counter "roster_raft_proposals_total" ["result"];
    /// Seconds that changes of persistent data through this node took.
    pub RAFT_PROPOSAL_DURATION: Histogram "roster_raft_proposal_duration_seconds" [];
    /// Longest time that the node's lock was held since the start, in seconds.
    pub(crate) LOCK_HOLD_MAX: Gauge "roster_lock_hold_max_seconds" [];
    /// Total time that the node's lock was held since the start, in seconds. It can grow by one
    /// second each second at most.
    pub(crate) LOCK_HELD: Counter "roster_lock_held_seconds_total" [];
    /// Longest recent wait of a connection to be scheduled, in seconds; 0 unless the node is
    /// saturated.
    pub(crate) QUEUE_DELAY: Gauge "roster_queue_delay_seconds" [];
    /// Memory limit of this node's container, unit or other cgroup, in bytes. Absent without one.
    pub(crate) MEMORY_LIMIT: Gauge "roster_memory_limit_bytes" [];
    /// Bytes that count toward the memory limit, without the page cache. Absent without a limit.
    pub(crate) WORKING_SET: Gauge "roster_memory_working_set_bytes" [];
    /// Lowest safe memory limit, in bytes: the working set and headroom for peaks. Absent without
    /// a limit.
    pub(crate) MEMORY_REQUIRED: Gauge "roster_memory_required_bytes" [];
    /// User and system CPU time of the process, in seconds. Only on Linux.
    pub PROCESS_CPU: Counter "process_cpu_seconds_total" [];
    /// Resident memory of the process, in bytes. Only on Linux.
    pub PROCESS_RESIDENT: Gauge "process_resident_memory_bytes" [];
    /// Virtual memory of the process, in bytes. Only on Linux.
    pub PROCESS_VIRTUAL: Gauge "process_virtual_memory_bytes" [];
    /// Limit of the virtual memory of the process, in bytes. Only on Linux.
    pub PROCESS_MAX_VIRTUAL: Gauge "process_virtual_memory_max_bytes" [];
    /// Open file descriptors, including connections. Only on Linux.
    pub PROCESS_FDS: Gauge "process_open_fds" [];
    /// Limit of open file descriptors. Only on Linux.
    pub PROCESS_MAX_FDS: Gauge "process_max_fds" [];
    /// Threads of the process. Only on Linux.
    pub PROCESS_THREADS: Gauge "process_threads" [];
    /// When the process started, in seconds since 1970 by the clock of the machine. Only on Linux.
    pub PROCESS_START: Gauge "process_start_time_seconds" [];
}
