"""Simulated machines: each is a set of namespaces with its own address, disk and processes.

They are connected by a bridge in a separate namespace, so nothing changes on the real machine.
When a machine is removed, its processes end. Needs root.
"""

import itertools
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest

from harness import ROOT
from harness.commands import CommandError, run
from harness.waiting import wait_until

DEPLOY = ROOT / "deploy"
# Directories that each machine has on its own.
OWN = ["etc", "usr/local", "var/lib"]
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# The password of the first admin, and the login that docs/guides/deploy.md sets in each shell.
ADMIN = {"ROSTER_ADMIN_PASSWORD": "password-of-the-reader"}
LOGIN = {"ROSTER_LOGIN": "nacos:password-of-the-reader"}
ENVIRONMENT = LOGIN | {"PATH": PATH, "HOME": "/root", "LANG": "C.UTF-8", "RUST_BACKTRACE": "0"}

SETUP = r"""
set -e
dir=$1 name=$2 binary=$3 deploy=$4
shift 4
for own; do
    mkdir -p "$dir/$own/upper" "$dir/$own/work"
    mount -t overlay overlay \
        -o "lowerdir=/$own,upperdir=$dir/$own/upper,workdir=$dir/$own/work" "/$own"
done
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /srv
mkdir -p /srv/roster/deploy
mount --bind "$deploy" /srv/roster/deploy
touch /srv/roster/roster
mount --bind "$binary" /srv/roster/roster
hostname "$name"
ip link set lo up
touch "$dir/ready"
exec sleep infinity
"""


def can_create_namespaces():
    if os.geteuid() != 0 or not shutil.which("unshare"):
        return False
    return subprocess.run(["unshare", "--net", "true"], capture_output=True).returncode == 0


# The marks of tests with machines. Unlike `skipif`, `skip` also prevents installations.
NEEDS_MACHINES = [pytest.mark.needs("nsenter", "ip", "setpriv")]
if not can_create_namespaces():
    NEEDS_MACHINES.append(pytest.mark.skip("needs root, and the right to create namespaces"))


def child_of(pid):
    """The first child of a process."""
    return int(pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])


def copy_files(source, target, *names):
    """Copies files from the working directory of one machine to that of another."""
    archive = source.sh(f"tar -cz {' '.join(names)} | base64")
    unpack = "base64 -d | tar -xz --no-same-owner -C"
    run(*target.command("sh", "-c", f"{unpack} {target.sh('pwd')}"), input=archive)


class Host:
    """A simulated machine."""

    def __init__(self, network, name, address):
        self.name = name
        self.address = address
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix=f"{name}-", dir=network.dir))

        setup = ["sh", "-c", SETUP, "setup", self.dir, name, network.binary, DEPLOY, *OWN]
        spaces = ["--mount", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
        self.holder = subprocess.Popen(["unshare", *spaces, *setup], stdin=subprocess.DEVNULL)
        wait_until((self.dir / "ready").exists, 30, f"the setup of {name}", pause=0.1)

        self.pid = child_of(self.holder.pid)
        if address:
            network.plug_in(self)

    def command(self, *command):
        """The command prefix to run something on this machine."""
        return ["nsenter", "-t", str(self.pid), "-m", "-n", "-u", "-p", "--", *map(str, command)]

    def sh(self, script, seconds=120, env=None, shell="bash"):
        """Runs a script and returns its output."""
        command = self.command(shell, "-euc", "cd /srv/roster 2>/dev/null || cd /\n" + script)
        environment = ENVIRONMENT | (env or {})
        try:
            result = subprocess.run(
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=seconds,
                env=environment,
            )
        except subprocess.TimeoutExpired as timeout:
            output = (timeout.stdout or b"").decode(errors="replace")
            raise CommandError(
                f"{self.name}: not done in {seconds} s: {script}\n{output}{self.log()}"
            ) from None

        if result.returncode:
            # Summaries have only the first line, so the reason is there too.
            reason = " / ".join(result.stdout.strip().splitlines()[-3:])
            raise CommandError(
                f"{self.name}: exit code {result.returncode}: {reason}\n"
                f"{script}\n{result.stdout}{self.log()}"
            )
        return result.stdout

    def start(self, *command, env=None, log="log"):
        """Starts a process and does not wait for it."""
        with open(self.dir / log, "ab") as out:
            return subprocess.Popen(
                self.command(*command),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                env=ENVIRONMENT if env is None else env,
            )

    def log(self):
        """The last lines of the logs of this machine."""
        paths = [self.dir / "log", self.dir / "var/lib/upper/roster.log"]
        lines = []
        for path in paths:
            if path.exists():
                lines += path.read_text(errors="replace").splitlines()[-15:]
        return "".join(f"    {line}\n" for line in lines)

    def lose(self):
        """Removes the machine with its disk."""
        self.holder.kill()
        self.holder.wait()


class Network:
    """A bridge with its machines."""

    def __init__(self, binary, directory):
        self.binary = pathlib.Path(binary).resolve()
        self.dir = directory
        self.numbers = itertools.count(1)
        self.hosts = []
        self.switch = Host(self, "switch", None)
        self.hosts.append(self.switch)
        self.switch.sh("ip link add bridge type bridge && ip link set bridge up")

    def host(self, name, address, kind=Host):
        """Creates a machine."""
        host = kind(self, name, address)
        self.hosts.append(host)
        return host

    def connect_to(self, bridge):
        """Joins the network with a bridge in the namespace of the test."""
        peer = ["peer", "name", "uplink", "netns", str(self.switch.pid)]
        port = f"to{self.switch.pid}"
        run("ip", "link", "add", port, "master", bridge, "up", "type", "veth", *peer)
        self.switch.sh("ip link set uplink master bridge up")

    def plug_in(self, host):
        port = f"port{next(self.numbers)}"
        peer = ["peer", "name", "eth0", "netns", str(host.pid)]
        run("ip", "link", "add", port, "netns", str(self.switch.pid), "type", "veth", *peer)
        self.switch.sh(f"ip link set {port} master bridge up")

        # A new machine with the same address gets the same MAC address. Otherwise its neighbours
        # would send to the old one.
        mac = "02:00:" + ":".join(f"{int(part):02x}" for part in host.address.split("."))
        host.sh(
            f"ip link set eth0 address {mac}; ip address add {host.address}/24 dev eth0;"
            " ip link set eth0 up; ip route add default dev eth0"
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for host in self.hosts:
            host.lose()
