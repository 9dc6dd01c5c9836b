//! Finds out which faults can be injected on this machine, by trying each mechanism once.
//!
//! Faults of clocks and disks need a preloaded library, and faults of the network need the proxy.
//! Both need Linux.

use std::{
    fs::File,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{self, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use roster_harness::proxy::ProxyLinks;
use roster_process::{ProcessStats, allow_open_files};

use super::{
    fault::{FaultGroup, FaultKind, LONG_RUN, name},
    shim::{self, Shim, ShimFault},
};

/// Enough open files for a connection storm.
const OPEN_FILES: u64 = 4_096;

/// What works on this machine.
pub(crate) struct Platform {
    /// The directory for the files of the nodes.
    pub dir: PathBuf,
    /// The library to preload.
    pub library: Result<PathBuf>,
    pub proxy: Result<()>,
    /// Whether the memory and the open files of a process can be read.
    pub measures_processes: bool,
    /// The binary of an earlier release.
    pub previous: Option<PathBuf>,
    /// Whether the cluster of this run has non-voters.
    pub has_non_voters: bool,
}

/// The faults of a run.
pub(crate) struct FaultSelection {
    pub kinds: Vec<FaultKind>,
    /// The faults that are left out, each with the reason.
    pub skipped: Vec<String>,
}

/// Why some faults cannot be injected.
struct Obstacle {
    reason: String,
    prevents: fn(FaultKind) -> bool,
}

impl Platform {
    /// Tries the preloaded library, the proxy and `/proc`, to learn which faults and checks work
    /// here. Also raises the limit of open files.
    pub(crate) fn test(dir: &Path, previous: Option<PathBuf>, has_non_voters: bool) -> Self {
        // If this fails, storms are smaller.
        let _ = allow_open_files(OPEN_FILES);

        let measures_processes = ProcessStats::take(process::id()).is_ok();
        Self {
            dir: dir.to_owned(),
            library: test_library(dir),
            proxy: test_proxy(),
            measures_processes,
            previous,
            has_non_voters,
        }
    }

    /// Selects all faults that apply to this cluster, fit into a run of this `duration`, and work
    /// here.
    pub(crate) fn select_all(&self, duration: Duration) -> FaultSelection {
        let mut kinds = FaultKind::value_variants().to_vec();
        kinds.retain(|kind| *kind != FaultKind::RollingRestart);
        if duration < LONG_RUN {
            kinds.retain(|kind| !kind.is_long());
        }
        if self.previous.is_none() {
            kinds.retain(|kind| !kind.needs_previous());
        }
        if !self.has_non_voters {
            kinds.retain(|kind| !kind.needs_non_voters());
        }

        let mut skipped = Vec::new();
        for Obstacle { reason, prevents } in self.obstacles() {
            skipped.push(format!("{}: {reason}", join_names(&kinds, prevents)));
            kinds.retain(|kind| !prevents(*kind));
        }
        FaultSelection { kinds, skipped }
    }

    /// Fails if one of these faults cannot be injected.
    pub(crate) fn check_requested(&self, kinds: &[FaultKind]) -> Result<()> {
        if kinds.contains(&FaultKind::RollingRestart) {
            bail!("rolling-restart needs --server; use terminate for a local cluster");
        }
        if self.previous.is_none() && kinds.iter().any(|kind| kind.needs_previous()) {
            bail!("upgrade and rollback need --previous");
        }
        if !self.has_non_voters
            && let Some(kind) = kinds.iter().find(|kind| kind.needs_non_voters())
        {
            bail!("{} needs --non-voters", name(kind));
        }

        for Obstacle { reason, prevents } in self.obstacles() {
            let names = join_names(kinds, prevents);
            ensure!(names.is_empty(), "cannot inject {names} here: {reason}");
        }
        Ok(())
    }

    /// All that prevents faults in this run.
    fn obstacles(&self) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        if let Err(error) = &self.library {
            obstacles.push(Obstacle {
                reason: format!("{error:#}"),
                prevents: FaultKind::needs_shim,
            });
        }
        if let Err(error) = &self.proxy {
            obstacles.push(Obstacle {
                reason: format!("{error:#}"),
                prevents: |kind| {
                    kind.group() == FaultGroup::Network
                        || matches!(
                            kind,
                            FaultKind::LongCutOff | FaultKind::BrokenLink | FaultKind::BlockedPort
                        )
                },
            });
        }
        if !self.measures_processes {
            obstacles.push(Obstacle {
                reason: "it needs /proc".to_owned(),
                prevents: |kind| kind == FaultKind::CpuLimit,
            });
        }
        obstacles
    }
}

/// The names of those `kinds` that match, separated by commas.
fn join_names(kinds: &[FaultKind], matches: fn(FaultKind) -> bool) -> String {
    let matching = kinds.iter().filter(|kind| matches(**kind));
    matching.map(name).collect::<Vec<_>>().join(", ")
}

/// Installs the fault-injection library in `dir`, and returns its path. Fails unless preloading it
/// into a child process really makes a write fail.
fn test_library(dir: &Path) -> Result<PathBuf> {
    let library = shim::install(dir)?;
    let output = dir.join("test.out");
    let shim = Shim::new(&library, dir.join("test.page"), output.clone())?;
    shim.set(ShimFault::Full)?;
    let mut command = Command::new(std::env::current_exe()?);
    shim.preload_into(&mut command);
    let status = command
        .arg("--version")
        .stdout(File::create(output)?)
        .stderr(Stdio::null())
        .status()?;
    ensure!(
        status.code().is_some() && shim.times()? > 0,
        "preloading {} has no effect",
        library.display()
    );
    Ok(library)
}

/// Checks that this machine can listen on the additional loopback addresses that the proxy needs.
fn test_proxy() -> Result<()> {
    let host = ProxyLinks::host(0);
    TcpListener::bind((host, 0))
        .map(drop)
        .with_context(|| format!("the proxy cannot listen on {host}"))
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn faults_that_do_not_work_are_skipped_unless_they_were_requested() {
        let (library, proxy) = (Err(anyhow!("no library")), Err(anyhow!("no proxy")));
        let platform = Platform {
            dir: PathBuf::new(),
            library,
            proxy,
            measures_processes: false,
            previous: Some(PathBuf::new()),
            has_non_voters: true,
        };
        let FaultSelection { kinds, skipped } = platform.select_all(LONG_RUN);
        assert!(kinds.contains(&FaultKind::KillLeader));
        assert_eq!(
            skipped[0],
            "clock-jump, full-disk, failing-sync, hanging-disk, hanging-leader-disk, slow-disks: \
             no library"
        );
        for kind in FaultKind::value_variants() {
            if *kind == FaultKind::RollingRestart {
                continue;
            }
            let is_named = skipped
                .iter()
                .any(|line| line.split([',', ':', ' ']).any(|word| word == name(kind)));
            assert_ne!(kinds.contains(kind), is_named, "{kind:?}");
            assert_eq!(
                platform.check_requested(&[*kind]).is_err(),
                is_named,
                "{kind:?}"
            );
        }
    }
}
