//! The change events of the registry, named after those of Nacos.

use crate::engine::registry::{ClientNo, ConfigNo, ServiceNo};

/// One change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are named after their types")]
pub enum Change {
    /// A client was added.
    ClientConnected,
    /// A client was removed, with all that it published and subscribed to. Its number may be reused.
    ClientDisconnected,
    /// A client published something new for a service.
    ClientRegistered,
    /// What a client publishes for a service changed in any way.
    ClientChanged { service: ServiceNo, client: ClientNo },
    /// A client does not publish for a service any more.
    ClientDeregistered { service: ServiceNo, client: ClientNo },
    /// A client subscribed, or changed its subscription if this is not the `first` one.
    ClientSubscribed { service: ServiceNo, client: ClientNo, first: bool },
    /// A client unsubscribed.
    ClientUnsubscribed { service: ServiceNo, client: ClientNo },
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

impl Change {
    /// The kinds of changes, by the index of [`Change::kind`].
    pub const KINDS: [&'static str; 15] = [
        "client_connected",
        "client_disconnected",
        "client_registered",
        "client_deregistered",
        "client_subscribed",
        "client_unsubscribed",
        "service_changed",
        "service_removed",
        "client_changed",
        "client_listens",
        "client_ignores",
        "config_changed",
        "config_forgotten",
        "service_appeared",
        "service_disappeared",
    ];

    /// Which kind of [`Change::KINDS`] this is.
    pub fn kind(self) -> usize {
        match self {
            Change::ClientConnected => 0,
            Change::ClientDisconnected => 1,
            Change::ClientRegistered => 2,
            Change::ClientDeregistered { .. } => 3,
            Change::ClientSubscribed { .. } => 4,
            Change::ClientUnsubscribed { .. } => 5,
            Change::ServiceChanged(_) => 6,
            Change::ServiceRemoved(_) => 7,
            Change::ClientChanged { .. } => 8,
            Change::ClientListens { .. } => 9,
            Change::ClientIgnores { .. } => 10,
            Change::ConfigChanged(_) => 11,
            Change::ConfigForgotten(_) => 12,
            Change::ServiceAppeared(_) => 13,
            Change::ServiceDisappeared(_) => 14,
        }
    }
}
