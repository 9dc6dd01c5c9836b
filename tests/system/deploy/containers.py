"""What the tests with Docker and with a kubelet ask of a cluster, from outside the guest."""

import base64
import json
import re
import urllib.error
import urllib.parse
import urllib.request
from contextlib import contextmanager

from deploy.guides import commands
from deploy.hosts import LOGIN
from harness.chaos import ChaosRun, assert_recovered_without_loss
from kubernetes.control_plane import RequestError, eventually

TIMEOUT = 900  # seconds for one step of an emulated guest on a busy machine
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def wait_for(read, expected=True):
    """Waits for a value. It asks rarely, because each request takes time from the guest."""
    eventually(read, expected, TIMEOUT, pause=2)


def call(address, path, seconds=30, **form):
    """Sends a request as the admin, with POST if it has a form. Returns the response's body."""
    login = base64.b64encode(LOGIN["ROSTER_LOGIN"].encode()).decode()
    body = urllib.parse.urlencode(form).encode() or None
    headers = {"Authorization": f"Basic {login}"}
    request = urllib.request.Request(f"http://{address}{path}", body, headers)
    try:
        with WITHOUT_PROXY.open(request, timeout=seconds) as response:
            return response.read().decode()
    except urllib.error.HTTPError as error:
        raise RequestError(f"{address}{path}: {error.code} {error.read().decode()}") from None


def chaos_commands(words):
    """The values of --stop and --start in the guide's example that contains these words."""
    return re.findall(r"--(?:stop|start) '?([^'\n]+)", commands("chaos", words))


@contextmanager
def logs_on_failure(request, read_logs):
    """For a fixture: prints the logs if its test fails."""
    failures = request.session.testsfailed
    yield
    if request.session.testsfailed > failures:
        print(read_logs())


class ContainerCluster:
    """Nodes in containers, counted from 0, and the writes that they have acknowledged."""

    def __init__(self):
        self.written = []

    def address(self, node):
        """The main address at which the test reaches a node now."""
        raise NotImplementedError

    def status(self, node):
        return json.loads(call(self.address(node), "/roster/v1/cluster"))

    def wait_until_healthy(self, nodes=3, voters=3):
        """Waits until each node sees all nodes as healthy, and so many of them vote."""

        def view(node):
            health = self.status(node)["health"]
            states = [member["state"] for member in health["nodes"]]
            return health["verdict"], states, [len(each) for each in health["voterSets"]]

        healthy = ("healthy", ["healthy"] * nodes, [voters])
        wait_for(lambda: [view(node) for node in range(nodes)], [healthy] * nodes)

    def write(self, node=0):
        """Registers another persistent instance. Like an SDK, it repeats a failed request."""
        port = max(self.written, default=5000) + 1
        instance = {"serviceName": "ledger", "ip": "127.0.0.9", "port": port, "ephemeral": "false"}
        wait_for(lambda: call(self.address(node), "/nacos/v1/ns/instance", **instance), "ok")
        self.written.append(port)

    def instances(self, node, service, namespace="public"):
        path = f"/nacos/v1/ns/instance/list?serviceName={service}&namespaceId={namespace}"
        return json.loads(call(self.address(node), path))["hosts"]

    def check_data(self, nodes=3):
        """Waits until each node has exactly the acknowledged writes."""

        def ports(node):
            return sorted(instance["port"] for instance in self.instances(node, "ledger"))

        assert self.written
        wait_for(lambda: [ports(node) for node in range(nodes)], [self.written] * nodes)

    def survive_chaos(self, stage, addresses, stop, start):
        """Lets `roster chaos` kill a follower and the leader with these commands."""
        faults = ["kill-follower", "kill-leader"]
        flags = ["--server", ",".join(addresses), "--stop", stop, "--start", start]
        flags += ["--faults", ",".join(faults), "--ignore-deadlines"]
        report = ChaosRun(stage, *flags, env=LOGIN).finish("passed", seconds=2 * TIMEOUT)

        assert [fault["fault"] for fault in report["faults"] if fault["fault"] in faults] == faults
        assert_recovered_without_loss(report)
        self.check_data()
