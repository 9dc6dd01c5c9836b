//! Damages stores and checks that this is noticed and well explained.

use std::{fs, path::Path, time::Duration};

use openraft::{RaftLogReader, RaftSnapshotBuilder, storage::RaftStateMachine};

use super::suite::{append, entries, machine};
use crate::{types::LogId, *};

const SHORT_OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Fills a store in a new directory and closes it.
async fn used() -> (tempfile::TempDir, std::path::PathBuf) {
    let dir = tempfile::tempdir().expect("a directory");
    let store_dir = dir.path().join("raft");
    let store = Store::open(&store_dir, &KeyRing::default()).expect("is made");
    let mut log = store.log();
    // Entries that come alone are stored as they are, and a batch is compressed.
    for index in 0..100 {
        append(&mut log, entries(1, index..index + 1)).await;
    }
    append(&mut log, entries(1, 100..200)).await;
    super::suite::vote(&mut log, 2).await;
    let mut machine = machine(&store);
    super::suite::apply(&mut machine, entries(1, 0..200)).await;
    machine
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .expect("is written");
    (dir, store_dir)
}

fn damage(store_dir: &Path) -> String {
    match Store::open_within(store_dir, &KeyRing::default(), SHORT_OPEN_TIMEOUT) {
        Ok(_) => panic!("opens"),
        Err(error) => {
            assert!(
                matches!(error, StoreError::Damaged { .. } | StoreError::Stuck { .. }),
                "{error}"
            );
            error.to_string()
        }
    }
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).expect("reads");
    bytes[at] ^= 0x10;
    fs::write(path, bytes).expect("writes");
}

#[tokio::test]
async fn the_error_for_a_damaged_store_says_what_to_do() {
    let (_dir, store_dir) = used().await;
    fs::remove_file(store_dir.join("db/conf")).expect("is there");
    let text = damage(&store_dir);
    for part in [
        "is damaged",
        "may be the only copy",
        "roster cluster recover",
        "docs/guides/recover.md",
        "db/conf",
    ] {
        assert!(text.contains(part), "{text}");
    }
    assert!(text.contains(&store_dir.display().to_string()), "{text}");
}

#[tokio::test]
async fn an_emptied_or_truncated_database_is_not_taken_for_a_new_one() {
    for keeps_summary in [true, false] {
        for length in [0, 4_096, 20_000] {
            let (_dir, store_dir) = used().await;
            let path = store_dir.join("db/db");
            fs::File::options()
                .write(true)
                .open(&path)
                .and_then(|file| file.set_len(length))
                .expect("cuts");
            for entry in fs::read_dir(store_dir.join("db")).expect("a directory") {
                let path = entry.expect("an entry").path();
                if !keeps_summary && path.display().to_string().contains("snap.") {
                    fs::remove_file(path).expect("is there");
                }
            }
            damage(&store_dir);
        }
    }
}

#[tokio::test]
async fn errors_name_missing_files_and_say_what_to_do_about_other_formats() {
    let (_dir, store_dir) = used().await;
    let format = |format: u8| [&[format][..], &crc32fast::hash(&[format]).to_be_bytes()].concat();
    for other in [7, 9] {
        fs::write(store_dir.join("format"), format(other)).expect("writes");
        let error = Store::open(&store_dir, &KeyRing::default())
            .err()
            .expect("has another format")
            .to_string();
        for part in [
            &format!("has format {other}"),
            "cannot read",
            "Make a backup with the version",
        ] {
            assert!(error.contains(part), "{error}");
        }
    }
    fs::write(store_dir.join("format"), format(8)).expect("writes");
    drop(Store::open(&store_dir, &KeyRing::default()).expect("opens"));
    flip(&store_dir.join("format"), 3);
    assert!(damage(&store_dir).contains("format"));
    for (name, says) in [("format", "format"), ("witness", "witness")] {
        let (_dir, store_dir) = used().await;
        fs::remove_file(store_dir.join(name)).expect("is there");
        assert!(damage(&store_dir).contains(says));
    }
}

#[tokio::test]
async fn a_damaged_snapshot_cannot_be_read() {
    let (_dir, store_dir) = used().await;
    let path = fs::read_dir(store_dir.join("snapshots"))
        .expect("a directory")
        .next()
        .expect("one")
        .expect("one")
        .path();
    let whole = fs::read(&path).expect("reads");
    assert_eq!(
        read_snapshot(&path, &KeyRing::default())
            .expect("reads")
            .1
            .last_log_id
            .map(|id: LogId| id.index),
        Some(199)
    );
    for at in (0..whole.len()).step_by(397) {
        flip(&path, at);
        assert!(
            read_snapshot(&path, &KeyRing::default()).is_err(),
            "byte {at}"
        );
        flip(&path, at);
        fs::write(&path, &whole[..at]).expect("writes");
        assert!(
            read_snapshot(&path, &KeyRing::default()).is_err(),
            "cut off at {at}"
        );
        fs::write(&path, &whole).expect("writes");
    }
    flip(&path, whole.len() / 2);
    let text = damage(&store_dir);
    assert!(text.contains("snapshot"), "{text}");
}

#[tokio::test]
async fn an_empty_directory_and_an_unfinished_store_become_a_new_store() {
    let (dir, store_dir) = used().await;
    fs::remove_dir_all(&store_dir).expect("is there");
    fs::create_dir(&store_dir).expect("is made");
    assert!(
        !Store::open(&store_dir, &KeyRing::default())
            .expect("is made")
            .log()
            .has_data()
    );
    fs::remove_dir_all(&store_dir).expect("is there");
    // An earlier process did not finish creating the store.
    fs::create_dir_all(dir.path().join("raft.new/db")).expect("is made");
    fs::write(dir.path().join("raft.new/db/conf"), "half").expect("writes");
    assert!(
        !Store::open(&store_dir, &KeyRing::default())
            .expect("is made")
            .log()
            .has_data()
    );
    fs::create_dir_all(dir.path().join("other/db")).expect("is made");
    assert!(
        damage(&dir.path().join("other")).contains("format"),
        "an incomplete store is not completed"
    );
}

#[tokio::test]
async fn a_flipped_bit_is_noticed_or_harmless() {
    let (_dir, store_dir) = used().await;
    let path = store_dir.join("db/db");
    let length = fs::metadata(&path).expect("is there").len() as usize;
    let whole = fs::read(&path).expect("reads");
    let others: Vec<_> = fs::read_dir(store_dir.join("db"))
        .expect("a directory")
        .map(|entry| entry.expect("one").path())
        .collect();
    let others: Vec<_> = others
        .iter()
        .filter(|path| path.is_file())
        .map(|path| (path, fs::read(path).expect("reads")))
        .collect();
    let mut noticed = 0;
    // One of the bytes is in a log entry, so at least that one matters.
    let live = whole
        .windows(9)
        .rposition(|bytes| bytes == b"10.0.0.42")
        .expect("is in the log");
    for at in [live, length / 7, length / 3, length / 2] {
        flip(&path, at);
        match Store::open_within(&store_dir, &KeyRing::default(), SHORT_OPEN_TIMEOUT) {
            Ok(store) => {
                let found = store.log().try_get_log_entries(0..).await.expect("reads");
                assert!(
                    found.len() == 200,
                    "{} of 200 with byte {at} of {length}",
                    found.len()
                );
                let found_state = store.shared().current();
                let applied = found_state
                    .meta
                    .last_log_id
                    .map_or(0, |last: LogId| last.index as usize + 1);
                assert_eq!(
                    found_state.state.len(),
                    2 * applied,
                    "an older state is applied to again, a mixed one is not"
                );
            }
            Err(error) => {
                assert!(
                    matches!(error, StoreError::Damaged { .. } | StoreError::Stuck { .. }),
                    "{error}"
                );
                noticed += 1;
            }
        }
        for (path, bytes) in &others {
            fs::write(path, bytes).expect("writes");
        }
    }
    assert!(noticed > 0, "one of the bytes is in a log entry");
}
