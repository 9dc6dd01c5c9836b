//! Real processes: clusters with the official Rust client while nodes are killed, paused and
//! restarted, single nodes, the cluster port, and power cuts.
//!
//! `make verify-all` also runs the slow tests:
//!
//!     cargo build --release --features load
//!     ROSTER_TEST_BINARY=target/release/roster cargo test --test cluster -- --ignored --nocapture

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "it prints reports for developers"
)]

mod any_node;
mod backup;
mod broken_disk;
mod catch_up;
mod certificates;
mod clocks;
mod config_commands;
mod cut_off_node;
mod damaged_data;
mod debug_log;
mod deploy;
mod dev;
mod doctor;
mod drain;
mod encryption;
mod evacuation;
mod explain;
mod figures;
mod foreign_nodes;
mod full_restart;
mod grammar;
mod health;
mod identity;
mod incidents;
mod killed_node;
mod large_values;
mod loading_node;
mod members;
mod migration;
mod nacos_image;
mod non_voters;
mod operators;
mod paused_node;
mod peer;
mod persistent;
mod plans;
mod power_cut;
mod process;
mod releases;
mod rolling_restart;
mod sites;
mod size;
mod slips;
mod support;
mod suspicion;
mod systemd;
mod watch;
mod wrong_names;
