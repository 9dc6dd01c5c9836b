//! Roster as a process of the operating system, for the commands, the chaos runner, benchmarks and tests.
//!
//! - `launcher.rs` starts nodes as child processes (`child.rs`), and `ports.rs` finds free ports for them.
//! - `process_stats.rs` measures the CPU time and the memory of a process.
//! - `terminal.rs` and `login.rs`: what a command prints, and the credentials in its environment.

mod child;
mod launcher;
mod login;
mod ports;
mod process_stats;
pub mod terminal;

pub use child::ChildProcess;
pub use launcher::{NodeLauncher, this_program};
pub use login::login_of_commands;
pub use ports::{free_ports, is_free_port};
pub use process_stats::{ProcessStats, ResourceMeter, ResourceUsage, written_bytes};
