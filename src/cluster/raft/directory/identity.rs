//! Stores which member of which group this node is.
//!
//! The file `identity` has one line: `roster-raft-identity 1 <group> <member> <new|used|recovering>
//! <crc32>`.
//! - Without this file the node has never voted.
//! - `new`: the store beside the file may not exist yet.
//! - `used`: the store exists. If it is missing now, somebody deleted it, and the node must not
//!   vote.
//! - `recovering`: `roster cluster recover` has not finished.
//!
//! The file `disk` has the disk id: 128 random bits that are drawn once for each directory. If
//! somebody empties the whole directory, the node gets another disk id and joins as another member.
//!
//! After a recovery, the file `former-members` has the addresses that this node invites to join.
//! The file `in-use` says that the group has had ephemeral instances. The file `restored` says that
//! it has lost them in a restore or a recovery, and has not yet waited for them to register again.

use std::{
    collections::BTreeSet,
    fs, io,
    io::Write,
    path::{Path, PathBuf},
};

use compact_str::CompactString;
use roster_model::NodeId;
use roster_platform::durable;
use roster_runtime::random_bits;
use roster_store::{DAMAGE_ADVICE, types::StoredMembership};
use roster_wire::{
    peer::{MessageError, decode_node, encode_node},
    proto::raft as proto,
};
use thiserror::Error;

const NAME: &str = "identity";
const RETIRED: &str = "identity-retired";
const DISK: &str = "disk";
const FORMER_MEMBERS: &str = "former-members";
const IN_USE: &str = "in-use";
const RESTORED: &str = "restored";

/// A member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberIdentity {
    /// Id of the group: 128 random bits. A recovered group inherits some (`supervisor/formation.rs`).
    pub(crate) group: u128,
    /// Id of the member. No other node ever gets it.
    pub(crate) id: u64,
}

/// Why the identity of this node cannot be used.
#[derive(Debug, Error)]
pub enum MemberIdentityError {
    /// The file cannot be read or written.
    #[error("cannot access {path}: {cause}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// The checksum or the form of the file is wrong.
    #[error(
        "{path} is damaged; it says which member of the raft group this node is. {DAMAGE_ADVICE}"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// `roster backup restore` was interrupted. Without this error the node would start empty.
    #[error(
        "`roster backup restore` or `recover` was interrupted here, and has left {beside}; run \
         the command again"
    )]
    Restoring {
        /// The unfinished directory that the restore left.
        beside: PathBuf,
    },
    /// `roster cluster recover` was interrupted. The log may already have the new members, but the
    /// old group id.
    #[error("`roster cluster recover` was interrupted in {dir}; run it again")]
    Recovering {
        /// The directory of the group's data.
        dir: PathBuf,
    },
}

/// The state of the store beside the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The store may not exist yet.
    New,
    /// The store exists.
    Used,
    /// `roster cluster recover` is changing the store.
    Recovering,
}

impl Stage {
    const ALL: [(Self, &str); 3] = [
        (Self::New, "new"),
        (Self::Used, "used"),
        (Self::Recovering, "recovering"),
    ];
}

/// The files `identity` and `disk` of a directory.
pub(crate) struct IdentityFile {
    dir: PathBuf,
}

impl IdentityFile {
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(NAME)
    }

    /// Wraps an I/O error in an error that names the identity file.
    fn failed(&self, cause: io::Error) -> MemberIdentityError {
        MemberIdentityError::Io {
            path: self.path(),
            cause,
        }
    }

    /// Returns the random id of this data directory, by which the group notices that a node's
    /// directory was emptied. Draws and stores the id if there is none. Fails if its file is
    /// damaged or cannot be accessed.
    pub(crate) fn disk_id(&self) -> Result<NodeId, MemberIdentityError> {
        let path = self.dir.join(DISK);
        let failed = |cause| MemberIdentityError::Io {
            path: path.clone(),
            cause,
        };
        if let Some(line) = durable::read(&path).map_err(failed)? {
            let id = durable::unseal(&line)
                .and_then(|line| line.strip_prefix("roster-raft-disk 1 ")?.parse().ok());
            return id.ok_or(MemberIdentityError::Damaged { path });
        }
        let id = NodeId(random_bits().map_err(|error| failed(io::Error::other(error)))?);
        self.replace(DISK, &format!("roster-raft-disk 1 {id}"))
            .map_err(failed)?;
        Ok(id)
    }

    /// Reads which member of which group this node is. `None` if there is no identity file.
    pub(crate) fn load(&self) -> Result<Option<MemberIdentity>, MemberIdentityError> {
        Ok(self.read()?.map(|(identity, _)| identity))
    }

    /// Whether the identity file says that the Raft store was created. If so, a missing or empty
    /// store means that data was lost. False without an identity file.
    pub(crate) fn is_used(&self) -> Result<bool, MemberIdentityError> {
        Ok(self.read()?.is_some_and(|(_, stage)| stage == Stage::Used))
    }

    /// Fails if `restore` or `recover` was interrupted. The node must not start then.
    pub(crate) fn check_finished(&self) -> Result<(), MemberIdentityError> {
        let beside = durable::beside(&self.dir);
        if beside.exists() {
            return Err(MemberIdentityError::Restoring { beside });
        }
        match self.read() {
            Ok(Some((_, Stage::Recovering))) => Err(MemberIdentityError::Recovering {
                dir: self.dir.clone(),
            }),
            // `load` reports a damaged file.
            _ => Ok(()),
        }
    }

    /// Reads the identity and the stage of the store. `None` if there is no identity file.
    fn read(&self) -> Result<Option<(MemberIdentity, Stage)>, MemberIdentityError> {
        let line = durable::read(&self.path()).map_err(|cause| self.failed(cause))?;
        line.map(|line| {
            parse(&line).ok_or_else(|| MemberIdentityError::Damaged { path: self.path() })
        })
        .transpose()
    }

    /// Writes which member of which group this node is, with the stage `new`: the Raft store need
    /// not exist yet. This also ends the stage `recovering`. Durable when this returns.
    pub(crate) fn store(&self, identity: MemberIdentity) -> Result<(), MemberIdentityError> {
        let written = self.write(identity, Stage::New);
        #[cfg(test)]
        crate::raft::tests::sim::threads::sync_takes_time();
        written
    }

    /// Records in the identity file that the Raft store exists, so that a later start notices if
    /// the store was deleted. Durable when this returns.
    pub(crate) fn mark_used(&self, identity: MemberIdentity) -> Result<(), MemberIdentityError> {
        self.write(identity, Stage::Used)
    }

    /// Records that `roster cluster recover` is changing the store, so that no node starts on
    /// half-changed data. Calling the method `store` ends that. Durable when this returns.
    pub(crate) fn begin_recovery(
        &self,
        identity: MemberIdentity,
    ) -> Result<(), MemberIdentityError> {
        self.write(identity, Stage::Recovering)
    }

    /// Atomically replaces the identity file. Durable when this returns.
    fn write(&self, identity: MemberIdentity, stage: Stage) -> Result<(), MemberIdentityError> {
        let (_, stage) = Stage::ALL[stage as usize];
        let text = format!(
            "roster-raft-identity 1 {:032x} {} {stage}",
            identity.group, identity.id
        );
        self.replace(NAME, &text)
            .map_err(|cause| self.failed(cause))
    }

    /// Atomically replaces the file `name` by one line of text with a checksum. Creates the
    /// directory if necessary.
    fn replace(&self, name: &str, text: &str) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        durable::replace(&self.dir, name, |file| {
            file.write_all(durable::seal(text).as_bytes())
        })
    }

    /// Records that the group removed this node, by renaming the identity file. So the node never
    /// acts as that member again, not even after a restart. Durable when this returns.
    pub(crate) fn retire(&self) -> Result<(), MemberIdentityError> {
        let retired = durable::move_to(&self.path(), &self.dir.join(RETIRED));
        retired.map_err(|cause| self.failed(cause))
    }

    /// Adds to the members that the group had before its recovery. Durable when this returns.
    pub(crate) fn add_former_members(&self, members: &StoredMembership) -> io::Result<()> {
        // A recovery replaces a damaged file.
        let mut addresses = self.former_members().ok().flatten().unwrap_or_default();
        addresses.extend(members.nodes().map(|(_, member)| member.address.clone()));
        self.replace(FORMER_MEMBERS, &Vec::from_iter(addresses).join(" "))
    }

    /// The addresses of the members before the recovery. `None` unless this node was recovered,
    /// and still waits for them.
    pub(crate) fn former_members(&self) -> io::Result<Option<BTreeSet<CompactString>>> {
        let Some(line) = durable::read(&self.dir.join(FORMER_MEMBERS))? else {
            return Ok(None);
        };
        let addresses = durable::unseal(&line).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Some(addresses.split_whitespace().map(Into::into).collect()))
    }

    /// Records that this node no longer waits for its former members.
    pub(crate) fn forget_former_members(&self) -> io::Result<()> {
        durable::remove(&self.dir.join(FORMER_MEMBERS))
    }

    /// Records that the group has had ephemeral instances.
    pub(crate) fn mark_in_use(&self) -> io::Result<()> {
        self.replace(IN_USE, "roster-in-use 1")
    }

    /// Whether the group has had ephemeral instances.
    pub(crate) fn is_in_use(&self) -> bool {
        self.dir.join(IN_USE).exists()
    }

    /// Records that the group comes from a restore or a recovery. Durable when this returns.
    pub(crate) fn mark_restored(&self) -> io::Result<()> {
        self.replace(RESTORED, "roster-restored 1")
    }

    /// Whether the node must wait for the ephemeral instances of the former group.
    pub(crate) fn is_restored(&self) -> bool {
        self.dir.join(RESTORED).exists()
    }

    /// Records that the node has waited, so that later starts do not.
    pub(crate) fn forget_restored(&self) -> io::Result<()> {
        durable::remove(&self.dir.join(RESTORED))
    }

    /// Whether the group removed this node.
    pub(crate) fn is_retired(&self) -> bool {
        self.dir.join(RETIRED).exists()
    }
}

/// Parses the line of an identity file. `None` if it is damaged.
fn parse(line: &[u8]) -> Option<(MemberIdentity, Stage)> {
    let mut parts = durable::unseal(line)?
        .strip_prefix("roster-raft-identity 1 ")?
        .split(' ');
    let group = parts.next()?;
    let id = parts.next()?;
    let text = parts.next()?;
    let identity = MemberIdentity {
        group: u128::from_str_radix(group, 16).ok()?,
        id: id.parse().ok()?,
    };
    let (stage, _) = Stage::ALL.into_iter().find(|(_, name)| *name == text)?;
    Some((identity, stage))
}

impl MemberIdentity {
    /// The encoded identity of the member `id` of the same group, for addressing a request to that
    /// member.
    pub(crate) fn of_member(self, id: u64) -> proto::Identity {
        Self { id, ..self }.encode()
    }

    pub(crate) fn encode(self) -> proto::Identity {
        proto::Identity {
            group: Some(encode_node(NodeId(self.group))),
            id: self.id,
        }
    }

    pub(crate) fn decode(identity: Option<proto::Identity>) -> Result<Self, MessageError> {
        let identity = identity.ok_or(MessageError::Missing("a member of a group"))?;
        let group = decode_node(identity.group.ok_or(MessageError::Missing("a group"))?);
        Ok(Self {
            group: group.0,
            id: identity.id,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_can_be_read_again_and_damage_is_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = IdentityFile::new(&dir.path().join("raft"));
        assert_eq!(file.load().expect("nothing there"), None);
        let identity = MemberIdentity {
            group: 7,
            id: 1_003,
        };
        file.store(identity).expect("stored");
        assert_eq!(
            (file.load().expect("there"), file.is_used().expect("there")),
            (Some(identity), false)
        );
        file.mark_used(identity).expect("stored");
        assert_eq!(
            (file.load().expect("there"), file.is_used().expect("there")),
            (Some(identity), true)
        );
        assert_eq!(
            file.disk_id().expect("drawn"),
            file.disk_id().expect("kept")
        );
        let text = fs::read_to_string(file.path()).expect("a line");
        fs::write(file.path(), text.replace("1003", "1004")).expect("written");
        assert!(matches!(
            file.load(),
            Err(MemberIdentityError::Damaged { .. })
        ));
        fs::write(file.path(), text).expect("written");
        assert!(!file.is_retired());
        file.retire().expect("given up");
        assert!(file.is_retired());
        assert_eq!(file.load().expect("nothing there"), None);
    }
}
