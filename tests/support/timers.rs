//! The timers with which a test program starts its nodes.

use std::time::Duration;

use crate::DEADLINE;

/// The longest lease, for each SDK.
const LONGEST_LEASES: &str = "java=4m,go=4m,python=4m,rust=4m,csharp=4m,other=4m";

/// The settings of [`Timers::Generous`].
///
/// The timers of several minutes outlast [`DEADLINE`]. So a test that waits for a removal or a
/// closed connection cannot pass just because one of them has fired.
const GENEROUS: &[(&str, &str)] = &[
    // Commands wait 35 s for a change, and must get the node's answer before that.
    ("write_timeout", "30s"),
    ("peer_suspect_timeout", "1m"),
    ("unstable_peer_request_timeout", "30s"),
    ("unstable_push_ack_timeout", "1m"),
    ("startup_sync_timeout", "10m"),
    ("http_timeout", "10m"),
    ("http_idle_timeout", "10m"),
    ("keepalive_interval", "10m"),
    ("provider_suspect_timeout", "10m"),
    ("rebalance_interval", "10m"),
    ("unstable_connection_detection_timeout", "10m"),
    ("unstable_setup_deadline", "10m"),
    ("node_down_lease", LONGEST_LEASES),
    ("reconnect_lease", LONGEST_LEASES),
];

/// The timers of a node, unless its test sets others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timers {
    /// So long that a slow machine fires none of them. A test that waits for a timer sets it.
    Generous,
    /// Roster's defaults, for tests of the promised times.
    Production,
}

impl Timers {
    fn settings(self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let settings = match self {
            Self::Generous => GENEROUS,
            Self::Production => &[],
        };
        settings.iter().copied()
    }

    /// The timers as flags of `roster server`.
    pub fn flags(self) -> impl Iterator<Item = String> {
        self.settings()
            .map(|(name, value)| format!("--{}={value}", name.replace('_', "-")))
    }

    /// The timers as environment variables, so that the flags of a test override them.
    pub fn variables(self) -> impl Iterator<Item = (String, &'static str)> {
        self.settings()
            .map(|(name, value)| (format!("ROSTER_{}", name.to_uppercase()), value))
    }

    /// How long a test waits for the response of a process.
    pub fn request_timeout(self) -> Duration {
        match self {
            Self::Generous => DEADLINE,
            // These tests also poll paused nodes, which never answer.
            Self::Production => Duration::from_secs(5),
        }
    }
}
