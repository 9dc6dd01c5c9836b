//! Signals, limits and clocks of this process.

use std::{env, io, process::Command, time::Duration};

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlC, CtrlClose, ctrl_c, ctrl_close};

/// The requests to stop: SIGINT and SIGTERM, or on Windows Ctrl-C and the closing of the console.
pub struct StopSignals {
    interrupt: cfg_select! { unix => Signal, windows => CtrlC },
    terminate: cfg_select! { unix => Signal, windows => CtrlClose },
}

impl StopSignals {
    /// From now on these requests do not end the process, and none of them is missed.
    pub fn listen() -> io::Result<Self> {
        cfg_select! {
            unix => Ok(Self {
                interrupt: signal(SignalKind::interrupt())?,
                terminate: signal(SignalKind::terminate())?,
            }),
            windows => Ok(Self { interrupt: ctrl_c()?, terminate: ctrl_close()? }),
        }
    }

    /// Waits for the next request.
    pub async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// SIGHUP, which asks for a reload, or says that the terminal was closed. It never arrives on
/// Windows.
pub struct HangupSignal(#[cfg(unix)] Signal);

impl HangupSignal {
    /// From now on the signal does not end the process. One that nobody awaits yet is kept.
    pub fn listen() -> io::Result<Self> {
        cfg_select! {
            unix => signal(SignalKind::hangup()).map(Self),
            windows => Ok(Self()),
        }
    }

    /// Waits for the next signal.
    pub async fn received(&mut self) {
        cfg_select! {
            unix => { self.0.recv().await; }
            windows => { std::future::pending::<()>().await; }
        }
    }
}

/// Replaces this process by a new run of the same command. The process keeps its id, so no
/// supervisor is needed. On Windows it waits for the new run instead, and exits with its code.
/// Returns only with an error.
pub fn restart() -> io::Error {
    let mut command = match env::current_exe() {
        Ok(program) => Command::new(program),
        Err(error) => return error,
    };
    command.args(env::args_os().skip(1));
    cfg_select! {
        unix => std::os::unix::process::CommandExt::exec(&mut command),
        windows => match command.status() {
            Ok(status) => std::process::exit(status.code().unwrap_or(1)),
            Err(error) => error,
        },
    }
}

/// Starts the command in a process group of its own, so that Ctrl-C in the terminal does not reach
/// it.
pub fn use_own_process_group(command: &mut Command) {
    cfg_select! {
        unix => { std::os::unix::process::CommandExt::process_group(command, 0); }
        windows => {
            use std::os::windows::process::CommandExt;

            const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
            command.creation_flags(CREATE_NEW_PROCESS_GROUP);
        }
    }
}

/// How many files and sockets this process may have open. `None` without a limit.
pub fn open_file_limit() -> Option<u64> {
    cfg_select! {
        unix => rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
        windows => None,
    }
}

/// The CPU time that this thread has used. Unlike elapsed time, it does not advance while the
/// system throttles the process. On Windows it is the elapsed time since the first call.
pub fn thread_cpu_time() -> Duration {
    cfg_select! {
        unix => rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime)
            .try_into()
            .unwrap_or_default(),
        windows => {
            static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
            START.get_or_init(std::time::Instant::now).elapsed()
        }
    }
}
