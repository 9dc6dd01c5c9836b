//! The operations of Roster's own API, with their parameters.

use roster_engine::acl::OperationId;
use roster_model::limits::{BATCH_TIMEOUT, CONFIG_BODY_BYTES, OPERATION_REQUEST_TIMEOUT, OPERATION_TIMEOUT};

use crate::{
    http::{
        openapi,
        route::{
            Method, Param, Route, RouteHandler,
            param::{self, ENABLED, EPHEMERAL, HEALTHY, HEALTHY_ONLY, IP, PAGE, PAGE_SIZE, PORT, STRONG, WEIGHT},
        },
    },
    native::{
        auth, cluster_admin, cluster_status, configs, diagnostics, drain, insight, naming, origins, overrides, probes,
        search, service_instances, watch_sse,
    },
};

const NAMESPACE: Param = Param { name: "namespace", ..param::NAMESPACE };
const GROUP: Param = Param { name: "group", ..param::GROUP };
const ANY_SERVICE: Param = Param::text("service", "orders", "Name of the service, without its group.");
const SERVICE: Param = ANY_SERVICE.required();
const CLUSTER: Param = Param { name: "cluster", ..param::CLUSTER };
const CLUSTERS: Param = Param::text("clusters", "DEFAULT", "Only these clusters, separated by commas.");
const METADATA: Param = Param::json("metadata", r#"{"zone":"a"}"#, "An object of strings.");
const ANY_IP: Param = Param { required: false, about: "Only this IP address.", ..IP };
const ANY_PORT: Param = Param { required: false, about: "Only this port.", ..PORT };
const ADDRESSES: Param = Param::text("address", "10.0.", "Parts of `ip:port` to look for, separated by commas.");
const THRESHOLD: Param = Param::number("threshold", "0.5", "0 to 1. Without it, the service is not protected.");
const CHECKER: Param = Param::json("checker", r#"{"type":"NONE"}"#, "As `healthChecker` of Nacos.").required();
const CHECK_PORT: Param = Param { about: "The port to check. Default: that of the instance.", ..ANY_PORT };
const TIMEOUT: Param = Param::integer("timeout", "1", "Seconds to wait, 600 at most. Default: 60.");
const GRACE: Param = Param::integer("graceMillis", "200", "Time for calls that are on their way.");
const UNDO: Param = Param::boolean("undo", "false", "Show a drained instance again.");
const WORDS: Param = Param::text("text", "10.0.", "Beginnings of words.");
const FAILING: Param = Param::boolean("failing", "false", "Only services that lack usable instances.");
const UNHEALTHY: Param =
    Param::boolean("unhealthy", "false", "Only services with unhealthy instances, which are named.");
const RESTORE: Param = Param::boolean(
    "undo",
    "false",
    "A value that the client publishes needs no override any more. Without values: all of them.",
);
const NAME_WORDS: Param = Param::text("words", "orders", "Parts of the name or the group, in any case.");
const ROLE: Param = Param::text("role", "team-b", "Name of a role.").required();
const ACTION: Param = Param::text("action", "r", "`r` to read, `w` to change, `rw` for both.").required();
const FIRST_PASSWORD: Param = Param { required: false, about: "Only for a new user.", ..PASSWORD };
const AFTER: Param = Param::text("after", "", "The value `next` of the page before.");
const SIZE: Param = Param::integer("size", "50", "Entries per page.");
const SINCE: Param = Param::text("revision", "", "The last revision that the caller got, or `now`.");
const WITHIN: Param = Param::integer("within", "3600000", "Milliseconds until now.");
const LIMIT: Param = Param::integer("limit", "100", "The most entries.");
const DATA_ID: Param = Param::text("dataId", "orders.yaml", "Name of the config.").required();
const PATTERN: Param = Param::text("dataId", "orders*", "`*` stands for any text, here and in `group`.");
const REVISION: Param = Param::integer("revision", "1", "A version of the config.");
const CONTENT: Param = Param::text("content", "port: 80", "Content of the config.").required();
const FORMAT: Param = Param::text("format", "yaml", "Format of the content. Default: as before, or by the name.");
const FORMATS: Param = Param { about: "Only these formats, separated by commas.", ..FORMAT };
const DESCRIPTION: Param = Param::text("description", "Settings of orders", "What the config is for.");
const APP: Param = Param::text("app", "", "Its application.");
const TAGS: Param = Param::text("tags", "", "Its tags, separated by commas. A search needs one of them.");
const CONTAINS: Param = Param::text("text", "*", "Only this content. `*` stands for any text.");
const BETA: Param = Param::text("betaIps", "", "A gray release for clients at these addresses, separated by commas.");
const TAG: Param = Param::text("tag", "", "A gray release for clients with this tag.");
const GRAY: Param = Param::text("gray", "beta", "Name of a gray release: `beta`, or `tag_` and its tag.");
const SKIP_CHECK: Param = Param::boolean("skipCheck", "false", "Save the content even if its syntax is invalid.");
const MESSAGE: Param = Param::text("message", "More time for the bank", "The reason for the change.");
const EXPECTED: Param =
    Param::text("expectedMd5", "", "Only if the content has this MD5. Empty: only if there is none.");
const NODE: Param = Param::text("address", "127.0.0.1:1", "Main address of a node.");
const BACKUP_VALUES: Param =
    Param::text("content", "kA==", "Values of a backup: a MessagePack list in Base64.").required();
const APPLY: Param = Param::boolean("apply", "false", "Write the values. Default: only compare them.");
const HERE: Param = Param::boolean("here", "true", "Ask no other nodes.");
const RECORDED: Param = Param::boolean("recorded", "true", "Also look at the events of the last hour.");
const USER: Param = Param::text("user", "bob", "Name of a user.");
const TARGET: Param = Param::text("target", "orders", "A part of what was changed.");
const KIND: Param = Param::text("operation", "updateService", "Name of an operation.");
const PASSWORD: Param = Param::text("password", "a new password", "At least 8 characters.").required();
const OLD_PASSWORD: Param = Param::text("oldPassword", "a password", "Required for the caller's own account.");
const KEY: Param =
    Param::text("key", "VGhpcyBpcyBvbmx5IGFuIGV4YW1wbGUsIGRvIG5vdCB1c2UgaXQu", "In Base64. Default: random.");
const REVOKE: Param = Param::boolean("revoke", "false", "End all tokens of earlier keys at once.");

/// Each entry: method, path, operation, handler, parameters, and what else differs from most routes.
macro_rules! routes {
    ($($method:ident $path:literal $id:ident $handler:path, $params:expr $(, $field:ident: $value:expr)*;)*) => {
        /// All operations.
        pub(crate) const ROUTES: &[Route] = &[$(Route {
            params: &$params,
            $($field: $value,)*
            ..Route::new(
                Method::$method,
                concat!("/roster/v1", $path),
                OperationId::$id,
                RouteHandler::Native(|context| Box::pin($handler(context))),
            )
        }),*];
    };
}

routes! {
    Get "/services" ListServices naming::services, [NAMESPACE];
    Get "/services/search" SearchServices search::search, [NAMESPACE, WORDS, FAILING, UNHEALTHY, AFTER, SIZE];
    Post "/services/protection" ProtectService naming::protect, [NAMESPACE, GROUP, SERVICE, THRESHOLD];
    Get "/services/check" GetHealthCheck probes::show, [NAMESPACE, GROUP, SERVICE, CLUSTER];
    Post "/services/check" SetHealthCheck probes::change, [NAMESPACE, GROUP, SERVICE, CLUSTER, CHECKER, CHECK_PORT];
    Get "/services/instances" ListAllInstances service_instances::list,
        [NAMESPACE, GROUP, SERVICE, ADDRESSES, PAGE, PAGE_SIZE];
    Get "/services/subscribers" ListSubscribingClients diagnostics::subscribers, [NAMESPACE, GROUP, SERVICE];
    Get "/services/dependencies" ListDependencies insight::dependencies, [NAMESPACE, GROUP, SERVICE];
    Get "/services/trend" GetServiceTrend insight::service_trend, [NAMESPACE, GROUP, SERVICE, WITHIN];
    Get "/losses" ListLosses insight::losses, [];
    Get "/namespaces" ListVisibleNamespaces naming::namespaces, [];
    Get "/instances" ListInstances naming::instances, [NAMESPACE, GROUP, SERVICE, CLUSTERS, HEALTHY_ONLY, STRONG];
    Post "/instances" RegisterInstance naming::register,
        [NAMESPACE, GROUP, SERVICE, IP, PORT, CLUSTER, WEIGHT, HEALTHY, ENABLED, EPHEMERAL, METADATA];
    Delete "/instances" DeregisterInstance naming::deregister, [NAMESPACE, GROUP, SERVICE, IP, PORT, EPHEMERAL];
    Post "/instances/override" OverrideInstance overrides::change,
        [NAMESPACE, GROUP, SERVICE, IP, PORT, CLUSTER, WEIGHT, ENABLED, RESTORE];
    Post "/instances/drain" DrainInstance drain::drain, [NAMESPACE, GROUP, SERVICE, IP, PORT, TIMEOUT, GRACE, UNDO],
        timeout: drain::LONGEST.saturating_add(OPERATION_TIMEOUT);
    Get "/watch" WatchServices watch_sse::watch, [NAMESPACE, GROUP, ANY_SERVICE, SINCE], content_type: "text/event-stream";
    Get "/explain" Explain diagnostics::explain, [NAMESPACE, GROUP, ANY_SERVICE, ANY_IP, ANY_PORT, WITHIN, LIMIT];
    Get "/clients" FindClients diagnostics::clients, [WORDS, ANY_IP];

    Get "/configs" ListConfigs configs::list, [NAMESPACE, GROUP, PATTERN, NAME_WORDS, APP, TAGS, FORMATS, CONTAINS, LIMIT];
    Get "/configs/content" GetConfig configs::get, [NAMESPACE, GROUP, DATA_ID, Param { example: "", ..GRAY }, REVISION];
    Post "/configs/content" PublishConfig configs::publish,
        [NAMESPACE, GROUP, DATA_ID, CONTENT, FORMAT, DESCRIPTION, APP, TAGS, BETA, TAG, SKIP_CHECK, EXPECTED, MESSAGE],
        body_bytes: CONFIG_BODY_BYTES;
    Delete "/configs/content" RemoveConfig configs::remove,
        [NAMESPACE, GROUP, DATA_ID, Param { example: "", ..GRAY }, EXPECTED, MESSAGE];
    Post "/configs/compare" CompareConfig configs::compare_draft, [NAMESPACE, GROUP, DATA_ID, CONTENT], body_bytes: CONFIG_BODY_BYTES;
    Post "/configs/promote" PromoteGrayRelease configs::promote, [NAMESPACE, GROUP, DATA_ID, GRAY.required(), EXPECTED, MESSAGE];
    Get "/configs/versions" ListConfigVersions configs::history, [NAMESPACE, GROUP, DATA_ID];
    Post "/configs/restore" RestoreConfig configs::restore, [NAMESPACE, GROUP, DATA_ID, REVISION.required(), MESSAGE];
    Get "/configs/listeners" ListConfigListeners configs::listeners, [NAMESPACE, GROUP, DATA_ID];

    Get "/cluster" GetCluster cluster_status::show, [], while_loading: true;
    Get "/cluster/trend" GetClusterTrend insight::cluster_trend, [WITHIN], while_loading: true;
    Post "/cluster/members" JoinCluster cluster_admin::join, [NODE.required()], while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Delete "/cluster/members" RemoveNode cluster_admin::remove, [NODE.required()], while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/promote" PromoteNode cluster_admin::promote, [NODE.required()], while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/demote" DemoteNode cluster_admin::demote, [NODE.required()], while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/leader" TransferLeadership cluster_admin::transfer, [NODE], while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/rebalance" BalanceConnections cluster_admin::rebalance, [], timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/cluster/snapshot" WriteSnapshot cluster_admin::snapshot, [], while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT;
    Get "/cluster/backup" DownloadBackup cluster_admin::backup, [], while_loading: true, timeout: OPERATION_REQUEST_TIMEOUT,
        content_type: "application/octet-stream";
    Post "/cluster/restore" RestoreNamespace cluster_admin::restore, [NAMESPACE.required(), BACKUP_VALUES, APPLY],
        body_bytes: CONFIG_BODY_BYTES, timeout: BATCH_TIMEOUT;
    Get "/origins" ListOrigins origins::list, [origins::CLIENTS];
    Post "/migration/check" CheckMigration origins::check, origins::MIGRATION, timeout: origins::CHECK_TIMEOUT;
    Post "/migration/start" StartMigration origins::start, origins::MIGRATION, timeout: OPERATION_REQUEST_TIMEOUT;
    Post "/migration/switch-config" SwitchConfigs origins::switch_configs, [origins::BACK, origins::WAIVE, origins::FORCE], timeout: origins::CHECK_TIMEOUT;
    Post "/migration/finish" FinishMigration origins::finish, [origins::WAIVE, origins::FORCE], timeout: origins::CHECK_TIMEOUT;
    Post "/migration/abort" AbortMigration origins::abort, [origins::WAIVE, origins::FORCE], timeout: origins::CHECK_TIMEOUT;
    Post "/sites" LinkSite origins::link, origins::LINK, timeout: OPERATION_REQUEST_TIMEOUT;
    Delete "/sites" UnlinkSite origins::unlink, [origins::SITE, origins::WAIVE];
    Post "/services/sites" SetSitePolicy origins::set_policy, [NAMESPACE, GROUP, SERVICE, origins::POLICY];
    Get "/doctor" Examine diagnostics::doctor, [HERE, RECORDED], while_loading: true;

    Get "/access/refusals" ListRefusals auth::refusals, [], while_loading: true;
    Get "/access/audit" ListChanges auth::changes, [TARGET, USER, KIND, WITHIN, LIMIT], while_loading: true;
    Post "/access/key" ChangeTokenKey auth::change_key, [KEY, REVOKE], while_loading: true;
    Post "/access/password" SetPassword auth::set_password, [USER.required(), PASSWORD, OLD_PASSWORD], while_loading: true;
    Post "/access/grant" GrantNamespace auth::grant, [ROLE, NAMESPACE.required(), ACTION, USER.required(), FIRST_PASSWORD];
    Post "/access/logout" Logout auth::log_out, [], while_loading: true;
    Get "/openapi.json" GetDescription openapi::serve, [], while_loading: true;
}
