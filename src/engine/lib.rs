//! The registry as plain data: no sockets, files, clocks or tasks, so all of it runs in the simulator.
//!
//! Start in `node/`, the only entry point: `handle(now, input)` and `poll(now)`.
//!
//! - `distro/` replicates ephemeral instances with delayed sync tasks, and hashes clients to their responsible nodes.
//! - `membership/` has the failure detector.
//! - `state_machine/` applies the Raft log: persistent instances, configs (`configs/`) and users (`acl/`).
//! - Both feed `registry/`, the index, whose changes `push/` sends to subscribers. `push/retry.rs` repeats failed pushes.
//! - `import/` has the rules for instances from other registries.
//! - `health/` tracks heartbeats and schedules probes. `task/` is the delayed task engine that they all use.
//! - `timeline/` merges the events that nodes recorded, for `roster explain`.

// The simulator shares a file with the tests of this crate.
#[cfg(test)]
extern crate self as roster_engine;

pub mod acl;
pub mod configs;
pub mod distro;
#[cfg(feature = "failpoints")]
pub mod failpoints;
pub mod health;
pub mod import;
pub mod membership;
pub mod node;
pub mod push;
pub mod registry;
pub mod state_machine;
pub mod task;
pub mod timeline;
