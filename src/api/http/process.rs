//! The parts of the process that the HTTP API uses.

use std::sync::Arc;

use roster_ops::recorder::FlightRecorder;
use roster_runtime::Log;
use tokio_util::sync::CancellationToken;

/// The process that the node runs in.
pub struct Process {
    /// Cancelled when the node starts to stop.
    pub stopping: CancellationToken,
    /// The log. `None` if this process does not control it, as in tests.
    pub log: Option<Arc<Log>>,
    /// The flight recorder. `None` if it is off.
    pub recorder: Option<Arc<FlightRecorder>>,
}
