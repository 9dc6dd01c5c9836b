"""Three nodes with logins and TLS on simulated machines, and the machine of their operator."""

import json
import os
import shlex
from pathlib import Path
from urllib.parse import urlencode

from deploy.hosts import ADMIN, LOGIN
from harness.chaos import ChaosRun
from harness.commands import CommandError, run
from harness.waiting import wait_for_value

SERVICE = Path(__file__).with_name("service")
DATA = "/var/lib/roster"
PORT = 8848  # each machine has a network namespace of its own


class Deployment:
    """A healthy cluster. Nodes have the numbers 1 to 3, as in `roster chaos`."""

    def __init__(self, stage, network):
        self.stage = stage
        self.directory = network.dir
        self.hosts = {n: network.host(f"n{n}", f"192.0.2.1{n}") for n in (1, 2, 3)}
        self.urls = [f"https://{host.address}:{PORT}" for host in self.hosts.values()]
        # The operator's commands enter only the network. So they get signals directly, and can
        # enter the other machines.
        operator = network.host("operator", "192.0.2.20")
        self.prefix = ["nsenter", "-t", str(operator.pid), "-n", "--"]

        self.ca = self.directory / "certs/ca.pem"
        addresses = [host.address for host in self.hosts.values()]
        run(stage.roster, "cert", "create", "--dir", self.ca.parent, *addresses)

        self.events_file = self.directory / "events"
        self.events_file.touch()
        for number in self.hosts:
            self._install(number)
            self.start(number)
        self.wait_until_healthy()

    def _install(self, number):
        host = self.hosts[number]
        settings = {
            "host": "0.0.0.0",
            "data": DATA,
            "peers": ",".join(url.removeprefix("https://") for url in self.urls),
            "certificates": "/etc/certs",
            "tls": "only",
            "admin_password": ADMIN["ROSTER_ADMIN_PASSWORD"],
        }
        toml = "\n".join(f'{name} = "{value}"' for name, value in settings.items())
        host.sh(f"echo {shlex.quote(toml)} > /etc/roster.toml")
        host.sh(f"mkdir /etc/certs; cp {self.ca} {self.ca.parent}/{host.address}.* /etc/certs")

        # This script takes the place of ssh, and records each call.
        (self.directory / f"ssh-{host.address}").write_text(
            f'echo "$1 {number}" >> {self.events_file}\n'
            f'exec {shlex.join(host.command(SERVICE))} "$1"\n'
        )

    def command(self, action):
        """A value for --stop or --start. The action is `kill` or `start`."""
        return f"sh {self.directory}/ssh-{{host}} {action}"

    def events(self):
        """The calls of these commands so far, such as `kill 2`."""
        return self.events_file.read_text().splitlines()

    def start(self, number):
        self.hosts[number].sh(f"{SERVICE} start")

    def kill(self, number):
        self.hosts[number].sh(f"{SERVICE} kill")

    def supervise(self):
        for host in self.hosts.values():
            host.sh("touch /run/roster.supervised")

    def pids(self):
        return {number: host.sh("cat /run/roster.pid") for number, host in self.hosts.items()}

    def chaos(self, *flags, urls=None, env=LOGIN, trusts_ca=True):
        flags += ("--server", ",".join(urls or self.urls))
        if trusts_ca:
            flags += ("--ca", self.ca)
        return ChaosRun(self.stage, *flags, env=env, prefix=self.prefix)

    def request(self, method, path, node=1, **params):
        """The body of the response to a request of the admin, which must succeed."""
        url = f"{self.urls[node - 1]}{path}?{urlencode(params)}"
        options = ["--cacert", self.ca, "--user", LOGIN["ROSTER_LOGIN"], "--max-time", "10"]
        env = {"PATH": os.environ["PATH"]}  # without proxies
        return run(*self.prefix, "curl", "-fsS", "-X", method, *options, url, env=env)

    def read(self, path, node=1, **params):
        return json.loads(self.request("GET", path, node, **params))

    def is_healthy(self):
        """Whether all nodes hear each other. Raises an error unless each is ready and can write."""
        states = []
        for node in self.hosts:
            self.request("GET", "/v3/console/health/readiness", node)
            self.request("DELETE", "/nacos/v1/cs/configs", node, dataId="absent", group="absent")
            states += [peer["state"] for peer in self.read("/roster/v1/cluster", node)["peers"]]
        return states == ["up"] * 6

    def wait_until_healthy(self):
        wait_for_value(self.is_healthy, True, pause=0.5, retry_on=CommandError)

    def namespaces(self):
        """The ids of all namespaces but the public one."""
        entries = self.read("/nacos/v1/console/namespaces")["data"]
        return {entry["namespace"] for entry in entries} - {"", "public"}

    def persistent_data(self, namespace):
        """The configs and persistent instances of a namespace, even of one that was deleted."""
        page = {"pageNo": 1, "pageSize": 500}
        search = {"search": "blur", "dataId": "", "group": "", "tenant": namespace}
        data = self.read("/nacos/v1/cs/configs", **search, **page)["pageItems"]

        for name in self.read("/nacos/v1/ns/service/list", namespaceId=namespace, **page)["doms"]:
            data += [host for host in self.instances(name, namespace) if not host["ephemeral"]]
        return data

    def instances(self, service, namespace="public"):
        path = "/nacos/v1/ns/instance/list"
        return self.read(path, serviceName=service, namespaceId=namespace)["hosts"]

    def probes(self):
        """The number of health checks that the nodes have made since their last start."""
        total = 0
        for node in self.hosts:
            for line in self.request("GET", "/metrics", node).splitlines():
                if line.startswith("roster_probes_total"):
                    total += float(line.split()[-1])
        return total
