//! Responses that differ from Nacos on purpose, with the reason.
//!
//! The list is for both recorded versions. An entry applies to each version that has the case.

/// A case with a different response.
pub struct Deviation {
    /// Group and name of the case.
    pub id: &'static str,
    /// Roster's response in all parts that differ. Numbers with five or more digits are `N`.
    pub ours: &'static str,
    /// The reason.
    pub why: &'static str,
}

/// Cases in which Nacos 3.0.3 differs from 2.5.1. Roster does what 3.0.3 does.
pub const SUPERSEDED: &[&str] = &[
    "before set-up (fresh transport) / NamingFuzzyWatchRequest",
    "before set-up (fresh transport) / LockOperationRequest",
    "registered connection / HealthCheckRequest, headers null",
    r#"InstanceRequest / weight string "NaN""#,
    "other modules / LockOperationRequest",
    "idle / no request after set-up, detection answered, 46 s: pushes (ms after set-up)",
];

const NAMING: &str = "Each client may publish and subscribe, whatever its labels (`docs/design/protocols.md`). \
                      Nacos only serves clients with the label of the naming module.";
const STREAM: &str = "Without its stream a client gets no pushes. So the end of the stream ends \
                      the connection, with an error so that SDKs reconnect. Nacos keeps the \
                      instances until the transport ends.";
const NAMESPACE: &str = "A missing namespace means the default one in all requests. Nacos fails \
                         with a null pointer, or creates a second namespace without a name.";
const GROUP: &str = "A missing group means the default one in all requests. Nacos rejects writes, \
                     and reads from a group without a name.";
const ADDRESS: &str =
    "Readers see one instance for each address: the newest one. Nacos lists both.";
const MODULE: &str = "Roster does not have this module. The error has the type that SDKs expect, \
                      without the module's members.";

const KNOWN: &str = "A client that names no services knows none. Nacos never answers it.";
const GONE: &str = "A service without a publisher does not exist for watchers. Nacos names it \
                    again, although it announced its end.";
const PATTERNS: &str = "Each client may watch 100 patterns. In Nacos all clients share 20, so one \
                        client can lock out the others.";
const OLD_NAMES: &str =
    "Nacos accepted such names up to 2.2.3, and their users must be able to move.";
const UNUSED: &str = "An operation only checks the members that it uses.";

// Responses of Roster that several cases have.
const REGISTERED: &str = "answer: InstanceResponse 200/0";
const BATCH_REGISTERED: &str = "answer: BatchInstanceResponse 200/0";
const SUBSCRIBED: &str = "answer: SubscribeServiceResponse 200/0 success";
const FOUR_HOSTS: &str = r#"answer list: DEFAULT_GROUP@@qN [] ["10.9.9.9:1@c1 w1.0 {}", "10.9.9.9:2@c2 w1.0 {}", "10.9.9.9:3@c2 w1.0 {} sick", "10.9.9.9:5@DEFAULT w0.0 {}"]"#;
const TWO_HOSTS: &str = r#"answer list: DEFAULT_GROUP@@qN [] ["10.9.9.9:1@c1 w2.0 {}", "10.9.9.9:2@c2 w1.0 {}"]; pushes: "#;
const FIVE_NAMES: &str = r#"answer names: 5 ["s1", "s2", "s3", "s4", "s5"]"#;
const FIVE_PUSHED: &str =
    "pushes: INIT lstN>>DEFAULT_GROUP>>s* s1+ s2+ s3+ s4+ s5+, FINISH lstN>>DEFAULT_GROUP>>s*";

pub const DEVIATIONS: &[Deviation] = &[
    Deviation {
        id: "set-up / labels null",
        ours: "health check: HealthCheckResponse 200/0; registration: InstanceResponse 200/0; \
               pushes: SetupAckRequest; stream: open",
        why: "`null` means no labels. Nacos ends the stream with a null pointer.",
    },
    Deviation {
        id: "set-up / labels missing",
        ours: "registration: InstanceResponse 200/0",
        why: NAMING,
    },
    Deviation {
        id: "set-up / body {}",
        ours: "registration: InstanceResponse 200/0",
        why: NAMING,
    },
    Deviation {
        id: "set-up / label module=config",
        ours: "registration: InstanceResponse 200/0",
        why: NAMING,
    },
    Deviation {
        id: "set-up / label module missing",
        ours: "registration: InstanceResponse 200/0",
        why: NAMING,
    },
    Deviation {
        id: "set-up / client half-closes the stream after registering; health check; other client \
             queries; then this client subscribes (a push becomes due)",
        ours: "stream: UNAVAILABLE; health check: gone; hosts seen by another: 0",
        why: STREAM,
    },
    Deviation {
        id: "set-up / client cancels the stream (RST_STREAM) after registering; health check; \
             other client queries",
        ours: "health check: gone; hosts seen by another: 0",
        why: STREAM,
    },
    Deviation {
        id: "set-up / health check sent right after the set-up without waiting, 10 transports: \
             errorCodes",
        ours: "error codes: [0,0,0,0,0,0,0,0,0,0]",
        why: "A request that arrives before the setup waits for it. Nacos rejects some with 301.",
    },
    Deviation {
        id: "registered connection / HealthCheckRequest, headers null",
        ours: "answer: HealthCheckResponse 200/0",
        why: "The headers are not used, so they may be missing, as in 2.5.1. 3.0.3 fails with a \
              null pointer.",
    },
    Deviation {
        id: "InstanceRequest / namespace missing",
        ours: "answer: InstanceResponse 200/0; query: QueryServiceResponse 200/0",
        why: NAMESPACE,
    },
    Deviation {
        id: "InstanceRequest / serviceName Chinese, two",
        ours: REGISTERED,
        why: OLD_NAMES,
    },
    Deviation {
        id: "InstanceRequest / groupName Chinese",
        ours: REGISTERED,
        why: OLD_NAMES,
    },
    Deviation {
        id: "InstanceRequest / namespace null",
        ours: REGISTERED,
        why: NAMESPACE,
    },
    Deviation {
        id: "InstanceRequest / groupName missing",
        ours: REGISTERED,
        why: GROUP,
    },
    Deviation {
        id: "InstanceRequest / groupName null",
        ours: REGISTERED,
        why: GROUP,
    },
    Deviation {
        id: r#"InstanceRequest / groupName """#,
        ours: REGISTERED,
        why: GROUP,
    },
    Deviation {
        id: r#"InstanceRequest / weight string "Infinity""#,
        ours: r#"query list: DEFAULT_GROUP@@errN-73 [] ["10.9.9.9:8080@DEFAULT w1.0 {}"]"#,
        why: "JSON has no such number. Go and Rust clients cannot read the text that Nacos \
              returns.",
    },
    Deviation {
        id: r#"InstanceRequest / metadata {"a":null}"#,
        ours: r#"query keys: with [".serviceInfo.hosts[].instanceIdGenerator"]"#,
        why: "Metadata with the value null is dropped. The id generator is shown as for an \
              instance without metadata.",
    },
    Deviation {
        id: "InstanceRequest / deregister with a foreign address: query at once and after 0.9 s",
        ours: "query at once: []",
        why: "The next query does not return a deregistered instance. In Nacos this takes a while.",
    },
    Deviation {
        id: "InstanceRequest / deregister, namespace missing",
        ours: REGISTERED,
        why: NAMESPACE,
    },
    Deviation {
        id: "InstanceRequest / two connections publish the same address, query",
        ours: r#"answer list: DEFAULT_GROUP@@ownN [] ["10.9.9.9:8080@DEFAULT w3.0 {}"]"#,
        why: ADDRESS,
    },
    Deviation {
        id: "InstanceRequest / read your write: query every 10 ms after register of a new \
             service, then after re-register with port 8081; [ms, hosts]",
        ours: "at once: 1 host, ports [8081]",
        why: "The next query returns an acknowledged change. In Nacos this takes a while.",
    },
    Deviation {
        id: "BatchInstanceRequest / duplicate address, other weight",
        ours: r#"query list: DEFAULT_GROUP@@batN-150 [] ["10.9.9.9:1@DEFAULT w2.0 {}"]"#,
        why: ADDRESS,
    },
    Deviation {
        id: "BatchInstanceRequest / namespace missing",
        ours: BATCH_REGISTERED,
        why: NAMESPACE,
    },
    Deviation {
        id: "PersistentInstanceRequest / namespace missing",
        ours: REGISTERED,
        why: NAMESPACE,
    },
    Deviation {
        id: r#"ServiceQueryRequest / groupName """#,
        ours: FOUR_HOSTS,
        why: GROUP,
    },
    Deviation {
        id: "ServiceQueryRequest / groupName missing",
        ours: FOUR_HOSTS,
        why: GROUP,
    },
    Deviation {
        id: r#"ServiceQueryRequest / namespace """#,
        ours: FOUR_HOSTS,
        why: NAMESPACE,
    },
    Deviation {
        id: "ServiceQueryRequest / namespace missing",
        ours: FOUR_HOSTS,
        why: NAMESPACE,
    },
    Deviation {
        id: "SubscribeServiceRequest / identical re-register: pushes",
        ours: "pushes: ",
        why: "Nothing changed, so nothing is pushed. Nacos pushes the same list again.",
    },
    Deviation {
        id: r#"SubscribeServiceRequest / groupName """#,
        ours: r#"answer: SubscribeServiceResponse 200/0 success; pushes: NotifySubscriberRequest DEFAULT_GROUP@@qN [] ["10.9.9.9:1@c1 w2.0 {}", "10.9.9.9:2@c2 w1.0 {}"]"#,
        why: GROUP,
    },
    Deviation {
        id: "SubscribeServiceRequest / groupName missing",
        ours: SUBSCRIBED,
        why: GROUP,
    },
    Deviation {
        id: "SubscribeServiceRequest / namespace missing",
        ours: TWO_HOSTS,
        why: NAMESPACE,
    },
    Deviation {
        id: r#"SubscribeServiceRequest / namespace """#,
        ours: TWO_HOSTS,
        why: NAMESPACE,
    },
    Deviation {
        id: r#"ServiceListRequest / groupName """#,
        ours: FIVE_NAMES,
        why: GROUP,
    },
    Deviation {
        id: "ServiceListRequest / groupName missing",
        ours: FIVE_NAMES,
        why: GROUP,
    },
    Deviation {
        id: "ServiceListRequest / namespace missing",
        ours: "answer: ServiceListResponse 200/0",
        why: NAMESPACE,
    },
    Deviation {
        id: r#"ServiceListRequest / namespace """#,
        ours: "answer names: 10 of many",
        why: NAMESPACE,
    },
    Deviation {
        id: "other modules / LockOperationRequest",
        ours: r#"answer: LockOperationResponse 500/501 LockOperationRequest is not supported by this server; answer keys: without [".result"]"#,
        why: MODULE,
    },
    Deviation {
        id: "connection without naming label / InstanceRequest register",
        ours: REGISTERED,
        why: NAMING,
    },
    Deviation {
        id: "connection without naming label / InstanceRequest deregister",
        ours: REGISTERED,
        why: NAMING,
    },
    Deviation {
        id: "connection without naming label / BatchInstanceRequest",
        ours: BATCH_REGISTERED,
        why: NAMING,
    },
    Deviation {
        id: "connection without naming label / SubscribeServiceRequest",
        ours: SUBSCRIBED,
        why: NAMING,
    },
    Deviation {
        id: "connection without naming label / unsubscribe",
        ours: SUBSCRIBED,
        why: NAMING,
    },
    Deviation {
        id: "connection without naming label / ServiceQueryRequest",
        ours: r#"answer list: DEFAULT_GROUP@@cfgN [] ["1.1.1.1:1@DEFAULT w1.0 {}"]"#,
        why: NAMING,
    },
    Deviation {
        id: "InstanceRequest / deregister, illegal cluster",
        ours: REGISTERED,
        why: UNUSED,
    },
    Deviation {
        id: "ServiceQueryRequest / udpPort 70000",
        ours: "answer: QueryServiceResponse 200/0",
        why: UNUSED,
    },
    Deviation {
        id: "ServiceListRequest / page 2147483647",
        ours: "answer names: 0 of 5",
        why: "A page after the last one is empty. Nacos returns the first page because of an \
              overflow.",
    },
    Deviation {
        id: "idle / no request after set-up, detection not answered: pushes and stream end (ms \
             after set-up)",
        ours: "stream: UNAVAILABLE",
        why: "The stream ends with an error, because the Python SDK ignores an end without one.",
    },
    Deviation {
        id: "stream gone, transport alive / half-close by the client, then a push becomes due: \
             [ms, errorCode of health check, hosts seen by another client]",
        ours: "stream: UNAVAILABLE; health check: gone; hosts seen by another: 0",
        why: STREAM,
    },
    Deviation {
        id: "stream gone, transport alive / cancel by the client, then a push becomes due: [ms, \
             errorCode of health check, hosts seen by another client]",
        ours: "health check: gone; hosts seen by another: 0",
        why: STREAM,
    },
    Deviation {
        id: "detection / six idle connections that answer every ClientDetectionRequest at once, \
             after 30 s: [detections at ms, stream end, at ms]",
        ours: "streams left: 6",
        why: "All clients answered their probes, so all stay. Nacos has a race and disconnects \
              the last one.",
    },
    Deviation {
        id: "NamingFuzzyWatchRequest / not known to 2.5",
        ours: "answer: NamingFuzzyWatchResponse 200/0; pushes: INIT lstN>>DEFAULT_GROUP>>s* s1+ \
               s2+ s3+ s4+ s5+, FINISH lstN>>DEFAULT_GROUP>>s*",
        why: "Nacos has this request since version 3.0.",
    },
    Deviation {
        id: "NamingFuzzyWatchRequest / not initializing, two missing and one unknown",
        ours: "pushes: DIFF lstN>>DEFAULT_GROUP>>s* s4+ s5+, CHANGED s9-",
        why: "The Java SDK only removes a name after a message about a change. In the message of \
              Nacos it ignores the removal.",
    },
    Deviation {
        id: "NamingFuzzyWatchRequest / receivedGroupKeys null",
        ours: FIVE_PUSHED,
        why: KNOWN,
    },
    Deviation {
        id: "NamingFuzzyWatchRequest / receivedGroupKeys missing",
        ours: FIVE_PUSHED,
        why: KNOWN,
    },
    Deviation {
        id: r#"NamingFuzzyWatchRequest / pattern "lstN>>DEFAULT_GROUP>>s*>>t""#,
        ours: "pushes: INIT lstN>>DEFAULT_GROUP>>s*>>t s1+ s2+ s3+ s4+ s5+ s8+, FINISH \
               lstN>>DEFAULT_GROUP>>s*>>t",
        why: GONE,
    },
    Deviation {
        id: r#"NamingFuzzyWatchRequest / pattern "lstN>>*>>*""#,
        ours: "pushes: INIT lstN>>*>>* h1+ s1+ s2+ s3+ s4+ s5+ s8+ z10+ z11+ z12+ z13+ z14+ z15+ \
               z16+ z17+ z18+ z7+ z8+ z9+, FINISH lstN>>*>>*",
        why: GONE,
    },
    Deviation {
        id: "NamingFuzzyWatchRequest / namespace illegal",
        ours: "pushes: INIT lstN>>DEFAULT_GROUP>>s* s1+ s2+ s3+ s4+ s5+ s8+, FINISH \
               lstN>>DEFAULT_GROUP>>s*",
        why: "The namespace is only in the pattern. A client that asks for all services always \
              gets them.",
    },
    Deviation {
        id: "NamingFuzzyWatchRequest / many new patterns: [number, resultCode, errorCode]; last \
             answer",
        ours: "accepted: 24",
        why: PATTERNS,
    },
    Deviation {
        id: "connection without naming label / NamingFuzzyWatchRequest",
        ours: "answer: NamingFuzzyWatchResponse 200/0",
        why: PATTERNS,
    },
];
