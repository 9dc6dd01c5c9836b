//! A library that is preloaded into a node (LD_PRELOAD). It lets disks fail and clocks jump while
//! the node runs.
//!
//! `build.rs` compiles `source.rs`, and the result is embedded in this binary. The current fault is
//! stored in a page of memory that the library shares with the chaos runner, so a check of it costs
//! almost nothing.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

/// Empty if the library could not be built for this platform.
const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/shim.so"));
/// Environment variables of the library: the file with the shared page, and the directory whose
/// files fail.
const PAGE: &str = "CHAOS_PAGE";
const ROOT: &str = "CHAOS_ROOT";

/// A fault in a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShimFault {
    /// No fault.
    Nothing,
    /// Writes fail as if the disk were full.
    Full,
    /// fsync fails.
    Sync,
    /// Syncs block until another fault is set, and then succeed.
    Hang,
    /// Writes and syncs block until another fault is set, as after `fsfreeze`.
    Freeze,
    /// Each fsync takes this many milliseconds longer.
    SlowSync(u32),
    /// The clock is wrong by this many seconds.
    Clock(i64),
}

/// Writes the embedded library that makes disks fail and clocks jump into `dir`, because
/// `LD_PRELOAD` needs a file. Returns its path. Fails if this build has no such library.
pub fn install(dir: &Path) -> Result<PathBuf> {
    ensure!(
        !LIBRARY.is_empty(),
        "this build has no library to preload, which needs Linux with glibc"
    );
    let library = dir.join("shim.so");
    fs::write(&library, LIBRARY)?;
    Ok(library)
}

/// Compiles the Rust file `source` with rustc into a shared library in `dir`, and returns the path
/// of the library. For tests that preload a library of their own into a node. The source may
/// declare `mod real;` to get `real.rs`.
pub fn compile(source: &Path, dir: &Path) -> Result<PathBuf> {
    // rustc looks for a module next to the file that declares it.
    let crate_root = dir.join("shim.rs");
    fs::copy(source, &crate_root)?;
    fs::write(dir.join("real.rs"), include_str!("real.rs"))?;

    let library = dir.join("shim.so");
    let rustc = std::env::var("RUSTC").unwrap_or_else(|_| "rustc".into());
    let built = Command::new(&rustc)
        .args(["--edition", "2024"])
        .args(["--cap-lints", "allow"])
        .args(["--crate-type", "cdylib"])
        .args(["-C", "panic=abort"])
        .arg("-o")
        .arg(&library)
        .arg(crate_root)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {rustc}"))?;

    ensure!(
        built.status.success(),
        "{rustc}: {}",
        String::from_utf8_lossy(&built.stderr)
    );
    Ok(library)
}

/// The library of one node. The shared page contains three numbers: the fault, its parameter, and
/// how often it happened.
pub struct Shim {
    library: PathBuf,
    page: PathBuf,
    file: File,
    root: PathBuf,
}

impl Shim {
    /// Creates the file `page`, which the library maps as shared memory, with no fault set. Only
    /// files below `root` can fail later.
    pub fn new(library: &Path, page: PathBuf, root: PathBuf) -> Result<Self> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&page)?;
        file.write_all_at(&[0; 24], 0)?;
        Ok(Self {
            library: library.to_owned(),
            page,
            file,
            root,
        })
    }

    /// Makes the process of `command` load the library, so that [`Shim::set`] can inject faults
    /// into it.
    pub fn preload_into(&self, command: &mut Command) {
        command
            .env("LD_PRELOAD", &self.library)
            .env(PAGE, &self.page)
            .env(ROOT, &self.root);
    }

    /// Makes `wrong` the active fault of the node, at once and in place of the previous fault.
    /// `ShimFault::Nothing` ends the fault.
    pub fn set(&self, wrong: ShimFault) -> Result<()> {
        let (what, how) = match wrong {
            ShimFault::Nothing => (0_i64, 0),
            ShimFault::Full => (1, 0),
            ShimFault::Sync => (2, 0),
            ShimFault::Clock(seconds) => (3, seconds),
            ShimFault::Hang => (4, 0),
            ShimFault::SlowSync(millis) => (5, millis.into()),
            ShimFault::Freeze => (6, 0),
        };
        self.file.write_all_at(&how.to_ne_bytes(), 8)?;
        Ok(self.file.write_all_at(&what.to_ne_bytes(), 0)?)
    }

    /// How often the library has injected a fault so far. It is the evidence that a fault has
    /// reached the node.
    pub(crate) fn times(&self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, 16)?;
        Ok(u64::from_ne_bytes(bytes))
    }
}
