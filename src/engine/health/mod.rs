//! The health of instances: missing heartbeats, and active checks.
//!
//! - `beats.rs`: which instances must beat, and which of them are silent.
//! - `probes.rs`: which instances this node checks and when, and what follows from the results.
//! - `status_sync.rs`: tells the other nodes what checks found out.
//!
//! This module never changes the registry, and has no sockets. `runtime/probe/` makes the checks.

mod beats;
mod probes;
mod status_sync;

pub use beats::{Beats, HealthCounts, Silence};
pub use probes::{Check, CheckCounts, CheckId, Checks, Flip};
pub use status_sync::Spread;
