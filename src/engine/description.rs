//! Describes each kind of persistent change, for permissions, quotas, the audit log and plans.
//!
//! The matches in this file have no catch-all arm, so a new kind does not compile until it is
//! described here.

use compact_str::CompactString;
use roster_model::{
    AccessOperation, Audience, ClusterVersion, CommittedKey, Config, ConfigOperation,
    DEFAULT_NAMESPACE, HostPort, MetadataOperation, NamespaceOperation, Origin, OriginOperation,
    Permission, PersistentOperation, Proposal, RoleMember, ServiceKey,
};

use crate::acl::{AccessTarget, Protected};

/// What a [`Proposal`] changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Description {
    /// The resource against which permissions are checked.
    pub target: AccessTarget,
    /// The namespace whose quota applies, and under which the audit log lists the change.
    pub namespace: Option<CompactString>,
    /// The keys of the values that the change names. It may affect others too: deleting a user
    /// also removes its roles.
    pub keys: Vec<CommittedKey>,
    /// What the audit log adds to the [subject](Self::subject), if the key does not say enough.
    detail: String,
    /// Whether applications make this change all the time. It is then audited only if its request
    /// is.
    pub is_routine: bool,
    /// The first cluster version that has this kind of change and all fields that it uses. A
    /// cluster with a lower version rejects it.
    pub since: ClusterVersion,
}

impl Description {
    /// Describes a change.
    pub fn of(change: &Proposal) -> Self {
        match change {
            Proposal::Instance(operation) => Self::of_instance(operation),
            Proposal::Metadata(operation) => Self::of_metadata(operation),
            Proposal::Access(operation) => Self::of_access(operation),
            Proposal::Origin(operation) => Self::of_origin(operation),
            Proposal::Config(ConfigOperation::Publish { config, .. }) => {
                let key = CommittedKey::Config(config.key.clone(), config.audience.gray_name());
                Self {
                    since: first_version_with(config),
                    ..Self::new(config.key.target(), [key])
                }
            }
            Proposal::Rollout(operation) => {
                let key = CommittedKey::Config(operation.key.clone(), Audience::BETA.into());
                Self {
                    since: ClusterVersion(6),
                    ..Self::new(operation.key.target(), [key])
                }
            }
            Proposal::Config(ConfigOperation::Remove { key, gray, .. }) => Self::new(
                key.target(),
                [CommittedKey::Config(key.clone(), gray.clone())],
            ),
            Proposal::Maintenance(operation) => {
                let host = operation.host();
                Self::new(host.target(), [CommittedKey::Maintenance(host.clone())])
            }
            Proposal::Namespace(
                NamespaceOperation::Create(namespace) | NamespaceOperation::Update(namespace),
            ) => Self::of_server(CommittedKey::Namespace(namespace.id.clone())),
            Proposal::Namespace(NamespaceOperation::Delete(id)) => {
                Self::of_server(CommittedKey::Namespace(id.clone()))
            }
            Proposal::Switch(switch) => Self::of_server(CommittedKey::Switch(switch.name.clone())),
            Proposal::RaiseVersion(_) => Self::of_server(CommittedKey::ClusterVersion),
            Proposal::ConfirmBackup(_) => Self::of_server(CommittedKey::LastBackup),
            Proposal::Eviction(_) => Self::of_server(CommittedKey::EvictedMembers),
            Proposal::Forget(_) | Proposal::RecordMemberChange(_) => {
                Self::new(AccessTarget::Server, [])
            }
        }
    }

    fn new(target: AccessTarget, keys: impl IntoIterator<Item = CommittedKey>) -> Self {
        let keys = Vec::from_iter(keys);
        let namespace = match target.path() {
            Some(path) => Some(path.namespace.as_str()),
            None => keys.first().and_then(CommittedKey::namespace),
        };
        Self {
            namespace: namespace.map(Into::into),
            target,
            keys,
            detail: String::new(),
            is_routine: false,
            since: ClusterVersion::FIRST,
        }
    }

    /// A change that only admins may make.
    fn of_server(key: CommittedKey) -> Self {
        Self::new(AccessTarget::Server, [key])
    }

    fn routine(self) -> Self {
        Self {
            is_routine: true,
            ..self
        }
    }

    fn of_instance(operation: &PersistentOperation) -> Self {
        let of = |service: &ServiceKey, ip: &CompactString, port| {
            let key = CommittedKey::Instance(service.clone(), ip.clone(), port);
            Self::new(service.target(), [key])
        };
        match operation {
            PersistentOperation::Register { service, instance } => {
                of(service, &instance.ip, instance.port).routine()
            }
            PersistentOperation::Deregister { service, ip, port }
            | PersistentOperation::Health {
                service, ip, port, ..
            } => of(service, ip, *port),
        }
    }

    fn of_metadata(operation: &MetadataOperation) -> Self {
        let service = || operation.service().clone();
        let keys = match operation {
            MetadataOperation::Create { .. }
            | MetadataOperation::Update { .. }
            | MetadataOperation::Protect { .. }
            | MetadataOperation::Remove { .. } => vec![CommittedKey::Service(service())],
            MetadataOperation::UpdateCluster { cluster, .. }
            | MetadataOperation::HealthCheck { cluster, .. } => {
                vec![CommittedKey::Cluster(service(), cluster.clone())]
            }
            MetadataOperation::Override { amendments, .. } => amendments
                .iter()
                .map(|(address, _)| CommittedKey::Override(service(), address.clone()))
                .collect(),
            MetadataOperation::Drain { address, .. } => {
                vec![CommittedKey::Drained(service(), address.clone())]
            }
        };

        let mut description = Self::new(operation.service().target(), keys);
        if let MetadataOperation::UpdateCluster { metadata, .. }
        | MetadataOperation::HealthCheck { metadata, .. } = operation
            && metadata.secret_recipients.is_some()
        {
            description.since = ClusterVersion(6);
        }
        description
    }

    fn of_access(operation: &AccessOperation) -> Self {
        // Users may make these changes to their own account.
        let of_account = |name: &CompactString| {
            let key = CommittedKey::User(name.clone());
            Self::new(AccessTarget::Account(name.clone()), [key])
        };
        match operation {
            AccessOperation::SetPassword(user) => of_account(&user.name),
            AccessOperation::RotatePassword { name, .. } => of_account(name),
            AccessOperation::LogOut(name, _) | AccessOperation::LogOutExternal { name, .. } => {
                of_account(name).routine()
            }

            AccessOperation::CreateUser(user) | AccessOperation::CreateFirstAdmin(user) => {
                Self::of_server(CommittedKey::User(user.name.clone()))
            }
            AccessOperation::ExtendRotation { name, .. }
            | AccessOperation::FinishRotation(name)
            | AccessOperation::DeleteUser(name) => {
                Self::of_server(CommittedKey::User(name.clone()))
            }
            AccessOperation::AddRole(member) => {
                Self::of_server(CommittedKey::RoleMember(member.clone()))
            }
            AccessOperation::RemoveRole(role, user) => {
                Self::of_server(CommittedKey::RoleMember(RoleMember {
                    role: role.clone(),
                    user: user.clone().unwrap_or_default(),
                }))
            }
            AccessOperation::AddPermission(permission)
            | AccessOperation::AddExternalPermission(permission)
            | AccessOperation::RemovePermission(permission) => Self {
                namespace: namespace_of(permission),
                ..Self::of_server(CommittedKey::Permission(permission.clone()))
            },
            AccessOperation::SetRevocation(revocation) => {
                Self::of_server(CommittedKey::Revocation(revocation.identity.clone()))
            }
            AccessOperation::FirstKey(_) | AccessOperation::NewKey { .. } => {
                Self::of_server(CommittedKey::TokenKeys)
            }
        }
    }

    fn of_origin(operation: &OriginOperation) -> Self {
        Self::of_server(match operation {
            OriginOperation::Start(origin) => {
                return Self {
                    detail: format!(" at {}", origin.urls().join(", ")),
                    ..Self::of_server(CommittedKey::Origin(origin.name.clone()))
                };
            }
            OriginOperation::End(name) | OriginOperation::MarkStale(name, _) => {
                CommittedKey::Origin(name.clone())
            }
            OriginOperation::Finish | OriginOperation::SwitchConfigs(_) => {
                CommittedKey::Origin(Origin::NACOS.into())
            }
            OriginOperation::Archive(former) => {
                return Self {
                    since: first_version_with(&former.config),
                    ..Self::of_server(CommittedKey::Origin(Origin::NACOS.into()))
                };
            }
            OriginOperation::Copy(copy) => {
                let change = copy.change.as_ref();
                return Self {
                    since: change.map_or(ClusterVersion::FIRST, |change| Self::of(change).since),
                    ..Self::of_server(copy.key.clone())
                };
            }
        })
    }

    /// Names what changes in the audit log, such as `public:DEFAULT_GROUP:naming/orders
    /// 10.0.0.1:80` or `role dev of user bob`.
    pub fn subject(&self) -> String {
        let target = &self.target;
        let [key] = self.keys.as_slice() else {
            return target.to_string();
        };

        match key {
            CommittedKey::Instance(_, ip, port) => {
                let address = HostPort {
                    host: ip.clone(),
                    port: *port,
                };
                format!("{target} {address}")
            }
            CommittedKey::Override(_, address) | CommittedKey::Drained(_, address) => {
                format!("{target} {}", address.host_port())
            }
            CommittedKey::Maintenance(host) => format!("{target} {}", host.ip),
            CommittedKey::Namespace(id) => format!("namespace {id}"),
            CommittedKey::User(name) => format!("user {name}"),
            CommittedKey::RoleMember(RoleMember { role, user }) if !user.is_empty() => {
                format!("role {role} of user {user}")
            }
            CommittedKey::RoleMember(RoleMember { role, .. })
            | CommittedKey::Permission(Permission { role, .. }) => format!("role {role}"),
            CommittedKey::Revocation(identity) => format!("identity {identity}"),
            CommittedKey::Origin(name) => format!("origin {name}{}", self.detail),
            CommittedKey::Service(_)
            | CommittedKey::Cluster(..)
            | CommittedKey::Config(..)
            | CommittedKey::FormerConfig(..)
            | CommittedKey::AppliedConfig(_)
            | CommittedKey::SealedHistory(_)
            | CommittedKey::HistoryHorizon
            | CommittedKey::OrphanedPermission(_)
            | CommittedKey::Switch(_)
            | CommittedKey::TokenKeys
            | CommittedKey::ExternalLogouts(_)
            | CommittedKey::ClusterVersion
            | CommittedKey::Copied(_)
            | CommittedKey::LastBackup
            | CommittedKey::AuditRecord(_)
            | CommittedKey::AuditHorizon
            | CommittedKey::EvictedMembers => target.to_string(),
        }
    }
}

impl Protected for Proposal {
    fn target(&self) -> AccessTarget {
        Description::of(self).target
    }
}

/// The first cluster version that can store a config.
fn first_version_with(config: &Config) -> ClusterVersion {
    match config.audience {
        _ if config.changed.rollout.is_some() => ClusterVersion(6),
        Audience::All | Audience::Beta(_) | Audience::Tag(_) => ClusterVersion::FIRST,
        Audience::Labels(_) => ClusterVersion(6),
    }
}

/// The namespace that a permission names without a `*`.
fn namespace_of(permission: &Permission) -> Option<CompactString> {
    // Nacos tools omit the id of the default namespace.
    if permission.resource.as_str().starts_with(':') {
        return Some(DEFAULT_NAMESPACE.into());
    }
    permission.resource.namespace().map(Into::into)
}
