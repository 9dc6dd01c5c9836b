//! Numbers over time, for graphs: of a service from the flight recorder, and of the cluster from
//! samples in memory.

mod cluster;
mod service;

pub(super) use cluster::LoadSamples;
pub use cluster::SAMPLE_INTERVAL;
use roster_model::Millis;
pub use service::ServiceTrend;

/// A trend has at most this many steps of equal length.
const STEPS: Millis = 120;
/// The longest period of a trend, in milliseconds.
pub const LONGEST_PERIOD: Millis = 24 * 3_600_000;
