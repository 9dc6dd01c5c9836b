//! How long the instances of a client stay while it looks for another connection
//! (`docs/design/liveness.md`).
//!
//! The defaults are the times that `tests/faults` measures with the official SDKs, with a
//! margin. `docs/reference/clients.md` has them.

use roster_model::{Instance, Millis, Sdk, limits};
use strum::VariantNames;

/// A lease for each SDK, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SdkLeases([Millis; Sdk::VARIANTS.len()]);

impl SdkLeases {
    /// For the SDKs that were not measured.
    const UNMEASURED: Self = Self([35_000; Sdk::VARIANTS.len()]);

    /// Returns these leases with that of one SDK replaced.
    #[must_use]
    pub const fn with(mut self, sdk: Sdk, lease: Millis) -> Self {
        self.0[sdk as usize] = lease;
        self
    }

    /// The lease of one SDK.
    pub const fn of(&self, sdk: Sdk) -> Millis {
        self.0[sdk as usize]
    }

    /// Returns the shorter of the two leases for each SDK. The settings use it to keep a reconnect
    /// lease within the node lease.
    #[must_use]
    pub fn at_most(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|sdk| self.0[sdk].min(other.0[sdk])))
    }

    /// The longest lease of any SDK, in milliseconds.
    pub(super) fn longest(&self) -> Millis {
        self.0.into_iter().fold(0, Millis::max)
    }
}

/// The leases of a node. All nodes of a cluster should have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseSettings {
    /// After the node of a client is down. The node may be silent, so the client must first run
    /// into its timeouts.
    pub node: SdkLeases,
    /// After a running node lost a connection, and expects the client to come back. Not longer than
    /// `node`.
    pub reconnect: SdkLeases,
    /// How long a client over HTTP may be silent while a member is, or while most are down, in
    /// milliseconds. Its heartbeats may be going to those members.
    pub heartbeat: Millis,
}

impl LeaseSettings {
    /// The longest lease that can be set, in milliseconds. Tombstones must outlive two of them.
    pub const MAX_MILLIS: Millis = limits::TOMBSTONE_MILLIS * 2 / 5;

    /// The recommended leases.
    pub const DEFAULT: Self = Self {
        node: SdkLeases::UNMEASURED
            .with(Sdk::Java, 30_000)
            .with(Sdk::Go, 20_000)
            .with(Sdk::Python, 55_000)
            .with(Sdk::Rust, 40_000),
        reconnect: SdkLeases::UNMEASURED
            .with(Sdk::Java, 10_000)
            .with(Sdk::Go, 10_000)
            .with(Sdk::Python, 40_000)
            .with(Sdk::Rust, 25_000),
        heartbeat: 65_000,
    };

    /// For how many milliseconds of a client's silence faults may restart its heartbeat timeouts.
    ///
    /// With the default timeout that follows, this makes two leases. A living client is heard
    /// within the first. The second is for the case that the node that heard it fails before it
    /// tells the others.
    pub(crate) fn restart_window(&self) -> Millis {
        let timeout = Instance::default().heart_beat().timeout;
        self.heartbeat
            .max(Self::DEFAULT.heartbeat)
            .saturating_mul(2)
            - timeout
    }
}
