//! Replaces files so that a crash leaves either the old or the new one, and protects lines with a
//! checksum.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use crate::files::{self, is_out_of_files};

/// How often an `open` is tried again while there are too many open files, and the pause before each
/// try. Together that is a minute.
const OPEN_RETRIES: u32 = 600;
const OPEN_PAUSE: Duration = Duration::from_millis(100);

/// Suffix of files that are not complete yet.
pub const UNFINISHED: &str = ".new";

/// Runs `open` until it fails for another reason than too many open files, for up to a minute. Blocks
/// meanwhile, like a slow disk. Such a failure has changed nothing. Other errors are returned at once:
/// after a failed sync, nobody knows what is on the disk.
pub fn retry_open<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for retry in 0..OPEN_RETRIES {
        match open() {
            Err(error) if is_out_of_files(&error) => {
                if retry == 0 {
                    tracing::warn!(%error, "waiting to open a file; raise the limit for open files");
                }
                thread::park_timeout(OPEN_PAUSE);
            }
            result => return result,
        }
    }
    open()
}

/// Syncs a file, or the names in a directory.
pub fn sync(path: &Path) -> io::Result<()> {
    retry_open(|| files::sync(path))
}

/// Returns `path` with the suffix `.new`: the temporary name under which a file or directory is
/// written before it is renamed to `path`.
pub fn beside(path: &Path) -> PathBuf {
    let mut beside = path.as_os_str().to_owned();
    beside.push(UNFINISHED);
    beside.into()
}

/// Renames a file or a directory, and syncs the parent of `to`. The result survives a power cut if
/// the content was synced before.
pub fn move_to(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Syncs the parent directory, so that the name of a new file or directory survives a power cut.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    sync(parent.unwrap_or(Path::new(".")))
}

/// Creates or replaces the file `name` in `dir` with the content that `write` writes. A crash
/// leaves either the old or the new file, never a part. The new file is on disk when this returns.
pub fn replace(
    dir: &Path,
    name: &str,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let beside = dir.join(format!("{name}{UNFINISHED}"));
    let mut file = retry_open(|| File::create(&beside))?;
    write(&mut file)?;
    file.sync_all()?;
    fs::rename(&beside, dir.join(name))?;
    sync(dir)
}

/// Removes a file if it exists, and syncs its directory, so that the file does not come back after
/// a power cut.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The content of a file. `None` if it does not exist.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match retry_open(|| fs::read(path)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Appends a CRC-32 and a newline to a text, so that [`unseal`] can detect damage.
pub fn seal(head: &str) -> String {
    format!("{head} {:08x}\n", crc32fast::hash(head.as_bytes()))
}

/// The text of a line that [`seal`] wrote. `None` if it is damaged.
pub fn unseal(line: &[u8]) -> Option<&str> {
    let (head, crc) = std::str::from_utf8(line)
        .ok()?
        .trim_end()
        .rsplit_once(' ')?;
    (u32::from_str_radix(crc, 16) == Ok(crc32fast::hash(head.as_bytes()))).then_some(head)
}
