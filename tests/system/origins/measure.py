"""Measures what a migration and a link cost, against a second Roster. A missed goal fails its test.

The figures need an idle machine, so pytest collects this file only when it is named.
"""

import json
import logging
import subprocess
import time
from statistics import median

import pytest

from harness.commands import run
from harness.process import ClientProcess
from harness.stage import Stage
from harness.waiting import wait_for_value, wait_until
from origins.cluster import WAIT, Cluster
from origins.relay import Relay

LOW_RATE = 500  # requests per second
PAIRS = 16  # runs of each binary

log = logging.getLogger(__name__)


class Load:
    """Runs the workloads of `roster bench`."""

    def __init__(self, binary, services):
        self.binary = binary
        self.services = services
        self.instances = 10 * services

    def hold(self, duration):
        """The workload that registers all instances, and keeps them for a time."""
        return (
            f"hold --connections 100 --instances-per-connection {self.instances // 100}"
            f" --services {self.services} --settle 0s --duration {duration}"
        )

    def argv(self, workload, *clusters):
        pids = [f"--server-pid={cluster.entry.process.child.pid}" for cluster in clusters]
        servers = ",".join(cluster.entry.address for cluster in clusters)
        return [self.binary, "bench", *workload.split(), "--json", "--servers", servers, *pids]

    def run(self, workload, *clusters, wrapper=()):
        output = run(*wrapper, *self.argv(workload, *clusters), timeout=2 * WAIT)
        [result] = json.loads(output)["runs"]
        assert result["errors"] == result["wrong"] == result["lost"] == 0
        return result


class Source(Cluster):
    """A node with all instances."""

    def __init__(self, stage, load):
        super().__init__(stage, "source")
        self.instances = load.instances
        argv = load.argv(load.hold("15m"), self)
        stage.own(ClientProcess("generator", argv, stage.path("generator")))
        wait_for_value(lambda: self.metric("roster_instances"), self.instances)
        self.idle_rate = self.request_rate(5)  # the generator checks its connections

    def requests(self):
        return self.metric("roster_grpc_requests_total", "roster_http_requests_total")

    def request_rate(self, seconds):
        """Requests per second, without the request for the metrics."""
        start = time.monotonic()
        before = self.requests()
        time.sleep(seconds)
        return (self.requests() - before - 1) / (time.monotonic() - start)


@pytest.fixture(scope="module")
def load(roster, pytestconfig):
    binary = pytestconfig.option.generator or roster
    return Load(binary.resolve(), pytestconfig.option.services)


@pytest.fixture(scope="module")
def direct_seconds(roster, load, tmp_path_factory):
    """How long it takes to register all instances over gRPC, with 32 calls at once."""
    samples = []
    for _ in range(3):
        with Stage(roster, tmp_path_factory.mktemp("direct")) as stage:
            samples.append(load.run(load.hold("0s"), Cluster(stage, "empty"))["load_seconds"])
    log.info("registering %d instances: %s s", load.instances, samples)
    return median(samples)


@pytest.fixture
def source(stage, load):
    return Source(stage, load)


@pytest.fixture
def target(stage):
    return Cluster(stage, "target")


def copy(source, target, *flags):
    """Starts a migration, which must copy all instances. Returns the seconds."""
    before = source.requests()
    start = time.monotonic()
    target.run("migrate", "start", *source.urls, *flags)
    seconds = time.monotonic() - start

    requests = source.requests() - before
    log.info("first copy: %.1f s, %d requests, %d/s", seconds, requests, requests / seconds)
    assert target.metric("roster_instances") == source.instances
    return seconds


def test_migration_without_a_rate_limit(source, target, direct_seconds):
    ratio = copy(source, target, "--max-requests-per-second", "1000000") / direct_seconds
    log.info("%.3f times as long as direct registration", ratio)


def test_migration_with_default_settings(source, target, direct_seconds):
    ratio = copy(source, target) / direct_seconds
    log.info("%.3f times as long as direct registration", ratio)
    assert ratio <= 2


def test_migration_keeps_a_low_rate(stage, source, target):
    flags = ["--max-requests-per-second", str(LOW_RATE), "--server", target.entry.address]
    argv = [stage.roster, "migrate", "start", *source.urls, *flags]
    stage.own(ClientProcess("migrate", argv, stage.path("migrate")))
    wait_until(lambda: target.status().get("imported"), WAIT, "the first copied instance")

    busiest = max(source.request_rate(1) for _ in range(4)) - source.idle_rate
    log.info("%.1f requests in the busiest of 4 seconds", busiest)
    assert busiest <= LOW_RATE


def test_migration_hardly_delays_changes(source, target, load):
    copy(source, target)
    time.sleep(2)
    log.info("requests at rest: %.1f/s", source.request_rate(8) - source.idle_rate)

    changes = f"convergence --rounds 20 --timeout {WAIT}s"
    direct = load.run(changes, source, source)
    start = time.monotonic()
    mirrored = load.run(changes, source, target)
    log.info("a new service arrived within %.1f s", time.monotonic() - start - mirrored["seconds"])

    usual_ms = direct["from_request_p50_us"] / 1000
    median_delay = mirrored["from_request_p50_us"] / 1000 - usual_ms
    longest_delay = mirrored["from_request_max_us"] / 1000 - usual_ms
    log.info("a change takes %.1f ms at the source", usual_ms)
    log.info("at the target it is %.1f ms later, at most %.1f ms", median_delay, longest_delay)
    assert median_delay <= 100
    assert longest_delay <= 100


def test_link_traffic(stage, source, target):
    """Counts the TCP payload in both directions."""
    relay = stage.own(Relay(source.entry.port))
    target.run("site", "link", "west", f"http://{relay.address}")
    target.wait_for_status(state="following", imported=source.instances)
    time.sleep(1)
    after_copy = relay.bytes()
    log.info("full copy: %.1f KB", after_copy / 1000)

    time.sleep(20)
    after_rest = relay.bytes()
    rate_at_rest = (after_rest - after_copy) / 20
    log.info("at rest: %.1f B/s", rate_at_rest)

    # Ten instances register during a break of 2 s.
    relay.passes.clear()
    relay.drop()
    for port in range(1, 11):
        source.entry.get(f"/nacos/v1/ns/instance?serviceName=new&ip=127.0.0.1&port={port}", "POST")
    time.sleep(2)

    relay.passes.set()
    target.wait_for_status(state="following", imported=source.instances + 10)
    time.sleep(1)
    catch_up = relay.bytes() - after_rest
    log.info("after a break: %.1f KB", catch_up / 1000)

    assert rate_at_rest <= 1000
    assert catch_up <= 10_000


def registration_costs(stage, load, binary):
    """What a registration costs a new node, by unit."""
    can_count = subprocess.getoutput("perf stat -x, -e instructions true")[:1].isdigit()
    cluster = Cluster(stage, "roster", binary=binary)
    counters = stage.directory / "instructions"
    pid = str(cluster.entry.process.child.pid)
    perf = ["perf", "stat", "-x,", "-e", "instructions", "-o", counters, "-p", pid, "--"]

    count = 2 * load.services
    result = load.run(f"register --count {count}", cluster, wrapper=perf if can_count else ())
    cluster.kill()

    costs = {"CPU µs": result["server_cpu_us_per_op"]}
    if can_count:
        fields = [line.split(",")[0] for line in counters.read_text().splitlines()]
        costs["instructions"] = sum(int(field) for field in fields if field.isdigit()) / count
    return costs


def test_cpu_of_a_node_without_links(stage, load, pytestconfig, subtests):
    if not pytestconfig.option.baseline:
        pytest.skip("needs --baseline")

    binaries = {"old": pytestconfig.option.baseline.resolve(), "new": stage.roster}
    costs = {"old": [], "new": []}
    order = ["new", "old"]
    for _ in range(PAIRS):
        for name in order:
            costs[name].append(registration_costs(stage, load, binaries[name]))
        order.reverse()

    for unit in costs["old"][0]:
        old = [sample[unit] for sample in costs["old"]]
        new = [sample[unit] for sample in costs["new"]]
        ratios = sorted(ours / theirs for ours, theirs in zip(new, old, strict=True))
        log.info("%s per registration: %.1f against %.1f", unit, median(new), median(old))
        # Of 16 values, the fifth from each end enclose the true median with this probability.
        log.info("ratio %.3f (92%%: %.3f to %.3f)", median(ratios), ratios[4], ratios[-5])
        with subtests.test(unit=unit):
            assert median(ratios) <= 1.02
