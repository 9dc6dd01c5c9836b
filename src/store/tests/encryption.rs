//! An encrypted store, and a crash at each step of giving it another key.

use std::{fs, ops::ControlFlow};

use openraft::{RaftSnapshotBuilder, storage::RaftStateMachine};
use roster_engine_test_support::few_or_all;

use super::suite::{append, apply, entries, machine, vote};
use crate::{memory::MemoryDisk, *};

fn medium(dir: &Path, keys: &[u8]) -> OnDisk {
    OnDisk {
        dir: dir.join("store"),
        keys: KeyRing::of(keys),
    }
}

/// Fills a store with a snapshot, later entries and a vote.
async fn fill(store: &Store) {
    let (mut log, mut machine) = (store.log(), machine(store));
    append(&mut log, entries(1, 0..300)).await;
    apply(&mut machine, entries(1, 0..200)).await;
    machine
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .expect("is written");
    vote(&mut log, 2).await;
}

fn summary(store: &Store) -> String {
    format!("{:?} {:?}", store.log.meta(), store.shared.checkpoint())
}

#[tokio::test]
async fn a_crash_at_any_step_of_a_rewrite_loses_nothing() {
    let rename = |dir: &Path, from, to| fs::rename(dir.join(from), dir.join(to)).expect("renames");
    let old_keys = few_or_all(vec![&[1][..]], vec![&[], &[1]]);

    for (old, step) in old_keys
        .into_iter()
        .flat_map(|old| (0..5).map(move |step| (old, step)))
    {
        let dir = tempfile::tempdir().expect("a directory");
        let (dir, new) = (dir.path(), medium(dir.path(), &[2, 1]));
        let store = medium(dir, old).open().expect("is made");
        fill(&store).await;
        let expected = summary(&store);
        rewrite::copy(&store, &dir.join("store.rewritten"), &new.keys).expect("copies");
        drop(store);
        if step == 0 {
            fs::write(dir.join("store.rewritten/db/db"), "half a copy").expect("writes");
        }
        if step >= 2 {
            rename(dir, "store", "store.former");
        }
        if step >= 3 {
            rename(dir, "store.rewritten", "store");
        }
        if step == 4 {
            fs::remove_dir_all(dir.join("store.former/db")).expect("removes");
        }
        assert_eq!(
            summary(&new.open().expect("opens")),
            expected,
            "step {step}"
        );
        assert_eq!(
            fs::read_dir(dir).expect("reads").count(),
            1,
            "step {step}: only the new store is left"
        );
        assert_eq!(
            summary(&medium(dir, &[2]).open().expect("needs no old key")),
            expected
        );
        for wrong in [&[][..], &[1]] {
            assert!(matches!(
                medium(dir, wrong).open(),
                Err(StoreError::MissingKey(_))
            ));
        }
    }
}

#[tokio::test]
async fn a_damaged_store_is_salvaged_only_with_its_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let medium = medium(dir.path(), &[1]);
    fill(&medium.open().expect("is made")).await;
    fs::remove_file(medium.dir.join("format")).expect("removes");
    let saved = salvage(&medium.dir, &KeyRing::of(&[2, 1])).expect("reads");
    assert_eq!((saved.applied.index(), saved.lost), (299, Vec::new()));
    for wrong in [&[][..], &[2]] {
        let error = salvage(&medium.dir, &KeyRing::of(wrong))
            .err()
            .expect("has no key");
        assert!(error.to_string().contains(" is encrypted"), "{error}");
    }
    fs::write(medium.dir.join("db/db"), "").expect("empties it");
    assert!(
        salvage(&medium.dir, &KeyRing::default()).is_err(),
        "its snapshot names the key"
    );
}

#[tokio::test]
async fn nothing_unencrypted_is_salvaged_from_an_encrypted_store() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (plain, encrypted) = (medium(dirs[0].path(), &[]), medium(dirs[1].path(), &[1]));
    fill(&plain.open().expect("is made")).await;
    drop(encrypted.open().expect("is made"));
    for part in ["db/db", "snapshots"] {
        let _ = fs::remove_dir(encrypted.dir.join(part));
        fs::rename(plain.dir.join(part), encrypted.dir.join(part)).expect("moves");
    }
    assert_eq!(
        salvage(&encrypted.dir, &encrypted.keys)
            .expect("reads")
            .applied
            .meta
            .last_log_id,
        None
    );
}

#[test]
fn a_value_cannot_be_moved_to_another_key_or_tree() {
    let key = KeyRing::of(&[1]).primary().expect("a key").clone();
    let disk = EncryptedDisk {
        inner: MemoryDisk::default(),
        key,
    };
    disk.write(Tree::Log, vec![(b"a".to_vec(), Some(b"value".to_vec()))])
        .expect("writes");
    assert_eq!(
        disk.get(Tree::Log, b"a").expect("reads"),
        Some(b"value".to_vec())
    );
    let stored = disk.inner.get(Tree::Log, b"a").expect("reads");
    for (tree, key) in [(Tree::Log, b"b"), (Tree::Meta, b"a")] {
        disk.inner
            .write(tree, vec![(key.to_vec(), stored.clone())])
            .expect("writes");
        assert!(matches!(
            disk.get(tree, key),
            Err(StoreError::Damaged { .. })
        ));
        assert!(
            disk.scan(tree, key, None, &mut |_, _| ControlFlow::Continue(()))
                .is_err()
        );
    }
}
