//! The closed set of request types a Nacos client may send, and which response class answers each.

/// A request type by its simple class name, the only dispatch key of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestType {
    /// Answered on any transport, whatever its body.
    ServerCheck,
    /// Keeps a connection alive.
    HealthCheck,
    /// Register or deregister one ephemeral instance.
    Instance,
    /// Replace all that the connection publishes for a service.
    BatchInstance,
    /// Register or deregister one persistent instance.
    PersistentInstance,
    /// Read a service without subscribing.
    ServiceQuery,
    /// Page through service names.
    ServiceList,
    /// Subscribe or unsubscribe.
    SubscribeService,
    /// Watch which services exist.
    NamingFuzzyWatch,
    /// Watch which configs exist.
    ConfigFuzzyWatch,
    /// Read a config.
    ConfigQuery,
    /// Set the text of a config.
    ConfigPublish,
    /// Remove a config.
    ConfigRemove,
    /// Listen to configs, or do not listen any more.
    ConfigBatchListen,
    /// Read an MCP server.
    QueryMcpServer,
    /// Add a version of an MCP server.
    ReleaseMcpServer,
    /// Register or deregister an endpoint of an MCP server.
    McpServerEndpoint,
    /// Read the card of an agent.
    QueryAgentCard,
    /// Add a version of an agent.
    ReleaseAgentCard,
    /// Register or deregister an endpoint of an agent.
    AgentEndpoint,
    /// Register several endpoints of an agent.
    BatchAgentEndpoint,
    /// A type of another module or of a feature that is not there: its name and its response class.
    NotImplemented(&'static str, &'static str),
    /// A type that only servers send each other.
    ClusterOnly(&'static str),
}

/// The only type for locks. All other types that are not implemented belong to AI features.
const LOCK_REQUEST: &str = "LockOperationRequest";

/// Types of clients that expect more than naming, each with the response class its SDK waits for.
/// These are the classes of Java 3.3.0. After an `ErrorResponse` it would treat its connection as
/// unhealthy.
const NOT_IMPLEMENTED: [(&str, &str); 9] = [
    (LOCK_REQUEST, "LockOperationResponse"),
    ("QueryPromptRequest", "QueryPromptResponse"),
    ("AgentDiscoveryRpcRequest", "AgentDiscoveryResponse"),
    (
        "AgentEndpointRegisterRpcRequest",
        "AgentEndpointOperationResponse",
    ),
    (
        "AgentEndpointDeregisterRpcRequest",
        "AgentEndpointOperationResponse",
    ),
    ("AgentPublishRpcRequest", "AgentPublishRpcResponse"),
    ("AgentSearchRpcRequest", "AgentSearchResponse"),
    ("AgentSubscribeRpcRequest", "AgentSubscribeRpcResponse"),
    ("AgentUnsubscribeRpcRequest", "AgentUnsubscribeRpcResponse"),
];

/// Types that are for the cluster port only.
const CLUSTER_ONLY: [&str; 5] = [
    "DistroDataRequest",
    "MemberReportRequest",
    "ServerLoaderInfoRequest",
    "ServerReloadRequest",
    "ConfigChangeClusterSyncRequest",
];

impl RequestType {
    /// The types that this server performs.
    pub const SERVED: [Self; 21] = [
        Self::Instance,
        Self::HealthCheck,
        Self::SubscribeService,
        Self::ServiceQuery,
        Self::ServerCheck,
        Self::BatchInstance,
        Self::PersistentInstance,
        Self::ServiceList,
        Self::NamingFuzzyWatch,
        Self::ConfigFuzzyWatch,
        Self::ConfigQuery,
        Self::ConfigPublish,
        Self::ConfigRemove,
        Self::ConfigBatchListen,
        Self::QueryMcpServer,
        Self::ReleaseMcpServer,
        Self::McpServerEndpoint,
        Self::QueryAgentCard,
        Self::ReleaseAgentCard,
        Self::AgentEndpoint,
        Self::BatchAgentEndpoint,
    ];

    /// The request type with this class name. `None` if the name is unknown.
    pub fn of(name: &str) -> Option<Self> {
        let foreign = NOT_IMPLEMENTED
            .iter()
            .map(|(request, response)| Self::NotImplemented(request, response));
        let cluster_only = CLUSTER_ONLY.iter().copied().map(Self::ClusterOnly);
        Self::SERVED
            .iter()
            .copied()
            .chain(foreign)
            .chain(cluster_only)
            .find(|kind| kind.name() == name)
    }

    /// Whether the request reads, changes or listens to configs. False for a fuzzy watch of
    /// configs.
    pub fn is_about_configs(self) -> bool {
        matches!(
            self,
            Self::ConfigQuery | Self::ConfigPublish | Self::ConfigRemove | Self::ConfigBatchListen
        )
    }

    /// Whether the request is for the MCP registry or the A2A registry.
    pub fn is_about_ai(self) -> bool {
        matches!(
            self,
            Self::QueryMcpServer
                | Self::ReleaseMcpServer
                | Self::McpServerEndpoint
                | Self::QueryAgentCard
                | Self::ReleaseAgentCard
                | Self::AgentEndpoint
                | Self::BatchAgentEndpoint
        )
    }

    /// Whether the request is for a distributed lock.
    pub fn is_about_locks(self) -> bool {
        self.name() == LOCK_REQUEST
    }

    /// The class name of the request.
    pub fn name(self) -> &'static str {
        self.classes().0
    }

    /// The class name of its response.
    pub fn response(self) -> &'static str {
        self.classes().1
    }

    /// The class names of the request and of its response.
    fn classes(self) -> (&'static str, &'static str) {
        match self {
            Self::ServerCheck => ("ServerCheckRequest", "ServerCheckResponse"),
            Self::HealthCheck => ("HealthCheckRequest", "HealthCheckResponse"),
            Self::Instance => ("InstanceRequest", "InstanceResponse"),
            Self::BatchInstance => ("BatchInstanceRequest", "BatchInstanceResponse"),
            Self::PersistentInstance => ("PersistentInstanceRequest", "InstanceResponse"),
            Self::ServiceQuery => ("ServiceQueryRequest", "QueryServiceResponse"),
            Self::ServiceList => ("ServiceListRequest", "ServiceListResponse"),
            Self::SubscribeService => ("SubscribeServiceRequest", "SubscribeServiceResponse"),
            Self::NamingFuzzyWatch => ("NamingFuzzyWatchRequest", "NamingFuzzyWatchResponse"),
            Self::ConfigFuzzyWatch => ("ConfigFuzzyWatchRequest", "ConfigFuzzyWatchResponse"),
            Self::ConfigQuery => ("ConfigQueryRequest", "ConfigQueryResponse"),
            Self::ConfigPublish => ("ConfigPublishRequest", "ConfigPublishResponse"),
            Self::ConfigRemove => ("ConfigRemoveRequest", "ConfigRemoveResponse"),
            Self::ConfigBatchListen => (
                "ConfigBatchListenRequest",
                "ConfigChangeBatchListenResponse",
            ),
            Self::QueryMcpServer => ("QueryMcpServerRequest", "QueryMcpServerResponse"),
            Self::ReleaseMcpServer => ("ReleaseMcpServerRequest", "ReleaseMcpServerResponse"),
            Self::McpServerEndpoint => ("McpServerEndpointRequest", "McpServerEndpointResponse"),
            Self::QueryAgentCard => ("QueryAgentCardRequest", "QueryAgentCardResponse"),
            Self::ReleaseAgentCard => ("ReleaseAgentCardRequest", "ReleaseAgentCardResponse"),
            Self::AgentEndpoint => ("AgentEndpointRequest", "AgentEndpointResponse"),
            Self::BatchAgentEndpoint => ("BatchAgentEndpointRequest", "AgentEndpointResponse"),
            Self::NotImplemented(request, response) => (request, response),
            Self::ClusterOnly(request) => (request, "ErrorResponse"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_case_sensitive_and_responses_are_no_requests() {
        assert_eq!(RequestType::of("serverCheckRequest"), None);
        assert_eq!(RequestType::of("HealthCheckResponse"), None);
        assert_eq!(
            RequestType::of("ConnectionSetupRequest"),
            None,
            "travels on the stream only"
        );
        assert_eq!(RequestType::of("NotifySubscriberRequest"), None);
    }

    #[test]
    fn every_name_leads_back_to_its_type() {
        for (request, response) in NOT_IMPLEMENTED {
            let found = RequestType::of(request).expect("known");
            assert_eq!((found.name(), found.response()), (request, response));
        }
        for request in CLUSTER_ONLY {
            assert_eq!(
                RequestType::of(request),
                Some(RequestType::ClusterOnly(request))
            );
        }
        for request in [
            "ServerCheckRequest",
            "InstanceRequest",
            "ConfigBatchListenRequest",
        ] {
            assert_eq!(RequestType::of(request).expect("known").name(), request);
        }
    }
}
