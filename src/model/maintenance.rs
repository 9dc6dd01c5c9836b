//! The maintenance of hosts. While it lasts, lists have no instance of the host.

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{HybridTime, Millis, Requester};

/// A host within one namespace. Each namespace has its own permissions, so it also has its own
/// maintenance.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostKey {
    /// The id of the namespace.
    pub namespace: CompactString,
    /// The IP address or the host name, as the operator has spelled it.
    pub ip: CompactString,
}

impl HostKey {
    /// The host `ip` in a namespace. Validates neither of them.
    pub fn new(namespace: &str, ip: &str) -> Self {
        Self {
            namespace: namespace.into(),
            ip: ip.into(),
        }
    }
}

/// Hides all instances of a host, including those that are registered later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// The host.
    pub host: HostKey,
    /// Why the host is in maintenance, for other operators.
    pub reason: CompactString,
    /// Who asked for it.
    pub by: Requester,
    /// When that was, in milliseconds since 1970.
    pub since: Millis,
    /// When the leader ends it, in milliseconds since 1970.
    pub until: Millis,
    /// Like the time of a drain, it grows whenever somebody begins to wait for the clients. But it
    /// does not limit which registrations are hidden.
    pub at: HybridTime,
}

/// Begins or ends the maintenance of a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MaintenanceOperation {
    /// Begins a maintenance, or replaces the one of the same host.
    Begin(Box<Maintenance>),
    /// Ends the maintenance of a host, if there is one.
    End(HostKey),
}

impl MaintenanceOperation {
    /// The host that it changes.
    pub fn host(&self) -> &HostKey {
        match self {
            Self::Begin(maintenance) => &maintenance.host,
            Self::End(host) => host,
        }
    }
}
