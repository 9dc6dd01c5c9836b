//! When an election begins (`docs/design/membership.md`).
//!
//! Openraft elects when heartbeats stop, after a fixed timeout. `failover.rs` also replaces a leader
//! that still sends them but serves nobody, from the evidence in `suspicion.rs`. `backoff.rs` gives
//! an election the time that slow disks need.
//!
//! All this only decides when a node campaigns. Terms and the comparison of logs keep each election
//! safe, and no read relies on a lease.

pub(super) mod backoff;
pub(super) mod failover;
pub(super) mod suspicion;
