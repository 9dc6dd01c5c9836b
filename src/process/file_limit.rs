//! The limit of open files of this process.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Lets this process and its future children have at least so many `files` open. By default macOS
/// allows 256, and Linux 1,024. Fails if the hard limit is lower.
pub fn allow_open_files(files: u64) -> std::io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < files) {
        limit.current = Some(files);
        setrlimit(Resource::Nofile, limit)?;
    }
    Ok(())
}
