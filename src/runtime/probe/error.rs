//! Why a probe did not pass, and whose fault that is.

use std::io::{self, ErrorKind};

use compact_str::{CompactString, ToCompactString, format_compact};
use thiserror::Error;

/// The longest reason that is kept, in bytes. Servers may send long texts.
const REASON_BYTES: usize = 200;

/// Why a probe did not pass.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum ProbeError {
    /// This node could not make the probe.
    #[error("{0}")]
    Inconclusive(String),
    /// The instance does not work.
    #[error("{reason}")]
    Instance {
        /// Whether it will hardly work the next time either.
        certain: bool,
        /// What happened.
        reason: CompactString,
    },
}

impl ProbeError {
    /// A failure of the instance that may be transient, such as a timeout.
    pub(super) fn soft(reason: impl AsRef<str>) -> Self {
        Self::Instance {
            certain: false,
            reason: shortened(reason.as_ref()),
        }
    }

    /// A failure of the instance that a retry will hardly fix, such as a refused connection.
    pub(super) fn certain(reason: impl AsRef<str>) -> Self {
        Self::Instance {
            certain: true,
            reason: shortened(reason.as_ref()),
        }
    }

    /// Classifies an I/O error as the fault of the instance or of this node. `what` names the
    /// failed step, such as `connect`.
    pub(super) fn of(what: &str, error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::certain(format_compact!("{what}: refused")),
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof => {
                Self::soft(format_compact!("{what}: connection closed"))
            }
            ErrorKind::HostUnreachable => Self::soft(format_compact!("{what}: host unreachable")),
            ErrorKind::TimedOut => Self::soft(format_compact!("{what}: timeout")),
            // No free file descriptor, port or memory; no route to the network; forbidden by a
            // firewall of this machine.
            _ if error.raw_os_error().is_some() => Self::Inconclusive(format!("{what}: {error}")),
            _ => Self::soft(format_compact!("{what}: {error}")),
        }
    }
}

/// Truncates a reason to [`REASON_BYTES`], at a character boundary.
fn shortened(reason: &str) -> CompactString {
    reason[..reason.floor_char_boundary(REASON_BYTES)].to_compact_string()
}
