//! Reads the memory limit that Docker, Kubernetes or systemd have set, from cgroup v1 or v2.

use std::{
    fs,
    path::{Path, PathBuf},
};

use procfs::{
    ProcessCGroup,
    process::{MountInfo, Process},
};

use crate::memory::MemoryLimit;

/// Cgroup v1 has no word for "no limit". It reports a number above this one.
const UNLIMITED: u64 = 1 << 62;

/// The mounted cgroup file systems that may have the memory controller.
pub(super) struct Cgroups(Vec<Mount>);

impl Cgroups {
    /// Finds the mounts. A host of containers has thousands, so they are read only once.
    pub(super) fn find() -> Self {
        let mounts = Process::myself().and_then(|process| process.mountinfo());
        Self(mounts.iter().flatten().filter_map(Mount::new).collect())
    }

    /// The limit that this process would reach first. `None` if it has none, or cannot see it.
    /// Limits can change while a process runs, so each call reads them again.
    pub(super) fn memory_limit(&self) -> Option<MemoryLimit> {
        self.tightest_limit(&Process::myself().ok()?.cgroups().ok()?.0)
    }

    /// The limit with the least room among `cgroups` and their ancestors. It need not be the
    /// lowest, because other processes may fill a slice or a pod.
    fn tightest_limit(&self, cgroups: &[ProcessCGroup]) -> Option<MemoryLimit> {
        let mut limits = Vec::new();
        for mount in &self.0 {
            let Some(own) = mount.relative_path(cgroups) else {
                continue;
            };
            for cgroup in own.ancestors() {
                let dir = mount.dir.join(cgroup);
                limits.extend(match mount.version {
                    Version::V1 => read_v1(&dir),
                    Version::V2 => read_v2(&dir),
                });
            }
        }
        limits.into_iter().min_by_key(MemoryLimit::available)
    }
}

enum Version {
    V1,
    V2,
}

struct Mount {
    version: Version,
    dir: PathBuf,
    /// The cgroup that `dir` shows. A container without a cgroup namespace gets its own here.
    root: PathBuf,
}

impl Mount {
    fn new(info: &MountInfo) -> Option<Self> {
        let version = match info.fs_type.as_str() {
            "cgroup" if info.super_options.contains_key("memory") => Version::V1,
            "cgroup2" => Version::V2,
            _ => return None,
        };
        Some(Self {
            version,
            dir: info.mount_point.clone(),
            // The kernel escapes the backslashes that systemd uses in the names of units.
            root: info.root.replace(r"\134", r"\").into(),
        })
    }

    /// Where the cgroup of the process is below this mount. `None` if it is outside.
    fn relative_path<'a>(&self, cgroups: &'a [ProcessCGroup]) -> Option<&'a Path> {
        let cgroup = cgroups.iter().find(|cgroup| match self.version {
            Version::V1 => cgroup.controllers.iter().any(|name| name == "memory"),
            Version::V2 => cgroup.hierarchy == 0,
        })?;
        let path = Path::new(&cgroup.pathname).strip_prefix(&self.root).ok()?;
        (!path.starts_with("..")).then_some(path)
    }
}

fn read_v1(dir: &Path) -> Option<MemoryLimit> {
    let stat = fs::read_to_string(dir.join("memory.stat")).ok()?;
    // This includes the limits of ancestors that a container cannot see.
    let limit = field(&stat, "hierarchical_memory_limit").filter(|limit| *limit < UNLIMITED)?;

    // The usage of v1 includes caches of the kernel that cannot be subtracted, so count the pages.
    let pages = [
        "total_active_anon",
        "total_inactive_anon",
        "total_unevictable",
    ];
    let working_set = pages.iter().filter_map(|name| field(&stat, name)).sum();
    Some(MemoryLimit { limit, working_set })
}

fn read_v2(dir: &Path) -> Option<MemoryLimit> {
    // Above `memory.high` a node is not killed, but throttled until it no longer answers.
    let limits = ["memory.max", "memory.high"].map(|name| read_number(&dir.join(name)));
    let limit = limits.into_iter().flatten().min()?;

    let usage = read_number(&dir.join("memory.current"))?;
    let stat = fs::read_to_string(dir.join("memory.stat")).ok()?;
    // The field `file` would include tmpfs, which the kernel cannot reclaim.
    let caches = ["active_file", "inactive_file", "slab_reclaimable"];
    let reclaimable: u64 = caches.iter().filter_map(|name| field(&stat, name)).sum();
    let working_set = usage.saturating_sub(reclaimable);
    Some(MemoryLimit { limit, working_set })
}

/// `None` if the file is missing, or says `max`.
fn read_number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The value in a line of `memory.stat`.
fn field(stat: &str, name: &str) -> Option<u64> {
    stat.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use procfs::{FromBufRead, ProcessCGroups};

    use super::*;

    const V1: &str = "cgroup cgroup rw,memory";
    const V2: &str = "cgroup2 cgroup2 rw";

    /// A directory in the place of a cgroup file system.
    struct Tree(tempfile::TempDir);

    impl Tree {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn write(&self, cgroup: &str, file: &str, content: &str) {
            let dir = self.0.path().join(cgroup);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join(file), format!("{content}\n")).unwrap();
        }

        /// Adds a cgroup with a working set of 35.
        fn add_v1(&self, cgroup: &str, limit: u64) {
            let stat = format!(
                "active_anon 1\nhierarchical_memory_limit {limit}\ntotal_inactive_anon 20\n\
                 total_active_anon 10\ntotal_active_file 60\ntotal_unevictable 5"
            );
            self.write(cgroup, "memory.stat", &stat);
        }

        /// Adds a cgroup that can reclaim 70 of its usage.
        fn add_v2(&self, cgroup: &str, max: &str, usage: u64) {
            let stat = "file 65\nshmem 5\ninactive_file 20\nactive_file 40\nslab_reclaimable 10";
            self.write(cgroup, "memory.stat", stat);
            self.write(cgroup, "memory.max", max);
            self.write(cgroup, "memory.high", "max");
            self.write(cgroup, "memory.current", &usage.to_string());
        }

        /// The working set and the limit. `own` is the content of `/proc/self/cgroup`.
        fn read(&self, file_system: &str, root: &str, own: &str) -> Option<(u64, u64)> {
            let line = format!("40 36 0:36 {root} /sys/fs/cgroup ro - {file_system}");
            let mut mount = Mount::new(&MountInfo::from_line(&line).unwrap())?;
            mount.dir = self.0.path().to_owned();

            let own = ProcessCGroups::from_buf_read(own.as_bytes()).unwrap();
            let memory = Cgroups(vec![mount]).tightest_limit(&own.0)?;
            Some((memory.working_set, memory.limit))
        }
    }

    #[test]
    fn a_container_that_is_full_of_page_cache_has_a_small_working_set() {
        let tree = Tree::new();
        tree.add_v2("", "100", 100);
        assert_eq!(tree.read(V2, "/", "0::/"), Some((30, 100)));
    }

    #[test]
    fn the_limit_of_a_namespace_does_not_apply_outside_it() {
        let tree = Tree::new();
        tree.add_v2("", "100", 100);
        assert_eq!(tree.read(V2, "/", "0::/../other"), None);
    }

    #[test]
    fn the_limit_with_the_least_room_counts() {
        let tree = Tree::new();
        let read = || tree.read(V2, "/", "0::/slice/unit");
        tree.add_v2("slice", "max", 500);
        tree.add_v2("slice/unit", "max", 100);
        assert_eq!(read(), None);

        tree.add_v2("slice", "1000", 500);
        assert_eq!(read(), Some((430, 1000)));
        tree.add_v2("slice/unit", "200", 100);
        assert_eq!(read(), Some((30, 200)));
        tree.write("slice/unit", "memory.high", "150");
        assert_eq!(read(), Some((30, 150)));
        tree.add_v2("slice", "1000", 1000);
        assert_eq!(read(), Some((930, 1000)));
    }

    #[test]
    fn version_1_is_read_on_a_host() {
        let tree = Tree::new();
        let own = "5:cpu,cpuacct:/\n4:memory:/unit\n0::/";
        tree.add_v1("unit", 9_223_372_036_854_771_712);
        assert_eq!(tree.read(V1, "/", own), None);

        tree.add_v1("unit", 100);
        assert_eq!(tree.read(V1, "/", own), Some((35, 100)));
        assert_eq!(tree.read("cgroup cgroup rw,cpu", "/", own), None);
    }

    #[test]
    fn version_1_is_read_in_a_container_without_a_cgroup_namespace() {
        let tree = Tree::new();
        tree.add_v1("", 100);
        let own = r"4:memory:/docker/a\x2db";
        assert_eq!(tree.read(V1, r"/docker/a\134x2db", own), Some((35, 100)));
        assert_eq!(tree.read(V1, "/docker/other", own), None);
    }
}
