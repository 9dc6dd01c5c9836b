"""gRPC clients and Envoy find a service with xDS, while its instances and the nodes change."""

import logging
import time

import pytest

from discovery.xds.programs import (
    GRPC_GO,
    GRPC_JAVA,
    GRPC_JS,
    GRPCIO,
    start_backend,
    start_client,
    start_envoy,
)
from harness.commands import run
from harness.stage import Stage

START = 30  # seconds until a process is ready
LEARN = 30  # seconds until a client calls new instances
OUTAGE = 2  # seconds without instances, or without the killed node
MANY = 10  # a client that calls so many instances has the new list
ENVOY = pytest.param("envoy", marks=pytest.mark.needs(GRPCIO))

pytestmark = pytest.mark.needs(GRPC_GO)
log = logging.getLogger(__name__)


class Shop:
    """A cluster, the instances of `orders`, and a client that knows only the first node."""

    def __init__(self, stage, client):
        self.nodes = [stage.node() for _ in range(3)]
        peers = ",".join(node.address for node in self.nodes)
        for node in self.nodes:
            node.settings = ("--peers", peers, "--advertise", node.address)
            node.launch()
        for node in self.nodes:
            node.wait_until_ready(START)

        self.backend = start_backend(stage, self.nodes)
        self.scale(1)

        first = self.nodes[0]
        bootstrap = run(stage.roster, "xds", "bootstrap", "--server", first.address, timeout=START)
        if client == "envoy":
            self.client = start_client(stage, GRPCIO, start_envoy(stage, first), bootstrap)
        else:
            self.client = start_client(stage, client, "xds:///orders", bootstrap)
        self.failed_calls = []

    def scale(self, count):
        """Starts instances, or ends the oldest ones, until there are so many."""
        self.backend.tell(str(count))
        self.ports = {int(port) for port in self.backend.answer("RUNNING", START).split()}

    def wait_for_client(self):
        """Waits until the client calls the current instances, and collects its failed calls."""
        start = time.monotonic()
        self._read_finished_calls()

        reached = set()
        while len(reached & self.ports) < min(len(self.ports), MANY):
            missing = sorted(self.ports - reached)
            reached.add(self._read_call(start + LEARN, f"calls of {missing[:3]}"))

        self._read_finished_calls()
        log.info(
            "the client uses %d instances after %.1f s", len(self.ports), time.monotonic() - start
        )

    def _read_finished_calls(self):
        while not self.client.lines.empty():
            self._read_call(time.monotonic(), "a call")

    def _read_call(self, deadline, wanted):
        """Returns the port of the instance that answered, or None if the call failed."""
        outcome, milliseconds, text = self.client.next_line(deadline, wanted).split(" ", 2)
        if outcome == "CALLED":
            return int(text)
        self.failed_calls.append(f"after {milliseconds} ms: {text}")
        return None


@pytest.fixture(scope="module", params=[GRPCIO, GRPC_GO, GRPC_JAVA, GRPC_JS, ENVOY])
def shared_shop(request, roster, tmp_path_factory):
    """One client lives through all tests, so each change meets a client that has seen others."""
    with Stage(roster, tmp_path_factory.mktemp("xds")) as stage:
        yield Shop(stage, request.param)


@pytest.fixture
def shop(shared_shop):
    """The shop with a connected client, and without the failed calls of earlier tests."""
    shared_shop.failed_calls.clear()
    shared_shop.wait_for_client()
    return shared_shop


@pytest.fixture
def three_instances(shop):
    shop.scale(3)
    shop.wait_for_client()
    assert shop.failed_calls == []


def test_first_calls_succeed(shop):
    assert shop.failed_calls == []


def test_no_call_fails_while_the_service_grows_and_shrinks(shop):
    for count in (1, 100, 3):
        shop.scale(count)
        shop.wait_for_client()
        assert shop.failed_calls == []


@pytest.mark.usefixtures("three_instances")
def test_client_recovers_from_an_empty_service(shop):
    shop.scale(0)
    time.sleep(OUTAGE)
    shop.scale(3)

    shop.wait_for_client()
    log.info("failed calls: %s", shop.failed_calls)


@pytest.mark.usefixtures("three_instances")
def test_no_call_fails_when_the_node_is_killed(shop):
    shop.nodes[0].kill()
    time.sleep(OUTAGE)
    # The client cannot learn of this instance until its node is back.
    shop.scale(4)
    shop.nodes[0].start(START)

    shop.wait_for_client()
    assert shop.failed_calls == []


def test_no_call_fails_in_a_rolling_restart(shop):
    for node in shop.nodes:
        node.stop()
        node.start(START)
    shop.scale(len(shop.ports) + 1)

    shop.wait_for_client()
    assert shop.failed_calls == []
