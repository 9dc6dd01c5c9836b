//! Who is in the group: founding it, joining it, and changing its members.
//!
//! `formation.rs` has the rules, and `bootstrap.rs` shows how a node becomes a member.

mod audit;
pub(super) mod bootstrap;
pub(super) mod eviction;
pub(super) mod foreign_nodes;
pub(super) mod formation;
pub(super) mod identity;
pub(super) mod membership;
