//! The operations of Roster's own API, with their parameters and the types of their bodies.

use roster_bridge::nacos::check::SourceInventory;
use roster_engine::acl::OperationId;
use roster_model::limits::{
    BATCH_TIMEOUT, CONFIG_BODY_BYTES, OPERATION_REQUEST_TIMEOUT, OPERATION_TIMEOUT,
};
use roster_ops::{audit::AuditReport, origins::OriginStatus};
use roster_schema::*;
use schemars::JsonSchema;

use crate::{
    http::route::{
        Method, Param, Route, RouteHandler,
        param::{self, EPHEMERAL, HEALTHY_ONLY, IP, PAGE, PAGE_SIZE, PORT, STRONG},
    },
    native::{
        EncodedJson, RawResponse, ResponseBody, accounts, auth, cluster_admin, cluster_status,
        config_copies, configs, diagnostics, drain, insight, namespaces, naming, openapi, origins,
        overrides, probes, search, service_instances, watch_sse,
    },
};

const NAMESPACE: Param = Param {
    name: "namespace",
    ..param::NAMESPACE
};
const GROUP: Param = Param {
    name: "group",
    ..param::GROUP
};
const ANY_SERVICE: Param = Param::text(
    "service",
    "orders",
    "Name of the service, without its group.",
);
const SERVICE: Param = ANY_SERVICE.required();
const CLUSTER: Param = Param {
    name: "cluster",
    ..param::CLUSTER
};
const CLUSTERS: Param = Param::text(
    "clusters",
    "DEFAULT",
    "Only these clusters, separated by commas.",
);
const ANY_IP: Param = Param {
    required: false,
    about: "Only this IP address.",
    ..IP
};
const ANY_PORT: Param = Param {
    required: false,
    about: "Only this port.",
    ..PORT
};
const ADDRESSES: Param = Param::text(
    "address",
    "10.0.",
    "Parts of `ip:port` to look for, separated by commas.",
);
const WORDS: Param = Param::text("text", "10.0.", "Beginnings of words.");
const FAILING: Param = Param::boolean(
    "failing",
    "false",
    "Only services that lack usable instances.",
);
const UNHEALTHY: Param = Param::boolean(
    "unhealthy",
    "false",
    "Only services with unhealthy instances, which are named.",
);
const NAME_WORDS: Param = Param::text(
    "words",
    "orders",
    "Parts of the name or the group, in any case.",
);
const ROLE: Param = Param::text("role", "team-b", "Name of a role.").required();
const ACTION: Param =
    Param::text("action", "r", "`r` to read, `w` to change, `rw` for both.").required();
const AFTER: Param = Param::text("after", "", "The value `next` of the page before.");
const SIZE: Param = Param::integer("size", "50", "Entries per page.");
const SINCE: Param = Param::text(
    "revision",
    "",
    "The last revision that the caller got, or `now`.",
);
const WITHIN: Param = Param::integer("within", "3600000", "Milliseconds until now.");
const LIMIT: Param = Param::integer("limit", "100", "The most entries.");
const DATA_ID: Param = Param::text("dataId", "orders.yaml", "Name of the config.").required();
const PATTERN: Param = Param::text(
    "dataId",
    "orders*",
    "`*` stands for any text, here and in `group`.",
);
const REVISION: Param = Param::integer("revision", "1", "A version of the config.");
const FORMATS: Param = Param::text("format", "yaml", "Only these formats, separated by commas.");
const APP: Param = Param::text("app", "", "Its application.");
const TAGS: Param = Param::text(
    "tags",
    "",
    "Its tags, separated by commas. A search needs one of them.",
);
const CONTAINS: Param = Param::text("text", "*", "Only this content. `*` stands for any text.");
const GRAY: Param = Param::text(
    "gray",
    "",
    "Name of a gray release: `beta`, or `tag_` and its tag.",
);
const MESSAGE: Param = Param::text(
    "message",
    "More time for the bank",
    "The reason for the change.",
);
const EXPECTED: Param = Param::text(
    "expectedMd5",
    "",
    "Only if the content has this MD5. Empty: only if there is none.",
);
const NODE: Param = Param::text("address", "127.0.0.1:1", "Main address of a node.");
const HERE: Param = Param::boolean("here", "true", "Ask no other nodes.");
const RECORDED: Param = Param::boolean(
    "recorded",
    "true",
    "Also look at the events of the last hour.",
);
const USER: Param = Param::text("user", "bob", "Name of a user.");
const TARGET: Param = Param::text("target", "orders", "A part of what was changed.");
const MEMBER: Param = Param {
    name: "username",
    ..USER
}
.required();
const RESOURCE: Param =
    Param::text("resource", "dev:*:*", "What the permission is for.").required();
const NAMESPACE_ID: Param = Param::text("id", "staging", "Id of the namespace.").required();
const KIND: Param = Param::text("operation", "updateService", "Name of an operation.");

/// Limit for the bodies that anybody may send.
const LOGIN_BYTES: usize = 32 * 1024;

/// Builds the route of one entry of [`routes!`]. Its input is either the parameters in the query,
/// or the type of the JSON body, which the handler gets as its second argument.
macro_rules! route {
    ($method:ident $path:literal $id:ident $handler:path, [$($param:expr),*] => $response:ty) => {
        Route { params: &[$($param),*], ..route!($method $path $id |context| $handler(context) => $response) }
    };
    ($method:ident $path:literal $id:ident $handler:path, $request:ident => $response:ty) => {
        Route {
            request: Some(<$request>::json_schema),
            ..route!($method $path $id |context| $handler(context, context.body::<$request>()?) => $response)
        }
    };
    ($method:ident $path:literal $id:ident |$context:ident| $call:expr => $response:ty) => {
        Route {
            response: <$response as ResponseBody>::schema,
            ..Route::new(
                Method::$method,
                concat!("/roster/v1", $path),
                OperationId::$id,
                RouteHandler::Native(|$context| Box::pin(async move {
                    let body: $response = $call.await?;
                    Ok(body.into_response())
                })),
            )
        }
    };
}

/// Each entry: method, path, operation, handler, input, the type of the response, and what else
/// differs from most routes.
macro_rules! routes {
    ($($method:ident $path:literal $id:ident $handler:path, $input:tt => $response:ty $(, $field:ident: $value:expr)*;)*) => {
        /// All operations.
        pub(crate) const ROUTES: &[Route] = &[$({
            // The compiler checks each constant on its own. All async blocks in one constant need
            // 1.4 GB of its memory.
            const ROUTE: Route = Route { $($field: $value,)* ..route!($method $path $id $handler, $input => $response) };
            ROUTE
        }),*];
    };
}

routes! {
    Get "/services" ListServices naming::services, [NAMESPACE] => Vec<ServiceListEntry>;
    Get "/services/search" SearchServices search::search,
        [NAMESPACE, WORDS, FAILING, UNHEALTHY, AFTER, SIZE] => ServiceSearchResult;
    Post "/services/protection" ProtectService naming::protect, ProtectionRequest => ProtectionResponse;
    Get "/services/check" GetHealthCheck probes::show, [NAMESPACE, GROUP, SERVICE, CLUSTER] => ClusterHealthCheck;
    Post "/services/check" SetHealthCheck probes::change, HealthCheckRequest => ChangeResponse;
    Get "/services/instances" ListAllInstances service_instances::list,
        [NAMESPACE, GROUP, SERVICE, ADDRESSES, PAGE, PAGE_SIZE] => InstancePage;
    Get "/services/subscribers" ListSubscribingClients diagnostics::subscribers, [NAMESPACE, GROUP, SERVICE] => SubscriberList;
    Get "/services/dependencies" ListDependencies insight::dependencies, [NAMESPACE, GROUP, SERVICE] => DependencyList;
    Get "/services/trend" GetServiceTrend insight::service_trend, [NAMESPACE, GROUP, SERVICE, WITHIN] => ServiceTrendReport;
    Get "/losses" ListLosses insight::losses, [] => IncidentList;
    Get "/namespaces" ListVisibleNamespaces namespaces::list, [] => Vec<NamespaceEntry>;
    Post "/namespaces" CreateNamespace namespaces::create, CreateNamespaceRequest => ChangeResponse;
    Delete "/namespaces" DeleteNamespace namespaces::remove, [NAMESPACE_ID] => ChangeResponse;
    Get "/instances" ListInstances naming::instances,
        [NAMESPACE, GROUP, SERVICE, CLUSTERS, HEALTHY_ONLY, STRONG] => EncodedJson<InstanceList>;
    Post "/instances" RegisterInstance naming::register, RegistrationRequest => RegistrationResponse;
    Delete "/instances" DeregisterInstance naming::deregister,
        [NAMESPACE, GROUP, SERVICE, IP, PORT, EPHEMERAL] => DeregistrationResponse;
    Post "/instances/override" OverrideInstance overrides::change, OverrideRequest => OverrideResponse;
    Post "/instances/drain" DrainInstance drain::drain, DrainRequest => DrainResponse,
        timeout: drain::LONGEST.saturating_add(OPERATION_TIMEOUT);
    Get "/watch" WatchServices watch_sse::watch, [NAMESPACE, GROUP, ANY_SERVICE, SINCE] => RawResponse,
        content_type: "text/event-stream";
    Get "/explain" Explain diagnostics::explain,
        [NAMESPACE, GROUP, ANY_SERVICE, ANY_IP, ANY_PORT, WITHIN, LIMIT] => ExplainResponse;
    Get "/clients" FindClients diagnostics::clients, [WORDS, ANY_IP] => ClientSearchResult;

    Get "/configs" ListConfigs configs::list,
        [NAMESPACE, GROUP, PATTERN, NAME_WORDS, APP, TAGS, FORMATS, CONTAINS, LIMIT] => EncodedJson<Vec<ConfigVersion>>;
    Get "/configs/content" GetConfig configs::get, [NAMESPACE, GROUP, DATA_ID, GRAY, REVISION] => ConfigDocument;
    Post "/configs/content" PublishConfig configs::publish, PublishRequest => PublishResponse, body_bytes: CONFIG_BODY_BYTES;
    Delete "/configs/content" RemoveConfig configs::remove,
        [NAMESPACE, GROUP, DATA_ID, GRAY, EXPECTED, MESSAGE] => RemoveConfigResponse;
    Post "/configs/compare" CompareConfig configs::compare_draft, CompareRequest => EncodedJson<DraftComparison>,
        body_bytes: CONFIG_BODY_BYTES;
    Post "/configs/promote" PromoteGrayRelease configs::promote, PromoteRequest => PublishResponse;
    Get "/configs/versions" ListConfigVersions configs::history, [NAMESPACE, GROUP, DATA_ID] => Vec<HistoricalVersion>;
    Post "/configs/restore" RestoreConfig configs::restore, RestoreConfigRequest => RestoreConfigResponse;
    Get "/configs/listeners" ListConfigListeners configs::listeners, [NAMESPACE, GROUP, DATA_ID] => ConfigListenerList;
    Post "/configs/clone" CloneConfigs config_copies::clone, CloneRequest => ChangeResponse;
    Post "/configs/import" ImportConfigs config_copies::import, ImportRequest => ImportResponse,
        body_bytes: CONFIG_BODY_BYTES, timeout: BATCH_TIMEOUT;
    Post "/configs/import/preview" ImportConfigs config_copies::preview_import, ImportRequest => ImportPreview,
        body_bytes: CONFIG_BODY_BYTES;

    Get "/cluster" GetCluster cluster_status::show, [] => ClusterStatus, while_loading: true;
    Get "/cluster/nodes" GetCluster cluster_status::nodes, [] => Vec<NodeReport>, while_loading: true;
    Get "/cluster/trend" GetClusterTrend insight::cluster_trend, [WITHIN] => ClusterTrendReport, while_loading: true;
    Post "/cluster/members" JoinCluster cluster_admin::join, MemberRequest => MemberResponse,
        while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Delete "/cluster/members" RemoveNode cluster_admin::remove, [NODE.required()] => MemberResponse,
        while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/promote" PromoteNode cluster_admin::promote, MemberRequest => MemberResponse,
        while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/demote" DemoteNode cluster_admin::demote, MemberRequest => MemberResponse,
        while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/leader" TransferLeadership cluster_admin::transfer, TransferRequest => MemberResponse,
        while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/rebalance" BalanceConnections cluster_admin::rebalance, [] => RebalanceReport,
        timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/snapshot" WriteSnapshot cluster_admin::snapshot, [] => SnapshotResponse,
        while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Get "/cluster/backup" DownloadBackup cluster_admin::backup, [] => RawResponse,
        while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT, content_type: "application/octet-stream";
    Post "/cluster/backup/confirm" ConfirmBackup cluster_admin::confirm_backup, [] => ChangeResponse;
    Post "/cluster/restore" RestoreNamespace cluster_admin::restore, RestoreNamespaceRequest => RestoreNamespaceResponse,
        body_bytes: CONFIG_BODY_BYTES, timeout: BATCH_TIMEOUT;
    Get "/origins" ListOrigins origins::list, [origins::CLIENTS] => Vec<OriginStatus>;
    Post "/migration/check" CheckMigration origins::check, MigrationRequest => SourceInventory, timeout: origins::CHECK_TIMEOUT;
    Post "/migration/start" StartMigration origins::start, MigrationRequest => MigrationStartResponse,
        timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/migration/switch-config" SwitchConfigs origins::switch_configs, SwitchConfigsRequest => ChangeResponse,
        timeout: origins::CHECK_TIMEOUT;
    Post "/migration/finish" FinishMigration origins::finish, BlockerWaiver => ChangeResponse, timeout: origins::CHECK_TIMEOUT;
    Post "/migration/abort" AbortMigration origins::abort, BlockerWaiver => ChangeResponse, timeout: origins::CHECK_TIMEOUT;
    Post "/sites" LinkSite origins::link, SiteLinkRequest => ChangeResponse, timeout: OPERATION_REQUEST_TIMEOUT;
    Delete "/sites" UnlinkSite origins::unlink, [origins::SITE, origins::WAIVE] => ChangeResponse;
    Post "/services/sites" SetSitePolicy origins::set_policy, SitePolicyRequest => ChangeResponse;
    Get "/doctor" Examine diagnostics::doctor, [HERE, RECORDED] => DoctorReport, while_loading: true;

    Get "/access/accounts" ListUsers accounts::list, [] => AccountList;
    Post "/access/admin" CreateFirstAdmin accounts::create_first_admin, FirstAdminRequest => ChangeResponse;
    Post "/access/users" CreateUser accounts::create_user, CreateUserRequest => ChangeResponse;
    Delete "/access/users" DeleteUser accounts::delete_user, [Param { example: "carol", ..USER }.required()] => ChangeResponse;
    Post "/access/roles" AddRole accounts::add_role, RoleAssignment => ChangeResponse;
    Delete "/access/roles" RemoveRole accounts::remove_role, [ROLE, MEMBER] => ChangeResponse;
    Post "/access/permissions" AddPermission accounts::add_permission, RolePermission => ChangeResponse;
    Delete "/access/permissions" RemovePermission accounts::remove_permission, [ROLE, RESOURCE, ACTION] => ChangeResponse;
    Post "/access/password" SetPassword accounts::set_password, PasswordRequest => ChangeResponse, while_loading: true;
    Post "/access/grant" GrantNamespace accounts::grant, GrantRequest => ChangeResponse;
    Get "/access/refusals" ListRefusals auth::refusals, [] => Vec<RefusedRequests>, while_loading: true;
    Get "/access/audit" ListChanges auth::changes, [TARGET, USER, KIND, WITHIN, LIMIT] => AuditReport, while_loading: true;
    Post "/access/key" ChangeTokenKey auth::change_key, TokenKeyRequest => ChangeResponse, while_loading: true;
    Post "/access/login" Login auth::log_in, LoginRequest => LoginResponse, while_loading: true, body_bytes: LOGIN_BYTES;
    Post "/access/login/device" BeginDeviceLogin auth::begin_device_login, [] => DeviceLogin, while_loading: true;
    Post "/access/login/device/token" PollDeviceLogin auth::poll_device_login, DevicePollRequest => DevicePollResponse,
        while_loading: true, body_bytes: LOGIN_BYTES;
    Post "/access/logout" Logout auth::log_out, [] => LogoutResponse, while_loading: true;
    Get "/openapi.json" GetDescription openapi::serve, [] => RawResponse, while_loading: true;
}
