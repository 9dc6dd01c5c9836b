//! Roster as a process of the operating system, for the commands, the chaos runner, benchmarks and
//! tests.
//!
//! Follow a benchmark that needs a node. [`free_ports`] finds a port, and [`NodeLauncher`] starts
//! `roster server` on it. While the load runs, [`ResourceMeter`] reads the node's CPU time and
//! memory from `/proc`. [`terminal::print`] writes the result. Dropping the [`ChildProcess`] kills
//! the node. If the benchmark is killed instead, the node stops because its standard input closes.
//!
//! - `launcher.rs` starts nodes as child processes (`child.rs`), and `ports.rs` finds free ports
//!   for them.
//! - `process_stats.rs` measures the CPU time and the memory of a process, and `cpu_limit.rs`
//!   throttles it. `file_limit.rs` lets this process open more files.
//! - `terminal.rs` and `login.rs`: what a command prints, and the credentials in its environment.

mod child;
#[cfg(unix)]
mod cpu_limit;
#[cfg(unix)]
mod file_limit;
mod launcher;
mod login;
mod ports;
mod process_stats;
pub mod terminal;

pub use child::ChildProcess;
#[cfg(unix)]
pub use cpu_limit::CpuLimit;
#[cfg(unix)]
pub use file_limit::allow_open_files;
pub use launcher::{ClusterSize, NodeLauncher, this_program};
pub use login::login_of_commands;
pub use ports::{free_ports, is_free_port};
pub use process_stats::{
    ProcessStats, ResourceMeter, ResourceUsage, open_files, output_bytes, written_bytes,
};
