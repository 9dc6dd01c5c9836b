"""Simulated machines: each is a set of namespaces with its own address, disk and processes.

They are connected by a bridge in a separate namespace, so nothing changes on the real machine. When a machine is removed, its
processes end. Needs root.
"""

import itertools
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time

DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"
# Directories that each machine has on its own.
OWN = ["etc", "usr/local", "var/lib"]
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# The password of the first admin, for nodes, and the login with it, which docs/guides/deploy.md sets in each shell.
ADMIN = {"ROSTER_ADMIN_PASSWORD": "change-me"}
LOGIN = {"ROSTER_LOGIN": "nacos:change-me"}
ENVIRONMENT = LOGIN | {"PATH": PATH, "HOME": "/root", "LANG": "C.UTF-8", "RUST_BACKTRACE": "0"}

SETUP = r"""
set -e
dir=$1 name=$2 binary=$3 deploy=$4
shift 4
for own; do
    mkdir -p "$dir/$own/upper" "$dir/$own/work"
    mount -t overlay overlay -o "lowerdir=/$own,upperdir=$dir/$own/upper,workdir=$dir/$own/work" "/$own"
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


class Failed(Exception):
    """A command failed that must not fail."""


def wait_for(what, condition, seconds=30):
    """Waits until condition() is true. `what` describes it for the error."""
    until = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > until:
            raise Failed(f"waited {seconds} s in vain until {what}")
        time.sleep(0.1)


class Host:
    """A simulated machine."""

    def __init__(self, network, name, address):
        self.network, self.name, self.address = network, name, address
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix=f"{name}-", dir=network.dir))
        setup = ["sh", "-c", SETUP, "setup", self.dir, name, network.binary, DEPLOY, *OWN]
        spaces = ["--mount", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
        self.holder = subprocess.Popen(["unshare", *spaces, *setup], stdin=subprocess.DEVNULL)
        wait_for(f"{name} is set up", (self.dir / "ready").exists)
        children = pathlib.Path(f"/proc/{self.holder.pid}/task/{self.holder.pid}/children")
        self.pid = int(children.read_text().split()[0])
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
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                text=True, timeout=seconds, env=environment,
            )
        except subprocess.TimeoutExpired as late:
            said = (late.stdout or b"").decode(errors="replace")
            raise Failed(f"{self.name}: not done in {seconds} s: {script}\n{said}{self.log()}") from None
        if done.returncode:
            # Summaries have only the first line, so the reason is there too.
            reason = " / ".join(done.stdout.strip().splitlines()[-3:])
            raise Failed(f"{self.name}: exit code {done.returncode}: {reason}\n{script}\n{done.stdout}{self.log()}")
        return done.stdout

    def start(self, *command, env=None, log="log"):
        """Starts a process and does not wait for it."""
        with open(self.dir / log, "ab") as out:
            return subprocess.Popen(
                self.command(*command), stdin=subprocess.DEVNULL, stdout=out, stderr=out,
                env=ENVIRONMENT if env is None else env,
            )

    def log(self):
        """The last lines of the logs of this machine."""
        said = [self.dir / "log", self.dir / "var/lib/upper/roster.log"]
        texts = [path.read_text(errors="replace") for path in said if path.exists()]
        return "".join("".join(f"    {line}\n" for line in text.splitlines()[-15:]) for text in texts)

    def lose(self):
        """Removes the machine with its disk."""
        self.holder.kill()
        self.holder.wait()


class Network:
    """A bridge with its machines."""

    def __init__(self, binary):
        if os.geteuid():
            sys.exit("needs root: network namespaces are made")
        self.binary = pathlib.Path(binary).resolve()
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="roster-deploy-"))
        self.numbers = itertools.count(1)
        self.hosts = []
        self.switch = Host(self, "switch", None)
        self.hosts.append(self.switch)
        self.switch.sh("ip link add bridge type bridge && ip link set bridge up")

    def host(self, name, address):
        """Creates a machine."""
        host = Host(self, name, address)
        self.hosts.append(host)
        return host

    def plug_in(self, host):
        port = f"port{next(self.numbers)}"
        subprocess.run(
            ["ip", "link", "add", port, "netns", str(self.switch.pid), "type", "veth", "peer", "name", "eth0", "netns",
             str(host.pid)],
            check=True,
        )
        self.switch.sh(f"ip link set {port} master bridge up")
        # A new machine with the same address gets the same MAC address. Otherwise its neighbours would send to the old one.
        mac = "02:00:" + ":".join(f"{int(part):02x}" for part in host.address.split("."))
        host.sh(
            f"ip link set eth0 address {mac}; ip address add {host.address}/24 dev eth0; ip link set eth0 up;"
            " ip route add default dev eth0"
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for host in self.hosts:
            host.lose()
        shutil.rmtree(self.dir, ignore_errors=True)
