//! The registry as plain data: no sockets, files, clocks or tasks, so all of it runs in the simulator.
//!
//! Start in `node/`, the only entrance: `handle(now, input)` and `poll(now)`.
//!
//! - `distro/` replicates ephemeral instances, and `membership/` tells it which nodes are up and which one is responsible.
//! - `state_machine/` applies the Raft log: persistent instances, configurations (`configs/`) and users (`acl/`).
//! - Both feed `registry/`, the index, whose changes `push/` sends to subscribers.
//! - `health/` tracks heartbeats and schedules probes. `task/` is the delayed task engine that they all use.

pub mod acl;
pub mod configs;
pub mod distro;
#[cfg(feature = "failpoints")]
pub mod failpoints;
pub mod health;
pub mod membership;
pub mod node;
pub mod push;
pub mod registry;
pub mod state_machine;
pub mod task;
