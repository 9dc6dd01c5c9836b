"""Real clients call the providers of their own site, east.

The standby site, west, is 100 ms away, and needs a login and TLS.
"""

import http.client
import logging
import random
import sys
import threading
import time
from contextlib import closing
from typing import NamedTuple

import pytest

from discovery.dns.proxies import PROXIES, start_nginx
from discovery.xds.programs import GRPC_GO, GRPC_JAVA, GRPC_JS, start_backend, start_client
from harness import HOST
from harness.guarded import PASSWORD
from harness.node import free_port
from harness.process import ClientProcess
from harness.sdks import GO, JAVA_3
from harness.waiting import in_background
from origins.cluster import WAIT, Cluster, Listener, publish
from origins.relay import Relay

SDKS = [JAVA_3, GO]
XDS_CLIENTS = [GRPC_JAVA, GRPC_GO, GRPC_JS]
DELAY = 0.1  # seconds in each direction
FAILOVER = 1  # seconds until calls reach the standby site
TTL = 1  # seconds more with DNS
FAILBACK_DELAY = 5  # seconds until callers return
PAUSE = 0.05  # seconds between two calls over HTTP
STEADY = 10  # so many calls in a row show which site a caller uses

pytestmark = pytest.mark.needs(*SDKS, *XDS_CLIENTS, PROXIES)
log = logging.getLogger(__name__)


class Provider:
    """Serves and registers `orders` (HTTP) and `payments` (gRPC). Both answer with their port."""

    def __init__(self, stage, node):
        web_port = str(free_port())
        argv = [sys.executable, "-um", "http.server", "--bind", HOST, web_port]
        web = stage.own(ClientProcess("web", argv, stage.path("web")))
        (web.directory / "index.html").write_text(web_port)
        web.answer("Serving", WAIT)

        backend = start_backend(stage)
        backend.tell("1")
        grpc_port = backend.answer("RUNNING", WAIT)

        self.ports = {web_port, grpc_port}
        self.registered_at = time.monotonic()
        self.processes = [
            publish(stage, GO, node, "orders", f"{HOST}:{web_port}"),
            publish(stage, GO, node, "payments", f"{HOST}:{grpc_port}"),
            web,
            backend,
        ]


def ports(providers):
    return {port for provider in providers for port in provider.ports}


def kill(providers):
    """Kills all processes at the same moment."""
    for provider in providers:
        for process in provider.processes:
            process.child.kill()


def http_calls(addresses, stop):
    """Calls one of the current addresses again and again. Yields each answer or error."""
    while not stop.is_set():
        try:
            address = random.choice(addresses())
            with closing(http.client.HTTPConnection(address, timeout=5)) as connection:
                connection.request("GET", "/")
                yield connection.getresponse().read().decode()
        except (IndexError, OSError, http.client.HTTPException) as error:
            yield repr(error)
        time.sleep(PAUSE)


def grpc_calls(client):
    """Yields each answer or error that an xDS client prints."""
    for line in iter(client.lines.get, None):
        yield line.split(" ", 2)[-1]


class Call(NamedTuple):
    time: float
    result: str  # the port that answered, or the error


class Caller:
    """Records the calls of one client."""

    def __init__(self, name, results):
        self.name = name
        self.calls = []
        in_background(self._record, results)

    def _record(self, results):
        for result in results:
            self.calls.append(Call(time.monotonic(), result))

    def results_since(self, start):
        return [call.result for call in self.calls if call.time > start]

    def wait_until_steady(self, wanted_ports, start):
        """Waits until enough calls in a row, all after `start`, have reached these ports."""
        deadline = time.monotonic() + WAIT
        while True:
            recent = self.results_since(start)[-STEADY:]
            if len(recent) == STEADY and wanted_ports.issuperset(recent):
                return
            assert time.monotonic() < deadline, f"{self.name} got {recent}, not {wanted_ports}"
            time.sleep(0.1)

    def seconds_to_switch(self, wanted_ports, start):
        """The time from `start` to the call since which only these ports have answered."""
        misses = [call.time for call in self.calls if call.result not in wanted_ports]
        last_miss = max([start, *misses])
        return next(call.time for call in self.calls if call.time > last_miss) - start


class Sites:
    """Both clusters with two providers each, the link between them, and the callers in east."""

    def __init__(self, stage):
        self.stage = stage
        self.east = Cluster(stage, "east", 3)
        self.west = Cluster(stage, "west", 3, guarded=True)
        self.local = self.start_providers(self.east)
        self.standby = self.start_providers(self.west)
        self.relays = [stage.own(Relay(node.port, DELAY)) for node in self.west.nodes]
        self.listeners = []
        self.callers = []

    def start_providers(self, cluster):
        return [Provider(self.stage, node) for node in cluster.nodes[:2]]

    def link(self):
        """East links west with a login that may only read."""
        self.west.entry.command("user", "add", "reader", "--password-stdin", text=PASSWORD)
        self.west.run("role", "assign", "reader", "reader")
        self.west.run("role", "grant", "reader", "public:*:*", "r")

        urls = [f"https://{relay.address}" for relay in self.relays]
        flags = ["--services", "public:*:*", "--failback-delay", f"{FAILBACK_DELAY}s"]
        flags += ["--source-ca", self.west.entry.files / "ca.pem"]
        self.east.run("site", "link", "west", *urls, *flags, login=f"reader:{PASSWORD}")
        self.east.wait_for_status(state="following", imported=4)

    def start_callers(self):
        node = self.east.entry
        stop = threading.Event()
        self.stage.callback(stop.set)

        for sdk in SDKS:
            listener = Listener(self.stage, sdk, node, "orders")
            self.listeners.append(listener)
            self.callers.append(Caller(f"nacos-{sdk.name}", http_calls(listener.addresses, stop)))

        bootstrap = self.east.run("xds", "bootstrap")
        for program in XDS_CLIENTS:
            client = start_client(self.stage, program, "xds:///payments", bootstrap)
            self.callers.append(Caller(program.name, grpc_calls(client)))

        nginx = start_nginx(self.stage, [f"{HOST}:{self.east.dns_ports[node]}"])
        self.callers.append(Caller("nginx", http_calls(lambda: [nginx], stop)))

    def wait_for_callers(self, providers, start=0):
        """Waits until all call only these providers. Returns how long each needed from `start`."""
        now = time.monotonic()
        seconds = {}
        for caller in self.callers:
            caller.wait_until_steady(ports(providers), now)
            seconds[caller.name] = caller.seconds_to_switch(ports(providers), start)
        return seconds

    def assert_only_answers_of(self, providers, start):
        """No call since `start` has failed, or has reached another provider."""
        for caller in self.callers:
            assert set(caller.results_since(start)) <= ports(providers), caller.name


@pytest.fixture
def sites(stage):
    sites = Sites(stage)
    sites.link()
    sites.start_callers()
    sites.wait_for_callers(sites.local)
    return sites


def fail_over(sites):
    """Kills all local providers. Calls must reach the standby site in time, with no empty list."""
    start = time.monotonic()
    kill(sites.local)
    seconds = sites.wait_for_callers(sites.standby, start)
    log.info("failover: %s", ", ".join(f"{name} {took:.2f} s" for name, took in seconds.items()))

    # nginx keeps an answer for the TTL and 1 s, so it may need all of its time. That counts from
    # the removal of the instances, not from the kill.
    removal = min(listener.pushes[-1].time for listener in sites.listeners) - start
    assert seconds.pop("nginx") <= removal + TTL + PAUSE + FAILOVER
    assert max(seconds.values()) <= FAILOVER

    for listener in sites.listeners:
        assert all(push.addresses for push in listener.pushes), listener.name


def fail_back(sites):
    """Starts local providers. No call may fail. Returns the seconds until a caller returned."""
    start = time.monotonic()
    sites.local = sites.start_providers(sites.east)
    seconds = sites.wait_for_callers(sites.local, sites.local[0].registered_at)

    sites.assert_only_answers_of(sites.local + sites.standby, start)
    return min(seconds.values())


def assert_undisturbed(sites, start):
    """Nothing has changed for local calls since `start`."""
    sites.wait_for_callers(sites.local, start)
    sites.assert_only_answers_of(sites.local, start)
    for listener in sites.listeners:
        assert listener.pushes_since(start) == [], listener.name


def test_callers_use_their_own_site(sites):
    for caller in sites.callers:
        assert ports(sites.standby).isdisjoint(caller.results_since(0)), caller.name


def test_callers_fail_over_and_return_after_the_delay(sites):
    fail_over(sites)
    assert fail_back(sites) >= FAILBACK_DELAY


def test_failover_works_while_the_link_is_cut_and_afterwards(sites):
    start = time.monotonic()
    for relay in sites.relays:
        relay.passes.clear()
    sites.east.wait_for_status(state="stale", imported=4)
    assert_undisturbed(sites, start)

    # The copy of west may be outdated, so callers return without the delay.
    fail_over(sites)
    assert fail_back(sites) < FAILBACK_DELAY

    # The link returns, and brings what has changed meanwhile.
    start = time.monotonic()
    kill([sites.standby.pop()])
    for relay in sites.relays:
        relay.drop()
        relay.passes.set()
    sites.east.wait_for_status(state="following", imported=2, held=0)
    assert_undisturbed(sites, start)

    fail_over(sites)
    assert fail_back(sites) >= FAILBACK_DELAY
