//! Finds out which faults can be injected on this machine, by trying each mechanism once.
//!
//! Faults of clocks and disks need a preloaded library, and faults of the network need the proxy.
//! Both need Linux.

use std::{
    fs::File,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{self, Command, Stdio},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::ValueEnum;
use roster_harness::proxy::ProxyLinks;
use roster_process::ProcessStats;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{
    fault::{FaultGroup, FaultKind, name},
    shim::{self, Shim, ShimFault},
};

/// Enough open files for a connection storm. macOS allows 256 by default.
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

impl Platform {
    /// Tries the preloaded library, the proxy and `/proc`, to learn which faults and checks work
    /// here. Also raises the limit of open files.
    pub(crate) fn test(dir: &Path, previous: Option<PathBuf>, has_non_voters: bool) -> Self {
        let limit = getrlimit(Resource::Nofile);
        if limit.current.is_some_and(|current| current < OPEN_FILES) {
            // If this fails, storms are smaller.
            let _ = setrlimit(
                Resource::Nofile,
                Rlimit {
                    current: Some(OPEN_FILES),
                    ..limit
                },
            );
        }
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

    /// Returns the faults to inject, and what is skipped with the reason. Without a request these
    /// are all faults that work here. A requested fault that does not work is an error.
    pub(crate) fn select(
        &self,
        requested: Vec<FaultKind>,
    ) -> Result<(Vec<FaultKind>, Vec<String>)> {
        let is_default = requested.is_empty();
        let mut kinds = if is_default {
            FaultKind::value_variants().to_vec()
        } else {
            requested
        };
        if self.previous.is_none() {
            let removed = kinds.extract_if(.., |kind| kind.needs_previous()).count();
            ensure!(
                is_default || removed == 0,
                "upgrade and rollback need --previous"
            );
        }
        if !self.has_non_voters {
            let removed = kinds
                .extract_if(.., |kind| *kind == FaultKind::KillNonVoters)
                .count();
            ensure!(
                is_default || removed == 0,
                "kill-non-voters needs --non-voters"
            );
        }
        let mut skipped = Vec::new();
        let mut require = |error: Option<&anyhow::Error>, needs_it: fn(FaultKind) -> bool| {
            let Some(error) = error else { return Ok(()) };
            let names: Vec<String> = kinds
                .extract_if(.., |kind| needs_it(*kind))
                .map(|kind| name(&kind))
                .collect();
            if is_default {
                skipped.push(format!("{}: {error:#}", names.join(", ")));
            } else if !names.is_empty() {
                bail!("cannot inject {} here: {error:#}", names.join(", "));
            }
            Ok(())
        };
        require(self.library.as_ref().err(), FaultKind::needs_shim)?;
        require(self.proxy.as_ref().err(), |kind| {
            kind.group() == FaultGroup::Network
        })?;
        let no_proc = (!self.measures_processes).then(|| anyhow!("it needs /proc"));
        require(no_proc.as_ref(), |kind| kind == FaultKind::CpuLimit)?;
        let too_old = self
            .previous
            .as_ref()
            .map(|_| anyhow!("the release of --previous may not withstand these faults"));
        require(too_old.as_ref(), FaultKind::changes_files)?;
        if is_default {
            require(too_old.as_ref(), |kind| {
                kind.tests_leases() || kind.overloads()
            })?;
        }
        if !self.measures_processes {
            skipped.push("the check of memory and open files: it needs /proc".to_owned());
        }
        Ok((kinds, skipped))
    }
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
        let (kinds, skipped) = platform.select(Vec::new()).unwrap();
        assert!(kinds.contains(&FaultKind::KillLeader));
        assert_eq!(
            skipped[0],
            "clock-jump, full-disk, failing-sync: no library"
        );
        for kind in FaultKind::value_variants() {
            let is_named = skipped
                .iter()
                .any(|line| line.split([',', ':', ' ']).any(|word| word == name(kind)));
            assert_ne!(kinds.contains(kind), is_named, "{kind:?}");
            assert_eq!(
                platform.select(vec![*kind]).is_err(),
                is_named && !kind.tests_leases() && *kind != FaultKind::Flood,
                "{kind:?}"
            );
        }
    }
}
