"""Real programs find a service with DNS, while its instances and the nodes change.

HAProxy and nginx pass requests on. Programs in Go, Node and Java ask DNS before each request.
A planned change must not fail a request. After any other change, all consumers must recover.
Each test starts and ends with three nodes and one registered instance.
"""

import logging
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from discovery.dns.proxies import PROXIES, start_haproxy, start_nginx
from discovery.dns.traffic import Proxy, Resolver, serve
from harness import HOST
from harness.node import free_port
from harness.process import ClientProcess
from harness.programs import GoProgram
from harness.stage import Stage

HERE = Path(__file__).parent
# Four instances share each host.
INSTANCES = [(f"127.0.1.{host}", port) for host in range(1, 26) for port in range(18080, 18084)]
START = 60  # seconds until a node is ready
FIRST_ANSWER = 30  # seconds until a consumer has had a successful request
SETTLE = 5  # seconds that requests go on after a change


class GoResolver(GoProgram):
    def sources(self):
        return [self.source / "client.go"]

    def build(self):
        self.execute("go", "build", "-o", self.built / "client", "client.go")


GO_RESOLVER = GoResolver("go-resolver", HERE)
RESOLVERS = {
    "go": [GO_RESOLVER.built / "client"],
    "node": ["node", HERE / "client.mjs"],
    "java": ["java", "-Xmx128m", "-XX:+UseSerialGC", HERE / "Client.java"],
}

pytestmark = pytest.mark.needs(PROXIES, GO_RESOLVER, "node", "java", "javac")
log = logging.getLogger(__name__)


class Cluster:
    """Three running nodes that serve DNS."""

    def __init__(self, stage):
        self.nodes = [stage.node() for _ in range(3)]
        self.dns_servers = []
        peers = ",".join(node.address for node in self.nodes)
        for node in self.nodes:
            dns_port = free_port()
            self.dns_servers.append(f"{HOST}:{dns_port}")
            node.settings = (
                "--peers",
                peers,
                "--advertise",
                node.address,
                "--dns-port",
                str(dns_port),
            )
            node.launch()
        for node in self.nodes:
            node.wait_until_ready(START)

    def register(self, instances):
        self._change("POST", instances)

    def deregister(self, instances):
        self._change("DELETE", instances)

    def _change(self, method, instances):
        for ip, port in instances:
            path = f"/nacos/v2/ns/instance?serviceName=orders&ip={ip}&port={port}&ephemeral=false"
            attempts = (node.get(path, method) for node in self.nodes for _ in range(3))
            assert any(attempts), f"{method} of {ip}:{port} failed"


@pytest.fixture(scope="module")
def stage(roster, tmp_path_factory):
    with serve(INSTANCES), Stage(roster, tmp_path_factory.mktemp("dns")) as stage:
        yield stage


@pytest.fixture(scope="module")
def cluster(stage):
    cluster = Cluster(stage)
    cluster.register(INSTANCES[:1])
    return cluster


@pytest.fixture(scope="module")
def consumers(stage, cluster):
    """All consumers, after each has had an answer."""
    servers = cluster.dns_servers
    consumers = [
        stage.own(Proxy("haproxy", start_haproxy(stage, servers))),
        stage.own(Proxy("nginx", start_nginx(stage, servers))),
    ]
    for name, argv in RESOLVERS.items():
        process = stage.own(ClientProcess(name, [*argv, *servers], stage.path(name)))
        consumers.append(Resolver(process))

    deadline = time.monotonic() + FIRST_ANSWER
    for consumer in consumers:
        while not consumer.results.answers:
            assert time.monotonic() < deadline, f"{consumer.name}: {consumer.results}"
            time.sleep(0.1)
    return consumers


@contextmanager
def observed(consumers):
    """Yields a dict, which gets each consumer's results during a change and shortly after it."""
    for consumer in consumers:
        consumer.take_results()

    results = {}
    yield results
    time.sleep(SETTLE)

    for consumer in consumers:
        results[consumer.name] = consumer.take_results()
        log.info("%s: %s", consumer.name, results[consumer.name])


def assert_all_served(results):
    for name, result in results.items():
        assert not result.failures, f"{name}: {result}"
        assert result.answers, f"{name} has sent no request"


def assert_steady(consumers):
    """No request fails while nothing changes."""
    with observed(consumers) as results:
        pass
    assert_all_served(results)


def test_no_request_fails_with_one_instance(consumers):
    assert_steady(consumers)


def test_no_request_fails_while_the_service_grows_and_shrinks(cluster, consumers):
    with observed(consumers) as growing:
        cluster.register(INSTANCES[1:])
    with observed(consumers) as shrinking:
        cluster.deregister(INSTANCES[1:])

    assert_all_served(growing)
    assert_all_served(shrinking)


def test_no_request_fails_in_a_rolling_restart(cluster, consumers):
    with observed(consumers) as results:
        for node in cluster.nodes:
            node.stop()
            node.start(START)

    assert_all_served(results)


def test_consumers_recover_from_an_empty_service(cluster, consumers):
    with observed(consumers):
        cluster.deregister(INSTANCES[:1])
        time.sleep(2)
        cluster.register(INSTANCES[:1])

    assert_steady(consumers)


def test_consumers_recover_from_a_killed_node(cluster, consumers):
    with observed(consumers):
        cluster.nodes[0].kill()

    try:
        assert_steady(consumers)
    finally:
        cluster.nodes[0].start(START)
