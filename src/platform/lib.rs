//! What differs between Linux, macOS and Windows. The server and the commands call the operating
//! system only through the standard library, tokio and this crate, so they compile on all three.
//!
//! Production runs on Linux. Where another system lacks something, a function says what it does
//! instead. `roster chaos` and `roster bench` send signals to their nodes, so they exist only on
//! Unix.

#![cfg_attr(
    not(target_os = "linux"),
    allow(unused_variables, reason = "some functions do nothing on this system")
)]

pub mod durable;
pub mod files;
pub mod input;
pub mod process;
pub mod sockets;
pub mod systemd;
