"""Machines with the deb, and what their operator does with systemd."""

import os
import shutil

from deploy.guest import Guest
from deploy.guides import HEALTHY, commands, repeat_until
from deploy.hosts import DEPLOY, LOGIN
from harness import ROOT
from harness.commands import run

SETTINGS = "/etc/roster/roster.toml"
BACKUPS = "/var/lib/roster-backups"
FIRST_ROLLING = ROOT / "tests/system/upgrade/first-rolling"
# Seconds for anything that must happen. An emulated machine says nothing about speed.
TIMEOUT = 600

FORGET = f"""
systemctl disable --now roster-backup.timer roster
systemctl stop roster-backup.service
systemctl reset-failed
rm -rf /etc/roster/* /var/lib/roster/* {BACKUPS}/* /etc/systemd/system/roster*
systemctl daemon-reload
"""


def previous_release():
    """The oldest commit that allows a rolling upgrade, and its binary of `upgrade/run`."""
    commit = FIRST_ROLLING.read_text().split()[1]
    target = os.environ.get("CARGO_TARGET_DIR", ROOT / "target")
    return commit, os.environ.get("PREVIOUS_ROSTER") or f"{target}/releases/roster-{commit}"


def pack_previous_release(directory):
    """Returns a deb with the binary, units, scripts and settings of `previous_release`."""
    commit, binary = previous_release()
    run("strip", "-o", directory / "roster", binary)

    run("git", "-C", ROOT, "archive", "-o", directory / "source.tar", commit)
    run("tar", "-xf", "source.tar", cwd=directory)
    for name in ("pack", "tools.sh", "nfpm.yaml"):
        shutil.copy(DEPLOY / "package" / name, directory / "deploy/package")
    run(directory / "deploy/package/pack", directory / "roster", directory, "deb")
    return next(directory.glob("*.deb"))


class Machine:
    """The guest or a container, with a shell in which the admin is logged in."""

    def __init__(self, host):
        self.host = host
        self.name = host.name
        self.address = host.address
        self.command = host.command
        self.cursor = None

    def sh(self, script):
        # The tests run as root, and nobody is there to answer apt.
        prelude = 'sudo() { "$@"; }; apt() { command apt --yes "$@"; }\n'
        return self.host.sh(prelude + script, seconds=TIMEOUT, env=LOGIN).strip()

    def follow(self, guide, text):
        """Runs the block of a guide that contains this text."""
        return self.sh(commands(guide, text))

    def wait_for(self, script, *patterns):
        return repeat_until(self, script, patterns, TIMEOUT)

    def receive(self, file, directory):
        """Makes a file of the real machine the only one in a directory."""
        self.sh(f"rm -rf {directory}; mkdir -p {directory}")
        if isinstance(self.host, Guest):
            self.sh(f"cp {self.host.share(file)} {directory}")
        else:
            shutil.copy(file, f"/proc/{self.host.pid}/root/srv/roster/{directory}")

    def has_file_of(self, package, path):
        """Whether a file comes from a package. Versions cannot tell, because builds share them."""
        checksum = self.sh(f"md5sum {path} 2> /dev/null || echo missing").split()[0]
        return checksum in run("dpkg-deb", "--info", package, "md5sums").split()

    def reset(self, package):
        """Leaves the machine as after the first installation of a package. `None` removes it."""
        if self.sh("dpkg-query -W -f '${Version}' roster 2> /dev/null || true"):
            self.sh(FORGET)

        if package and self.has_file_of(package, "/usr/bin/roster"):
            self.sh(f"cp default.toml {SETTINGS}")
        else:
            self.sh("dpkg --purge roster")
            if package:
                self.receive(package, "package")
                self.sh(f"dpkg -i package/*.deb; cp {SETTINGS} default.toml")

        self.cursor = self.sh("journalctl --sync; journalctl -n 1 --show-cursor").split()[-1]

    def add_settings(self, *lines):
        self.sh(f"cat >> {SETTINGS} <<'END'\n" + "\n".join(lines) + "\nEND")

    def show(self, name, unit="roster"):
        """A property of a unit."""
        return self.sh(f"systemctl show --value -p {name} {unit}")

    def wait_for_unit(self, unit="roster", **patterns):
        """Waits until the properties of a unit match these patterns, all at one moment."""
        lines = [f"^{name}={pattern}$" for name, pattern in patterns.items()]
        self.wait_for(f"systemctl show -p {','.join(patterns)} {unit}", *lines)

    def wait_for_log(self, priority, pattern):
        """Waits until Roster has logged a line with just this priority. Returns all such lines."""
        options = f"-t roster -o cat -p {priority}..{priority} --cursor '{self.cursor}'"
        return self.wait_for(f"journalctl {options}", pattern)

    def backups(self):
        """The names of the scheduled backups, the oldest first."""
        return self.sh(f"ls {BACKUPS}").split()

    def wait_for_next_second(self):
        """Backups are named by their time in seconds, and Roster rejects a name that exists."""
        self.wait_for(f"test $(date +%s) != {self.sh('date +%s')}")

    def fire_backup_timer(self):
        """Makes the running timer elapse once, without waiting for the night."""
        self.wait_for_next_second()
        self.sh(
            """
            systemctl is-active roster-backup.timer
            mkdir -p /etc/systemd/system/roster-backup.timer.d
            printf '%s\\n' '[Timer]' OnCalendar= OnActiveSec=1 AccuracySec=1 RandomizedDelaySec=0 \\
                > /etc/systemd/system/roster-backup.timer.d/now.conf
            systemctl stop roster-backup.timer
            systemctl daemon-reload
            systemctl start roster-backup.timer
            """
        )

    def wait_for_backups(self, count):
        """Waits until a backup has succeeded, and there are so many. Returns the newest."""
        self.wait_for(f"ls {BACKUPS} | grep -vc unconfirmed", f"^{count}$")
        self.wait_for_unit("roster-backup", ActiveState="(inactive|failed)")
        assert self.show("Result", "roster-backup") == "success", self.host.log()
        return f"{BACKUPS}/{self.backups()[-1]}"


def configure_cluster(machines, package):
    """Steps 1 to 3 of deploy.md."""
    for machine in machines:
        machine.reset(package)
        machine.add_settings(commands("deploy", "peers = ["))
        if machine is not machines[0]:
            machine.follow("deploy", f'advertise = "{machine.address}:8848"')
        machine.follow("deploy", "ROSTER_PEER_SECRET=")


def start_cluster(machines):
    for machine in machines:
        machine.follow("deploy", "enable --now --no-block")
    for machine in machines:
        machine.wait_for_unit(ActiveState="active")


def wait_until_healthy(machine):
    machine.wait_for("roster status", *HEALTHY)
