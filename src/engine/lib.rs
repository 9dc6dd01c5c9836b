//! The registry as plain data: no sockets, files, clocks or tasks, so all of it runs in the
//! simulator.
//!
//! Follow one registration. The runtime passes it to [`node::Node::handle`], the only entry point,
//! together with the time. The node stores the instance in the registry, which reports what
//! changed. The push engine flags the service as dirty, and Distro gives the publication a new
//! version and schedules a sync task for each member. Then `handle` returns, and nothing has been
//! sent yet. At [`node::Node::next_deadline`] the runtime calls [`node::Node::poll`]. That reads
//! the current state of everything flagged, and returns the pushes and the messages to send.
//!
//! - `distro/` replicates ephemeral instances with delayed sync tasks, and hashes clients to their
//!   responsible nodes.
//! - `membership/` has the failure detector.
//! - `state_machine/` applies the Raft log: persistent instances, configs (`configs/`) and users
//!   (`acl/`).
//! - Both feed `registry/`, the index, whose changes `push/` sends to subscribers. `push/retry.rs`
//!   repeats failed pushes.
//! - `serving.rs` decides what a node answers in each of its states.
//! - `import/` has the rules for instances from other registries.
//! - `health/` tracks heartbeats and schedules probes. `task/` is the delayed task engine that they
//!   all use.
//! - `timeline/` merges the events that nodes recorded, for `roster explain`.

pub mod acl;
pub mod configs;
pub mod description;
pub mod distro;
#[cfg(feature = "failpoints")]
pub mod failpoints;
pub mod health;
pub mod import;
pub mod membership;
mod namespace_counts;
pub mod node;
pub mod push;
pub mod registry;
pub mod serving;
pub mod state_machine;
pub mod task;
#[cfg(test)]
pub mod test_support;
pub mod timeline;

pub use namespace_counts::NamespaceCounts;

// `test_support` is also a crate, so it names the engine as other crates do.
#[cfg(test)]
extern crate self as roster_engine;

roster_model::catalog!("engine");
