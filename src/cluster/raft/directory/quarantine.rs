//! Keeps Raft data that a node must not use any more. Roster never deletes it, because it may have
//! the only copy of a change.
//!
//! Beside the directory `raft` there may be:
//! - `raft.quarantine/<number>/raft`: data that was set aside. Each numbered directory is a data
//!   directory of its own.
//! - `raft.rejoin`: the addresses of the members, after this node found that it was rolled back, or
//!   is a non-voter with a new address. While this file exists, the node only joins them, and never
//!   bootstraps a group.
//!
//! In the directory, the files `rolled-back`, `diverged` and `states-differ` keep these findings
//! across a restart.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use compact_str::CompactString;
use roster_platform::durable;
use roster_runtime::DataDir;

const ROLLED_BACK: &str = "rolled-back";
const DIVERGED: &str = "diverged";
const STATES_DIFFER: &str = "states-differ";

/// The path of `raft.quarantine` beside the Raft directory `dir`, where data that was set aside is
/// kept. It need not exist.
pub(crate) fn directory(dir: &Path) -> PathBuf {
    dir.with_extension("quarantine")
}

/// The path of `raft.rejoin` beside the Raft directory `dir`. The file lists the members that a
/// rolled-back node must join.
fn rejoin_file(dir: &Path) -> PathBuf {
    dir.with_extension("rejoin")
}

/// Moves the Raft directory `dir` to `raft.quarantine/<next free number>/raft` beside it. Returns
/// the numbered directory, which can be used as a data directory.
pub(crate) fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    let mut candidates = (1..u32::MAX).map(|number| directory(dir).join(number.to_string()));
    let kept = candidates
        .find(|kept| !kept.exists())
        .ok_or(io::ErrorKind::AlreadyExists)?;
    fs::create_dir_all(&kept)?;
    durable::sync_parent(&kept)?;
    durable::sync_parent(dir)?;
    durable::move_to(dir, &kept.join("raft"))?;
    durable::sync_parent(dir)?;
    Ok(kept)
}

/// Records that the next start must set the data aside, and join these members.
pub(crate) fn mark_rolled_back(dir: &Path, members: &[CompactString]) -> io::Result<()> {
    durable::replace(dir, "rejoin", |file| {
        file.write_all(members.join("\n").as_bytes())
    })?;
    durable::move_to(&dir.join("rejoin"), &rejoin_file(dir))?;
    durable::replace(dir, ROLLED_BACK, |_| Ok(()))
}

/// Prepares the start of a node that has found its data directory rolled back: sets its Raft data
/// aside, and makes it a new node.
///
/// Returns the members that it must join, until it has done so. Returns `None` for all other nodes.
pub fn prepare_rejoin(data: &DataDir) -> io::Result<Option<Vec<CompactString>>> {
    let dir = data.raft();
    if dir.join(ROLLED_BACK).exists() {
        data.forget_node()?;
        let kept = set_aside(&dir)?;
        tracing::warn!(
            kept = %kept.display(),
            "set the old data aside; this node joins as a new member"
        );
    }
    read_addresses(&rejoin_file(&dir))
}

/// Reads a file with one address in each line. `None` if there is no such file.
fn read_addresses(path: &Path) -> io::Result<Option<Vec<CompactString>>> {
    let members = durable::read(path)?;
    Ok(members.map(|members| {
        String::from_utf8_lossy(&members)
            .lines()
            .map(Into::into)
            .collect()
    }))
}

/// Removes the file `raft.rejoin`, if there is one, to record that a node which was rolled back has
/// joined again.
pub(crate) fn finish_rejoin(dir: &Path) -> io::Result<()> {
    durable::remove(&rejoin_file(dir))
}

/// Creates the file `diverged` in `dir`, which records that this node's data differs from that of
/// the group. So the node stays out of Raft after a restart.
pub(crate) fn mark_diverged(dir: &Path) -> io::Result<()> {
    durable::replace(dir, DIVERGED, |_| Ok(()))
}

/// Whether the Raft directory `dir` has the file that marks its data as different from that of the
/// group.
pub(crate) fn is_diverged(dir: &Path) -> bool {
    dir.join(DIVERGED).exists()
}

/// Records the members whose state differs from that of this node, or that there are none.
pub(crate) fn mark_states_differ(dir: &Path, members: &[CompactString]) -> io::Result<()> {
    if members.is_empty() {
        return durable::remove(&dir.join(STATES_DIFFER));
    }
    durable::replace(dir, STATES_DIFFER, |file| {
        file.write_all(members.join("\n").as_bytes())
    })
}

/// The members that [`mark_states_differ`] has recorded, if any.
pub(crate) fn differing_members(dir: &Path) -> io::Result<Option<Vec<CompactString>>> {
    read_addresses(&dir.join(STATES_DIFFER))
}

/// Removes the files that mark the data as rolled back, diverged or rejoining, because the data now
/// starts a new group.
pub(crate) fn clear_marks(dir: &Path) -> io::Result<()> {
    for name in [ROLLED_BACK, DIVERGED, STATES_DIFFER] {
        durable::remove(&dir.join(name))?;
    }
    durable::remove(&rejoin_file(dir))
}
