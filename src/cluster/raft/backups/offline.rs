//! `roster backup restore` and `roster cluster recover`: both change the store of a stopped node.
//!
//! Each makes a *new* group with the stopped node as its only member. Nodes of the old group reject
//! members of the new one, so there are never two halves of one group.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use openraft::{
    EntryPayload, Membership, StoredMembership,
    storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine},
    type_config::TypeConfigExt,
};
use roster_engine::state_machine::State;
use roster_model::{ClusterVersion, DataTooOld, NodeId};
use roster_platform::durable;
use roster_runtime::{DataDir, DataDirError, random_bits};
use roster_store::{
    OnDisk, Store, StoreError,
    encryption::KeyRing,
    read_snapshot, salvage,
    types::{Entry, LeaderId, LogId, RaftMember, SnapshotMeta, TypeConfig, Vote},
};
use thiserror::Error;

use crate::raft::{
    backups::backup::BackupContents,
    directory::{
        identity::{IdentityFile, MemberIdentity, MemberIdentityError},
        quarantine,
        version::{VersionFileError, check_version, note_version},
    },
    supervisor::formation::successor_id,
};

const RECOVERED: &str = "this node is the only member of a new group now: start it, and let the \
                         others join with new data directories";

/// Why the command changed nothing.
#[derive(Debug, Error)]
pub enum OfflineError {
    /// The data directory cannot be used. A running node locks its directory.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The file that says which member this node is cannot be read or written.
    #[error(transparent)]
    Identity(#[from] MemberIdentityError),
    /// The store, or the backup, cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// This binary does not support the cluster version of the data.
    #[error(transparent)]
    Version(#[from] VersionFileError),
    /// The store cannot be written.
    #[error("the store cannot be written: {0}")]
    Io(#[from] std::io::Error),
    /// Nothing can be read of a damaged store.
    #[error("the damaged store cannot be read: {0}")]
    Salvage(std::io::Error),
    /// The directory is not empty.
    #[error("{0} has data of a group; a backup is restored to an empty directory")]
    NotEmpty(PathBuf),
    /// There is nothing to recover.
    #[error(
        "{0} has no data of a group: this node was never a member, so there is nothing to recover"
    )]
    Empty(PathBuf),
    /// The system gives no random numbers.
    #[error("cannot draw the id of a group: {0}")]
    Random(#[from] getrandom::Error),
    /// Openraft rejects the new membership.
    #[error("cannot make a group of one member: {0}")]
    Membership(String),
}

/// Fills an empty data directory from a backup. Its node becomes the only member of a new group.
/// Returns the number of restored things: persistent instances, services, namespaces, switches and
/// so on. `keys` decrypt the backup, and their primary key encrypts the data directory.
///
/// Works in a directory beside the final one and renames it at the end. If it is interrupted, no
/// node starts on the data directory until `restore` is run again.
pub fn restore<'a>(
    backup: &'a Path,
    data: &'a Path,
    address: &'a str,
    keys: &'a KeyRing,
) -> BoxFuture<'a, Result<usize, OfflineError>> {
    Box::pin(async move {
        let directory = DataDir::open(data)?;
        let dir = directory.raft();
        if dir.exists() {
            return Err(OfflineError::NotEmpty(dir));
        }
        let (state, _) = read_snapshot(backup, keys)?;
        let things = state.count();
        let beside = create_group_beside(&dir, random_bits()?, state, address, keys).await?;
        durable::move_to(&beside, &dir)?;
        Ok(things)
    })
}

/// Creates the Raft data of a new group with `state` in a temporary directory beside `dir`. The
/// node at `address` is its only member. Removes what an earlier attempt left there. Returns that
/// directory, which the caller must move to `dir`.
async fn create_group_beside(
    dir: &Path,
    group: u128,
    state: State,
    address: &str,
    keys: &KeyRing,
) -> Result<PathBuf, OfflineError> {
    let beside = durable::beside(dir);
    if beside.exists() {
        std::fs::remove_dir_all(&beside)?;
    }
    std::fs::create_dir(&beside)?;
    durable::sync_parent(&beside)?;
    let filled = create_group_in(&beside, group, state, address, keys).await;
    if filled.is_err() {
        // The caller gets the first error. The next run removes what is left.
        let _ = std::fs::remove_dir_all(&beside);
    }
    filled.map(|()| beside)
}

/// Writes the Raft data of a new group into `dir`: a snapshot of `state`, a vote, the cluster
/// version, and a new identity. The node at `address` is the only member. The store is closed when
/// this returns.
async fn create_group_in(
    dir: &Path,
    group: u128,
    state: State,
    address: &str,
    keys: &KeyRing,
) -> Result<(), OfflineError> {
    let identity = MemberIdentity { group, id: 1 };
    let store = Store::open(&dir.join("store"), keys)?;

    // The log of the new group begins with a snapshot of one entry, which sets the members.
    let last = LogId::new(
        LeaderId {
            term: 1,
            node_id: identity.id,
        },
        1,
    );
    let members = sole_voter_membership(identity.id, address, IdentityFile::new(dir).disk_id()?)?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), members),
    };

    note_version(dir, state.version())?;
    let (meta, snapshot) = store.snapshots().write(state, meta).await?;
    // A stopped node has no registry that needs the changes.
    store
        .state_machine(Arc::new(drop))
        .install_snapshot(&meta, snapshot)
        .await?;

    let mut log = store.log();
    log.purge(last).await?;
    log.save_vote(&Vote::new(1, identity.id)).await?;

    IdentityFile::new(dir).mark_restored()?;
    // The identity comes last, because it marks the directory as complete.
    IdentityFile::new(dir).store(identity)?;
    Ok(())
}

/// Makes a stopped node the only member of a new group, with all data that the node has. A dry run
/// only describes the result.
///
/// If files are damaged, it saves what it can read, says what is lost, and keeps the damaged files.
///
/// If it is interrupted, no node starts on the data directory until `recover` is run again.
pub fn recover<'a>(
    data: &'a Path,
    address: &'a str,
    keys: &'a KeyRing,
    dry_run: bool,
) -> BoxFuture<'a, Result<String, OfflineError>> {
    Box::pin(async move {
        let data_dir = DataDir::open(data)?;
        let dir = data_dir.raft();
        let replacement = durable::beside(&dir);
        // An earlier run may have been interrupted after it set the damaged directory aside, and
        // before it moved the replacement in. A replacement with an identity is complete.
        if !dry_run && !dir.exists() && IdentityFile::new(&replacement).load()?.is_some() {
            durable::move_to(&replacement, &dir)?;
        }

        let (identity, store) = match open_member(&dir, keys) {
            Err(
                OfflineError::Store(StoreError::Damaged { .. } | StoreError::Stuck { .. })
                | OfflineError::Identity(MemberIdentityError::Damaged { .. })
                | OfflineError::Version(VersionFileError::Io(..)),
            ) => return recover_damaged(&data_dir, address, keys, dry_run).await,
            opened => opened?,
        };

        let Some(end) = store.log().get_log_state().await?.last_log_id else {
            return Err(OfflineError::Empty(dir));
        };
        let summary = describe_member(identity, &store, end);
        if dry_run {
            return Ok(format!(
                "{summary}\nrecover would make this node the only member of a new group. Changes \
                 that only other nodes have would be lost, and those nodes would have to be \
                 emptied before they join. Nothing was changed"
            ));
        }

        // The directory may be a copy, and nodes with the same id refuse to talk to each other.
        data_dir.forget_node_id()?;
        IdentityFile::new(&dir).mark_restored()?;
        found_new_group(&dir, &store, identity, end, address).await?;
        Ok(format!("{summary}\n{RECOVERED}"))
    })
}

/// Says how far the log and the state of a member reach, so that an operator can choose the member
/// to recover from. `end` is its last log entry.
fn describe_member(identity: MemberIdentity, store: &Store, end: LogId) -> String {
    let applied = store.shared().current();
    let members = applied.meta.last_membership.nodes();
    let addresses: Vec<String> = members.map(|(_, member)| member.to_string()).collect();
    format!(
        "member {} of the group of {}: its log ends with entry {} of term {}; it has applied \
         entry {} and has {} things",
        identity.id,
        addresses.join(", "),
        end.index,
        end.leader_id.term,
        applied.index(),
        applied.state.count(),
    )
}

/// Appends after the log entry `end` a membership with only this node, at `address`, and gives the
/// group a new id.
pub(crate) async fn found_new_group(
    dir: &Path,
    store: &Store,
    identity: MemberIdentity,
    end: LogId,
    address: &str,
) -> Result<(), OfflineError> {
    let file = IdentityFile::new(dir);
    let mut log = store.log();

    // The entry needs a term above all that this node has seen.
    let voted_term = log.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
    let leader = LeaderId {
        term: voted_term.max(end.leader_id.term) + 1,
        node_id: identity.id,
    };
    let members = sole_voter_membership(identity.id, address, file.disk_id()?)?;

    // From here on the log has the new members but the old group id. The node must not start
    // like that: it would go on alone in the old group, beside the other members.
    file.begin_recovery(identity)?;
    file.add_former_members(&store.shared().current().meta.last_membership)?;
    log.save_vote(&Vote::new(leader.term, identity.id)).await?;
    let entry = Entry {
        log_id: LogId::new(leader, end.index + 1),
        payload: EntryPayload::Membership(members),
    };
    let (flush_sender, flush_receiver) = TypeConfig::oneshot();
    log.append([entry], IOFlushed::signal(flush_sender)).await?;
    flush_receiver.await.map_err(std::io::Error::other)??;
    // Record the new end of the log, so that a loss of this entry would be noticed.
    log.update_witness().await?;

    // In a new group the data no longer counts as rolled back or diverged.
    quarantine::clear_marks(dir)?;
    // Storing the new identity ends the recovery.
    file.store(MemberIdentity {
        group: successor_id(identity.group, random_bits()?),
        ..identity
    })?;
    Ok(())
}

/// Opens the Raft store of a stopped node, and returns it with the node's identity. Fails if the
/// data is damaged or from a newer release, and with `Empty` if the node was never a member.
fn open_member(dir: &Path, keys: &KeyRing) -> Result<(MemberIdentity, Store), OfflineError> {
    check_version(dir, ClusterVersion::NEWEST)?;

    let file = IdentityFile::new(dir);
    let store = dir.join("store");
    let Some(identity) = file.load()? else {
        // A store is created only after the identity, so the identity was lost.
        if store.exists() {
            let path = dir.to_owned();
            return Err(MemberIdentityError::Damaged { path }.into());
        }
        return Err(OfflineError::Empty(dir.to_owned()));
    };
    // The disk id is read only to find out whether its file is damaged.
    file.disk_id()?;

    let medium = OnDisk {
        dir: store,
        keys: keys.clone(),
    };
    Ok((identity, medium.open_without_rewrite()?))
}

/// Salvages what is readable of the damaged Raft data, and replaces it by a new group with only
/// this node. The damaged files are moved to the quarantine directory. Returns a report of what is
/// saved and lost. A dry run only reports.
async fn recover_damaged(
    data_dir: &DataDir,
    address: &str,
    keys: &KeyRing,
    dry_run: bool,
) -> Result<String, OfflineError> {
    let dir = &data_dir.raft();
    let saved = salvage(&dir.join("store"), keys).map_err(OfflineError::Salvage)?;
    // The file that normally records the cluster version may be the damaged one.
    DataTooOld::check(saved.applied.state.version())
        .map_err(|error| StoreError::TooOld(dir.to_owned(), error))?;

    let gaps: Vec<String> = saved.lost.iter().map(describe_gap).collect();
    let mut lines = vec![
        format!("{} is damaged. This can be read:", dir.display()),
        BackupContents::of(&saved.applied.state).to_string(),
    ];
    if !gaps.is_empty() {
        lines.push(format!(
            "lost: the changes in the log entries {}. Values may be missing or old, and deleted \
             ones may be back",
            gaps.join(", ")
        ));
    }
    if !saved.is_end_known {
        lines.push(
            "the newest changes may be lost: the file that records the end of the log is damaged"
                .into(),
        );
    } else if gaps.is_empty() {
        lines.push("no change is lost".into());
    }

    if dry_run {
        lines.push(
            "recover would make this node the only member of a new group. Another member or a \
             backup may have more. Nothing was changed"
                .into(),
        );
    } else {
        let group = match IdentityFile::new(dir).load() {
            Ok(Some(former)) => successor_id(former.group, random_bits()?),
            Ok(None) | Err(_) => random_bits()?,
        };

        // The damaged files move only when their replacement is complete.
        let beside = create_group_beside(dir, group, saved.applied.state, address, keys).await?;
        IdentityFile::new(&beside).add_former_members(&saved.applied.meta.last_membership)?;
        data_dir.forget_node_id()?;
        let kept = quarantine::set_aside(dir)?;
        quarantine::clear_marks(dir)?;
        durable::move_to(&beside, dir)?;
        lines.push(format!(
            "the damaged files are in {}\n{RECOVERED}",
            kept.display()
        ));
    }
    Ok(lines.join("\n"))
}

/// Formats a range of lost log entries as "7" or "7 to 9".
fn describe_gap(gap: &std::ops::Range<u64>) -> String {
    let last = gap.end - 1;
    if gap.start == last {
        last.to_string()
    } else {
        format!("{} to {last}", gap.start)
    }
}

/// A membership whose only member, and only voter, is this node.
fn sole_voter_membership(
    id: u64,
    address: &str,
    node: NodeId,
) -> Result<Membership<u64, RaftMember>, OfflineError> {
    let member = RaftMember::voter(CompactString::from(address), node);
    Membership::new(
        vec![[id].into()],
        std::collections::BTreeMap::from([(id, member)]),
    )
    .map_err(|error| OfflineError::Membership(error.to_string()))
}
