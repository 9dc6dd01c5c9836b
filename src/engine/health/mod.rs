//! Instance health: heartbeat timeouts, and probes (active health checks).
//!
//! - `beats.rs`: heartbeat timeouts.
//! - `probes.rs`: schedules probes and evaluates their results. `runtime/probe/` runs them.
//! - `status_sync.rs`: replicates the resulting health statuses.
//!
//! This module never changes the registry.

mod beats;
mod probes;
mod status_sync;

pub use beats::{Beats, HealthCounts, Silence};
pub use probes::{HealthChange, ProbeCounts, ProbeId, ProbeScheduler, ScheduledProbe};
pub use status_sync::StatusSync;
