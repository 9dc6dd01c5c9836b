"""What happens to the programs of a framework, and how many of their calls fail."""

import itertools
import re
import subprocess
import time
import urllib.parse
import urllib.request
from contextlib import suppress

from harness import ClientProcess, Failure, free_port

START = 60  # seconds until a program runs
STEP = 100  # seconds until all calls succeed and all providers are used
END = 40  # seconds until a program has ended after SIGTERM
STEADY = 40  # successful calls in a row that end a step. They take 8 s
NO_ACCIDENT = 20  # answers in a row from one of three providers
COMPLAINT = re.compile(r"\b(WARN|ERROR)\b")


class Tally:
    """The calls of one step."""

    def __init__(self):
        self.calls = self.failed = 0
        self.wait = None  # seconds until the consumer did what the step wants
        self.reason = ""  # why the last failed call failed

    def add(self, line):
        """Counts a call. The result is the words of its answer, or None if it failed."""
        first, _, rest = line.partition(" ")
        self.calls += 1
        if first == "CALL":
            return rest.split()
        self.failed += 1
        self.reason = rest
        return None


class Consumer(ClientProcess):
    """A program that calls a provider every 200 ms."""

    def call(self, tally, deadline, wanted):
        """Waits for the next call, and counts it."""
        if time.monotonic() > deadline:
            raise Failure(f"{self.name}: waited in vain for {wanted}. Last failed call: {tally.reason or 'none'}")
        while not (line := self.next_line(deadline, wanted)).startswith(("CALL ", "FAILED ")):
            pass
        return tally.add(line)

    def until_answers(self, tally, index, values):
        """Counts calls until their answers had all these values as the word with this index."""
        start, missing = time.monotonic(), set(values)
        deadline = self.clock.deadline(STEP)
        while missing:
            if answer := self.call(tally, deadline, f"an answer with {' and '.join(sorted(missing))}"):
                missing.discard(answer[index])
        tally.wait = max(tally.wait or 0, time.monotonic() - start)

    def until_only(self, tally, port):
        """Counts calls until so many were answered by this provider that it is no accident."""
        deadline, row = self.clock.deadline(STEP), 0
        while row < NO_ACCIDENT:
            answer = self.call(tally, deadline, f"calls that are all answered by {port}")
            row = row + 1 if answer and answer[0] == port else 0

    def catch_up(self, tally):
        """Counts the calls of the last seconds."""
        for _ in range(self.lines.qsize()):
            self.call(tally, self.clock.deadline(STEP), "a call")

    def until_steady(self, tally):
        """Counts calls until enough of them succeeded in a row."""
        deadline, row = self.clock.deadline(STEP), 0
        while row < STEADY:
            row = row + 1 if self.call(tally, deadline, "calls that succeed") else 0


class Provider(ClientProcess):
    """A program that answers calls."""

    def __init__(self, name, argv, directory, clock):
        super().__init__(name, argv, directory, clock)
        self.outputs = [directory / "stdout", directory / "stderr"]

    def complaints(self):
        """The warnings and errors in its log."""
        lines = (line for output in self.outputs for line in output.read_text(errors="replace").splitlines())
        return [line for line in lines if COMPLAINT.search(line)]

    def leave(self):
        """Lets the program deregister and end."""
        self.child.terminate()
        try:
            self.child.wait(END)
        except subprocess.TimeoutExpired:
            raise Failure(f"{self.name}: still runs {END} s after SIGTERM") from None


class Scenario:
    """The programs of one framework, and what happens to them."""

    def __init__(self, framework, directory, clock, node, address):
        self.framework = framework
        self.names_customer = framework.config is not None and framework.config.names_customer
        self.directory = directory
        self.clock = clock
        self.node = node  # None if the address is of a foreign node
        self.address = address
        self.numbers = itertools.count(1)
        self.processes = []
        self.providers = {}  # by port

    def launch(self, kind, program, *arguments):
        directory = self.directory / f"{next(self.numbers)}-{program.lower()}"
        argv = [*self.framework.argv(directory, program), self.address, *arguments]
        process = kind(f"{program} in {directory.name}", argv, directory, self.clock)
        self.processes.append(process)
        return process

    def add_providers(self, count):
        """Starts providers at the same time, and returns their ports."""
        ports = [str(free_port()) for _ in range(count)]
        started = {port: self.launch(Provider, "Provider", port) for port in ports}
        for provider in started.values():
            provider.expect("READY", START)
        self.providers |= started
        return ports

    def request(self, method, config, **fields):
        """Sends a request for a config to the configuration service."""
        fields |= {"dataId": config.data_id, "group": config.group}
        url = f"http://{self.address}/nacos/v1/cs/configs?{urllib.parse.urlencode(fields)}"
        try:
            with urllib.request.urlopen(urllib.request.Request(url, method=method), timeout=10) as answer:
                text = answer.read().decode()
        except OSError as error:
            raise Failure(f"{method} {url}: {error}") from None
        if text != "true":
            raise Failure(f"{method} {url}: the answer is `{text}`")

    def publish(self, config, gap, value):
        """Writes a config, with this value in its gap."""
        self.request("POST", config, content=config.text.replace(gap, value), type=config.kind)

    def name_customer(self, name):
        self.publish(self.framework.config, "{customer}", name)

    # The steps. Each one continues with the state that the previous one left.

    def start(self, tally):
        """The node, a provider and a consumer start."""
        if self.node:
            self.node.start()
        if self.framework.config:
            self.name_customer("alice")
        ports = self.add_providers(1)
        self.consumer = self.launch(Consumer, "Consumer")
        self.consumer.until_answers(tally, 0, ports)
        if self.names_customer:
            self.consumer.until_answers(tally, 1, ["alice"])
        before = self.providers[ports[0]].complaints()
        self.consumer.until_steady(tally)
        if later := self.providers[ports[0]].complaints()[len(before) :]:
            last = later[-1][:300]
            raise Failure(f"the provider wrote {len(later)} warnings while nothing changed. The last one: {last}")

    def rename(self, tally):
        """The config with the name of the customer changes."""
        self.name_customer("bob")
        self.consumer.until_answers(tally, 1, ["bob"])

    def scale(self, tally):
        """Two more providers start."""
        self.consumer.until_answers(tally, 0, self.add_providers(2))
        self.consumer.until_steady(tally)

    def route(self, tally):
        """A new config allows only one provider. Then the config is deleted."""
        port = next(iter(self.providers))
        self.publish(self.framework.rule, "{port}", port)
        self.consumer.until_only(tally, port)
        self.request("DELETE", self.framework.rule)
        self.consumer.until_answers(tally, 0, self.providers)

    def stop(self, tally):
        """A provider ends after SIGTERM."""
        self.providers.pop(next(iter(self.providers))).leave()
        self.consumer.catch_up(tally)
        self.consumer.until_steady(tally)

    def kill(self, tally):
        """A provider is killed."""
        self.providers.pop(next(iter(self.providers))).kill()
        self.consumer.until_steady(tally)

    def restart(self, tally):
        """Roster restarts. A new consumer must find the old provider, and then both consumers must find a new one."""
        self.node.stop()
        self.node.start()
        late = self.launch(Consumer, "Consumer")
        late.until_answers(tally, 0, self.providers)
        if self.names_customer:
            late.until_answers(tally, 1, ["bob"])  # the config is still there
            self.name_customer("carol")
            self.consumer.until_answers(tally, 1, ["carol"])
        added = self.add_providers(1)  # not earlier, because new providers of Dubbo write configs again
        for consumer in (late, self.consumer):
            consumer.until_answers(tally, 0, added)
        for consumer in (late, self.consumer):
            consumer.until_steady(tally)

    def leave(self, tally):
        """All programs end, and leave no instances behind."""
        self.consumer.catch_up(tally)
        self.consumer.kill()
        for provider in self.providers.values():
            provider.leave()

    def steps(self):
        """The steps by name. A foreign node only gets the first provider and consumer."""
        change = {}
        if self.names_customer:
            change = {"new config": self.rename}
        elif self.framework.rule:
            change = {"new config": self.route}
        if not self.node:
            return {"start": self.start, "end": self.leave}
        return {
            "start": self.start,
            "two more providers": self.scale,
            **change,
            "SIGTERM of one": self.stop,
            "kill -9 of one": self.kill,
            "restart of Roster": self.restart,
        }

    def run(self, report):
        """Runs the steps until one cannot continue."""
        try:
            for name, act in self.steps().items():
                if not report.step(self.framework, name, act):
                    return
        finally:
            self.close()

    def close(self):
        """Kills everything. When the run is interrupted, two threads may do this at the same time."""
        for process in [*self.processes, *([self.node] if self.node else [])]:
            with suppress(ProcessLookupError):
                process.kill()
