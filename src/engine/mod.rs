//! The registry as plain data: no sockets, files, clocks or tasks, so all of it runs in the simulator.
//!
//! Start in `node/`, the only entry point: `handle(now, input)` and `poll(now)`.
//!
//! - `distro/` replicates ephemeral instances. `membership/` has the failure detector, and hashes clients to nodes in
//!   `responsible_node.rs`.
//! - `state_machine/` applies the Raft log: persistent instances, configs (`configs/`) and users (`acl/`).
//! - Both feed `registry/`, the index, whose changes `push/` sends to subscribers. `push/retry.rs` repeats failed pushes.
//! - `import/` has the rules for instances from other registries.
//! - `health/` tracks heartbeats and schedules probes. `task/` is the delayed task engine that they all use.

pub mod acl;
pub(crate) mod configs;
pub(crate) mod distro;
#[cfg(feature = "failpoints")]
pub(crate) mod failpoints;
pub mod health;
pub mod import;
pub mod membership;
pub mod node;
pub mod push;
pub mod registry;
pub mod state_machine;
pub mod task;
