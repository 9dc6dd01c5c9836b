//! Roster, a service registry that speaks the Nacos protocol. Start reading at `ARCHITECTURE.md`.
//!
//! This library assembles a node from the other crates of the workspace. `main.rs` and the tests
//! start it.

pub mod server;
