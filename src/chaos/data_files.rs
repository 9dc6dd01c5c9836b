//! Measures, copies and damages the files of a data directory.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// The paths of all files below the directory `path`, sorted, or `path` itself if it is a file.
/// Empty files are left out.
pub fn files_below(path: &Path) -> Vec<PathBuf> {
    let mut files = match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| files_below(&entry.path()))
            .collect(),
        Err(_) => Vec::from_iter((length(path) > 0).then(|| path.to_owned())),
    };
    files.sort();
    files
}

/// The length of a file, or of all files below a directory. What is removed meanwhile counts as
/// empty.
pub fn file_bytes(path: &Path) -> u64 {
    files_below(path).iter().map(|file| length(file)).sum()
}

/// The size of a file in bytes. 0 if the file does not exist or its size cannot be read.
fn length(file: &Path) -> u64 {
    file.metadata().map_or(0, |file| file.len())
}

/// Copies a directory with all that is below it. Fails if `to` exists.
pub fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Damages a file by flipping one bit, as a bad disk would. The bit is at `position` modulo the
/// number of bits in the file. Returns the position of that bit. Fails if the file is empty.
pub fn flip_bit(path: &Path, position: u64) -> io::Result<u64> {
    let file = File::options().read(true).write(true).open(path)?;
    let bit = position % (length(path) * 8).max(1);
    let mut byte = [0];
    file.read_exact_at(&mut byte, bit / 8)?;
    file.write_all_at(&[byte[0] ^ (1 << (bit % 8))], bit / 8)?;
    Ok(bit)
}
