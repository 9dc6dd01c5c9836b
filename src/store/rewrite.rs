//! Gives a store another key or today's format, by copying all of it to a new directory. sled keeps
//! deleted values in its file for any length of time, so nothing less would remove what is in the
//! clear or has an old key.
//!
//! The copy is made in `store.rewritten`, synced, and read back. Then `store` is renamed to
//! `store.former`, the copy to `store`, and `store.former` is deleted. After a crash, the existence
//! of `store.former` says that the copy is complete.

use std::{
    fs, io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::mpsc,
};

use futures_util::FutureExt;
use roster_platform::{durable, files::disk_space};

use crate::{
    Store, StoreError, database,
    disk::Tree,
    encryption::{KeyId, KeyRing},
    files,
};

fn rewritten(dir: &Path) -> PathBuf {
    dir.with_extension("rewritten")
}

fn former(dir: &Path) -> PathBuf {
    dir.with_extension("former")
}

/// The key of the store in `dir`, or `None` if it is not encrypted. Fails if there is no store, or
/// its file `format` is damaged. Changes nothing.
pub fn stored_key(dir: &Path) -> Result<Option<KeyId>, StoreError> {
    let is_between_renames = !dir.exists() && former(dir).exists();
    database::read_format(&if is_between_renames {
        rewritten(dir)
    } else {
        dir.to_owned()
    })
    .map(|format| format.key)
}

/// The directories that exist of the store in `dir`, each with its key. There are two during a
/// rewrite. A key that cannot be read counts as none.
pub fn stored_copies(dir: &Path) -> Vec<(PathBuf, Option<KeyId>)> {
    let existing = [dir.to_owned(), former(dir)]
        .into_iter()
        .filter(|dir| dir.exists());
    existing
        .map(|dir| {
            (
                dir.clone(),
                database::read_format(&dir)
                    .ok()
                    .and_then(|format| format.key),
            )
        })
        .collect()
}

/// Completes a rewrite whose copy is complete, and otherwise deletes the copy. Does nothing if
/// there is no rewrite.
pub(crate) fn finish(dir: &Path) -> Result<(), StoreError> {
    let complete = || {
        if !dir.exists() && former(dir).exists() {
            durable::move_to(&rewritten(dir), dir)?;
        }
        for unused in [
            former(dir),
            rewritten(dir),
            durable::beside(&rewritten(dir)),
        ]
        .iter()
        .filter(|unused| unused.exists())
        {
            fs::remove_dir_all(unused)?;
            durable::sync_parent(unused)?;
        }
        io::Result::Ok(())
    };
    complete().map_err(|cause| StoreError::io(dir, cause))
}

/// Replaces the open store in `dir` by a copy with the primary key of `keys`, and closes it. If the
/// copy fails, for example on a full disk, the store stays as it was.
pub(crate) fn rewrite(store: Store, dir: &Path, keys: &KeyRing) -> Result<(), StoreError> {
    check_room(dir).map_err(|cause| StoreError::io(&rewritten(dir), cause))?;

    let copied = copy(&store, &rewritten(dir), keys);
    drop(store);
    let renamed = copied.and_then(|()| {
        durable::move_to(dir, &former(dir)).map_err(|cause| StoreError::io(dir, cause))
    });
    renamed.and(finish(dir))
}

/// Fails unless the disk has room for a copy of the store in `dir`. An attempt would fill the disk
/// for all who write to it.
fn check_room(dir: &Path) -> io::Result<()> {
    let needed = size_of_tree(dir)?;
    match disk_space(dir) {
        Some(disk) if disk.free < needed => Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("the copy needs {needed} bytes, and {} are free", disk.free),
        )),
        _ => Ok(()),
    }
}

/// The size of a file, or of all files below a directory. A file that has vanished counts as empty.
fn size_of_tree(path: &Path) -> io::Result<u64> {
    if !path.is_dir() {
        return Ok(path.metadata().map_or(0, |file| file.len()));
    }
    path.read_dir()?
        .map(|entry| size_of_tree(&entry?.path()))
        .sum()
}

/// Creates a store in `dir` with all that `old` has. When this returns, the new store is durable,
/// checked and closed.
pub(crate) fn copy(old: &Store, dir: &Path, keys: &KeyRing) -> Result<(), StoreError> {
    let new = Store::open(dir, keys)?;
    for tree in [Tree::Log, Tree::Meta, Tree::State] {
        copy_tree(old, &new, tree)?;
    }
    new.disk.write_witness(&old.disk.read_witness()?)?;
    new.snapshots.copy_newest_of(&old.snapshots)?;
    sync_blocking(&new)?;
    drop(new);

    // The old store is about to be deleted, so read the copy back first.
    if !has_same_data(&Store::open(dir, keys)?, old) {
        return Err(StoreError::io(
            dir,
            io::Error::other("the copy differs from the store"),
        ));
    }
    files::sync_tree(dir)
}

/// Blocks until all writes to `store` are durable. Nobody else may use the store.
fn sync_blocking(store: &Store) -> Result<(), StoreError> {
    // `barrier` queues its request at the first poll, because nobody else fills that queue.
    let (sender, synced) = mpsc::sync_channel(1);
    store
        .disk
        .barrier(Box::new(move |result| drop(sender.send(result))))
        .now_or_never();
    synced
        .recv()
        .unwrap_or_else(|_| Err(StoreError::no_flusher()))
}

/// Copies all values of one tree of the database, without a sync.
fn copy_tree(old: &Store, new: &Store, tree: Tree) -> Result<(), StoreError> {
    let mut written = Ok(());
    old.disk.scan(tree, &[], None, &mut |key, value| {
        let change = (key.to_vec(), Some(value.to_vec()));
        written = new.disk.write(tree, vec![change]);
        if written.is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    written
}

/// Whether two stores have the same vote, last log entry and applied state.
fn has_same_data(new: &Store, old: &Store) -> bool {
    new.log.meta().vote == old.log.meta().vote
        && new.log.meta().last() == old.log.meta().last()
        && new.shared.checkpoint() == old.shared.checkpoint()
}
