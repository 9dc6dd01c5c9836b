"""The programs of the guest in namespaces of this machine, where they run at full speed.

One emulated processor is saturated by three nodes and their container runtime, and they stall for
over 10 s. The container has no systemd and no cgroups, and its files are in memory.
"""

import subprocess

from deploy.guest import BRIDGE, GATEWAY, GUEST_IMAGE, Guest, has_kvm
from deploy.hosts import PATH, child_of
from harness.commands import run

NAMESPACES = ["--mount", "--net", "--uts", "--ipc", "--pid"]


class GuestContainer(Guest):
    """Can be booted once, and never outlives the test."""

    has_own_kernel = False

    def boot(self):
        unshare = ["setpriv", "--pdeathsig", "KILL", "unshare", *NAMESPACES, "--kill-child"]
        init = [GUEST_IMAGE.source / "boot-container", GUEST_IMAGE.built / "disk"]
        self.holder = subprocess.Popen([*unshare, *init], cwd=self.dir, stdout=subprocess.PIPE)
        with self.holder.stdout as output:
            assert output.readline(), "the container has ended"

        self.init = str(child_of(self.holder.pid))
        peer = ["peer", "name", "eth0", "netns", self.init]
        run("ip", "link", "add", "container", "master", BRIDGE, "up", "type", "veth", *peer)
        self.sh(
            f"""
            ip link set lo up
            ip link set eth0 up
            ip address add {self.address}/24 dev eth0
            ip route add default via {GATEWAY}
            """
        )

    def cut_power(self):
        subprocess.run(["ip", "link", "delete", "container"], capture_output=True)
        self.holder.kill()
        self.holder.wait()

    def start_service(self, command):
        self.sh(f"setsid --fork {command} &> /run/{command.split()[0]}.log")

    def log(self):
        return self._run("tail -n 20 /run/*.log", 60)[1]

    def _shell(self):
        env = ["env", "--ignore-environment", "--chdir=/root", "HOME=/root", f"PATH={PATH}"]
        return ["nsenter", "-t", self.init, *NAMESPACES, *env, "bash", "-c"]


def fast_guest_type():
    """For tests that keep a whole cluster busy in one guest."""
    return Guest if has_kvm() else GuestContainer
