//! Helpers for tests that use the engine.
//!
//! This folder is compiled twice. The unit tests of the engine include it as a module, because they
//! test a copy of the engine with types of its own. All other tests use it as the crate
//! `roster-engine-test-support`. A feature of the engine would be simpler, but then `cargo test`
//! could not reuse the engine that `cargo run` has built.

mod chance;
mod publication;
mod raft_facts;
mod standalone_machine;
mod thorough;
mod watched;

pub use chance::Chance;
pub use publication::newest_publication;
pub use raft_facts::{data_state, fenced};
pub use standalone_machine::StandaloneMachine;
pub use thorough::{few_or_all, is_thorough};
pub use watched::Watched;
