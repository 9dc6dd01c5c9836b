//! Requests of real clients, with their types. Tests and fuzz targets use them.

/// Each request as type and body.
pub const SAMPLES: &[(&str, &str)] = &[
    // Java omits missing values, Go sends zero values, Rust sends null, and Python sends empty
    // strings.
    (
        "ServerCheckRequest",
        r#"{"headers":{},"module":"internal"}"#,
    ),
    ("HealthCheckRequest", r#"{"headers":{},"requestId":null}"#),
    (
        "ConnectionSetupRequest",
        r#"{"headers":{},"clientVersion":"Nacos-Java-Client:v3.0.3","labels":{"source":"sdk","module":"naming","AppName":"unknown","tls.enable":"false"},"abilityTable":{"fuzzyWatch":true,"lock":true,"mcp":true},"module":"internal"}"#,
    ),
    (
        "ConnectionSetupRequest",
        r#"{"clientVersion":"Nacos-Rust-Client:0.8.3","abilities":{"namingAbility":{"supportDeltaPush":false}},"tenant":"public","labels":{"source":"sdk","module":"naming","AppName":"unknown"},"headers":{},"requestId":null}"#,
    ),
    ("InstanceRequest", REGISTER_JAVA),
    ("InstanceRequest", REGISTER_GO),
    (
        "InstanceRequest",
        r#"{"type":"registerInstance","instance":{"instanceId":null,"ip":"10.1.2.6","port":8080,"weight":1.0,"healthy":true,"enabled":true,"ephemeral":true,"clusterName":"DEFAULT","serviceName":null,"metadata":{}},"headers":{},"requestId":"3","namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP"}"#,
    ),
    (
        "InstanceRequest",
        r#"{"requestId":"","namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP","module":"naming","type":"deregisterInstance","instance":{"instanceId":"","ip":"10.1.2.3","port":8080,"weight":0,"healthy":false,"enabled":false,"ephemeral":true,"clusterName":"","serviceName":"","metadata":null,"instanceHeartBeatInterval":0,"ipDeleteTimeout":0,"instanceHeartBeatTimeOut":0}}"#,
    ),
    (
        "BatchInstanceRequest",
        r#"{"headers":{},"namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP","type":"batchRegisterInstance","instances":[{"ip":"10.1.2.3","port":8080,"weight":1.0,"healthy":true,"enabled":true,"ephemeral":true,"clusterName":"c1","metadata":{"zone":"a"}},{"ip":"10.1.2.3","port":8081,"weight":2.5,"healthy":false,"enabled":true,"ephemeral":true,"metadata":{"preserved.instance.id.generator":"snowflake"}}],"module":"naming"}"#,
    ),
    ("SubscribeServiceRequest", SUBSCRIBE_PYTHON),
    (
        "SubscribeServiceRequest",
        r#"{"headers":{},"namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP","subscribe":false,"clusters":"c1,c2","module":"naming"}"#,
    ),
    ("ServiceQueryRequest", QUERY_RUST),
    (
        "ServiceListRequest",
        r#"{"pageNo":1,"pageSize":10,"selector":null,"headers":{},"requestId":null,"namespace":"public","serviceName":null,"groupName":"DEFAULT_GROUP"}"#,
    ),
    ("NotifySubscriberResponse", ACK_JAVA),
    (
        "NotifySubscriberResponse",
        r#"{"__type":"NotifySubscriberResponse","resultCode":200,"message":"success"}"#,
    ),
    (
        "ConfigQueryRequest",
        r#"{"headers":{},"dataId":"x","group":"g","tenant":"","module":"config"}"#,
    ),
    (
        "ReleaseMcpServerRequest",
        r#"{"headers":{},"namespaceId":"public","mcpName":"forecast","serverSpecification":{"name":"forecast","protocol":"mcp-sse","versionDetail":{"version":"1.0.0"},"remoteServerConfig":{"exportPath":"/sse"}},"toolSpecification":{"tools":[]},"endpointSpecification":{"type":"DIRECT","data":{"address":"127.0.0.9","port":"8000"}},"module":"ai"}"#,
    ),
    (
        "BatchAgentEndpointRequest",
        r#"{"headers":{},"namespaceId":"public","agentName":"planner","type":"batchRegisterEndpoint","endpoints":[{"address":"127.0.0.7","port":9000,"version":"1.0.0","transport":"JSONRPC","path":"","supportTls":false}],"module":"ai"}"#,
    ),
];

const REGISTER_JAVA: &str = r#"{"headers":{},"namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP","type":"registerInstance","instance":{"ip":"10.1.2.3","port":8080,"weight":1.0,"healthy":true,"enabled":true,"ephemeral":true,"metadata":{"zone":"a","version":"1.4.2"},"instanceHeartBeatInterval":5000,"instanceHeartBeatTimeOut":15000,"ipDeleteTimeout":30000,"instanceIdGenerator":"simple"},"module":"naming"}"#;

const REGISTER_GO: &str = r#"{"requestId":"","namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP","module":"naming","type":"registerInstance","instance":{"instanceId":"","ip":"10.1.2.4","port":8080,"weight":1,"healthy":true,"enabled":true,"ephemeral":true,"clusterName":"","serviceName":"","metadata":{},"instanceHeartBeatInterval":0,"ipDeleteTimeout":0,"instanceHeartBeatTimeOut":0}}"#;

const SUBSCRIBE_PYTHON: &str = r#"{"headers":{"app":""},"requestId":"","module":"","namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP","subscribe":true,"clusters":""}"#;

const QUERY_RUST: &str = r#"{"cluster":"","healthyOnly":false,"udpPort":0,"headers":{},"requestId":"5","namespace":"public","serviceName":"orders","groupName":"DEFAULT_GROUP"}"#;

const ACK_JAVA: &str = r#"{"resultCode":200,"errorCode":0,"requestId":"12","success":true}"#;
