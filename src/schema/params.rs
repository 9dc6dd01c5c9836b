//! The parameters of the endpoints that have a query. Each has a name, an example and a text for
//! the OpenAPI description.

use roster_model::{CONSISTENCY, Millis};

use crate::{
    ConfigReference, ServiceReference,
    query::{QueryField, QueryFlag, QueryList, QueryNumber, QueryParam, QueryText, param, queries},
};

const NAMESPACE: QueryParam = param("namespace", "public", "Namespace. Default: `public`.");
const GROUP: QueryParam = param("group", "DEFAULT_GROUP", "Group. Default: `DEFAULT_GROUP`.");
const ANY_SERVICE: QueryParam = param(
    "service",
    "orders",
    "Name of the service, without its group.",
);
const SERVICE: QueryParam = ANY_SERVICE.required();
const ANY_IP: QueryParam = param("ip", "10.0.0.1", "Only this IP address.");
const WORDS: QueryParam = param("query", "10.0.", "Beginnings of words.");
const WITHIN: QueryParam = param("withinMillis", "3600000", "Milliseconds until now.");
const LIMIT: QueryParam = param("limit", "100", "The most entries.");
const PAGE_LIMIT: QueryParam = param("limit", "100", "The most entries on the page.");
const AFTER: QueryParam = param("after", "", "The value `next` of the page before.");
const OFFSET: QueryParam = param(
    "offset",
    "0",
    "Skips so many entries, for numbered pages. Not with `after`.",
);
const DATA_ID: QueryParam = param("dataId", "orders.yaml", "Name of the config.").required();
const GRAY: QueryParam = param(
    "gray",
    "",
    "Name of a gray release: `beta`, `tag_` and its tag, or that of a release by label.",
);
const ROLE: QueryParam = param("role", "team-b", "Name of a role.").required();

queries! {
    /// Asks for the services of a namespace, or for one page of them.
    struct ServiceListParams {
        namespace: QueryText = NAMESPACE;
        limit: QueryNumber<usize> = PAGE_LIMIT;
        after: QueryText = AFTER;
    }

    /// Asks for one page of a search for services.
    struct ServiceSearchParams {
        namespace: QueryText = NAMESPACE;
        query: QueryText = WORDS;
        failing: QueryFlag = param("failing", "false", "Only services without an available instance.");
        unhealthy: QueryFlag =
            param("unhealthy", "false", "Only services with unhealthy instances, which are named.");
        count_subscribers: QueryFlag =
            param("countSubscribers", "false", "Also count the subscribers, which asks all nodes.");
        limit: QueryNumber<usize> = PAGE_LIMIT;
        after: QueryText = AFTER;
        sort: QueryText = param(
            "sort",
            "name",
            "Sort all pages by `name`, `group`, `state`, `available`, `healthy` or `instances`. \
             A leading `-` reverses.",
        );
    }

    /// Names a service.
    struct ServiceParams {
        service: ServiceReference = NAMESPACE, GROUP, SERVICE;
    }

    /// Names a service, and a page of its subscribers.
    struct SubscriberListParams {
        service: ServiceReference = NAMESPACE, GROUP, SERVICE;
        limit: QueryNumber<usize> = PAGE_LIMIT;
        after: QueryText = AFTER;
    }

    /// Names the cluster of a service whose health check is shown.
    struct HealthCheckParams {
        service: ServiceReference = NAMESPACE, GROUP, SERVICE;
        cluster: QueryText = param("cluster", "DEFAULT", "Cluster of the instance.");
    }

    /// Asks for one page of all instances of a service.
    struct InstancePageParams {
        service: ServiceReference = NAMESPACE, GROUP, SERVICE;
        address: QueryText =
            param("address", "10.0.", "Parts of `ip:port` to look for, separated by commas.");
        limit: QueryNumber<usize> = PAGE_LIMIT;
        after: QueryText = AFTER;
        offset: QueryNumber<usize> = OFFSET;
        sort: QueryText = param(
            "sort",
            "address",
            "Sort all pages by `address`, `state`, `weight` or `registered`. A leading `-` \
             reverses.",
        );
    }

    /// Names a service, and the period of its trend.
    struct ServiceTrendParams {
        service: ServiceReference = NAMESPACE, GROUP, SERVICE;
        within_millis: QueryNumber<Millis> = WITHIN;
    }

    /// Names the namespace to delete.
    struct DeleteNamespaceParams {
        id: QueryText = param("id", "staging", "Id of the namespace.").required();
    }

    /// Asks for the instances of a service as clients see them, and the suspected ones.
    struct InstanceListParams {
        service: ServiceReference = NAMESPACE, GROUP, SERVICE;
        clusters: QueryList =
            param("clusters", "DEFAULT", "Only these clusters, separated by commas.");
        healthy_only: QueryFlag = param("healthyOnly", "false", "Omit unhealthy instances.");
        consistency: QueryText = param(
            CONSISTENCY,
            "strong",
            "With `strong`, the response contains all changes of persistent instances that any \
             node acknowledged before the request. It fails if there is no majority of voters.",
        );
    }

    /// Names the instance to deregister. The port has a wide type, because a number out of range
    /// has an error of its own.
    struct DeregistrationParams {
        service: ServiceReference = NAMESPACE, GROUP, SERVICE;
        ip: QueryText =
            param("ip", "10.0.0.1", "IP address or host name of the instance.").required();
        port: QueryNumber<i64> =
            param("port", "8080", "Port of the instance, 0 to 65535.").required();
        ephemeral: QueryFlag = param(
            "ephemeral",
            "true",
            "`true` for an ephemeral, `false` for a persistent instance.",
        );
    }

    /// Names a host within a namespace.
    struct HostParams {
        namespace: QueryText = NAMESPACE;
        ip: QueryText = param("ip", "10.0.0.9", "IP address or host name.").required();
    }

    /// Filters the list of what is disabled or in maintenance.
    struct DisabledListParams {
        namespace: QueryText = param("namespace", "public", "Namespace. Default: `*`, for all.");
        ip: QueryText = ANY_IP;
    }

    /// Says which services to watch, and from when.
    struct WatchParams {
        scope: ServiceReference = NAMESPACE, GROUP, ANY_SERVICE;
        last_revision: QueryText =
            param("lastRevision", "", "The last revision that the caller got, or `now`.");
    }

    /// Chooses the instances to explain. A service without a name stands for all services.
    struct ExplainParams {
        service: ServiceReference = NAMESPACE, GROUP, ANY_SERVICE;
        ip: QueryText = ANY_IP;
        port: QueryNumber<u16> = param("port", "8080", "Only this port.");
        only_namespace: QueryText =
            param("onlyNamespace", "public", "Without a service: only this namespace.");
        within_millis: QueryNumber<Millis> = WITHIN;
        limit: QueryNumber<usize> = LIMIT;
    }

    /// Says whose losses are listed.
    struct LossParams {
        namespace: QueryText = param("namespace", "public", "Namespace. Default: `*`, for all.");
    }

    /// Searches for subscribing clients.
    struct ClientSearchParams {
        query: QueryText = WORDS;
        ip: QueryText = ANY_IP;
    }

    /// Filters the list of configs.
    struct ConfigListParams {
        namespace: QueryText = NAMESPACE;
        group: QueryText = GROUP;
        data_id: QueryText =
            param("dataId", "orders*", "`*` stands for any text, here and in `group`.");
        query: QueryText = param("query", "orders", "Parts of the name or the group, in any case.");
        app: QueryText = param("app", "", "Its application.");
        tags: QueryList =
            param("tags", "", "Its tags, separated by commas. A search needs one of them.");
        format: QueryText = param("format", "yaml", "Only these formats, separated by commas.");
        content: QueryText = param("content", "*", "Only this content. `*` stands for any text.");
        ignore_case: QueryFlag = param("ignoreCase", "true", "All filters match in any case.");
        config_ids: QueryList =
            param("configIds", "", "Only the configs with these ids, separated by commas.");
        gray_only: QueryFlag =
            param("grayOnly", "false", "Only the configs that have a running gray release.");
        limit: QueryNumber<usize> = PAGE_LIMIT;
        after: QueryText = AFTER;
        offset: QueryNumber<usize> = OFFSET;
        sort: QueryText = param(
            "sort",
            "name",
            "Sort all pages by `name`, `format`, `bytes`, `changed` or `by`. A leading `-` reverses.",
        );
        count_matches: QueryFlag =
            param("countMatches", "true", "Counts the matches on all pages, in `total`.");
    }

    /// Names the namespace whose applied contents are listed.
    struct AppliedConfigParams {
        namespace: QueryText = NAMESPACE;
    }

    /// Names a config.
    struct ConfigParams {
        config: ConfigReference = NAMESPACE, GROUP, DATA_ID;
    }

    /// Names a config, one of its gray releases, or one of its versions.
    struct ConfigContentParams {
        config: ConfigReference = NAMESPACE, GROUP, DATA_ID;
        gray: QueryText = GRAY;
        revision: QueryNumber<u64> = param("revision", "1", "A version of the config.");
    }

    /// Names the config or the gray release to remove.
    struct RemoveConfigParams {
        config: ConfigReference = NAMESPACE, GROUP, DATA_ID;
        gray: QueryText = GRAY;
        expected_md5: QueryText = param(
            "expectedMd5",
            "",
            "Only if the content has this MD5. Empty: only if there is none.",
        )
        .secret();
        message: QueryText =
            param("message", "More time for the bank", "The reason for the change.");
    }

    /// The period of the cluster's trend, and whose instances it counts.
    struct ClusterTrendParams {
        namespace: QueryText = param(
            "namespace",
            "public",
            "Count only the instances of this namespace, or with `*` of all whose services the \
             user may list. Default: count all instances.",
        );
        within_millis: QueryNumber<Millis> = WITHIN;
    }

    /// Names the member to remove from the cluster.
    struct RemoveNodeParams {
        address: QueryText = param("address", "127.0.0.1:1", "Main address of a node.").required();
    }

    /// Says how much to find out about the origins.
    struct OriginListParams {
        detailed: QueryFlag = param(
            "detailed",
            "true",
            "Also find the clients of Nacos, moved services, failovers and blockers.",
        );
    }

    /// Names the site to unlink.
    struct UnlinkSiteParams {
        site: QueryText = param("site", "west", "Name of the site.").required();
        waive: QueryList = param("waive", "", "Do it despite these blockers, separated by commas.");
    }

    /// Says where to look for problems.
    struct DoctorParams {
        local: QueryFlag = param("local", "true", "Ask no other nodes.");
        include_history: QueryFlag =
            param("includeHistory", "true", "Also look at the events of the last hour.");
    }

    /// Names the user to delete.
    struct DeleteUserParams {
        user: QueryText = param("user", "carol", "Name of a user.").required();
    }

    /// Names the user whose old passwords end.
    struct FinishRotationParams {
        user: QueryText = param("user", "bob", "Name of a user.").required();
    }

    /// Names the external identity to restore.
    struct RestoreIdentityParams {
        identity: QueryText =
            param("identity", "ann", "Issuer and subject, or the subject alone.").required();
    }

    /// Names a role, and the user who loses it.
    struct RemoveRoleParams {
        role: QueryText = ROLE;
        user: QueryText = param("user", "bob", "Name of a user.").required();
    }

    /// Names a role, and the permission that it loses.
    struct RemovePermissionParams {
        role: QueryText = ROLE;
        resource: QueryText =
            param("resource", "public:*:config/*", "What the permission is for.").required();
        action: QueryText =
            param("action", "r", "`r` to read, `w` to change, `rw` for both.").required();
    }

    /// Filters the audit log.
    struct AuditParams {
        target: QueryText = param("target", "orders", "A part of what was changed.");
        user: QueryText = param("user", "bob", "Name of a user. `*` is a wildcard.");
        operation: QueryText =
            param("operation", "updateService", "Name of an operation. `*` is a wildcard.");
        namespace: QueryText = param("namespace", "public", "Id of a namespace. Default: all.");
        within_millis: QueryNumber<Millis> = WITHIN;
        start_at: QueryNumber<Millis> =
            param("startAt", "1800000000000", "The earliest time, in milliseconds since 1970.");
        end_at: QueryNumber<Millis> =
            param("endAt", "4100000000000", "The latest time, in milliseconds since 1970.");
        limit: QueryNumber<usize> = LIMIT;
    }
}
