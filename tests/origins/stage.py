"""Clusters and client programs, for all suites of this folder."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from shutil import rmtree

HERE = Path(__file__).resolve().parent
sys.path += [str(HERE.parent / folder) for folder in ("clients", "discovery/xds", "discovery/dns")]

import clients  # noqa: E402
from harness import ClientProcess, Clock, Failure, Node, free_port  # noqa: E402
from secured import ADMIN, PASSWORD, GuardedNode  # noqa: E402

RELEASE = HERE.parents[1] / "target/release/roster"
BUDGET = 900  # seconds for one suite
WAIT = 60  # seconds until anything that must happen has happened
SDKS = {client.name: client for client in clients.ALL}


def until(what, look, wanted=True, pause=0.1):
    """Waits until `look` returns this."""
    deadline = time.monotonic() + WAIT
    while (seen := look()) != wanted:
        if time.monotonic() > deadline:
            raise Failure(f"{what}: saw `{seen}` after {WAIT} s, wanted `{wanted}`")
        time.sleep(pause)


def background(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


class Stage(ExitStack):
    """Ends all processes of a suite. Their files stay if something has failed."""

    def __init__(self, binary, report):
        super().__init__()
        if not binary.is_file():
            sys.exit(f"no {binary}: build it, or name it with --binary")
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        self.binary, self.report, self.clock = binary.resolve(), report, Clock(BUDGET)
        self.directory = Path(tempfile.mkdtemp(prefix="roster-origins-"))
        self.callback(self.tidy, report.counts["failed"])

    def tidy(self, failed_before):
        if self.report.counts["failed"] > failed_before:
            print(f"what all processes wrote is in {self.directory}")
        else:
            rmtree(self.directory)

    def place(self, name):
        return Path(tempfile.mkdtemp(prefix=f"{name}-", dir=self.directory))

    def own(self, process):
        self.callback(process.kill)
        return process

    def launch(self, name, argv, env=None, directory=None):
        return self.own(ClientProcess(name, argv, directory or self.place(name), self.clock, env))

    def sdk(self, name, node, *words):
        """Starts a program of `tests/clients`."""
        directory = self.place(f"{name}-{words[0]}")
        env = node.trust and {"NACOS_USERNAME": ADMIN, "NACOS_PASSWORD": PASSWORD, "NACOS_TLS": str(node.files)}
        return self.launch(name, [*SDKS[name].argv(directory), node.address, *words], env, directory)

    def publish(self, name, node, service, address):
        process = self.sdk(name, node, "publish", service, address)
        process.expect("READY", WAIT)
        return process

    def play(self, suite, *steps):
        """Runs the steps until one fails. The name of each is the first line of its docstring."""
        for step in steps:
            if not self.report.scenario(f"{suite}: {step.__doc__.splitlines()[0]}", step):
                return


class Cluster:
    """Running nodes. If they are `guarded`, they need a login and TLS. Commands go to `entry`."""

    def __init__(self, stage, name, size=1, guarded=False, binary=None):
        directory = stage.place(name)
        kind, more = (GuardedNode, [directory / "tls"]) if guarded else (Node, [])
        self.nodes = [
            stage.own(kind(binary or stage.binary, directory / str(number), stage.clock, *more)) for number in range(size)
        ]
        self.entry = self.nodes[-1]
        if guarded:
            self.entry.make_files()
        peers = ",".join(node.address for node in self.nodes)
        for node in self.nodes:
            node.trust, node.dns = self.entry.trust, free_port()
            if size > 1:
                node.settings += ("--peers", peers, "--advertise", node.address, "--dns", str(node.dns))
            node.launch()
        for node in self.nodes:
            node.wait_until_ready(WAIT)
            until("the first admin", lambda: node.get("/roster/v1/cluster") is not None)
        until("the first write", lambda: self.entry.get("/nacos/v1/cs/configs?dataId=no&group=no", "DELETE"), "true")
        self.urls = [f"{'https' if guarded else 'http'}://{node.address}" for node in self.nodes]

    def run(self, *words, login="", refusal=None):
        """The output of a command of `roster`. With `refusal` it must fail with this text."""
        env = {name: value for name, value in os.environ.items() if not name.startswith("ROSTER_")}
        env |= {"ROSTER_SERVER": self.entry.address, "ROSTER_SOURCE_LOGIN": login, **getattr(self.entry, "login", {})}
        try:
            done = subprocess.run([self.entry.binary, *words], env=env, text=True, capture_output=True, timeout=2 * WAIT)
        except subprocess.TimeoutExpired as error:
            raise Failure(str(error)) from None
        if bool(done.returncode) != bool(refusal) or (refusal or "") not in done.stderr:
            raise Failure(f"roster {words[0]} {words[1]} ended with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def read(self, path):
        return json.loads(self.entry.get(path) or "{}")

    def status(self, *fields):
        """These fields of the only origin."""
        (origin,) = self.read("/roster/v1/origins") or [{}]
        return [origin.get(field) for field in fields]

    def metric(self, *names):
        """The sum of all values of these metrics at `entry`."""
        page = next(filter(None, (self.entry.get("/metrics") for _ in range(10))), None)
        if not page:
            raise Failure("the node has no metrics")
        lines = (line.replace("{", " ").split() for line in page.splitlines() if line)
        return sum(float(words[-1]) for words in lines if words[0] in names)


class Listener:
    """An SDK that subscribes to a service. `lists` has the time and the addresses of each call of its listener."""

    def __init__(self, stage, sdk, node, service):
        self.name, self.lists, self.versions = f"{sdk} at {node.address}", [], {}
        self.process = stage.sdk(sdk, node, "watch", service)
        background(self.read)

    def read(self):
        for line in iter(self.process.lines.get, None):
            if line.startswith("LIST "):
                healthy = [one.split("/") for one in line[5:].split(",") if one[-1] not in "-!"]
                self.lists.append((time.monotonic(), [address for address, _, _ in healthy]))
                self.versions = {address: int(version) for address, version, _ in healthy}
