//! What the test programs in `tests/` and the fuzz targets share.
//!
//! This crate depends on the whole server. Helpers that need only the engine are in
//! `roster-engine-test-support`, so that its tests and its simulator stay small builds.

pub mod decoder;
pub mod grpc;
mod handlers;
mod http;
mod node;
mod roster_command;
mod service_watch;
mod timers;
mod wait;

pub use handlers::{Handlers, InstantConsensus};
pub use http::{Ports, call_within, metric, shown};
pub use node::Node;
pub use roster_command::roster_command;
pub use service_watch::Watch;
pub use timers::Timers;
pub use wait::{DEADLINE, POLL_PAUSE, eventually, until};
