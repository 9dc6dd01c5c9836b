//! Numbers over time, for graphs: of a service from the flight recorder, and of the cluster from
//! samples in memory.

mod cluster;
mod namespaces;
mod service;

pub(super) use cluster::LoadSamples;
pub use cluster::SAMPLE_INTERVAL;
use roster_model::Millis;
pub use service::ServiceTrend;

/// A trend has at most this many steps of equal length.
const STEPS: Millis = 120;
/// Older samples of the cluster are merged, so that each stands for this long.
const RESOLUTION: Millis = 15_000;
/// The longest period of a trend, in milliseconds.
pub const LONGEST_PERIOD: Millis = 24 * 3_600_000;
