//! The things that all nodes agree on.
//!
//! A new kind is a variant of [`Agreed`] and of [`AgreedKey`]. `engine/state_machine/apply.rs` says how proposals change it, and
//! `engine/node/committed.rs` what a change does to the node. The log, the disk and snapshots need no change.

use bytes::Bytes;
use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::model::{
    Address, ClusterMetadata, Document, DocumentKey, FormerDocument, HybridTime, Instance, Namespace, Override,
    Permission, RoleMember, ServiceKey, ServiceMetadata, Switch, TokenKeys, User,
};

/// One thing that all nodes agree on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are named after their types")]
pub enum Agreed {
    /// What operators set on a service.
    Service { service: ServiceKey, ephemeral: bool, metadata: ServiceMetadata },
    /// What operators set on a cluster of a service.
    Cluster { service: ServiceKey, cluster: CompactString, metadata: ClusterMetadata },
    /// What operators set on an instance, persistent or not.
    Override { service: ServiceKey, address: Address, value: Override },
    /// A persistent instance.
    Instance { service: ServiceKey, instance: Box<Instance> },
    /// A namespace.
    Namespace(Namespace),
    /// A switch that an operator set.
    Switch(Switch),
    /// A user.
    User(User),
    /// A role of a user.
    RoleMember(RoleMember),
    /// What the users of a role may do.
    Permission(Permission),
    /// The keys that sign tokens.
    TokenKeys(TokenKeys),
    /// A document.
    Document(Box<Document>),
    /// A document as it was before a change. `until` is the revision of that change.
    FormerDocument { former: Box<FormerDocument>, until: u64 },
    /// An instance that is about to stop. Lists do not show what was registered before `at`.
    Drained { service: ServiceKey, address: Address, at: HybridTime },
}

/// Identifies an [`Agreed`]. Those of one kind and service are neighbours in their order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AgreedKey {
    /// What operators set on a service.
    Service(ServiceKey),
    /// What operators set on a cluster.
    Cluster(ServiceKey, CompactString),
    /// What operators set on an instance.
    Override(ServiceKey, Address),
    /// A persistent instance, by IP and port.
    Instance(ServiceKey, CompactString, u16),
    /// A namespace, by id.
    Namespace(CompactString),
    /// A switch, by name.
    Switch(CompactString),
    /// A user, by name.
    User(CompactString),
    /// A role of a user. The key says it all.
    RoleMember(RoleMember),
    /// A permission. The key says it all.
    Permission(Permission),
    /// The keys that sign tokens.
    TokenKeys,
    /// A document.
    Document(DocumentKey),
    /// A document as it was before the change with this revision.
    FormerDocument(DocumentKey, u64),
    /// An instance that is about to stop.
    Drained(ServiceKey, Address),
}

/// A change of what all nodes agree on.
#[derive(Clone, Debug, PartialEq)]
pub enum AgreedChange {
    /// This is new, or replaces the one with the same key.
    Put(Agreed),
    /// A document or a former one is new, or replaces the one with the same key. It stays encoded, because its text may be
    /// long, and the agreed state has the same bytes in memory.
    PutDocument(AgreedKey, Bytes),
    /// This was removed.
    Gone(AgreedKey),
}

impl AgreedChange {
    /// The service that the change belongs to, if any.
    pub fn service(&self) -> Option<&ServiceKey> {
        match self {
            AgreedChange::Put(
                Agreed::Service { service, .. }
                | Agreed::Cluster { service, .. }
                | Agreed::Override { service, .. }
                | Agreed::Drained { service, .. }
                | Agreed::Instance { service, .. },
            ) => Some(service),
            AgreedChange::Put(_) | AgreedChange::PutDocument(..) => None,
            AgreedChange::Gone(key) => key.service(),
        }
    }
}

impl AgreedKey {
    /// The service that it belongs to, if any.
    pub fn service(&self) -> Option<&ServiceKey> {
        match self {
            AgreedKey::Service(service)
            | AgreedKey::Cluster(service, _)
            | AgreedKey::Override(service, _)
            | AgreedKey::Drained(service, _)
            | AgreedKey::Instance(service, ..) => Some(service),
            _ => None,
        }
    }
}

impl Agreed {
    /// Its key.
    pub fn key(&self) -> AgreedKey {
        match self {
            Agreed::Service { service, .. } => AgreedKey::Service(service.clone()),
            Agreed::Cluster { service, cluster, .. } => AgreedKey::Cluster(service.clone(), cluster.clone()),
            Agreed::Override { service, address, .. } => AgreedKey::Override(service.clone(), address.clone()),
            Agreed::Drained { service, address, .. } => AgreedKey::Drained(service.clone(), address.clone()),
            Agreed::Instance { service, instance, .. } => {
                AgreedKey::Instance(service.clone(), instance.ip.clone(), instance.port)
            }
            Agreed::Namespace(namespace) => AgreedKey::Namespace(namespace.id.clone()),
            Agreed::Switch(switch) => AgreedKey::Switch(switch.name.clone()),
            Agreed::User(user) => AgreedKey::User(user.name.clone()),
            Agreed::RoleMember(member) => AgreedKey::RoleMember(member.clone()),
            Agreed::Permission(permission) => AgreedKey::Permission(permission.clone()),
            Agreed::TokenKeys(_) => AgreedKey::TokenKeys,
            Agreed::Document(document) => AgreedKey::Document(document.key.clone()),
            Agreed::FormerDocument { former, until } => AgreedKey::FormerDocument(former.document.key.clone(), *until),
        }
    }
}
