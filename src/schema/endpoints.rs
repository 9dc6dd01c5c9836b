//! The endpoints of the native API, each with its input and its output. `roster_ops::endpoints`
//! has three more, whose outputs are records of other crates.

use crate::*;

/// Lists the services of a namespace.
pub static LIST_SERVICES: Endpoint<ServiceListParams, ServiceList> =
    Endpoint::get("/roster/v1/services");

/// Deletes a service that has no instances, with its settings.
pub static DELETE_SERVICE: Endpoint<ServiceParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/services");

/// Finds services by the beginnings of words.
pub static SEARCH_SERVICES: Endpoint<ServiceSearchParams, ServiceSearchResult> =
    Endpoint::get("/roster/v1/services/search");

/// Sets or removes the protection threshold of a service.
pub static PROTECT_SERVICE: Endpoint<ProtectionRequest, ProtectionResponse> =
    Endpoint::post("/roster/v1/services/protection");

/// Shows the health check of a cluster of a service.
pub static GET_HEALTH_CHECK: Endpoint<HealthCheckParams, ClusterHealthCheck> =
    Endpoint::get("/roster/v1/services/check");

/// Replaces the health check of a cluster of a service.
pub static SET_HEALTH_CHECK: Endpoint<HealthCheckRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/services/check");

/// Lists the instances of a service for operators, including disabled ones.
pub static LIST_ALL_INSTANCES: Endpoint<InstancePageParams, InstancePage> =
    Endpoint::get("/roster/v1/services/instances");

/// Lists the subscribers of a service on all nodes.
pub static LIST_SUBSCRIBERS: Endpoint<SubscriberListParams, SubscriberList> =
    Endpoint::get("/roster/v1/services/subscribers");

/// Lists the callers and the callees of a service.
pub static LIST_DEPENDENCIES: Endpoint<ServiceParams, DependencyList> =
    Endpoint::get("/roster/v1/services/dependencies");

/// Counts the instances of a service over time.
pub static GET_SERVICE_TREND: Endpoint<ServiceTrendParams, ServiceTrendReport> =
    Endpoint::get("/roster/v1/services/trend");

/// Lists the services that have lost instances.
pub static LIST_LOSSES: Endpoint<LossParams, IncidentList> = Endpoint::get("/roster/v1/losses");

/// Lists the namespaces in which the user may read something.
pub static LIST_NAMESPACES: Endpoint<NoInput, NamespaceList> =
    Endpoint::get("/roster/v1/namespaces");

/// Creates a namespace.
pub static CREATE_NAMESPACE: Endpoint<CreateNamespaceRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/namespaces");

/// Changes the name or the description of a namespace.
pub static UPDATE_NAMESPACE: Endpoint<UpdateNamespaceRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/namespaces/update");

/// Deletes an unused namespace without configs and instances, and its empty services.
pub static DELETE_NAMESPACE: Endpoint<DeleteNamespaceParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/namespaces");

/// Lists the instances of a service as clients see them, and the suspected ones.
pub static LIST_INSTANCES: Endpoint<InstanceListParams, InstanceList> =
    Endpoint::get("/roster/v1/instances");

/// Registers an instance that needs no heartbeats.
pub static REGISTER_INSTANCE: Endpoint<RegistrationRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/instances");

/// Deregisters such an instance, or a persistent one.
pub static DEREGISTER_INSTANCE: Endpoint<DeregistrationParams, DeregistrationResponse> =
    Endpoint::delete("/roster/v1/instances");

/// Overrides values that the client of an instance publishes.
pub static OVERRIDE_INSTANCE: Endpoint<OverrideRequest, OverrideResponse> =
    Endpoint::post("/roster/v1/instances/override");

/// Takes an instance out of all lists, and waits until no client uses it.
pub static DRAIN_INSTANCE: Endpoint<DrainRequest, DrainResponse> =
    Endpoint::post("/roster/v1/instances/drain");

/// Drains the instances of all services at an IP address and port.
pub static DRAIN_ALL_INSTANCES: Endpoint<DrainAllRequest, DrainResponse> =
    Endpoint::post("/roster/v1/instances/drain-all");

/// Lists the hosts in maintenance, and the instances that callers do not get.
pub static LIST_DISABLED_INSTANCES: Endpoint<DisabledListParams, DisabledList> =
    Endpoint::get("/roster/v1/instances/disabled");

/// Puts a host into maintenance, and waits until no client uses its instances.
pub static DRAIN_HOST: Endpoint<HostDrainRequest, DrainResponse> =
    Endpoint::post("/roster/v1/hosts/maintenance");

/// Ends the maintenance of a host, and returns it.
pub static ENABLE_HOST: Endpoint<HostParams, HostMaintenance> =
    Endpoint::delete("/roster/v1/hosts/maintenance");

/// Streams services and their changes as server-sent events.
pub static WATCH_SERVICES: Endpoint<WatchParams, RawBody> = Endpoint::get_raw("/roster/v1/watch");

/// Tells what happened to some instances, and why.
pub static EXPLAIN: Endpoint<ExplainParams, ExplainResponse> = Endpoint::get("/roster/v1/explain");

/// Finds subscribing clients by address or application.
pub static FIND_CLIENTS: Endpoint<ClientSearchParams, ClientSearchResult> =
    Endpoint::get("/roster/v1/clients");

/// Lists configs without their contents.
pub static LIST_CONFIGS: Endpoint<ConfigListParams, ConfigList> =
    Endpoint::get("/roster/v1/configs");

/// Lists what declarative writes last wrote to the configs of a namespace.
pub static LIST_APPLIED_CONFIGS: Endpoint<AppliedConfigParams, AppliedConfigList> =
    Endpoint::get("/roster/v1/configs/applied");

/// Returns a config, a gray release or a former version.
pub static GET_CONFIG: Endpoint<ConfigContentParams, ConfigDocument> =
    Endpoint::get("/roster/v1/configs/content");

/// Sets the content of a config, or starts a gray release.
pub static PUBLISH_CONFIG: Endpoint<PublishRequest, PublishResponse> =
    Endpoint::post("/roster/v1/configs/content");

/// Removes a config, or stops a gray release.
pub static REMOVE_CONFIG: Endpoint<RemoveConfigParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/configs/content");

/// Compares a draft with the current content, and checks its syntax.
pub static COMPARE_CONFIG: Endpoint<CompareRequest, DraftComparison> =
    Endpoint::post("/roster/v1/configs/compare");

/// Gives the content of a gray release to all clients.
pub static PROMOTE_GRAY_RELEASE: Endpoint<PromoteRequest, PublishResponse> =
    Endpoint::post("/roster/v1/configs/promote");

/// Lists the versions of a config, the newest first.
pub static LIST_CONFIG_VERSIONS: Endpoint<ConfigParams, ConfigVersionList> =
    Endpoint::get("/roster/v1/configs/versions");

/// Makes a former version the current one.
pub static RESTORE_CONFIG: Endpoint<RestoreConfigRequest, RestoreConfigResponse> =
    Endpoint::post("/roster/v1/configs/restore");

/// Lists the listeners of a config on all nodes.
pub static LIST_CONFIG_LISTENERS: Endpoint<ConfigParams, ConfigListenerList> =
    Endpoint::get("/roster/v1/configs/listeners");

/// Copies a config.
pub static CLONE_CONFIGS: Endpoint<CloneRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/configs/clone");

/// Publishes and removes configs declaratively.
pub static APPLY_CONFIGS: Endpoint<ApplyRequest, ApplyResponse> =
    Endpoint::post("/roster/v1/configs/apply");

/// Reverts the config changes of one request.
pub static REVERT_CONFIGS: Endpoint<RevertRequest, RevertResponse> =
    Endpoint::post("/roster/v1/configs/revert");

/// Takes a step of a rollout, promotes it, or rolls it back.
pub static ADVANCE_ROLLOUT: Endpoint<AdvanceRolloutRequest, AdvanceRolloutResponse> =
    Endpoint::post("/roster/v1/configs/rollouts/advance");

/// Lists the hosts that listen to some configs, with the state of their instances.
pub static SURVEY_ROLLOUT: Endpoint<RolloutSurveyRequest, RolloutSurvey> =
    Endpoint::post("/roster/v1/configs/rollouts/survey");

/// Publishes the configs in a zip file.
pub static IMPORT_CONFIGS: Endpoint<ImportRequest, ImportResponse> =
    Endpoint::post("/roster/v1/configs/import");

/// Tells what some changes would do, without making them.
pub static PLAN_CHANGES: Endpoint<PlanRequest, ChangePlan> = Endpoint::post("/roster/v1/plans");

/// Shows the members and the Raft group as one node sees them.
pub static GET_CLUSTER: Endpoint<NoInput, ClusterStatus> = Endpoint::get("/roster/v1/cluster");

/// Collects what each node says about itself.
pub static LIST_NODES: Endpoint<NoInput, NodeList> = Endpoint::get("/roster/v1/cluster/nodes");

/// Shows the load of the cluster over time.
pub static GET_CLUSTER_TREND: Endpoint<ClusterTrendParams, ClusterTrendReport> =
    Endpoint::get("/roster/v1/cluster/trend");

/// Adds a new node to the cluster.
pub static JOIN_CLUSTER: Endpoint<MemberRequest, MemberResponse> =
    Endpoint::post("/roster/v1/cluster/members");

/// Removes a node from the cluster.
pub static REMOVE_NODE: Endpoint<RemoveNodeParams, MemberResponse> =
    Endpoint::delete("/roster/v1/cluster/members");

/// Makes a member a voter.
pub static PROMOTE_NODE: Endpoint<MemberRequest, MemberResponse> =
    Endpoint::post("/roster/v1/cluster/promote");

/// Makes a member a non-voter.
pub static DEMOTE_NODE: Endpoint<MemberRequest, MemberResponse> =
    Endpoint::post("/roster/v1/cluster/demote");

/// Makes another node the Raft leader.
pub static TRANSFER_LEADERSHIP: Endpoint<TransferRequest, MemberResponse> =
    Endpoint::post("/roster/v1/cluster/leader");

/// Moves clients until all nodes have about as many connections.
pub static BALANCE_CONNECTIONS: Endpoint<NoInput, RebalanceReport> =
    Endpoint::post("/roster/v1/cluster/rebalance");

/// Raises the cluster version to that of the release that all members run.
pub static FINISH_UPGRADE: Endpoint<NoInput, UpgradeResponse> =
    Endpoint::post("/roster/v1/cluster/upgrade/finish");

/// Lets a restored or recovered cluster write to the Nacos of its migration, and to Kubernetes.
pub static RESUME_EXPORTS: Endpoint<NoInput, ChangeResponse> =
    Endpoint::post("/roster/v1/cluster/resume-exports");

/// Begins a Raft snapshot on the node that is asked.
pub static WRITE_SNAPSHOT: Endpoint<NoInput, ChangeResponse> =
    Endpoint::post("/roster/v1/cluster/snapshot");

/// Streams all persistent data as a file.
pub static DOWNLOAD_BACKUP: Endpoint<NoInput, RawBody> =
    Endpoint::get_raw("/roster/v1/cluster/backup");

/// Records that a backup was checked and stored.
pub static CONFIRM_BACKUP: Endpoint<NoInput, ChangeResponse> =
    Endpoint::post("/roster/v1/cluster/backup/confirm");

/// Compares values of a backup with the cluster, and may restore them.
pub static RESTORE_NAMESPACE: Endpoint<RestoreNamespaceRequest, RestoreNamespaceResponse> =
    Endpoint::post("/roster/v1/namespaces/restore");

/// Starts a migration from Nacos, or changes its settings.
pub static START_MIGRATION: Endpoint<MigrationRequest, MigrationStartResponse> =
    Endpoint::post("/roster/v1/migration/start");

/// Chooses the side of a migration on which configs are changed.
pub static SWITCH_CONFIGS: Endpoint<SwitchConfigsRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/migration/switch-config");

/// Completes the migration.
pub static FINISH_MIGRATION: Endpoint<BlockerWaiver, ChangeResponse> =
    Endpoint::post("/roster/v1/migration/finish");

/// Gives up the migration.
pub static ABORT_MIGRATION: Endpoint<BlockerWaiver, ChangeResponse> =
    Endpoint::post("/roster/v1/migration/abort");

/// Links another site, or changes the settings of its link.
pub static LINK_SITE: Endpoint<SiteLinkRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/sites");

/// Ends the link to a site.
pub static UNLINK_SITE: Endpoint<UnlinkSiteParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/sites");

/// Sets when the callers of a service get the instances of linked sites.
pub static SET_SITE_POLICY: Endpoint<SitePolicyRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/services/sites");

/// Tells what is wrong with the cluster, and what to do.
pub static GET_DOCTOR_REPORT: Endpoint<DoctorParams, DoctorReport> =
    Endpoint::get("/roster/v1/doctor");

/// Lists all users, roles and permissions.
pub static LIST_ACCOUNTS: Endpoint<NoInput, AccountList> =
    Endpoint::get("/roster/v1/access/accounts");

/// Creates the first admin.
pub static CREATE_FIRST_ADMIN: Endpoint<FirstAdminRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/access/admin");

/// Creates a user without roles.
pub static CREATE_USER: Endpoint<CreateUserRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/access/users");

/// Deletes a user.
pub static DELETE_USER: Endpoint<DeleteUserParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/access/users");

/// Gives a role to a user.
pub static ADD_ROLE: Endpoint<RoleAssignment, ChangeResponse> =
    Endpoint::post("/roster/v1/access/role-bindings");

/// Takes a role from a user.
pub static REMOVE_ROLE: Endpoint<RemoveRoleParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/access/role-bindings");

/// Gives a permission to a role.
pub static ADD_PERMISSION: Endpoint<RolePermission, PermissionResponse> =
    Endpoint::post("/roster/v1/access/permissions");

/// Takes a permission from a role.
pub static REMOVE_PERMISSION: Endpoint<RemovePermissionParams, PermissionResponse> =
    Endpoint::delete("/roster/v1/access/permissions");

/// Sets the password of a user.
pub static SET_PASSWORD: Endpoint<PasswordRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/access/password");

/// Lists the old passwords that are still valid, and who uses them on all nodes.
pub static LIST_ROTATIONS: Endpoint<NoInput, RotationList> =
    Endpoint::get("/roster/v1/access/rotations");

/// Changes the expiry of a user's old passwords.
pub static EXTEND_ROTATION: Endpoint<ExtendRotationRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/access/rotations");

/// Revokes a user's old passwords.
pub static FINISH_ROTATION: Endpoint<FinishRotationParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/access/rotations");

/// Lets a role use a namespace, and gives the role to a user.
pub static GRANT_NAMESPACE: Endpoint<GrantRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/access/grant");

/// Lists the external identities of all nodes.
pub static LIST_IDENTITIES: Endpoint<NoInput, IdentityList> =
    Endpoint::get("/roster/v1/access/identities");

/// Revokes an external identity.
pub static REVOKE_IDENTITY: Endpoint<RevokeIdentityRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/access/revocations");

/// Lets a revoked identity in again.
pub static RESTORE_IDENTITY: Endpoint<RestoreIdentityParams, ChangeResponse> =
    Endpoint::delete("/roster/v1/access/revocations");

/// Lists the requests that were rejected lately.
pub static LIST_REJECTIONS: Endpoint<NoInput, RejectionList> =
    Endpoint::get("/roster/v1/access/rejections");

/// Signs tokens with another key from now on.
pub static CHANGE_TOKEN_KEY: Endpoint<TokenKeyRequest, ChangeResponse> =
    Endpoint::post("/roster/v1/access/token-key");

/// Checks a password, and returns a token.
pub static LOGIN: Endpoint<LoginRequest, LoginResponse> = Endpoint::post("/roster/v1/access/login");

/// Begins a sign-in at the provider of single sign-on.
pub static BEGIN_DEVICE_LOGIN: Endpoint<NoInput, DeviceLogin> =
    Endpoint::post("/roster/v1/access/login/device");

/// Asks whether such a sign-in is complete.
pub static POLL_DEVICE_LOGIN: Endpoint<DevicePollRequest, DevicePollResponse> =
    Endpoint::post("/roster/v1/access/login/device/token");

/// Revokes the token of the request.
pub static LOGOUT: Endpoint<NoInput, ChangeResponse> = Endpoint::post("/roster/v1/access/logout");

/// Returns the OpenAPI description.
pub static GET_OPENAPI: Endpoint<NoInput, RawBody> = Endpoint::get_raw("/roster/v1/openapi.json");
