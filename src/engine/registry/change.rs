//! The change events of the registry, named after those of Nacos.

use std::sync::Arc;

use roster_model::ServiceKey;

use crate::registry::{ClientNo, ConfigNo, ServiceNo, SharedPublisher};

/// What happened in the registry since the node last asked.
#[derive(Debug, Default)]
pub(crate) struct ChangeBatch {
    /// The changes, in the order in which they happened.
    pub events: Vec<Change>,
    /// Publications that were removed or overwritten.
    pub ended: Vec<(ServiceNo, SharedPublisher)>,
    /// Clients without a connection that have nothing but publications now.
    pub orphaned: Vec<ClientNo>,
    /// Services with new entries in the history but unchanged lists: watchers must be woken, but no
    /// push is needed.
    pub unpushed: Vec<Arc<ServiceKey>>,
}

/// One change. The names of the variants are labels of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumDiscriminants, strum::VariantNames)]
#[strum(serialize_all = "kebab-case")]
#[expect(missing_docs, reason = "the fields are named after their types")]
pub enum Change {
    /// A client was added.
    ClientConnected,
    /// A client was removed, with all that it published and subscribed to. Its number may be
    /// reused.
    ClientDisconnected,
    /// A client published something new for a service.
    ClientRegistered,
    /// What a client publishes for a service changed in any way.
    ClientChanged {
        service: ServiceNo,
        client: ClientNo,
    },
    /// A client does not publish for a service any more.
    ClientDeregistered {
        service: ServiceNo,
        client: ClientNo,
    },
    /// A client subscribed, or changed its subscription if this is not the `first` one.
    ClientSubscribed {
        service: ServiceNo,
        client: ClientNo,
        first: bool,
    },
    /// A client unsubscribed.
    ClientUnsubscribed {
        service: ServiceNo,
        client: ClientNo,
    },
    /// Readers may see a service differently.
    ServiceChanged(ServiceNo),
    /// A service was removed. Its number may be reused.
    ServiceRemoved(ServiceNo),
    /// A service got its first publisher.
    ServiceAppeared(ServiceNo),
    /// A service lost its last publisher.
    ServiceDisappeared(ServiceNo),
    /// A client listens to a config.
    ClientListens { config: ConfigNo, client: ClientNo },
    /// A client does not listen to a config any more.
    ClientIgnores { config: ConfigNo, client: ClientNo },
    /// A config with listeners was changed or removed.
    ConfigChanged(ConfigNo),
    /// A config has no listeners any more. Its number may be reused.
    ConfigForgotten(ConfigNo),
}
