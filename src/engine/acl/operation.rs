//! The table of all operations, with the permission that each needs.
//!
//! All protocols use this table. So an operation needs the same permission over gRPC and over HTTP.

/// The services or configs that a request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// One service.
    Service,
    /// All services of a group.
    Group,
    /// All services of a namespace.
    Namespace,
    /// All services.
    Everything,
    /// One config.
    Config,
    /// Any number of configs. Each needs its permission. A list leaves out what the user may not
    /// read.
    Configs,
    /// The configs of an MCP server or an agent, and the service with its endpoints.
    Entry,
}

/// Who may perform an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Everybody, without authentication.
    Nothing,
    /// Every authenticated user.
    Login,
    /// Users that may read these services.
    Read(Scope),
    /// Users that may change these services.
    Write(Scope),
    /// The user whose account it is, and admins.
    OwnAccount,
    /// Only admins.
    Admin,
}

impl Need {
    /// The need in a few words, for documentation.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Login => "login",
            Self::Read(Scope::Service) => "read service",
            Self::Read(Scope::Group) => "read group",
            Self::Read(Scope::Namespace) => "read namespace",
            Self::Read(Scope::Everything) => "read everything",
            Self::Read(Scope::Config) => "read config",
            Self::Read(Scope::Configs) => "read each config",
            Self::Read(Scope::Entry) => "read entry",
            Self::Write(Scope::Service) => "write service",
            Self::Write(Scope::Group) => "write group",
            Self::Write(Scope::Namespace) => "write namespace",
            Self::Write(Scope::Everything) => "write everything",
            Self::Write(Scope::Config) => "write config",
            Self::Write(Scope::Configs) => "write each config",
            Self::Write(Scope::Entry) => "write entry",
            Self::OwnAccount => "own account",
            Self::Admin => "admin",
        }
    }
}

macro_rules! is_given {
    () => {
        false
    };
    ($word:ident) => {
        true
    };
}

/// Each entry: the operation, its name, its need, and whether it is `Audited`.
macro_rules! operations {
    ($(
        $(#[doc = $summary:literal])+
        $id:ident $name:literal $need:expr $(, $audited:ident)?;
    )*) => {
        /// An operation, whatever protocol it is requested over.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum OperationId {
            $($(#[doc = $summary])+ $id,)*
        }

        impl OperationId {
            /// All operations.
            pub const ALL: &[Self] = &[$(Self::$id),*];

            /// Unique name, a verb and a noun.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$id => $name,)* }
            }

            /// What it does, in a sentence.
            pub const fn summary(self) -> &'static str {
                match self { $(Self::$id => concat!($($summary),+).trim_ascii_start(),)* }
            }

            /// Who may perform it.
            pub const fn need(self) -> Need {
                use Need::{Admin, Login, Nothing, OwnAccount, Read, Write};
                use Scope::{Config, Configs, Entry, Everything, Group, Namespace, Service};
                match self { $(Self::$id => $need,)* }
            }

            /// Whether the audit log has it: changes by people and tools, but not what clients do
            /// all the time.
            pub const fn is_audited(self) -> bool {
                match self { $(Self::$id => is_given!($($audited)?),)* }
            }
        }
    };
}

impl OperationId {
    /// Whether it is refused to a login with an old password: each change of the own account, and
    /// each audited operation of admins. Many of the latter lead to lasting access, such as a new
    /// user, a new member, or a backup with the key that signs tokens.
    pub const fn needs_current_password(self) -> bool {
        match self.need() {
            Need::OwnAccount => true,
            Need::Admin => self.is_audited(),
            Need::Nothing | Need::Login | Need::Read(_) | Need::Write(_) => false,
        }
    }
}

operations! {
    /// Registers an instance. It replaces the instance that was registered with the same address
    /// before.
    RegisterInstance "registerInstance" Write(Service);
    /// Deregisters an instance. It is not an error if the instance does not exist.
    DeregisterInstance "deregisterInstance" Write(Service);
    /// Returns one instance, even if it is disabled.
    GetInstance "getInstance" Read(Service);
    /// Lists the instances of a service that clients can use.
    ListInstances "listInstances" Read(Service);
    /// Lists all instances of a service, including disabled ones. Some paths do this in pages.
    ListAllInstances "listAllInstances" Read(Service);
    /// Sends a heartbeat of an instance.
    BeatInstance "beatInstance" Write(Service);
    /// Registers an instance, or sends a heartbeat of it.
    RegisterOrBeatInstance "registerOrBeatInstance" Write(Service);
    /// Sets weight, `enabled` and metadata of an instance. Values that are left out are reset. The
    /// values that the client publishes are kept and hidden.
    UpdateInstance "updateInstance" Write(Service), Audited;
    /// Sets weight, `enabled` or metadata of an existing instance. Values that are left out are
    /// kept.
    AmendInstance "amendInstance" Write(Service), Audited;
    /// Sets weight or `enabled` of an instance, and returns the values before and after.
    OverrideInstance "overrideInstance" Write(Service), Audited;
    /// Takes an instance out of all lists, and waits until nobody uses it any more.
    DrainInstance "drainInstance" Write(Service), Audited;
    /// Drains the instances of all services at an IP address and port. Each service needs the
    /// permission.
    DrainAllInstances "drainAllInstances" Write(Service), Audited;
    /// Puts a host into maintenance, and waits until nobody uses its instances any more.
    DrainHost "drainHost" Write(Namespace), Audited;
    /// Ends the maintenance of a host.
    EnableHost "enableHost" Write(Namespace), Audited;
    /// Lists the hosts in maintenance, and the instances that are disabled, drained or in
    /// maintenance. What the user may not read is left out.
    ListDisabledInstances "listDisabledInstances" Login;
    /// Adds metadata to instances.
    AddInstancesMetadata "addInstancesMetadata" Write(Service), Audited;
    /// Removes metadata that was added to instances, by key. Metadata that the clients publish
    /// stays.
    RemoveInstancesMetadata "removeInstancesMetadata" Write(Service), Audited;
    /// Lists the names of the services of a group in pages, and the number of all.
    ListServiceNames "listServiceNames" Read(Group);
    /// Creates a service without instances.
    CreateService "createService" Write(Service), Audited;
    /// Replaces protection threshold, metadata and selector of a service.
    UpdateService "updateService" Write(Service), Audited;
    /// Deletes a service that has no instances, with its settings.
    RemoveService "removeService" Write(Service), Audited;
    /// Returns the settings of a service and its clusters.
    GetService "getService" Read(Service);
    /// Lists the types of selectors.
    ListSelectorTypes "listSelectorTypes" Login;
    /// Replaces the settings of a cluster of a service.
    UpdateCluster "updateCluster" Write(Service), Audited;
    /// Sets the health of a persistent instance. The health check of its cluster must be `NONE`.
    SetHealth "setHealth" Write(Service), Audited;
    /// Lists the types of health checks, with their settings.
    ListHealthCheckers "listHealthCheckers" Login;
    /// Returns a greeting.
    Greet "greet" Nothing;
    /// Lists the services of a namespace, with their instances or the number of them.
    ListServices "listServices" Read(Namespace);
    /// Lists the addresses of a service, and whether each is healthy.
    ListStatuses "listStatuses" Read(Service);
    /// Lists the names of all services, by namespace.
    ListAllServiceNames "listAllServiceNames" Read(Namespace);
    /// Lists the subscribers of a service. The v1 API lists those of all services whose name
    /// contains `serviceName`.
    ListSubscribers "listSubscribers" Read(Namespace);
    /// Lists the ids of all clients.
    ListClients "listClients" Read(Everything);
    /// Returns a client, and when it last changed what it publishes.
    GetClient "getClient" Read(Everything);
    /// Lists the instances that a client publishes, with their services.
    ListPublishedByClient "listPublishedByClient" Read(Everything);
    /// Lists the services that a client subscribes to.
    ListSubscribedByClient "listSubscribedByClient" Read(Everything);
    /// Lists the instances of a service, with the clients that publish them.
    ListPublishers "listPublishers" Read(Service);
    /// Lists the clients that subscribe to a service.
    ListSubscribingClients "listSubscribingClients" Read(Service);
    /// Returns the node that is responsible for the client with this address.
    GetResponsibleNode "getResponsibleNode" Login;
    /// Lists all instances as Prometheus targets.
    ListTargets "listTargets" Read(Everything);
    /// Lists the instances of a namespace, or of its services with one name, as Prometheus targets.
    ListTargetsOfNamespace "listTargetsOfNamespace" Read(Namespace);
    /// Lists all namespaces, the default one first. The v1 API can also return one, or check
    /// whether an id exists.
    ListNamespaces "listNamespaces" Login;
    /// Returns one namespace.
    GetNamespace "getNamespace" Login;
    /// Returns whether a namespace with this id exists, as a boolean or as 1 or 0.
    ExistsNamespace "existsNamespace" Login;
    /// Creates a namespace.
    CreateNamespace "createNamespace" Admin, Audited;
    /// Changes name and description of a namespace. It is not an error if the namespace does not
    /// exist.
    UpdateNamespace "updateNamespace" Admin, Audited;
    /// Deletes a namespace. If it is unused, its empty services and the permissions that name it are
    /// deleted too. It is not an error if the namespace does not exist.
    DeleteNamespace "deleteNamespace" Admin, Audited;
    /// Shows all switches of the server.
    GetSwitches "getSwitches" Login;
    /// Sets one switch. An unknown name is not an error, and changes nothing.
    SetSwitch "setSwitch" Admin, Audited;
    /// Returns the status of the server, and numbers of services and clients. Clients use it as a
    /// health check.
    GetMetrics "getMetrics" Nothing;
    /// Returns the number of pushes since the start, and how many were acknowledged.
    GetPushState "getPushState" Login;
    /// Sets the log level. Unknown loggers and levels are ignored.
    SetLogLevel "setLogLevel" Admin, Audited;
    /// Returns the configuration of the server.
    GetServerState "getServerState" Nothing;
    /// Says which AI features of Nacos 3 this server has.
    GetAiCapabilities "getAiCapabilities" Nothing;
    /// Returns the announcement that the console shows.
    GetAnnouncement "getAnnouncement" Nothing;
    /// Returns the guide that the console shows when it is disabled. It is empty.
    GetGuide "getGuide" Nothing;
    /// Succeeds while the server runs.
    IsLive "isLive" Nothing;
    /// Succeeds when the server is ready for clients, and fails while it starts or stops.
    IsReady "isReady" Nothing;
    /// Sends a command to the Raft group, in a JSON body or a form.
    CommandRaft "commandRaft" Admin, Audited;
    /// Lists the id generators. There are none.
    ListIdGenerators "listIdGenerators" Login;
    /// Returns this node.
    GetNode "getNode" Login;
    /// Returns the state of this node.
    GetNodeState "getNodeState" Login;
    /// Lists the nodes of the cluster.
    ListNodes "listNodes" Login;
    /// Lists the addresses of all nodes.
    ListNodeAddresses "listNodeAddresses" Login;
    /// Returns whether the given nodes are all members, and changes nothing. The nodes are in a
    /// JSON body or a form. To add a node, use `roster cluster add`.
    UpdateNodes "updateNodes" Admin;
    /// Accepts `file` and changes nothing: nodes find each other by their settings.
    SetLookup "setLookup" Admin;
    /// Always rejected, as by Nacos.
    LeaveCluster "leaveCluster" Admin;
    /// Lists the connections of this node.
    ListConnections "listConnections" Admin;
    /// Returns the number of connected clients of each node. Nodes that do not respond are left
    /// out.
    GetConnectionCounts "getConnectionCounts" Admin;
    /// Asks connected clients to connect to another node, until `count` clients are left.
    LimitConnections "limitConnections" Admin, Audited;
    /// Asks one client to connect to another node. It is not an error if the client is not
    /// connected.
    MoveConnection "moveConnection" Admin, Audited;
    /// Asks clients of nodes with too many connections to connect to another node.
    BalanceConnections "balanceConnections" Admin, Audited;
    /// Checks a user name and a password, and returns a token.
    Login "login" Nothing;
    /// Begins a sign-in at the provider of single sign-on, for a program without a browser.
    BeginDeviceLogin "beginDeviceLogin" Nothing;
    /// Asks whether that sign-in is complete, and then returns a token.
    PollDeviceLogin "pollDeviceLogin" Nothing;
    /// Ends the token of the request, on all nodes.
    Logout "logout" OwnAccount;
    /// Lists the addresses of all nodes, for clients that look for one.
    ListServers "listServers" Nothing;
    /// Subscribes to a service.
    Subscribe "subscribe" Read(Service);
    /// Finds services by the beginnings of words, in pages. Services that the user may not read are
    /// left out.
    SearchServices "searchServices" Login;
    /// Lists the services that lost instances, the worst first. Services that the user may not read
    /// are left out.
    ListLosses "listLosses" Login;
    /// Lists the callers and the callees of a service. Services that the user may not read are left
    /// out.
    ListDependencies "listDependencies" Read(Service);
    /// Returns the numbers of all and of healthy instances of a service over time.
    GetServiceTrend "getServiceTrend" Read(Service);
    /// Returns the instances, connections and push latency of the cluster over time.
    GetClusterTrend "getClusterTrend" Login;
    /// Lists the namespaces in which the user may read something, also those that nobody created.
    ListVisibleNamespaces "listVisibleNamespaces" Login;
    /// Returns what is wrong with the cluster and its clients, and what to do. The user must also
    /// be allowed to read all configs.
    GetDoctorReport "getDoctorReport" Read(Everything);
    /// Watches services and their changes. Services that the user may not read are left out.
    WatchServices "watchServices" Login;
    /// Finds clients, and what they subscribe to. Services that the user may not read are left out.
    FindClients "findClients" Login;
    /// Tells what happened to instances, and why. Services that the user may not read are left out.
    Explain "explain" Login;
    /// Watches which services exist whose names match a pattern. Those that the user may not read
    /// are left out.
    WatchServiceNames "watchServiceNames" Login;
    /// Ends a subscription. The answer has no instances if the user may not read them.
    Unsubscribe "unsubscribe" Login;
    /// Sets the protection threshold of a service.
    ProtectService "protectService" Write(Service), Audited;
    /// Returns the health check of a cluster.
    GetHealthCheck "getHealthCheck" Read(Service);
    /// Replaces the health check of a cluster.
    SetHealthCheck "setHealthCheck" Write(Service), Audited;
    /// Returns a config.
    GetConfig "getConfig" Read(Config);
    /// Creates a config, or replaces its text. If the request names an MD5, only if the config
    /// still has it.
    PublishConfig "publishConfig" Write(Config), Audited;
    /// Removes a config with its gray releases, or stops one gray release. It is not an error if
    /// there is none. Former versions stay.
    RemoveConfig "removeConfig" Write(Config), Audited;
    /// Removes the configs with these ids. Unknown ids are skipped.
    RemoveConfigs "removeConfigs" Write(Configs), Audited;
    /// Changes the description and the tags of a config.
    DescribeConfig "describeConfig" Write(Config), Audited;
    /// Gives the content of a gray release to all clients, and stops the gray release.
    PromoteGrayRelease "promoteGrayRelease" Write(Config), Audited;
    /// Returns the gray release of a config for some addresses.
    GetBeta "getBeta" Read(Config);
    /// Compares a config with a draft.
    CompareConfig "compareConfig" Read(Config);
    /// Returns configs as a zip file.
    ExportConfigs "exportConfigs" Read(Configs);
    /// Creates configs from a zip file.
    ImportConfigs "importConfigs" Write(Configs), Audited;
    /// Publishes and removes configs, unless that would undo a change since the last apply.
    ApplyConfigs "applyConfigs" Write(Configs), Audited;
    /// Reverts the config changes of one request, such as an apply or an import.
    RevertConfigs "revertConfigs" Write(Configs), Audited;
    /// Takes a step of a rollout, promotes it, or rolls it back.
    AdvanceRollout "advanceRollout" Write(Configs), Audited;
    /// Lists the hosts that listen to some configs, with the instances that the user may read.
    SurveyRollout "surveyRollout" Read(Configs);
    /// Tells what some changes would do, without making them. Each needs its own permission.
    PlanChanges "planChanges" Login;
    /// Copies configs.
    CloneConfigs "cloneConfigs" Write(Configs), Audited;
    /// Lists the clients on all nodes that listen to a config, with the MD5 of their content.
    ListConfigListeners "listConfigListeners" Read(Config);
    /// Lists the configs that the clients at an address listen to, with the MD5 of their content.
    ListListenedConfigs "listListenedConfigs" Read(Configs);
    /// Returns an entry of the history of a config.
    GetConfigVersion "getConfigVersion" Read(Config);
    /// Waits until one of some configs changes. Only those are named that the user may read.
    ListenToConfigs "listenToConfigs" Login;
    /// Finds configs by name, attributes and content.
    ListConfigs "listConfigs" Read(Configs);
    /// Lists what `roster config apply` last wrote to the configs of a namespace.
    ListAppliedConfigs "listAppliedConfigs" Read(Configs);
    /// Lists the versions of a config, the newest first. A removed config has them, too.
    ListConfigVersions "listConfigVersions" Read(Config);
    /// Gives a config the text of a former version.
    RestoreConfig "restoreConfig" Write(Config), Audited;
    /// Returns a version of an MCP server, with its tools and endpoints.
    GetMcpServer "getMcpServer" Read(Entry);
    /// Lists the MCP servers of a namespace. Those that the user may not read are left out.
    ListMcpServers "listMcpServers" Login;
    /// Creates an MCP server, or stores a version of it.
    ReleaseMcpServer "releaseMcpServer" Write(Entry), Audited;
    /// Deletes an MCP server, or one of its versions.
    DeleteMcpServer "deleteMcpServer" Write(Entry), Audited;
    /// Returns a version of an agent's card, with its endpoints.
    GetAgentCard "getAgentCard" Read(Entry);
    /// Lists the agents of a namespace. Those that the user may not read are left out.
    ListAgents "listAgents" Login;
    /// Lists the versions of an agent.
    ListAgentVersions "listAgentVersions" Read(Entry);
    /// Creates an agent, or stores a version of its card.
    ReleaseAgentCard "releaseAgentCard" Write(Entry), Audited;
    /// Deletes an agent, or one of its versions.
    DeleteAgent "deleteAgent" Write(Entry), Audited;
    /// Returns the metrics of the node for Prometheus.
    GetMetricsPage "getMetricsPage" Nothing;
    /// Lists the pages below `/actuator`.
    ListActuatorPages "listActuatorPages" Nothing;
    /// Returns the OpenAPI description.
    GetOpenApi "getOpenApi" Nothing;
    /// Returns the state of the cluster and of its Raft group.
    GetCluster "getCluster" Login;
    /// Adds a node to the cluster.
    JoinCluster "joinCluster" Admin, Audited;
    /// Removes a node from the cluster.
    RemoveNode "removeNode" Admin, Audited;
    /// Makes a non-voter a voter.
    PromoteNode "promoteNode" Admin, Audited;
    /// Makes a voter a non-voter.
    DemoteNode "demoteNode" Admin, Audited;
    /// Makes another node the leader.
    TransferLeadership "transferLeadership" Admin, Audited;
    /// Raises the cluster version, which rules out a rollback.
    FinishUpgrade "finishUpgrade" Admin, Audited;
    /// Writes a snapshot.
    WriteSnapshot "writeSnapshot" Admin, Audited;
    /// Returns all persistent data, with the hashes of passwords and the keys for tokens.
    DownloadBackup "downloadBackup" Admin, Audited;
    /// Records that a backup was checked and stored, for the metric of the last success.
    ConfirmBackup "confirmBackup" Admin, Audited;
    /// Compares values of a namespace from a backup with the cluster, and writes them if asked to.
    RestoreNamespace "restoreNamespace" Admin, Audited;
    /// Returns the state of the migration, of linked sites and of the bridge to Kubernetes.
    ListOrigins "listOrigins" Admin;
    /// Lets a restored cluster write to Nacos and Kubernetes.
    ResumeExports "resumeExports" Admin, Audited;
    /// Reads a Nacos, and returns what it has and what cannot move. Changes nothing.
    CheckMigration "checkMigration" Admin;
    /// Starts a migration from Nacos, or changes its settings.
    StartMigration "startMigration" Admin, Audited;
    /// From now on configs are changed in Roster, and copied to Nacos.
    SwitchConfigs "switchConfigs" Admin, Audited;
    /// Ends the migration when no client uses Nacos any more.
    FinishMigration "finishMigration" Admin, Audited;
    /// Ends the migration when all clients are back on Nacos.
    AbortMigration "abortMigration" Admin, Audited;
    /// Follows another site, or changes the settings of its link.
    LinkSite "linkSite" Admin, Audited;
    /// Ends the link to a site, and removes its instances.
    UnlinkSite "unlinkSite" Admin, Audited;
    /// Sets which sites the callers of a service get.
    SetSitePolicy "setSitePolicy" Write(Service), Audited;
    /// Creates a user.
    CreateUser "createUser" Admin, Audited;
    /// Creates the first admin, if there is none.
    CreateFirstAdmin "createFirstAdmin" Admin, Audited;
    /// Sets the password of a user. Users may set their own.
    SetPassword "setPassword" OwnAccount, Audited;
    /// Lists the old passwords that rotations keep valid, with the clients that still use them.
    ListRotations "listRotations" Admin;
    /// Changes the expiry of a user's old passwords.
    ExtendRotation "extendRotation" Admin, Audited;
    /// Revokes a user's old passwords.
    FinishRotation "finishRotation" Admin, Audited;
    /// Deletes a user, with its roles.
    DeleteUser "deleteUser" Admin, Audited;
    /// Lists the users.
    ListUsers "listUsers" Admin;
    /// Lists the external identities that nodes have seen, and those that are revoked.
    ListIdentities "listIdentities" Admin;
    /// Rejects all tokens of an external identity, and disconnects its clients.
    RevokeIdentity "revokeIdentity" Admin, Audited;
    /// Accepts new tokens of a revoked identity again.
    RestoreIdentity "restoreIdentity" Admin, Audited;
    /// Gives a role to a user.
    AddRole "addRole" Admin, Audited;
    /// Takes a role from a user, or from all users.
    RemoveRole "removeRole" Admin, Audited;
    /// Lists the roles with their users.
    ListRoles "listRoles" Admin;
    /// Adds a permission to a role.
    AddPermission "addPermission" Admin, Audited;
    /// Lets a role read or change a namespace, and gives the role to a user. Creates the user if
    /// there is none.
    GrantNamespace "grantNamespace" Admin, Audited;
    /// Removes a permission from a role.
    RemovePermission "removePermission" Admin, Audited;
    /// Lists the permissions.
    ListPermissions "listPermissions" Admin;
    /// Returns whether a role has a permission.
    HasPermission "hasPermission" Admin;
    /// Lists which requests were rejected.
    ListRejections "listRejections" Admin;
    /// Lists the changes in the audit log.
    ListAuditEntries "listAuditEntries" Admin;
    /// Sets another key for tokens.
    ChangeTokenKey "changeTokenKey" Admin, Audited;
}
