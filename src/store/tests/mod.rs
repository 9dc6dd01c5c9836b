//! Tests of the store. `suite.rs` has the helpers that they share.

mod damage;
mod encryption;
mod format6;
mod runs;
mod suite;
