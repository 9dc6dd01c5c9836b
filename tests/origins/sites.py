"""Real clients call the providers of their own site, east. The reserve, west, is 100 ms away and needs a login and TLS."""

import http.client
import random
import sys
import time
from contextlib import closing

from stage import SDKS, WAIT, Cluster, Listener, background, until
import programs
import proxies
from harness import HOST, free_port, must_be
from relay import Relay
from secured import PASSWORD

XDS = ["grpc-java", "grpc-go", "grpc-js"]
NACOS = ["java-3.0.3", "go"]
PROGRAMS = [*(SDKS[name] for name in NACOS), *(programs.ALL[name] for name in XDS)]
DELAY = 0.1  # seconds in each direction
FAILOVER = 1  # seconds until calls reach the reserve
TTL = 1  # seconds more with DNS
HOLD = 5  # seconds until callers return
PAUSE = 0.05  # seconds between two calls over HTTP
STEADY = 10  # so many calls in a row show which site a caller uses


class Provider:
    """Serves `orders` over HTTP and `payments` over gRPC. Both answer with their port, and an SDK registers them."""

    def __init__(self, stage, node):
        directory, web = stage.place("web"), str(free_port())
        (directory / "index.html").write_text(web)
        server = stage.launch("web", [sys.executable, "-um", "http.server", "--bind", HOST, web], directory=directory)
        server.answer("Serving", WAIT)
        backend = stage.launch("backend", [programs.GO.built / "backend"])
        backend.tell("1")
        self.ports = {"orders": web, "payments": backend.answer("RUNNING", WAIT)}
        self.registered = time.monotonic()
        self.processes = [stage.publish("go", node, service, f"{HOST}:{port}") for service, port in self.ports.items()]
        self.processes += [server, backend]


def ports(providers):
    return {port for provider in providers for port in provider.ports.values()}


def kill(providers):
    """Kills all processes at the same moment."""
    for provider in providers:
        for process in provider.processes:
            process.child.kill()


def http_calls(process, addresses):
    """Calls one of the addresses again and again. Yields the port that answers, or the error."""
    while process.child.poll() is None:
        try:
            with closing(http.client.HTTPConnection(random.choice(list(addresses())), timeout=5)) as connection:
                connection.request("GET", "/")
                yield connection.getresponse().read().decode()
        except (IndexError, OSError, http.client.HTTPException) as error:
            yield repr(error)
        time.sleep(PAUSE)


class Sites:
    def __init__(self, stage):
        self.stage, self.calls = stage, {}

    def record(self, name, results):
        self.calls[name] = []
        background(self.calls[name].extend, ((time.monotonic(), result) for result in results))

    def reach(self, providers, since):
        """Waits until all call only these. Returns for each caller after how many seconds it began to."""
        wanted, now, took = ports(providers), time.monotonic(), {}
        for name, calls in self.calls.items():
            until(name, lambda: [one in wanted or one for at, one in calls[-STEADY:] if at > now], [True] * STEADY)
            last = max([since, *(at for at, one in calls if one not in wanted)])
            took[name] = next(at for at, _ in calls if at > last) - since
        return took

    def only(self, providers, since):
        """No call has failed, or has reached somebody else."""
        for name, calls in self.calls.items():
            must_be(f"other results of {name}", {one for at, one in calls if at > since} - ports(providers), set())

    def link(self):
        """east links west with a login that may only read"""
        self.east, self.west = Cluster(self.stage, "east", 3), Cluster(self.stage, "west", 3, guarded=True)
        self.west.entry.command("user", "add", "reader", "--stdin", text=PASSWORD)
        self.west.run("role", "add", "reader", "reader")
        self.west.run("role", "allow", "reader", "public:*:*", "r")
        self.local = [Provider(self.stage, node) for node in self.east.nodes[:2]]
        self.reserve = [Provider(self.stage, node) for node in self.west.nodes[:2]]
        self.relays = [Relay(node.port, DELAY) for node in self.west.nodes]
        urls = [f"https://{relay.address}" for relay in self.relays]
        more = ["--services", "public:*:*", "--source-ca", self.west.entry.files / "ca.pem", "--hold", f"{HOLD}s"]
        self.east.run("site", "link", "west", *urls, *more, login=f"reader:{PASSWORD}")
        until("the link", lambda: self.east.status("state", "imported"), ["following", 4])

    def call(self):
        """all callers use their own site"""
        stage, node = self.stage, self.east.entry
        self.listeners = [Listener(stage, name, node, "orders") for name in NACOS]
        for name, one in zip(NACOS, self.listeners):
            self.record(f"nacos-{name}", http_calls(one.process, lambda one=one: one.versions))
        bootstrap = stage.directory / "bootstrap.json"
        bootstrap.write_text(self.east.run("xds", "bootstrap"))
        for name in XDS:
            argv = [*programs.ALL[name].argv(None), "xds:///payments", "5000"]
            process = stage.launch(name, argv, {"GRPC_XDS_BOOTSTRAP": str(bootstrap)})
            self.record(name, (line.split(" ", 2)[-1] for line in iter(process.lines.get, None)))
        directory, port = stage.place("nginx"), free_port()
        (directory / "conf").write_text(proxies.NGINX.format(servers=f"{HOST}:{node.dns}", port=port, directory=directory))
        nginx = stage.launch("nginx", [proxies.install()[1], "-c", directory / "conf"], directory=directory)
        self.record("nginx", http_calls(nginx, lambda: [f"{HOST}:{port}"]))
        self.reach(self.local, 0)
        must_be("calls of the reserve", {one for calls in self.calls.values() for _, one in calls} & ports(self.reserve), set())

    def fail_over(self):
        """after kill -9 of all local providers, calls reach the reserve in time, with no empty list"""
        since = time.monotonic()
        kill(self.local)
        took = self.reach(self.reserve, since)
        print(" " * 17 + ", ".join(f"{name} {seconds:.2f} s" for name, seconds in took.items()))
        # nginx keeps an answer for the TTL and 1 s, so it may need all of its time. That counts from the removal, not from the kill.
        took["nginx"] -= min(one.lists[-1][0] for one in self.listeners) - since + TTL + PAUSE
        must_be("late callers", [name for name in took if took[name] > FAILOVER], [])
        must_be("empty lists", [one.name for one in self.listeners if not all(listed for _, listed in one.lists)], [])

    def come_back(self):
        """the providers come back, and callers return with no failed call: after the hold time, unless the link is cut"""
        since = time.monotonic()
        self.local = [Provider(self.stage, node) for node in self.east.nodes[:2]]
        took = self.reach(self.local, self.local[0].registered)
        must_be("callers waited", min(took.values()) >= HOLD, self.relays[0].passes.is_set())
        self.only(self.local + self.reserve, since)

    def cut(self):
        """the link falls silent, and nothing changes for local calls"""
        since = time.monotonic()
        for relay in self.relays:
            relay.passes.clear()
        until("the link", lambda: self.east.status("state", "imported"), ["stale", 4])
        self.stay(since)

    def heal(self):
        """the link returns with what has changed, and nothing changes for local calls"""
        since = time.monotonic()
        kill([self.reserve.pop()])
        for relay in self.relays:
            relay.drop()
            relay.passes.set()
        until("the link", lambda: self.east.status("state", "imported", "held"), ["following", 2, 0])
        self.stay(since)

    def stay(self, since):
        self.reach(self.local, since)
        self.only(self.local, since)
        must_be("listeners with a new list", [one.name for one in self.listeners if one.lists[-1][0] > since], [])


def play(stage, _):
    it = Sites(stage)
    outage = (it.fail_over, it.come_back)
    stage.play("sites", it.link, it.call, *outage, it.cut, *outage, it.heal, *outage)
