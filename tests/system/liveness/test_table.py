"""How soon a frozen provider stops getting calls, and what that costs. See README.md."""

import json
import statistics
import subprocess
import time
from collections import defaultdict
from dataclasses import replace
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest

from faults import injection
from faults.installation import RECOVERY, START, Installation, read
from faults.observer import Observer
from frameworks import catalog
from frameworks.shop import Shop, Tally
from harness import HOST
from harness.sdks import GO, JAVA_2, PYTHON, RUST, available
from harness.stage import Stage
from harness.waiting import in_background, in_parallel, lock, wait_until
from overload.test_overload import WITNESSES, run_overload

SDKS = [JAVA_2, GO, PYTHON, RUST]
FRAMEWORKS = {framework.name: framework for framework in catalog.ALL}
HEALTH_CHECK = 5  # seconds between two health checks of an SDK
SETTLED = 15  # seconds after its last request until the health checks of an SDK are regular
CALL_TIMEOUT = 5  # seconds, as in Calls.java
SIBLING = 8000  # the port of the instance that stays
VICTIM = 8001  # the first port of an instance that freezes


class Site:
    """Three nodes of one binary. Each has some clients that stay alive, as in any real cluster."""

    def __init__(self, stage):
        self.stage = stage
        self.nodes = stage.start_cluster(START)
        self.servers = ",".join(node.address for node in self.nodes)
        for _ in range(3):
            for node in self.nodes:
                stage.launch(GO, node.address, "watch", "bystanders").expect("READY", START)
            time.sleep(HEALTH_CHECK / 3)

    def start_provider(self, sdk, service, port):
        with lock("liveness"):  # clients that start together would starve the nodes
            process = self.stage.launch(sdk, self.servers, "publish", service, f"{HOST}:{port}")
            process.expect("READY", START)
        return process

    def start_victim(self, sdk, service, port=VICTIM):
        """Starts one of two providers of a service. The only one would never be taken out."""
        sibling = {"serviceName": service, "ip": HOST, "port": SIBLING}
        sibling["metadata"] = json.dumps({"enableClientBeat": "true"})  # it needs no heartbeats
        self.nodes[0].must_get(f"/nacos/v1/ns/instance?{urlencode(sibling)}", "POST")
        return self.start_provider(sdk, service, port)

    def health(self, service, port):
        """Yields the health of an instance at each node that lists it."""
        for node in self.nodes:
            hosts = read(node, f"/v1/ns/instance/list?serviceName={service}")["hosts"]
            yield from (host["healthy"] for host in hosts if host["port"] == int(port))

    def is_registered(self, service, port):
        """Whether any node has an instance. Unlike in `health`, a suspected one counts."""
        path = f"/v2/ns/client/service/publisher/list?serviceName={service}"
        rows = [row for node in self.nodes for row in read(node, path)["data"]]
        return any(row["port"] == int(port) for row in rows)

    def time_until_not_offered(self, service, port):
        began = time.monotonic()
        assert any(self.health(service, port))
        wait_until(lambda: not any(self.health(service, port)), RECOVERY, service)
        return time.monotonic() - began

    def start_shop(self, name, providers):
        """Starts providers of a framework, and a consumer whose calls do not wait in turn."""
        framework = FRAMEWORKS[name]
        framework = replace(framework, settings=(*framework.settings, "shop.concurrent=true"))
        shop = Shop(self.stage, framework, self.nodes[0].address)
        if framework.config:
            shop.name_customer("alice")

        with lock("liveness"):
            shop.add_providers(providers)
            shop.address = self.nodes[1].address
            shop.consumer = shop.start_consumer()
            shop.consumer.until_providers(Tally(), shop.providers)
        return shop


@pytest.fixture
def side_by_side(without_suspicion, roster, tmp_path):
    """A function that measures a site without suspicion and one with it, at the same time."""

    def compare(measure):
        results = {}

        def run(name, stage):
            results[name] = measure(Site(stage))

        with (
            Stage(without_suspicion, tmp_path / "off") as off,
            Stage(roster, tmp_path / "on") as on,
        ):
            in_parallel([partial(run, "off", off), partial(run, "on", on)])
        return results["off"], results["on"]

    return compare


def frozen(process):
    return injection.frozen(SimpleNamespace(process=process))


def count_failed_calls(shop, port, wait):
    """Freezes a provider while `wait` runs, and counts the failed calls until it is used again."""
    time.sleep(SETTLED)
    shop.consumer.catch_up(Tally())
    with frozen(shop.providers[port]):
        wait()

    tally = Tally()
    time.sleep(CALL_TIMEOUT)
    shop.consumer.catch_up(tally)
    shop.consumer.until_providers(tally, [port])
    return tally.failed


@pytest.mark.needs(GO, *available(SDKS))
def test_frozen_provider(side_by_side, select_sdks, add_row):
    sdks = select_sdks(SDKS)

    def measure(site):
        times = defaultdict(list)

        # The time depends on the age of the last message, which at rest is anything up to 5 s.
        # Five random ages would move the median by a second. So the registration is the last
        # message, and the ages are spread evenly.
        def freeze(sdk, second):
            service = f"{sdk.name}-{second}"
            # A lease ends early when another program takes its address, so each has its own.
            port = VICTIM + sdks.index(sdk) * HEALTH_CHECK + second
            process = site.start_victim(sdk, service, port)
            time.sleep(second + 0.5)
            with frozen(process):
                times[sdk].append(site.time_until_not_offered(service, port))
            process.kill()

        in_parallel(partial(freeze, sdk, second) for sdk in sdks for second in range(HEALTH_CHECK))
        return {sdk: statistics.median(times[sdk]) for sdk in sdks}

    off, on = side_by_side(measure)
    for sdk in sdks:
        add_row(f"median seconds a frozen provider is offered, {sdk}", off[sdk], on[sdk], "1/5")
    assert all(on[sdk] <= off[sdk] / 5 for sdk in sdks)


class Orders(BaseHTTPRequestHandler):
    """Answers like the provider of Spring Cloud, without the cost of another JVM."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{self.server.server_port} alice".encode())

    def log_message(self, *_):
        pass


@pytest.mark.needs(GO, FRAMEWORKS["spring"].project)
def test_spring_calls(side_by_side, add_row):
    def measure(site):
        for _ in range(4):
            server = site.stage.enter_context(ThreadingHTTPServer((HOST, 0), Orders))
            in_background(server.serve_forever)
            site.stage.callback(server.shutdown)
            site.start_provider(GO, "orders", server.server_port)
        shop = site.start_shop("spring", providers=1)
        [port] = shop.providers

        def wait_for_removal():
            wait_until(lambda: not site.is_registered("orders", port), RECOVERY, "the removal", 1)
            time.sleep(CALL_TIMEOUT)

        return sum(count_failed_calls(shop, port, wait_for_removal) for _ in range(2))

    off, on = side_by_side(measure)
    add_row("failed calls of Spring Cloud, one of five providers freezes twice", off, on, "1/4")
    assert 0 < on <= off / 4


@pytest.mark.needs("haproxy", *available(SDKS))
def test_false_alarms(stage, select_sdks, add_row):
    installation = Installation(stage, select_sdks(SDKS), behind_proxy=True)
    installation.fill_up()
    observer = Observer(installation)
    nodes, proxy = installation.nodes, installation.proxy
    alarms = []

    def record(event):
        # The logs also have the suspicions that the limit of one half keeps out of the lists.
        logs = "".join((node.directory / "stderr").read_text() for node in nodes)
        alarms.append(logs.count("suspected a provider") - sum(alarms))
        add_row(f"living providers suspected, {event}", None, alarms[-1], "0")

    time.sleep(SETTLED)
    for _ in range(HEALTH_CHECK):
        for half in (installation.providers[::2], installation.providers[1::2]):
            in_parallel(partial(pause, provider.process, 2) for provider in half)
    record("pauses of 2 s")

    observer.hit(nodes[0], injection.frozen, kills=False, at_least=SETTLED)
    time.sleep(SETTLED)
    record("frozen node")

    restart = injection.proxy_restarted(proxy)
    observer.observe(restart, list(installation.providers), nodes[0], kills=False)
    record("proxy restart")

    for node in nodes:
        observer.hit(node, injection.restarted, kills=False)
    time.sleep(SETTLED)
    record("rolling restart")

    assert not any(alarms)
    assert not any(measurement.missing for measurement in observer.measurements.values())


def pause(process, seconds):
    with frozen(process):
        time.sleep(seconds)


@pytest.mark.timeout(870)
@pytest.mark.needs(*available(WITNESSES))
def test_overload(stage, select_sdks, add_row):
    """The suite fails if any list of the watched service lacks a healthy provider."""
    run_overload(stage, select_sdks(WITNESSES), [])
    add_row("living providers unhealthy, overload suite", None, 0, "0")


def test_cpu_at_rest(without_suspicion, roster, pytestconfig, add_row):
    argv = [roster, "bench", "fleet", "--json", "--against", without_suspicion, "--leases=0s"]
    report = json.loads(subprocess.check_output([*argv, *pytestconfig.option.fleet_args]))
    off, on = (run["rest_server_cpu_seconds"] for run in report["runs"])
    add_row("CPU seconds of the fleet at rest", off, on, "1.15")
    assert on <= 1.15 * off


@pytest.mark.needs(GO, PYTHON)
def test_blocked_event_loop(side_by_side, add_row):
    blocks = (2, 15)

    def measure(site):
        process = site.start_victim(PYTHON, "orders")
        time.sleep(SETTLED)
        unhealthy = defaultdict(list)
        for seconds in blocks:
            process.tell(f"block {seconds}")
            end = time.monotonic() + seconds + HEALTH_CHECK
            while (now := time.monotonic()) < end:
                if not any(site.health("orders", VICTIM)):
                    unhealthy[seconds].append(now)
                time.sleep(0.1)
            assert any(site.health("orders", VICTIM))
        return {seconds: times[-1] - times[0] for seconds, times in unhealthy.items()}

    off, on = side_by_side(measure)
    for seconds in blocks:
        name = f"seconds unhealthy, the event loop of Python is blocked for {seconds} s"
        add_row(name, off.get(seconds, 0), on.get(seconds, 0))
    assert list(on) == [15]
