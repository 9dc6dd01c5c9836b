//! Files that are replaced atomically: after a crash they have either the old or the new content.

use std::{fs::File, io, path::Path};

use roster_platform::durable;

use crate::{StoreError, blocking::before_file_write};

/// Replaces a file in a directory by what `write` writes. Durable when this returns.
pub(crate) fn replace(
    dir: &Path,
    name: &str,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<(), StoreError> {
    before_file_write();
    durable::replace(dir, name, write).map_err(|cause| StoreError::io(&dir.join(name), cause))
}

/// Syncs a file or a directory.
pub(crate) fn sync(path: &Path) -> Result<(), StoreError> {
    durable::sync(path).map_err(|cause| StoreError::io(path, cause))
}

/// Syncs a file, or a directory with everything in it.
pub(crate) fn sync_tree(path: &Path) -> Result<(), StoreError> {
    let failed = |cause| StoreError::io(path, cause);
    if path.is_dir() {
        for entry in path.read_dir().map_err(failed)? {
            sync_tree(&entry.map_err(failed)?.path())?;
        }
    }
    sync(path)
}

/// The content of a file. None if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    durable::read(path).map_err(|cause| StoreError::io(path, cause))
}
