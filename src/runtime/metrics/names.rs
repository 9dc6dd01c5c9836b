//! The names, types and descriptions of all metrics.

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
    /// Services that lost some or all of their callable instances.
    pub LOSSES: Gauge "roster_services_with_losses"
        ["lost", "subscribed", "reason", "namespace", "group", "service"];
    /// Subscriptions (pairs of client and service).
    pub SUBSCRIBERS: Gauge "roster_subscribers" ["namespace"];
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
    /// Size of the cache for encoded instance lists, in bytes.
    pub(crate) ENCODED_BYTES: Gauge "roster_encoded_bytes" [];
    /// Services whose instance list is larger than half of the message limit of a subscriber.
    pub(crate) LARGE_LISTS: Gauge "roster_large_lists" [];
    /// Requests and responses refused because of a memory limit or overload, by budget.
    pub REFUSED_MESSAGES: Counter "roster_refused_messages_total" ["budget"];
    /// When a TLS certificate of this node expires, in seconds since 1970.
    pub CERTIFICATE_EXPIRY: Gauge "roster_certificate_expiry_seconds" ["users"];
    /// Services and subscribers that wait for a push.
    pub(crate) PUSH_PENDING: Gauge "roster_push_pending" [];
    /// Pushes, by result.
    pub PUSHES: Counter "roster_pushes_total" ["result"];
    /// Seconds from a change to the acknowledgement by a subscriber.
    pub(crate) PUSH_DELAY: Histogram "roster_push_delay_seconds" [];
    /// Pushes over UDP, and unexpected acknowledgements, by result.
    pub UDP_PUSHES: Counter "roster_udp_pushes_total" ["result"];
    /// DNS queries, by result.
    pub DNS_QUERIES: Counter "roster_dns_queries_total" ["result"];
    /// DNS answers without room for all records, by transport.
    pub DNS_CUT: Counter "roster_dns_cut_answers_total" ["transport"];
    /// Unary gRPC requests, by type and result.
    pub REQUESTS: Counter "roster_requests_total" ["type", "result"];
    /// HTTP requests, by operation, API version (generation) and class of status.
    pub HTTP_REQUESTS: Counter "roster_http_requests_total" ["operation", "generation", "status"];
    /// Changes of the registry, by kind.
    pub CHANGES: Counter "roster_changes_total" ["change"];
    /// Instances that need heartbeats.
    pub(crate) BEATING: Gauge "roster_beating_instances" [];
    /// Instances without heartbeats that became unhealthy or were removed.
    pub EXPIRED: Counter "roster_expired_instances_total" ["to"];
    /// Instances that some node of the cluster checks.
    pub(crate) PROBED: Gauge "roster_probed_instances" [];
    /// Health checks of this node, by result.
    pub PROBES: Counter "roster_probes_total" ["result"];
    /// Seconds by which health checks began late.
    pub(crate) PROBE_DELAY: Histogram "roster_probe_delay_seconds" [];
    /// Instances whose health was changed by checks of this node.
    pub PROBE_CHANGES: Counter "roster_probe_changes_total" ["to"];
    /// 1 while this node has a stream to the peer.
    pub PEER_LINK: Gauge "roster_peer_link" ["peer"];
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
    /// 1 for the current phase of this node: loading, serving or leaving.
    pub PHASE: Gauge "roster_phase" ["phase"];
    /// 1 for the health state of this node.
    pub NODE_HEALTH: Gauge "roster_node_health" ["state"];
    /// 1 for the verdict of this node on the cluster: healthy, degraded, no-leader or no-quorum.
    pub CLUSTER_HEALTH: Gauge "roster_cluster_health" ["verdict"];
    /// How many more voters can fail without the loss of the quorum, as this node sees it.
    pub FAILURE_TOLERANCE: Gauge "roster_failure_tolerance" [];
    /// Other nodes, by state.
    pub MEMBERS: Gauge "roster_members" ["state"];
    /// Other nodes whose clock differs by more than max_clock_skew.
    pub(crate) MEMBERS_SKEWED: Gauge "roster_members_clock_skewed" [];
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
    /// Publications whose lease expired before their client had registered them again.
    pub(crate) DISTRO_LEASES_OVER: Counter "roster_distro_leases_over_total" [];
    /// Publications of HTTP clients that this node took over.
    pub(crate) DISTRO_CLAIMED: Counter "roster_distro_claimed_total" [];
    /// 1 for how this node takes part in Raft: as a member, waiting, broken or removed.
    pub RAFT_PART: Gauge "roster_raft_part" ["part"];
    /// 1 for each problem that this node has found with its persistent data.
    pub RAFT_PROBLEM: Gauge "roster_raft_problem" ["kind"];
    /// 1 if this node is the Raft leader.
    pub RAFT_LEADER: Gauge "roster_raft_leader" [];
    /// 1 if this node is the Raft leader or follows one.
    pub RAFT_HAS_LEADER: Gauge "roster_raft_has_leader" [];
    /// Newest Raft term that this node knows.
    pub RAFT_TERM: Gauge "roster_raft_term" [];
    /// Raft log indexes: last entry, committed, applied, in a snapshot, purged.
    pub RAFT_INDEX: Gauge "roster_raft_index" ["up_to"];
    /// Members of the Raft group, by whether they vote: yes, no while they join, or non-voter.
    pub RAFT_MEMBERS: Gauge "roster_raft_members" ["votes"];
    /// The cluster version that this node has applied.
    pub CLUSTER_VERSION: Gauge "roster_cluster_version" [];
    /// Seconds since `roster cluster backup --keep` last stored a good backup of the cluster.
    /// Absent before the first.
    pub BACKUP_AGE: Gauge "roster_backup_age_seconds" [];
    /// Keys in the applied Raft state.
    pub RAFT_PAIRS: Gauge "roster_raft_pairs" [];
    /// Upper half of the hash of the applied Raft state; equal on nodes that applied the same
    /// entries.
    pub RAFT_HASH: Gauge "roster_raft_state_hash" [];
    /// Changes of persistent data proposed through this node, by result.
    pub PROPOSALS: Counter "roster_proposals_total" ["result"];
    /// Seconds that changes of persistent data through this node took.
    pub PROPOSAL_DELAY: Histogram "roster_proposal_seconds" [];
    /// Longest time that the node's lock was held since the start, in seconds.
    pub(crate) LOCK_HOLD: Gauge "roster_lock_hold_seconds_max" [];
    /// Total time that the node's lock was held since the start, in seconds. It can grow by one
    /// second each second at most.
    pub(crate) LOCK_HELD: Gauge "roster_lock_held_seconds" [];
    /// Longest recent wait of a connection for its turn, in seconds; 0 unless the node is
    /// saturated.
    pub(crate) QUEUE_DELAY: Gauge "roster_queue_delay_seconds" [];
    /// Memory limit of this node's container, unit or other cgroup, in bytes. Absent without one.
    pub(crate) MEMORY_LIMIT: Gauge "roster_memory_limit_bytes" [];
    /// Bytes that count towards the memory limit, without the page cache. Absent without a limit.
    pub(crate) WORKING_SET: Gauge "roster_memory_working_set_bytes" [];
    /// Lowest safe memory limit, in bytes: the working set and room for its peaks. Absent without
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
