//! What operators ask, independent of any protocol.

pub mod explain;
pub mod recorder;
pub mod search;
pub mod watch;
