//! A node in the process of the test, as in `tests/server`. These tests replay recorded traffic with
//! Nacos, or try every operation, setting or state.

mod bodies;
mod golden;
mod http_golden;
mod leaks;
mod limits;
mod serving;
mod settings;
#[path = "../../server/support/mod.rs"]
mod support;
mod token_leaks;
mod udp_golden;
