//! The resource that an operation accesses. It is derived from the decoded value that is executed,
//! never from the raw request.

use std::{fmt, slice};

use compact_str::CompactString;
use roster_model::{ConfigKey, HostKey, Instance, ResourceKind, ServiceKey, WatchedName};
use roster_wire::{AiRequest, ConfigRequest, InstanceOperation, Request};

use super::OperationId;

/// A value that only those with a permission may read or execute.
pub trait Protected {
    /// The resource that the value reads or changes, against which permissions are checked.
    fn target(&self) -> AccessTarget;

    /// Another operation whose effect the value has, and whose permission it needs too.
    fn implied_operation(&self) -> Option<OperationId> {
        None
    }
}

/// The services or configs that an operation is for. `*` stands for all groups, or for everything
/// in the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourcePath {
    /// Id of the namespace. `*` for all.
    pub namespace: CompactString,
    /// Name of the group.
    pub group: CompactString,
    /// Name of the service or config, without its group.
    pub name: CompactString,
}

impl ResourcePath {
    /// All namespaces.
    pub fn everything() -> Self {
        Self {
            namespace: "*".into(),
            group: "*".into(),
            name: "*".into(),
        }
    }

    /// A whole namespace.
    pub fn namespace(id: &str) -> Self {
        Self {
            namespace: id.into(),
            ..Self::everything()
        }
    }
}

/// What an operation is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessTarget {
    /// Services.
    Services(ResourcePath),
    /// Configs.
    Configs(ResourcePath),
    /// The user with this name.
    Account(CompactString),
    /// The server.
    Server,
}

impl AccessTarget {
    /// The services or configs, if the target is about those.
    pub fn path(&self) -> Option<&ResourcePath> {
        match self {
            Self::Services(path) | Self::Configs(path) => Some(path),
            Self::Account(_) | Self::Server => None,
        }
    }

    /// All services and all configs.
    pub fn everything() -> [Self; 2] {
        [
            Self::Services(ResourcePath::everything()),
            Self::Configs(ResourcePath::everything()),
        ]
    }
}

impl fmt::Display for AccessTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AccessTarget::Services(place) => place.write(ResourceKind::Services, out),
            AccessTarget::Configs(place) => place.write(ResourceKind::Configs, out),
            AccessTarget::Account(name) => write!(out, "user {name}"),
            AccessTarget::Server => out.write_str("the server"),
        }
    }
}

impl From<&ServiceKey> for ResourcePath {
    /// A key without a name stands for its group.
    fn from(service: &ServiceKey) -> Self {
        let name = if service.name.trim().is_empty() {
            "*".into()
        } else {
            service.name.clone()
        };
        Self {
            namespace: service.namespace.clone(),
            group: service.group.clone(),
            name,
        }
    }
}

impl From<&ConfigKey> for ResourcePath {
    fn from(
        ConfigKey {
            namespace,
            group,
            id,
        }: &ConfigKey,
    ) -> Self {
        Self {
            namespace: namespace.clone(),
            group: group.clone(),
            name: id.clone(),
        }
    }
}

impl ResourcePath {
    /// Formats the path like the resource of a permission: namespace, group, and the name with the
    /// prefix of its kind.
    fn write(&self, kind: ResourceKind, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{}:{}:{}{}",
            self.namespace,
            self.group,
            kind.prefix(),
            self.name
        )
    }
}

impl<T: Protected> Protected for &T {
    fn target(&self) -> AccessTarget {
        T::target(self)
    }

    fn implied_operation(&self) -> Option<OperationId> {
        T::implied_operation(self)
    }
}

impl Protected for AccessTarget {
    fn target(&self) -> AccessTarget {
        self.clone()
    }
}

impl Protected for ServiceKey {
    fn target(&self) -> AccessTarget {
        AccessTarget::Services(self.into())
    }
}

impl Protected for HostKey {
    /// A host may register any service later, so this needs the whole namespace.
    fn target(&self) -> AccessTarget {
        AccessTarget::Services(ResourcePath::namespace(&self.namespace))
    }
}

impl Protected for ConfigKey {
    fn target(&self) -> AccessTarget {
        AccessTarget::Configs(self.into())
    }
}

impl Protected for WatchedName {
    fn target(&self) -> AccessTarget {
        match self {
            Self::Service(service) => service.target(),
            Self::Config(config) => config.target(),
        }
    }
}

/// The operation that the registration of these ephemeral instances implies. With the label
/// `roster.check`, an instance sets its own health check.
pub(crate) fn implied_by(instances: &[Instance]) -> Option<OperationId> {
    let asks_for_probe = instances.iter().any(Instance::asks_for_probe);
    asks_for_probe.then_some(OperationId::SetHealthCheck)
}

impl Protected for Request {
    fn implied_operation(&self) -> Option<OperationId> {
        match self {
            Self::Instance(_, InstanceOperation::Register(instance)) => {
                implied_by(slice::from_ref(instance))
            }
            Self::Batch(_, published) => implied_by(published.instances()),
            _ => None,
        }
    }

    fn target(&self) -> AccessTarget {
        match self {
            Self::Instance(service, _)
            | Self::PersistentInstance(service, _)
            | Self::Batch(service, _)
            | Self::Subscribe {
                service,
                subscribe: true,
                ..
            }
            | Self::Query { service, .. }
            | Self::List { group: service, .. } => service.target(),
            Self::Config(ConfigRequest::Query { key, .. }) => key.target(),
            Self::Config(ConfigRequest::Change(operation)) => operation.key().target(),
            Self::Ai(
                AiRequest::Query { name, .. }
                | AiRequest::RegisterMcpEndpoint { name, .. }
                | AiRequest::DeregisterMcpEndpoint { name, .. },
            ) => name.key().index().target(),
            Self::Ai(AiRequest::Release(release)) => release.name.key().index().target(),
            Self::Ai(
                AiRequest::RegisterAgentEndpoints(service, _)
                | AiRequest::DeregisterAgentEndpoints(service, _),
            ) => service.target(),
            // These need no permission for a service or config: their answers contain none, or
            // leave out what the user may not read.
            Self::Subscribe {
                subscribe: false, ..
            }
            | Self::Config(ConfigRequest::Listen(_) | ConfigRequest::Unlisten(_))
            | Self::Names(_)
            | Self::HealthCheck
            | Self::NotImplemented(_) => AccessTarget::Server,
        }
    }
}
