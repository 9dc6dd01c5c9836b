//! Runs the `roster` program.

use std::process::Command;

/// The program at `built`, without settings from the environment. `ROSTER_TEST_BINARY` names
/// another build of it.
///
/// Tests make up the addresses of instances, so its nodes check only those on this machine.
pub fn roster_command(built: &str) -> Command {
    let program = std::env::var_os("ROSTER_TEST_BINARY").unwrap_or_else(|| built.into());
    // A test may run the command in another directory.
    let mut command = Command::new(std::path::absolute(program).expect("the path is not empty"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("ROSTER_")) {
        command.env_remove(name);
    }
    command.env("ROSTER_PROBE_TARGETS", "loopback");
    command
}
