//! Positioned reads and writes, syncs, permissions and free space.
//!
//! Windows has no modes. There a file gets the access rules of its folder, and the functions for
//! modes do nothing.

#[cfg(unix)]
use std::os::unix::fs::{
    DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown,
};
#[cfg(windows)]
use std::os::windows::fs::FileExt;
use std::{
    fs::{DirBuilder, File, OpenOptions},
    io::{self, Read, Write},
    path::Path,
};

/// The mode of a file that only its owner may read and write.
pub const PRIVATE: u32 = 0o600;

/// Reads or writes a file from an offset on, independent of other users of the same `File`.
pub struct FileCursor<'a> {
    file: &'a File,
    offset: u64,
}

impl<'a> FileCursor<'a> {
    /// A cursor at the byte `offset` of `file`.
    pub fn new(file: &'a File, offset: u64) -> Self {
        Self { file, offset }
    }
}

impl Read for FileCursor<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = cfg_select! {
            unix => self.file.read_at(bytes, self.offset)?,
            windows => self.file.seek_read(bytes, self.offset)?,
        };
        self.offset += read as u64;
        Ok(read)
    }
}

impl Write for FileCursor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = cfg_select! {
            unix => self.file.write_at(bytes, self.offset)?,
            windows => self.file.seek_write(bytes, self.offset)?,
        };
        self.offset += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether an `open` has failed because the process or the machine has too many open files.
pub fn is_out_of_files(error: &io::Error) -> bool {
    let codes = cfg_select! {
        unix => [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE].map(|code| code.raw_os_error()),
        // ERROR_TOO_MANY_OPEN_FILES and WSAEMFILE.
        windows => [4, 10_024],
    };
    error
        .raw_os_error()
        .is_some_and(|code| codes.contains(&code))
}

/// Opens a file in order to sync it. Windows does that only for a writer.
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::options().read(true).write(cfg!(windows)).open(path)
}

/// Syncs a file, or the names in a directory. Windows cannot sync a directory, so there it is
/// skipped.
pub fn sync(path: &Path) -> io::Result<()> {
    if cfg!(windows) && path.is_dir() {
        Ok(())
    } else {
        open_to_sync(path)?.sync_all()
    }
}

/// Options that open a file for writing, and create it with `mode` if it is missing.
pub fn create_with_mode(mode: u32) -> OpenOptions {
    let mut options = File::options();
    options.write(true).create(true);
    #[cfg(unix)]
    options.mode(mode);
    options
}

/// Creates a directory and its missing parents with `mode`.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(mode);
    builder.recursive(true).create(path)
}

/// Lets only the owner use the files that this process creates from now on.
pub fn set_private_umask() {
    #[cfg(unix)]
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

/// Removes the permissions of the group and of others. Leaves a directory of all users, such as
/// `/tmp`, as it is.
pub fn close_to_others(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    {
        const GROUP_AND_OTHERS: u32 = 0o077;
        const STICKY: u32 = 0o1000;
        let mode = path.metadata()?.permissions().mode();
        if mode & GROUP_AND_OTHERS != 0 && mode & STICKY == 0 {
            std::fs::set_permissions(path, PermissionsExt::from_mode(mode & !GROUP_AND_OTHERS))?;
        }
    }
    Ok(())
}

/// Gives `file` the owner and the group of `model`. Unless it has them already, only root may do
/// that.
pub fn copy_owner(model: &Path, file: &File) -> io::Result<()> {
    #[cfg(unix)]
    {
        let model = model.metadata()?;
        fchown(file, Some(model.uid()), Some(model.gid()))?;
    }
    Ok(())
}

/// The size of a file system, in bytes.
pub struct DiskSpace {
    /// What a process without privileges may still use.
    pub free: u64,
    /// All of it.
    pub total: u64,
}

/// The space on the file system of `path`. `None` if it is unknown, which it always is on Windows.
pub fn disk_space(path: &Path) -> Option<DiskSpace> {
    cfg_select! {
        unix => {
            let disk = rustix::fs::statvfs(path).ok()?;
            Some(DiskSpace {
                free: disk.f_bavail * disk.f_frsize,
                total: disk.f_blocks * disk.f_frsize,
            })
        }
        windows => None,
    }
}
