//! The clock file. It stores an upper limit for the timestamps of this run, so that timestamps are
//! not repeated after a restart.
//!
//! It has one line: `roster-clock 1 <milliseconds> <crc32 of the text before>`. It is written under
//! another name and then renamed, so a crash leaves the old or the new file.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use roster_model::Millis;
use roster_platform::durable;
use thiserror::Error;

const NAME: &str = "clock";

/// Why the clock file cannot be read or written.
#[derive(Debug, Error)]
pub enum CeilingError {
    /// The disk reports an error.
    #[error("cannot access the clock file {path}: {cause}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// The content is wrong.
    #[error(
        "the clock file {path} is damaged; remove it if this machine's clock was not set back \
         since the last run"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
}

/// Reads the upper limit for timestamps that an earlier run stored in `dir`. Returns 0 if there is
/// no clock file.
pub(super) fn load(dir: &Path) -> Result<Millis, CeilingError> {
    let path = dir.join(NAME);
    match durable::read(&path) {
        Ok(Some(line)) => parse(&line).ok_or(CeilingError::Damaged { path }),
        Ok(None) => Ok(0),
        Err(cause) => Err(CeilingError::Io { path, cause }),
    }
}

/// Writes a new upper limit for timestamps to the clock file. It is on disk when this returns.
pub(super) fn store(dir: &Path, ceiling: Millis) -> Result<(), CeilingError> {
    let line = durable::seal(&format!("roster-clock 1 {ceiling}"));
    durable::replace(dir, NAME, |file| file.write_all(line.as_bytes())).map_err(|cause| {
        CeilingError::Io {
            path: dir.join(NAME),
            cause,
        }
    })
}

/// Reads the ceiling from the line of a clock file. Returns `None` if the line is damaged.
fn parse(line: &[u8]) -> Option<Millis> {
    durable::unseal(line)?
        .strip_prefix("roster-clock 1 ")?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_stored_ceiling_is_loaded() {
        let dir = tempfile::tempdir().expect("a directory");

        assert_eq!(load(dir.path()).expect("none yet"), 0);
        store(dir.path(), 1_760_000_000_000).expect("stores");
        store(dir.path(), 1_760_000_010_000).expect("stores again");
        assert_eq!(load(dir.path()).expect("loads"), 1_760_000_010_000);
    }

    #[test]
    fn damage_is_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        for text in [
            "",
            "roster-clock 1 17 00000000\n",
            "roster-clock 2 17 0\n",
            "\u{0}\u{0}\u{0}",
        ] {
            fs::write(dir.path().join("clock"), text).expect("writes");
            assert!(
                matches!(load(dir.path()), Err(CeilingError::Damaged { .. })),
                "{text:?}"
            );
        }
    }

    #[test]
    fn the_first_format_stays_readable() {
        assert_eq!(
            parse(b"roster-clock 1 1760000000000 e6d78ec1\n"),
            Some(1_760_000_000_000)
        );
    }
}
