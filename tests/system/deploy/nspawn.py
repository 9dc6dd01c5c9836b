"""Machines that boot Debian with its systemd, in containers of systemd-nspawn.

Unlike the guest, they boot in seconds and run at full speed, but share the kernel of this machine.
"""

import platform
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from deploy.hosts import NEEDS_MACHINES, Host, child_of
from harness.commands import run
from harness.programs import Program
from harness.waiting import wait_until

BOOT = r"""
image=$1 dir=$2 name=$3 cgroups=$4 cgroup=$5
echo 0 > "$cgroup/cgroup.procs"
# The container sees only cgroup v2, also on a machine that has both versions.
mount --bind "$cgroups" /sys/fs/cgroup
cd "$dir"
mkdir root upper work
mount -t overlay overlay -o "lowerdir=$image,upperdir=upper,workdir=work" root
exec systemd-nspawn --boot --directory=root --machine="$name" --bind=/srv/roster \
    --register=no --keep-unit --link-journal=no --resolv-conf=off --console=read-only \
    systemd.show_status=error
"""


class DebianRoot(Program):
    """The files of a small Debian, which each machine sees through an overlay."""

    tools = ("mmdebstrap", "systemd-nspawn", "findmnt")
    build_timeout = 1800
    packages = "systemd-sysv,dbus,procps,curl"

    @property
    def release(self):
        """Older than the guest's, unless binaries that are built here need a newer glibc."""
        glibc = tuple(map(int, platform.libc_ver()[1].split(".")))
        return "bookworm" if glibc <= (2, 36) else "trixie"

    def digest(self):
        return f"{self.release} {self.packages}"

    def build(self):
        # Use the mirror of this machine if it runs Debian, and otherwise the default of mmdebstrap.
        mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
        root = self.built / "root"
        options = ["--variant=apt", f"--include={self.packages}", "--dpkgopt=force-unsafe-io"]
        self.execute("unshare", "--mount", "mmdebstrap", *options, self.release, root, *mirrors[:1])

        (root / "etc/hostname").unlink(missing_ok=True)
        (root / "etc/resolv.conf").write_text("")
        unwanted = ["apt-daily.timer", "apt-daily-upgrade.timer", "getty.target"]
        self.execute("chroot", root, "systemctl", "mask", *unwanted)


DEBIAN_ROOT = DebianRoot("debian", Path(__file__).parent)
NEEDS_SYSTEMD = [*NEEDS_MACHINES, pytest.mark.needs(DEBIAN_ROOT)]


class SystemdHost(Host):
    """A machine whose commands run in the booted container."""

    cgroup = None

    def boot(self):
        # Each systemd manages a cgroup of its own, below that of the test.
        cgroups = run("findmnt", "--first-only", "-n", "-t", "cgroup2", "-o", "TARGET").strip()
        own = Path("/proc/self/cgroup").read_text().split("0::/")[1].strip()
        self.cgroup = Path(cgroups, own, f"roster-test-{self.dir.name}")
        self.cgroup.mkdir()

        arguments = [DEBIAN_ROOT.built / "root", self.dir, self.name, cgroups, self.cgroup]
        nspawn = self.start("sh", "-euc", BOOT, "boot", *arguments)

        def find_init():
            assert nspawn.poll() is None, f"{self.name} does not boot:\n{Host.log(self)}"
            with suppress(OSError, IndexError):
                init = child_of(child_of(nspawn.pid))
                return Path(f"/proc/{init}/root/run/systemd/private").exists() and init

        self.pid = wait_until(find_init, 120, f"systemd on {self.name}")
        self.sh("systemctl start multi-user.target")

    def log(self):
        journal = self.command("journalctl", "--no-pager", "-n", 40)
        return super().log() + subprocess.run(journal, capture_output=True, text=True).stdout

    def lose(self):
        super().lose()
        if not self.cgroup or not self.cgroup.exists():
            return

        events = self.cgroup / "cgroup.events"
        wait_until(lambda: "populated 0" in events.read_text(), 60, f"the end of {self.name}")
        for child in sorted(self.cgroup.rglob("cgroup.procs"), key=lambda path: -len(path.parts)):
            child.parent.rmdir()
