//! The names, types and descriptions of all metrics.

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// A distribution.
    Histogram,
}

/// Client connections that are set up.
pub(crate) const CONNECTIONS: &str = "roster_connections";
/// Closed connections, by `reason`.
pub const DISCONNECTIONS: &str = "roster_disconnections_total";
/// Clients in the registry.
pub(crate) const CLIENTS: &str = "roster_clients";
/// Services in lists.
pub(crate) const SERVICES: &str = "roster_services";
/// Instances.
pub(crate) const INSTANCES: &str = "roster_instances";
/// Services that lost instances, by how many (`lost`) and by whether this node has subscribers of them (`subscribed`).
pub const LOSSES: &str = "roster_services_with_losses";
/// Subscriptions, which are pairs of client and service.
pub(crate) const SUBSCRIBERS: &str = "roster_subscribers";
/// Open xDS streams.
pub const XDS_STREAMS: &str = "roster_xds_streams";
/// Open watches over HTTP and gRPC, without xDS.
pub const WATCHES: &str = "roster_watches";
/// 1 while this node follows an `origin` and does not hear it.
pub const ORIGIN_STALE: &str = "roster_origin_stale";
/// Age of the data of an `origin` that this node follows.
pub const ORIGIN_AGE: &str = "roster_origin_age_seconds";
/// Changes that this node has imported from an `origin` or exported to it, by `direction`.
pub const ORIGIN_WRITES: &str = "roster_origin_writes_total";
/// Configs.
pub(crate) const CONFIGS: &str = "roster_configs";
/// Memory of all configs without their former versions, in bytes.
pub(crate) const CONFIG_BYTES: &str = "roster_config_bytes";
/// Pairs of a client and a config that it listens to.
pub(crate) const LISTENERS: &str = "roster_config_listeners";
/// Size of the cache for encoded instance lists, in bytes.
pub(crate) const ENCODED_BYTES: &str = "roster_encoded_bytes";
/// Services whose instance list is larger than half of the message limit of one of their subscribers.
pub(crate) const LARGE_LISTS: &str = "roster_large_lists";
/// Requests and responses that were refused because of a memory limit, by `budget`.
pub(crate) const REFUSED_MESSAGES: &str = "roster_refused_messages_total";
/// When the TLS certificate for clients or nodes expires, in seconds since 1970.
pub const CERTIFICATE_EXPIRY: &str = "roster_certificate_expiry_seconds";
/// Services and subscribers that wait for a push.
pub(crate) const PUSH_PENDING: &str = "roster_push_pending";
/// Pushes, by `result`.
pub const PUSHES: &str = "roster_pushes_total";
/// Time from a change to the ack of a subscriber.
pub(crate) const PUSH_DELAY: &str = "roster_push_delay_seconds";
/// Datagrams with pushes and acks, by `result`.
pub const UDP_PUSHES: &str = "roster_udp_pushes_total";
/// DNS queries, by `result`.
pub const DNS_QUERIES: &str = "roster_dns_queries_total";
/// DNS answers without room for all records, by `transport`.
pub const DNS_CUT: &str = "roster_dns_cut_answers_total";
/// Unary gRPC requests, by `type` and `result`.
pub const REQUESTS: &str = "roster_requests_total";
/// HTTP requests, by `operation`, API version (`generation`) and class of `status`.
pub const HTTP_REQUESTS: &str = "roster_http_requests_total";
/// Changes of the registry, by `change`.
pub const CHANGES: &str = "roster_changes_total";

/// Instances that need heartbeats.
pub(crate) const BEATING: &str = "roster_beating_instances";
/// Instances whose heartbeats are missing, by the consequence (`to`).
pub const EXPIRED: &str = "roster_expired_instances_total";

/// Instances that some node of the cluster checks.
pub(crate) const PROBED: &str = "roster_probed_instances";
/// Health checks of this node, by `result`.
pub const PROBES: &str = "roster_probes_total";
/// How late health checks begin.
pub(crate) const PROBE_DELAY: &str = "roster_probe_delay_seconds";
/// Changes of the health of instances by checks of this node, by the new health (`to`).
pub const PROBE_CHANGES: &str = "roster_probe_changes_total";

/// Whether there is a stream to another node, by its address (`peer`).
pub const PEER_LINK: &str = "roster_peer_link";
/// Messages between nodes, by `direction`.
pub const PEER_MESSAGES: &str = "roster_peer_messages_total";
/// Bytes of messages between nodes, by `direction`.
pub const PEER_BYTES: &str = "roster_peer_bytes_total";
/// Messages between nodes that were dropped, by `reason`.
pub const PEER_DROPPED: &str = "roster_peer_messages_dropped_total";
/// Writes that were forwarded to the responsible node, by `result`.
pub const FORWARDS: &str = "roster_forwards_total";

/// When this node started.
pub(crate) const START_TIME: &str = "roster_start_time_seconds";
/// 1 for the current phase of this node (`phase`), 0 for the others.
pub const PHASE: &str = "roster_phase";
/// The other nodes, by `state`.
pub const MEMBERS: &str = "roster_members";
/// Other nodes with a wrong clock.
pub(crate) const MEMBERS_SKEWED: &str = "roster_members_clock_skewed";
/// Publications, including removed ones that are still remembered.
pub(crate) const DISTRO_RECORDS: &str = "roster_distro_records";
/// Publications whose owner is down.
pub(crate) const DISTRO_ORPHANS: &str = "roster_distro_orphans";
/// Removed publications that are still remembered.
pub(crate) const DISTRO_TOMBSTONES: &str = "roster_distro_tombstones";
/// Changes of publications that were not sent to other nodes yet, summed over these nodes.
pub(crate) const DISTRO_PENDING: &str = "roster_distro_pending";
/// States of publications that were sent and received, by `result`.
pub const DISTRO_STATES: &str = "roster_distro_states_total";
/// Messages with publications that were not acknowledged in time.
pub(crate) const DISTRO_TIMEOUTS: &str = "roster_distro_timeouts_total";
/// Digests of other nodes that differed from the state of this node.
pub(crate) const DISTRO_DIFFERENCES: &str = "roster_distro_differences_total";
/// Publications that were requested or removed because digests differed.
pub(crate) const DISTRO_REPAIRED: &str = "roster_distro_repaired_total";
/// Comparisons after differing digests that found no difference.
pub(crate) const DISTRO_REPAIRED_NOTHING: &str = "roster_distro_repaired_nothing_total";
/// Publications that were removed because their lease expired.
pub(crate) const DISTRO_LEASES_OVER: &str = "roster_distro_leases_over_total";
/// Publications of clients known by their address that this node took over.
pub(crate) const DISTRO_CLAIMED: &str = "roster_distro_claimed_total";
/// Expiries that `self_preservation` delayed. Each attempt counts.
pub(crate) const HELD_BACK: &str = "roster_removals_held_back_total";

/// 1 for the current part of this node in the Raft group (`part`), 0 for the others.
pub const RAFT_PART: &str = "roster_raft_part";
/// 1 for each problem that this node has found with its persistent data (`kind`), 0 for the others.
pub const RAFT_PROBLEM: &str = "roster_raft_problem";
/// Whether this node is the Raft leader.
pub const RAFT_LEADER: &str = "roster_raft_leader";
/// Whether this node knows the Raft leader.
pub const RAFT_HAS_LEADER: &str = "roster_raft_has_leader";
/// The newest Raft term that this node knows.
pub const RAFT_TERM: &str = "roster_raft_term";
/// Raft log indexes: the last entry, and up to where the log is committed, applied, in a snapshot or purged (`up_to`).
pub const RAFT_INDEX: &str = "roster_raft_index";
/// Members of the Raft group, by whether they vote (`votes`).
pub const RAFT_MEMBERS: &str = "roster_raft_members";
/// The cluster version that this node has applied.
pub const CLUSTER_VERSION: &str = "roster_cluster_version";
/// Keys in the applied Raft state.
pub const RAFT_PAIRS: &str = "roster_raft_pairs";
/// Upper half of the hash of the applied Raft state. Nodes that applied the same log entries have the same hash.
pub const RAFT_HASH: &str = "roster_raft_state_hash";
/// Changes that were proposed through this node, by `result`.
pub const PROPOSALS: &str = "roster_proposals_total";
/// Duration of such changes.
pub const PROPOSAL_DELAY: &str = "roster_proposal_seconds";

/// The longest time that the node's lock was held since the start, in seconds.
pub(crate) const LOCK_HOLD: &str = "roster_lock_hold_seconds_max";

/// All metrics with their types and descriptions.
pub const ALL: [(&str, MetricKind, &str); 68] = [
    (LOCK_HOLD, MetricKind::Gauge, "Longest time that the node's lock was held since the start, in seconds"),
    (CONNECTIONS, MetricKind::Gauge, "Client connections that are set up"),
    (DISCONNECTIONS, MetricKind::Counter, "Closed client connections, by reason"),
    (CLIENTS, MetricKind::Gauge, "Clients in the registry"),
    (SERVICES, MetricKind::Gauge, "Services in lists"),
    (INSTANCES, MetricKind::Gauge, "Instances"),
    (LOSSES, MetricKind::Gauge, "Services that lost some or all of their instances"),
    (SUBSCRIBERS, MetricKind::Gauge, "Subscriptions (pairs of client and service)"),
    (XDS_STREAMS, MetricKind::Gauge, "Open xDS streams"),
    (WATCHES, MetricKind::Gauge, "Open watches over HTTP and gRPC, without xDS"),
    (ORIGIN_STALE, MetricKind::Gauge, "1 while this node follows an origin and does not hear it"),
    (ORIGIN_AGE, MetricKind::Gauge, "Age of the data of an origin that this node follows"),
    (ORIGIN_WRITES, MetricKind::Counter, "Changes that this node has imported from an origin or exported to it"),
    (CONFIGS, MetricKind::Gauge, "Configs"),
    (CONFIG_BYTES, MetricKind::Gauge, "Memory of all configs without their former versions, in bytes"),
    (LISTENERS, MetricKind::Gauge, "Pairs of a client and a config that it listens to"),
    (ENCODED_BYTES, MetricKind::Gauge, "Size of the cache for encoded instance lists, in bytes"),
    (REFUSED_MESSAGES, MetricKind::Counter, "Requests and responses refused because of a memory limit, by budget"),
    (
        LARGE_LISTS,
        MetricKind::Gauge,
        "Services whose instance list is larger than half of the message limit of a subscriber",
    ),
    (CERTIFICATE_EXPIRY, MetricKind::Gauge, "When the TLS certificate for clients expires, in seconds since 1970"),
    (PUSH_PENDING, MetricKind::Gauge, "Services and subscribers that wait for a push"),
    (PUSHES, MetricKind::Counter, "Pushes, by result"),
    (PUSH_DELAY, MetricKind::Histogram, "Seconds from a change to the acknowledgement by a subscriber"),
    (UDP_PUSHES, MetricKind::Counter, "Pushes over UDP, and unexpected acknowledgements, by result"),
    (DNS_QUERIES, MetricKind::Counter, "DNS queries, by result"),
    (DNS_CUT, MetricKind::Counter, "DNS answers without room for all records, by transport"),
    (REQUESTS, MetricKind::Counter, "Unary gRPC requests, by type and result"),
    (HTTP_REQUESTS, MetricKind::Counter, "HTTP requests, by operation, API version (generation) and class of status"),
    (CHANGES, MetricKind::Counter, "Changes of the registry, by kind"),
    (BEATING, MetricKind::Gauge, "Instances that need heartbeats"),
    (EXPIRED, MetricKind::Counter, "Instances without heartbeats that became unhealthy or were removed"),
    (PROBED, MetricKind::Gauge, "Instances that some node of the cluster checks"),
    (PROBES, MetricKind::Counter, "Health checks of this node, by result"),
    (PROBE_DELAY, MetricKind::Histogram, "Seconds by which health checks began late"),
    (PROBE_CHANGES, MetricKind::Counter, "Instances whose health was changed by checks of this node"),
    (PEER_LINK, MetricKind::Gauge, "1 while there is a stream to this node"),
    (PEER_MESSAGES, MetricKind::Counter, "Messages between nodes, by direction"),
    (PEER_BYTES, MetricKind::Counter, "Bytes of messages between nodes, by direction"),
    (PEER_DROPPED, MetricKind::Counter, "Dropped messages between nodes, by reason"),
    (FORWARDS, MetricKind::Counter, "Writes forwarded to the responsible node, by result"),
    (START_TIME, MetricKind::Gauge, "When this node started, in seconds since 1970 by the clock of the cluster"),
    (PHASE, MetricKind::Gauge, "1 for the current phase of this node"),
    (MEMBERS, MetricKind::Gauge, "Other nodes, by state"),
    (MEMBERS_SKEWED, MetricKind::Gauge, "Other nodes whose clock differs by more than clock_skew_max"),
    (
        DISTRO_RECORDS,
        MetricKind::Gauge,
        "Publications (one client's instances of one service), including removed ones that are remembered",
    ),
    (DISTRO_ORPHANS, MetricKind::Gauge, "Publications whose owner is down; they stay until their lease expires"),
    (DISTRO_TOMBSTONES, MetricKind::Gauge, "Removed publications that are remembered"),
    (DISTRO_PENDING, MetricKind::Gauge, "Changes of publications not yet sent to other nodes, summed over these nodes"),
    (DISTRO_STATES, MetricKind::Counter, "States of publications exchanged with other nodes, by result"),
    (DISTRO_TIMEOUTS, MetricKind::Counter, "Messages with publications that were not acknowledged in time"),
    (DISTRO_DIFFERENCES, MetricKind::Counter, "Digests of other nodes that differed from the state of this node"),
    (DISTRO_REPAIRED, MetricKind::Counter, "Publications requested or removed because digests differed"),
    (DISTRO_REPAIRED_NOTHING, MetricKind::Counter, "Comparisons after differing digests that found no difference"),
    (DISTRO_LEASES_OVER, MetricKind::Counter, "Publications of dead nodes removed because their lease expired"),
    (DISTRO_CLAIMED, MetricKind::Counter, "Publications of clients known by their address that this node took over"),
    (HELD_BACK, MetricKind::Counter, "Expiries delayed by self_preservation; each attempt counts"),
    (RAFT_PART, MetricKind::Gauge, "1 for the current part of this node in the Raft group"),
    (RAFT_PROBLEM, MetricKind::Gauge, "1 for each problem that this node has found with its persistent data"),
    (RAFT_LEADER, MetricKind::Gauge, "1 if this node is the Raft leader"),
    (RAFT_HAS_LEADER, MetricKind::Gauge, "1 if this node is the Raft leader or follows one"),
    (RAFT_TERM, MetricKind::Gauge, "Newest Raft term that this node knows"),
    (RAFT_INDEX, MetricKind::Gauge, "Raft log indexes: last entry, committed, applied, in a snapshot, purged"),
    (RAFT_MEMBERS, MetricKind::Gauge, "Members of the Raft group, by whether they vote"),
    (CLUSTER_VERSION, MetricKind::Gauge, "The cluster version that this node has applied"),
    (RAFT_PAIRS, MetricKind::Gauge, "Keys in the applied Raft state"),
    (
        RAFT_HASH,
        MetricKind::Gauge,
        "Upper half of the hash of the applied Raft state; the same on nodes that applied the same entries",
    ),
    (PROPOSALS, MetricKind::Counter, "Changes of persistent data proposed through this node, by result"),
    (PROPOSAL_DELAY, MetricKind::Histogram, "Seconds that such changes took"),
];
