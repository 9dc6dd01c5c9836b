//! `restore` and `recover` are interrupted at each point where they wait, and then run again.

use std::{
    fs::{self, File},
    future::{Future, poll_fn},
    path::{Path, PathBuf},
    pin::pin,
    process::Command,
    task::Poll,
};

use openraft::storage::RaftLogStorage;
use roster_engine::state_machine::State;
use roster_model::{ClusterVersion, Proposal, ProposalId};
use roster_store::{Store, encode_snapshot, encryption::KeyRing, types::SnapshotMeta};

use crate::raft::{
    backups::offline::{OfflineError, recover, restore},
    directory::identity::{IdentityFile, MemberIdentityError},
};

const ADDRESS: &str = "127.0.0.1:8848";

/// Polls a command until it has waited `waits` times, then drops it. Returns its result if it
/// finished before.
fn interrupted<T>(command: impl Future<Output = T>, waits: usize) -> Option<T> {
    // A runtime of its own: when it is dropped, nothing continues in the background.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let (mut command, mut waited) = (pin!(command), 0);
        poll_fn(|context| match command.as_mut().poll(context) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending if waited == waits => Poll::Ready(None),
            Poll::Pending => {
                waited += 1;
                Poll::Pending
            }
        })
        .await
    })
}

fn finished<T>(command: impl Future<Output = Result<T, OfflineError>>) -> T {
    interrupted(command, usize::MAX)
        .expect("is not interrupted")
        .expect("succeeds")
}

/// A backup of a state.
fn backup(dir: &Path, state: &State) -> PathBuf {
    let path = dir.join("backup");
    encode_snapshot(
        &mut File::create(&path).expect("a file"),
        state,
        &SnapshotMeta::default(),
    )
    .expect("is written");
    path
}

/// Index of the last log entry, and the number of voters.
fn kept(data: &Path) -> (Option<u64>, usize) {
    let store = Store::open(&data.join("raft/store"), &KeyRing::default()).expect("is whole");
    let state = finished(async { Ok(store.log().get_log_state().await?) });
    (
        state.last_log_id.map(|last| last.index),
        store
            .shared()
            .current()
            .meta
            .last_membership
            .voter_ids()
            .count(),
    )
}

#[test]
fn a_restore_can_be_repeated_after_an_interruption() {
    let dir = tempfile::tempdir().expect("a directory");
    let backup = backup(dir.path(), &State::default());
    for waits in 0.. {
        let data = dir.path().join(format!("data{waits}"));
        let file = IdentityFile::new(&data.join("raft"));
        if interrupted(restore(&backup, &data, ADDRESS, &KeyRing::default()), waits).is_some() {
            assert!(waits > 2, "it was interrupted several times");
            break;
        }
        assert!(!data.join("raft").exists(), "after {waits} waits");
        let rejected = file.check_finished().expect_err("no node starts here");
        assert!(
            matches!(rejected, MemberIdentityError::Restoring { .. }),
            "{rejected}"
        );
        // Work on a copy, because threads of the interrupted store may still write to the
        // directory.
        let left = data;
        let data = left.with_extension("copy");
        // `cp` reports files that are removed while it copies. They do not matter.
        let _ = Command::new("cp")
            .arg("-r")
            .args([&left, &data])
            .output()
            .expect("cp runs");
        let file = IdentityFile::new(&data.join("raft"));
        file.check_finished().expect_err("what was left is there");
        finished(restore(&backup, &data, ADDRESS, &KeyRing::default()));
        file.check_finished().expect("a node may start");
        assert!(file.load().expect("reads").is_some());
        assert_eq!(kept(&data), (Some(1), 1));
    }
}

#[test]
fn a_restore_that_fails_leaves_the_directory_empty() {
    let dir = tempfile::tempdir().expect("a directory");
    let (broken, data) = (dir.path().join("backup"), dir.path().join("data"));
    fs::write(&broken, "no backup").expect("is written");
    interrupted(
        restore(&broken, &data, ADDRESS, &KeyRing::default()),
        usize::MAX,
    )
    .expect("ends")
    .expect_err("is rejected");
    IdentityFile::new(&data.join("raft"))
        .check_finished()
        .expect("a node may start");
    finished(restore(
        &backup(dir.path(), &State::default()),
        &data,
        ADDRESS,
        &KeyRing::default(),
    ));
}

#[test]
fn an_interrupted_recovery_blocks_the_start_until_it_is_repeated() {
    let dir = tempfile::tempdir().expect("a directory");
    let backup = backup(dir.path(), &State::default());
    for waits in 0.. {
        let data = dir.path().join(format!("data{waits}"));
        finished(restore(&backup, &data, ADDRESS, &KeyRing::default()));
        let file = IdentityFile::new(&data.join("raft"));
        let old = file.load().expect("reads").expect("an identity");
        if interrupted(recover(&data, ADDRESS, &KeyRing::default(), false), waits).is_some() {
            assert!(waits > 1, "it was interrupted several times");
            break;
        }
        let rejected = file.check_finished().expect_err("no node starts here");
        assert!(
            matches!(rejected, MemberIdentityError::Recovering { .. }),
            "after {waits} waits: {rejected}"
        );
        finished(recover(&data, ADDRESS, &KeyRing::default(), false));
        file.check_finished().expect("a node may start");
        let new = file.load().expect("reads").expect("an identity");
        assert!(new.group != old.group && new.id == old.id);
    }
}

#[test]
fn a_backup_with_a_newer_cluster_version_is_rejected() {
    let (dir, mut state) = (tempfile::tempdir().expect("a directory"), State::default());
    let newer = ClusterVersion(ClusterVersion::NEWEST.0 + 1);
    for (number, version) in [(1, newer), (2, ClusterVersion::FIRST)] {
        state.apply(
            &ProposalId {
                origin: 1,
                number,
                oldest: 0,
            },
            Proposal::RaiseVersion(version),
        );
    }
    assert_eq!(state.version(), newer, "it only grows");
    let data = dir.path().join("data");
    let rejected = interrupted(
        restore(
            &backup(dir.path(), &state),
            &data,
            ADDRESS,
            &KeyRing::default(),
        ),
        usize::MAX,
    )
    .expect("ends");
    assert!(rejected.is_err_and(|error| error.to_string().contains("Use a newer release")));
    assert!(!data.join("raft").exists());
}
