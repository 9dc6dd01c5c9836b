//! Instance health: heartbeat timeouts, and probes (active health checks).
//!
//! - `beats.rs`: heartbeat timeouts.
//! - `probes.rs`: schedules probes and evaluates their results. `runtime/probe/` runs them.
//! - `status_sync.rs`: replicates the resulting health statuses.
//! - `suspicion.rs`: finds the gRPC providers that have stopped answering.
//!
//! This module never changes the registry.

mod beats;
mod probes;
mod status_sync;
mod suspicion;

pub(crate) use beats::Beats;
pub use beats::{HealthCounts, Silence};
pub(crate) use probes::{HealthChange, ProbeScheduler};
pub use probes::{ProbeCounts, ProbeId, ScheduledProbe};
pub(crate) use status_sync::StatusSync;
pub use suspicion::{IdleScan, OverdueProvider, SuspicionAction, SuspicionDetector, Tenant};
