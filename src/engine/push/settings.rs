//! The settings of the push engine, with their defaults.

use roster_model::Millis;

/// Times and sizes of pushes.
#[derive(Clone, Copy, Debug)]
pub struct PushSettings {
    /// How long changes of a service merge after one was pushed
    /// (`nacos.naming.push.pushTaskDelay`).
    pub window: Millis,
    /// The longest window.
    pub window_max: Millis,
    /// If pushes of one service to all subscribers have more bytes than this per window, its window
    /// grows.
    pub storm_bytes: u64,
    /// Timeout for an ack (`nacos.naming.push.pushTaskTimeout`).
    pub ack_timeout: Millis,
    /// Pause before the first retry (`nacos.naming.push.pushTaskRetryDelay`). It doubles with each.
    pub retry: Millis,
    /// The longest pause.
    pub retry_max: Millis,
}

impl Default for PushSettings {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl PushSettings {
    /// The recommended settings.
    pub(crate) const DEFAULT: Self = Self {
        window: 100,
        window_max: 1_000,
        storm_bytes: 256 * 1024,
        ack_timeout: 5_000,
        retry: 1_000,
        retry_max: 30_000,
    };
}
