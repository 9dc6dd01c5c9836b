//! The applied state in memory, and the state machine through which openraft changes it.

pub mod applied;
pub mod checkpoint;
pub mod state_machine;
