//! When the lease of a publication ends. `docs/design/distro.md` explains the five rules:
//!
//! 1. The cause and the SDK give the length. Later news of the client may only raise the end.
//! 2. The clock stands while this node is paused or no node serves ([`LeaseTime`]).
//! 3. After the loss of another member, the lease goes on, for at most one more node lease.
//! 4. While this node is cut off, a lease without a successor does not end. After an evacuation it
//!    lasts one more node lease. Together that adds at most 3 minutes.
//! 5. A replacement or a reused address ends the lease at once (`handover.rs`).
//!
//! Each node computes the end for itself. An end that all nodes share would be wrong: a node that
//! was paused or cut off has not seen the successor, and would drop a living instance.

use std::ops::Add;

use roster_model::{Cause, CloseReason, Incarnation, Instance, Millis, Sdk, limits};
use strum::VariantArray;

use crate::membership::ALONE_MILLIS;

/// Why a publication has a lease instead of a living owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseCause {
    /// The node of the client is down, has restarted, or leaves.
    NodeLost,
    /// The node of the client has been silent for 3 minutes, and no majority has confirmed that.
    NodeGivenUp,
    /// The node of the client found the connection closed after its own pause, and cannot know why.
    NodePaused,
    /// The connection ended in a way after which the client is expected back.
    Closed(CloseReason),
    /// This node sent the client away during an evacuation. For the other nodes, the cause is
    /// [`CloseReason::Moved`].
    Evacuated,
}

impl LeaseCause {
    /// The cause of the lease of a replica. `ended` is what its state says, if anything.
    pub(super) fn of_replica(owner: Incarnation, ended: Option<&Cause>) -> Self {
        match ended {
            Some(Cause::ReconnectLeaseOver(reason)) => Self::Closed(*reason),
            _ if owner.is_detached() => Self::NodePaused,
            _ => Self::NodeLost,
        }
    }

    /// Why the connection ended. `None` if its node could not observe that.
    pub(super) fn close_reason(self) -> Option<CloseReason> {
        match self {
            Self::NodeLost | Self::NodeGivenUp | Self::NodePaused => None,
            Self::Closed(reason) => Some(reason),
            Self::Evacuated => Some(CloseReason::Moved),
        }
    }

    /// The cause to record when a lease expires whose publication belonged to `owner`.
    pub(super) fn expiry(self, owner: Incarnation) -> Cause {
        self.close_reason()
            .map_or(Cause::LeaseOver(owner.node), Cause::ReconnectLeaseOver)
    }
}

/// A time on the clock of leases, in milliseconds. This clock stands while the node is paused or no
/// node serves, because no client could be heard then. Each node has its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LeaseTime(pub(super) Millis);

impl LeaseTime {
    /// The milliseconds since `earlier`, or zero if that is later.
    pub(super) fn since(self, earlier: Self) -> Millis {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Millis> for LeaseTime {
    type Output = Self;

    fn add(self, millis: Millis) -> Self {
        Self(self.0.saturating_add(millis))
    }
}

/// The lease of a publication without a living owner.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    pub(super) cause: LeaseCause,
    /// The end of the lease without extensions. Later news of the client may only raise it.
    pub(super) base_end: LeaseTime,
}

/// The reasons why a node may not have heard that a client has registered again.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaseExtensions {
    /// Until when the client may be at, or on its way from, a member that the node has lost.
    pub(super) member_missed_until: Option<LeaseTime>,
    /// The present while the node is cut off, and otherwise when it was last evacuating. `None` if
    /// it knows a successor of the publication.
    pub(super) evacuated_until: Option<LeaseTime>,
}

/// A lease for each SDK, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SdkLeases([Millis; Sdk::VARIANTS.len()]);

impl SdkLeases {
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
    pub(crate) const fn longest(&self) -> Millis {
        let mut longest = 0;
        let mut sdk = 0;
        while sdk < self.0.len() {
            if self.0[sdk] > longest {
                longest = self.0[sdk];
            }
            sdk += 1;
        }
        longest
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

    /// The recommended leases, which are those of the [`roster_model::SdkProfile`]s.
    pub const DEFAULT: Self = {
        let mut node = SdkLeases([0; Sdk::VARIANTS.len()]);
        let mut reconnect = node;
        let mut index = 0;
        while index < Sdk::VARIANTS.len() {
            let sdk = Sdk::VARIANTS[index];
            node = node.with(sdk, sdk.profile().node_down_lease);
            reconnect = reconnect.with(sdk, sdk.profile().reconnect_lease);
            index += 1;
        }

        Self {
            node,
            reconnect,
            heartbeat: 65_000,
        }
    };

    /// The length of a lease in milliseconds, before any extension.
    pub(crate) fn length(&self, cause: LeaseCause, sdk: Sdk) -> Millis {
        match cause {
            // The client may run into its timeouts at a silent node before it finds another one.
            LeaseCause::NodeLost
            | LeaseCause::NodeGivenUp
            | LeaseCause::NodePaused
            | LeaseCause::Evacuated => self.node.of(sdk),
            LeaseCause::Closed(_) => self.reconnect.of(sdk),
        }
    }

    /// When a lease ends, given what this node knows now. That is never before its `base_end`.
    pub(super) fn lease_end(
        &self,
        lease: Lease,
        sdk: Sdk,
        extensions: LeaseExtensions,
    ) -> LeaseTime {
        let mut end = lease.base_end;

        if let Some(missed_until) = extensions.member_missed_until {
            let limit = lease.base_end + self.node.of(sdk);
            end = end.max(missed_until.min(limit));
        }

        // The clients of a node that was given up have had their 3 minutes.
        if let Some(evacuated_until) = extensions.evacuated_until
            && lease.cause != LeaseCause::NodeGivenUp
        {
            // The members on the other side of the cut keep their instances for as long.
            let limit = lease.base_end + ALONE_MILLIS;
            let awaited_until = evacuated_until + self.node.of(sdk);
            end = end.max(awaited_until.min(limit));
        }
        end
    }

    /// For how many milliseconds a lease can last at most, if it begins after the last evacuation.
    pub(super) fn longest_stay(&self) -> Millis {
        let start = LeaseTime(0);
        let extensions = LeaseExtensions {
            member_missed_until: Some(LeaseTime(Millis::MAX)),
            evacuated_until: Some(start),
        };

        // No cause has a longer lease than this one, or more extensions.
        let cause = LeaseCause::Evacuated;
        let stays = Sdk::VARIANTS.iter().map(|&sdk| {
            let base_end = start + self.length(cause, sdk);
            self.lease_end(Lease { cause, base_end }, sdk, extensions)
        });
        stays.fold(start, LeaseTime::max).since(start)
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    const LEASES: LeaseSettings = LeaseSettings::DEFAULT;
    const CAUSES: [LeaseCause; 7] = [
        LeaseCause::NodeLost,
        LeaseCause::NodeGivenUp,
        LeaseCause::NodePaused,
        LeaseCause::Closed(CloseReason::Silent),
        LeaseCause::Closed(CloseReason::ProxyOutage),
        LeaseCause::Closed(CloseReason::Moved),
        LeaseCause::Evacuated,
    ];

    /// The end of a lease that began at zero. All times are in seconds.
    fn end(cause: LeaseCause, sdk: Sdk, missed: Option<u64>, evacuated: Option<u64>) -> u64 {
        let time = |seconds| LeaseTime(seconds * 1_000);
        let base_end = LeaseTime(LEASES.length(cause, sdk));
        let extensions = LeaseExtensions {
            member_missed_until: missed.map(time),
            evacuated_until: evacuated.map(time),
        };
        LEASES
            .lease_end(Lease { cause, base_end }, sdk, extensions)
            .0
            / 1_000
    }

    #[test]
    fn each_extension_prolongs_a_lease_up_to_its_limit() {
        // The ends for Java, in the order of `CAUSES`.
        for (missed, evacuated, expected) in [
            (None, None, [30, 30, 30, 10, 10, 10, 30]),
            (Some(15), None, [30, 30, 30, 15, 15, 15, 30]),
            (Some(45), None, [45, 45, 45, 40, 40, 40, 45]),
            (Some(900), None, [60, 60, 60, 40, 40, 40, 60]),
            (None, Some(0), [30; 7]),
            (None, Some(100), [130, 30, 130, 130, 130, 130, 130]),
            (None, Some(900), [210, 30, 210, 190, 190, 190, 210]),
            (Some(900), Some(15), [60, 60, 60, 45, 45, 45, 60]),
        ] {
            let ends = CAUSES.map(|cause| end(cause, Sdk::Java, missed, evacuated));
            assert_eq!(ends, expected, "missed {missed:?}, evacuated {evacuated:?}");
        }
    }

    #[test]
    fn extensions_never_shorten_a_lease_and_do_not_add_up() {
        let times = || (0..400).step_by(7).map(Some).chain([None]);
        for &sdk in Sdk::VARIANTS {
            for cause in CAUSES {
                let length = end(cause, sdk, None, None);
                for (missed, evacuated) in times().flat_map(|a| times().map(move |b| (a, b))) {
                    let after_miss = end(cause, sdk, missed, None);
                    let after_evacuation = end(cause, sdk, None, evacuated);

                    let node_lease = LEASES.node.of(sdk) / 1_000;
                    assert!((length..=length + node_lease).contains(&after_miss));
                    assert!((length..=length + 180).contains(&after_evacuation));
                    let after_both = end(cause, sdk, missed, evacuated);
                    assert_eq!(after_both, after_miss.max(after_evacuation));
                }
            }
        }
    }

    #[test]
    fn the_longest_stay_is_that_of_some_sdk_and_cause() {
        let ends = Sdk::VARIANTS
            .iter()
            .flat_map(|&sdk| CAUSES.map(|cause| end(cause, sdk, Some(900), Some(0))));
        assert_eq!(ends.max(), Some(LEASES.longest_stay() / 1_000));
    }
}
