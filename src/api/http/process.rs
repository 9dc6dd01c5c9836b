//! The parts of the process that the HTTP API uses.

use std::sync::Arc;

use tokio::sync::watch;

use crate::{ops::recorder::FlightRecorder, runtime::Log};

/// The process that the node runs in.
pub struct Process {
    /// Becomes true when the node starts to stop.
    pub stopping: watch::Receiver<bool>,
    /// The log. `None` if this process does not control it, as in tests.
    pub log: Option<Arc<Log>>,
    /// The flight recorder. `None` if it is off.
    pub recorder: Option<Arc<FlightRecorder>>,
}

impl Process {
    /// Whether the node has not started to stop.
    pub(crate) fn is_running(&self) -> bool {
        // If the sender was dropped, the node is gone.
        !*self.stopping.borrow() && self.stopping.has_changed().is_ok()
    }
}
