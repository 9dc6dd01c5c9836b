//! How close a node is to each limit that rejects work, for a gauge and for `roster doctor`.

use roster_engine::{acl::Visibility, state_machine::StorageLevel};
use roster_model::{Language, StorageScope, limits, phrase};
use roster_runtime::{
    Level, QuotaKey,
    connection::MemoryClass,
    metrics::{GaugeText, names},
};
use strum::VariantArray;

use crate::Ops;

/// A limit. Its name in kebab-case is the label of the gauge. `docs/reference/limits.md` has the
/// numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Limit {
    ConnectionMemory,
    StreamMemory,
    RequestMemory,
    UnauthenticatedMemory,
    ConnectionMessages,
    WaitingPushes,
    ClientMemory,
    OpenFiles,
    HealthChecks,
    Connections,
    ConnectionsPerIp,
    Watches,
    FuzzyPatterns,
    ClientPatterns,
    PendingWrites,
    Instances,
    Configs,
    PreviousVersions,
    Storage,
    NamespaceStorage,
    RepairReserve,
    RollbackReserve,
    LogoutReserve,
    Namespaces,
    Users,
    RoleAssignments,
    Permissions,
    Origins,
    ImportedInstances,
    Nodes,
}

impl Limit {
    /// The setting that raises it. `None` if it is fixed.
    pub(crate) fn setting(self) -> Option<&'static str> {
        Some(match self {
            Self::ConnectionMemory
            | Self::StreamMemory
            | Self::RequestMemory
            | Self::UnauthenticatedMemory => "max_inflight_bytes",
            Self::ClientMemory => "max_client_bytes",
            Self::ImportedInstances => "`roster site link --max-instances`",
            Self::OpenFiles | Self::HealthChecks => "ulimit -n",
            Self::Connections => "max_connections",
            Self::ConnectionsPerIp => "max_connections_per_ip",
            Self::Instances => "instance_quota",
            Self::Configs => "config_quota",
            Self::Storage
            | Self::NamespaceStorage
            | Self::RepairReserve
            | Self::RollbackReserve
            | Self::LogoutReserve => "max_storage_bytes",
            Self::ConnectionMessages
            | Self::WaitingPushes
            | Self::ClientPatterns
            | Self::Nodes
            | Self::Watches
            | Self::FuzzyPatterns
            | Self::PendingWrites
            | Self::PreviousVersions
            | Self::Namespaces
            | Self::Users
            | Self::RoleAssignments
            | Self::Permissions
            | Self::Origins => return None,
        })
    }
}

/// Who uses a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    Cluster,
    Caller(QuotaKey),
    Client(String),
    Namespace(String),
    Origin(String),
}

impl Holder {
    /// Its name in a sentence.
    pub(crate) fn describe(&self, language: Language) -> String {
        match self {
            Self::Cluster => phrase!(language, "holder-cluster"),
            Self::Caller(QuotaKey::User(user)) => phrase!(language, "user", user),
            Self::Caller(QuotaKey::Address(source) | QuotaKey::Anonymous(source)) => {
                source.to_string()
            }
            Self::Client(client) => phrase!(language, "holder-client", client),
            Self::Namespace(namespace) => phrase!(language, "holder-namespace", namespace),
            Self::Origin(origin) => phrase!(language, "holder-origin", origin),
        }
    }
}

/// The level of a limit, for its holder.
pub(crate) type Usage = (Limit, Level<Holder>);

/// The part of its limit that a holder uses.
pub(crate) fn ratio(level: &Level<Holder>) -> f64 {
    level.used as f64 / level.limit.max(1) as f64
}

fn usage(kind: Limit, holder: Holder, used: usize, limit: usize) -> Usage {
    (
        kind,
        Level {
            holder,
            used,
            limit,
        },
    )
}

fn named_usage(kind: Limit, holder: fn(String) -> Holder, level: &Level<impl ToString>) -> Usage {
    usage(
        kind,
        holder(level.holder.to_string()),
        level.used,
        level.limit,
    )
}

fn storage_usage(
    StorageLevel {
        scope,
        bytes,
        limit,
    }: StorageLevel,
) -> Usage {
    let (kind, holder) = match scope {
        StorageScope::Cluster => (Limit::Storage, Holder::Cluster),
        StorageScope::Share(id) | StorageScope::Quota(id) => {
            (Limit::NamespaceStorage, Holder::Namespace(id.into()))
        }
        StorageScope::Repairs(id) => (Limit::RepairReserve, Holder::Namespace(id.into())),
        StorageScope::Rollbacks(id) => (Limit::RollbackReserve, Holder::Namespace(id.into())),
        StorageScope::Logouts => (Limit::LogoutReserve, Holder::Cluster),
    };
    usage(kind, holder, bytes, limit)
}

impl Ops {
    /// The levels of all limits but those of storage, each for its largest holder or for each
    /// namespace.
    pub(crate) fn limit_usage(&self) -> Vec<Usage> {
        let mut all = self.usage_of_callers();
        all.extend(self.usage_of_registry());

        let runtime = self.connections.runtime();
        for (kind, level) in [
            (Limit::ConnectionMessages, self.connections.message_level()),
            (Limit::WaitingPushes, self.connections.push_level()),
        ] {
            all.extend(level.map(|level| named_usage(kind, Holder::Client, &level)));
        }
        if let Some(level) = runtime.probe_level() {
            all.push(named_usage(Limit::HealthChecks, Holder::Namespace, &level));
        }
        for level in self.bridges.import_levels() {
            all.push(named_usage(
                Limit::ImportedInstances,
                Holder::Origin,
                &level,
            ));
        }

        let state = self.group.state().unwrap_or_default();
        let history = state.history_level();
        all.extend(history.largest.map(|largest| {
            let holder = Holder::Namespace(largest.into());
            let (used, limit) = (history.previous_bytes, history.previous_limit);
            usage(Limit::PreviousVersions, holder, used, limit)
        }));

        let rules = self.authorizer.rules();
        let namespaces = state.count_namespaces();
        let origins = self.count_origins();
        let nodes = 1 + runtime.cluster().peers.len();
        let access = limits::ACCESS_ENTRIES;
        for (kind, used, limit) in [
            (Limit::Namespaces, namespaces, limits::NAMESPACES),
            (Limit::Users, rules.users().count(), access),
            (Limit::RoleAssignments, rules.members().count(), access),
            (Limit::Permissions, rules.permissions().count(), access),
            (Limit::Origins, origins, limits::ORIGINS),
            (Limit::Nodes, nodes, limits::CLUSTER_SIZE),
        ] {
            all.push(usage(kind, Holder::Cluster, used, limit));
        }
        all
    }

    fn usage_of_callers(&self) -> Vec<Usage> {
        let connections = &self.connections;
        let memory = |class| connections.memory_level(class);
        let [total, per_ip] = connections.connection_levels();
        let levels = [
            (Limit::ConnectionMemory, memory(MemoryClass::Connections)),
            (Limit::StreamMemory, memory(MemoryClass::Streams)),
            (Limit::RequestMemory, memory(MemoryClass::Requests)),
            (
                Limit::UnauthenticatedMemory,
                connections.unauthenticated_level(),
            ),
            (Limit::OpenFiles, connections.socket_level()),
            (Limit::Connections, total),
            (Limit::ConnectionsPerIp, per_ip),
            (Limit::Watches, connections.watch_slots().fullest()),
            (Limit::PendingWrites, self.authorizer.write_level()),
        ];
        let levels = levels.into_iter().filter_map(|(kind, level)| {
            let Level {
                holder,
                used,
                limit,
            } = level?;
            Some(usage(kind, Holder::Caller(holder), used, limit))
        });
        levels.collect()
    }

    fn usage_of_registry(&self) -> Vec<Usage> {
        let stats = self.connections.runtime().quota_stats();
        let mut all = Vec::new();

        if let Some((user, used, limit)) = stats.patterns {
            let holder = match user {
                Visibility::User(user) => Holder::Caller(QuotaKey::User(user.name().clone())),
                Visibility::Nothing | Visibility::Everything => Holder::Cluster,
            };
            all.push(usage(Limit::FuzzyPatterns, holder, used, limit));
        }

        if let Some((client, used)) = stats.client_patterns {
            let (holder, limit) = (
                Holder::Client(client.to_string()),
                limits::PATTERNS_PER_CLIENT,
            );
            all.push(usage(Limit::ClientPatterns, holder, used, limit));
        }

        let clients = self.connections.all().into_iter();
        let sizes = clients.map(|client| (self.client_bytes(client.id()), client));
        if let Some((used, client)) = sizes.max_by_key(|(bytes, _)| *bytes) {
            let holder = Holder::Client(client.id().to_string());
            all.push(usage(Limit::ClientMemory, holder, used, stats.client_limit));
        }

        for (kind, counts, quotas) in [
            (Limit::Instances, &stats.instances, &stats.quotas.instances),
            (Limit::Configs, &stats.configs, &stats.quotas.configs),
        ] {
            for (namespace, used) in counts.iter() {
                if let Some(limit) = quotas.of(namespace) {
                    all.push(usage(
                        kind,
                        Holder::Namespace(namespace.to_string()),
                        used,
                        limit,
                    ));
                }
            }
        }
        all
    }

    /// Renders the usage of each limit and of the config history in the text format of Prometheus.
    /// It names no holder.
    pub(crate) fn render_limit_usage(&self) -> String {
        let mut all = self.limit_usage();
        let mut history = GaugeText::new(names::CONFIG_HISTORY_BYTES);
        if let (Ok(state), Ok(configs)) = (self.group.state(), self.all_configs()) {
            history.sample(&[], state.history_level().bytes);
            all.extend(state.storage_levels(configs.quotas()).map(storage_usage));
        }

        let mut gauge = GaugeText::new(names::LIMIT_USAGE);
        for limit in Limit::VARIANTS {
            let levels = all.iter().filter(|(kind, _)| kind == limit);
            let highest = levels.map(|(_, level)| ratio(level)).fold(0.0, f64::max);
            gauge.sample_ratio(&[("limit", limit.into())], highest);
        }
        gauge.into_text() + &history.into_text()
    }
}
