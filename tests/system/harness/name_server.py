"""A real DNS server for the host names of a test."""

import os
import socket
import subprocess

import pytest

from harness.node import free_port
from harness.process import Process
from harness.waiting import wait_until

NEEDS_NAME_SERVER = [
    pytest.mark.needs("dnsmasq", "unshare"),
    pytest.mark.skipif(
        "ISOLATED_NETWORK" not in os.environ,
        reason="replacing /etc/resolv.conf needs the privileges of .ci/isolated",
    ),
]


class NameServer(Process):
    """dnsmasq on port 53 of its own address. `records` maps names to addresses, in their order."""

    def __init__(self, stage, records):
        # A free port is a number that no other worker has.
        self.ip = "127.53.{}.{}".format(*divmod(free_port(), 256))
        directory = stage.path("dnsmasq")
        argv = ["dnsmasq", "--no-daemon", "--conf-file", "--no-resolv", "--no-hosts", "--local=/#/"]
        argv += ["--no-round-robin", "--bind-interfaces", f"--listen-address={self.ip}"]
        argv += [f"--host-record={name},{ip}" for name, ips in records.items() for ip in ips]
        super().__init__("dnsmasq", argv, directory, stdin=subprocess.DEVNULL)
        stage.own(self)

        resolv_conf = directory / "resolv.conf"
        resolv_conf.write_text(f"nameserver {self.ip}\n")
        # .ci/isolated has mounted a deleted file there, which cannot be a mount point.
        script = 'umount /etc/resolv.conf && mount --bind "$0" /etc/resolv.conf && exec "$@"'
        # A command that executes another one, which then uses this server.
        self.prefix = ["unshare", "--mount", "sh", "-c", script, resolv_conf]
        wait_until(self._is_listening, 10, "dnsmasq")

    def _is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex((self.ip, 53)) == 0
