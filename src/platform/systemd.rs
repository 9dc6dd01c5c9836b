//! Notifications for systemd, and priorities for its journal. Without systemd, notifications do
//! nothing, and output stays as it is.

use std::{
    env,
    io::{self, Write},
    sync::LazyLock,
    time::Duration,
};

/// What a process tells systemd.
#[derive(Clone, Debug)]
pub enum Notification {
    /// The start is complete, so `systemctl start` returns.
    Ready,
    /// The text that `systemctl status` shows.
    Status(String),
    /// The process will exit. systemd kills it if that takes too long.
    Stopping,
    /// The process does not hang.
    Watchdog,
}

impl Notification {
    /// Sends the notification. Blocks if systemd does not read.
    pub fn send(&self) -> io::Result<()> {
        cfg_select! {
            unix => {
                use sd_notify::{NotifyState, notify};

                match self {
                    Self::Ready => notify(&[NotifyState::Ready]),
                    // A line break would begin another notification.
                    Self::Status(text) => notify(&[NotifyState::Status(&text.replace('\n', " "))]),
                    Self::Stopping => notify(&[NotifyState::Stopping]),
                    Self::Watchdog => notify(&[NotifyState::Watchdog]),
                }
            }
            windows => Ok(()),
        }
    }
}

/// Whether systemd listens for the notifications of this process.
pub fn expects_notifications() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some()
}

/// After how long without [`Notification::Watchdog`] systemd restarts this process. `None` unless
/// its unit has `WatchdogSec`.
pub fn watchdog_timeout() -> Option<Duration> {
    cfg_select! {
        unix => sd_notify::watchdog_enabled(),
        windows => None,
    }
}

/// The priority of a message, with the number that syslog gives it.
#[derive(Clone, Copy, Debug)]
pub enum Priority {
    /// Something has failed.
    Error = 3,
    /// Something needs attention.
    Warning = 4,
    /// An ordinary message.
    Info = 6,
    /// A detail for developers.
    Debug = 7,
}

/// Standard output or standard error. If that is the journal, each line begins with its priority,
/// as in `<4>`, which the journal removes. Each write must consist of whole lines.
pub struct PriorityWriter<W> {
    stream: W,
    priority: Priority,
    is_journal: bool,
}

/// Standard output, for results.
pub fn stdout() -> PriorityWriter<io::Stdout> {
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| is_journal(&io::stdout()));
    PriorityWriter {
        stream: io::stdout(),
        priority: Priority::Info,
        is_journal: *IS_JOURNAL,
    }
}

/// Standard error, for messages with this priority.
pub fn stderr(priority: Priority) -> PriorityWriter<io::Stderr> {
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| is_journal(&io::stderr()));
    PriorityWriter {
        stream: io::stderr(),
        priority,
        is_journal: *IS_JOURNAL,
    }
}

impl<W: Write> Write for PriorityWriter<W> {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if self.is_journal {
            // One write, so that the lines of other threads do not get in between.
            let mut prefixed = Vec::new();
            for line in lines.split_inclusive(|byte| *byte == b'\n') {
                write!(prefixed, "<{}>", self.priority as u8)?;
                prefixed.extend_from_slice(line);
            }
            self.stream.write_all(&prefixed)?;
        } else {
            self.stream.write_all(lines)?;
        }
        Ok(lines.len())
    }

    /// Formats first, because the default would write each piece of a line by itself.
    fn write_fmt(&mut self, lines: std::fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(lines.to_string().as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Whether `stream` is connected to the journal.
#[cfg(unix)]
fn is_journal(stream: &impl std::os::fd::AsFd) -> bool {
    // Children inherit the variable even if their output is redirected, so its value must match.
    if let Ok(announced) = env::var("JOURNAL_STREAM")
        && let Ok(stat) = rustix::fs::fstat(stream)
        && announced == format!("{}:{}", stat.st_dev, stat.st_ino)
    {
        return true;
    }

    // systemd has the variable only from version 231 on.
    let Ok(peer) = socket2::SockRef::from(stream).peer_addr() else {
        return false;
    };
    peer.as_pathname()
        .is_some_and(|path| path.ends_with("systemd/journal/stdout"))
}

#[cfg(windows)]
fn is_journal<S>(_stream: &S) -> bool {
    false
}
