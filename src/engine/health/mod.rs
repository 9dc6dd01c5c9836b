//! The health of instances: missing heartbeats, and active probes.
//!
//! - `beats.rs`: which instances must beat, and which of them are silent.
//! - `probes.rs`: which instances this node probes and when, and what follows from the results.
//! - `status_sync.rs`: tells the other nodes what probes found out.
//!
//! This module never changes the registry, and has no sockets. `runtime/probe/` makes the probes.

mod beats;
mod probes;
mod status_sync;

pub use beats::{Beats, HealthCounts, Silence};
pub use probes::{HealthChange, ProbeCounts, ProbeId, ProbeScheduler, ScheduledProbe};
pub use status_sync::StatusSync;
