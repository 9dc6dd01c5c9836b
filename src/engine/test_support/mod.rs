//! Helpers that the tests of the engine and the simulators share (feature `test-support`).

mod chance;
mod watched;

pub use chance::Chance;
pub use watched::Watched;
