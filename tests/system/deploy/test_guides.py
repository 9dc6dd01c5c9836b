"""Runs all commands of the deployment guides in their order, on machines with systemd.

The binary needs the feature `load`, because `roster bench` plays the clients behind the proxies.
"""

import logging
import sys

import pytest

from deploy.guides import GUIDES, Action, read_steps, repeat_until, run_block
from deploy.hosts import copy_files
from deploy.nspawn import NEEDS_SYSTEMD, SystemdHost
from deploy.tools import HERE, PYTHON_TOOLS, find_tool
from harness.commands import CommandError

SUBNET = "192.0.2."
NUMBERS = {"n1": 11, "n2": 12, "n3": 13, "n4": 14, "client": 100, "proxy": 10}
# The commands of deploy.md that set up a machine. They run when a step replaces a machine.
SET_UP = """
install -m 0755 roster /usr/local/bin/roster
install -D -m 0644 deploy/systemd/roster.sysusers.conf /etc/sysusers.d/roster.conf
systemd-sysusers
install -D -m 0644 deploy/systemd/roster.toml /etc/roster/roster.toml
sed -i 's/^advertise = .*/advertise = "ADDRESS:8848"/' /etc/roster/roster.toml
(umask 077 && echo 'ROSTER_PEER_SECRET=the-secret-of-the-reader' > /etc/roster/secret.env)
install -D -m 0644 deploy/systemd/roster.service /etc/systemd/system/roster.service
"""
PROXY_ARGUMENTS = {
    "nginx": ["-g", "daemon off;", "-c", "/srv/roster/deploy/proxy/nginx.conf"],
    "haproxy": ["-db", "-f", "/srv/roster/deploy/proxy/haproxy.cfg"],
    "envoy": ["-c", "/srv/roster/deploy/proxy/envoy.yaml", "--log-level", "warning"],
}

pytestmark = NEEDS_SYSTEMD
log = logging.getLogger(__name__)


class Reader:
    """Somebody who follows the guides, with their machines."""

    def __init__(self, network, subtests):
        self.network = network
        self.subtests = subtests
        self.hosts = {}
        self.watch = None

        self.add_machine("client").sh("install -m 0755 roster /usr/local/bin/roster")
        for name in ("n1", "n2", "n3"):
            self.add_machine(name)

    def add_machine(self, name):
        address = SUBNET + str(NUMBERS[name])
        if name in ("client", "proxy"):
            # These two need programs of the real machine.
            host = self.network.host(name, address)
        else:
            host = self.network.host(name, address, SystemdHost)
            host.boot()
        self.hosts[name] = host
        return host

    def type_in(self, block):
        log.info("%s on %s", block.place, " ".join(block.hosts))
        if block.in_background:
            for name in block.hosts:
                self.hosts[name].start("bash", "-euc", "cd /srv/roster\n" + block.text)
            return

        try:
            printed = "".join(run_block(self.hosts[name], block) for name in block.hosts)
        except CommandError as failure:
            logs = "".join(
                f"  {name}:\n{host.log()}"
                for name, host in self.hosts.items()
                if name not in block.hosts
            )
            raise CommandError(f"{block.place}: {failure}\n{logs}") from None

        for text in block.shows:
            assert text in printed, f"{block.place} printed:\n{printed}"

    def act(self, words):
        match words:
            case ["lose", name]:
                self.hosts.pop(name).lose()
                # This is a new machine, and the page sets it up again.
                if name != "n4":
                    self.add_machine(name)
            case ["machine", name]:
                self.add_machine(name)
            case ["set", "up", *names]:
                for name in names:
                    self.hosts.pop(name).lose()
                    self.add_machine(name)
                    self.hosts[name].sh(SET_UP.replace("ADDRESS", self.hosts[name].address))
            case ["copy", "certificates", "to", *names]:
                self.copy_certificates(names)
            case ["copy", file, "to", name]:
                copy_files(self.hosts["client"], self.hosts[name], file)
            case ["see", name, "stop"]:
                repeat_until(self.hosts[name], "systemctl is-active roster || true", ["^inactive"])
            case ["watch", "lists"]:
                self.begin_watch()
            case ["end", "of", "watch"]:
                self.end_watch()
            case ["proxies"]:
                self.check_proxies()
            case _:
                pytest.fail(f"unknown action in a guide: {' '.join(words)}")

    def copy_certificates(self, names):
        """Gives each machine its own files, and the program, which tls.md takes for granted."""
        for host in map(self.hosts.get, names):
            own = ["roster-certs/ca.pem", f"roster-certs/{host.address}.*"]
            copy_files(self.hosts["client"], host, *own)
            host.sh("install -m 0755 roster /usr/local/bin/roster; mv roster-certs certs")

    def begin_watch(self):
        addresses = [f"{self.hosts[name].address}:8848" for name in ("n1", "n2", "n3")]
        stop = self.network.dir / "stop"
        self.watch = self.hosts["client"].start(
            sys.executable, HERE / "watch.py", stop, *addresses, log="watch"
        )

    def end_watch(self):
        (self.network.dir / "stop").touch()
        code = self.watch.wait(30)
        summary = (self.hosts["client"].dir / "watch").read_text().strip()
        log.info("during the upgrade: %s", summary)
        assert code == 0, f"an instance was missing during the upgrade: {summary}"

    def check_proxies(self):
        host = self.add_machine("proxy")
        record_pid = ["sh", "-c", 'echo $$ > /run/proxy && exec "$@"', "proxy"]
        for name, arguments in PROXY_ARGUMENTS.items():
            with self.subtests.test(proxy=name):
                process = host.start(*record_pid, find_tool(name), *arguments)
                try:
                    self.check_through_proxy()
                finally:
                    host.sh("kill $(cat /run/proxy) || true")
                    process.wait(20)

    def check_through_proxy(self):
        """Checks HTTP, probes and gRPC clients with pushes through the running proxy."""
        proxy = f"{SUBNET}{NUMBERS['proxy']}:8848"
        self.hosts["client"].sh(
            f"""
            roster health --ready --wait --timeout 20s --server {proxy}
            # The proxies notice one after the other that the nodes are ready.
            sleep 3
            roster instance list ledger --server {proxy} | grep 127.0.0.9
            roster bench push --server {proxy} --subscribers 20 --rounds 5
            for path in roster/v1/cluster/backup nacos/roster/v1/cluster/backup \
                nacos/v2/core/ops/raft; do
                test "$(curl -s -o /dev/null -w '%{{http_code}}' http://{proxy}/$path)" = 403
            done
            """
        )


@pytest.mark.needs(PYTHON_TOOLS)
@pytest.mark.timeout(1200)
def test_commands_of_the_guides_work(network, subtests):
    """Each guide continues with the machines as the previous one left them."""
    reader = Reader(network, subtests)
    for guide in GUIDES:
        for step in read_steps(guide):
            if isinstance(step, Action):
                reader.act(step.words)
            elif step.syntax_only:
                log.info("%s cannot run here. test_files.py checks its syntax", step.place)
            else:
                reader.type_in(step)
