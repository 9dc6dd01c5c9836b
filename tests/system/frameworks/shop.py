"""The providers and consumers of a small application, and the count of their calls."""

import logging
import re
import time
from contextlib import contextmanager
from dataclasses import dataclass
from urllib.parse import urlencode
from urllib.request import Request, urlopen

from harness.node import free_port
from harness.process import ClientProcess

START = 180  # seconds until a program runs. On a busy machine, Spring Boot alone takes a minute
STEP = 100  # seconds until all calls succeed and all providers are used
END = 40  # seconds until a program has ended after SIGTERM
STEADY = 40  # successful calls in a row that end a step. They take 8 s
NO_ACCIDENT = 20  # answers in a row from one of three providers
COMPLAINT = re.compile(r"\b(WARN|ERROR)\b")

PORT, CUSTOMER = 0, 1  # the positions of the words in an answer

log = logging.getLogger(__name__)


@dataclass
class Tally:
    """The calls of one step."""

    calls: int = 0
    failed: int = 0
    last_failure: str = "none"

    def add(self, line):
        """Counts a call. The result is the words of its answer, or None if it failed."""
        first, _, rest = line.partition(" ")
        self.calls += 1
        if first == "CALL":
            return rest.split()
        self.failed += 1
        self.last_failure = rest
        return None


class Consumer(ClientProcess):
    """A program that calls a provider every 200 ms."""

    def call(self, tally, deadline, wanted):
        """Waits for the next call, and counts it."""
        assert time.monotonic() < deadline, f"{self.name}: waited in vain for {wanted}. {tally}"
        while True:
            line = self.next_line(deadline, wanted)
            if line.startswith(("CALL ", "FAILED ")):
                return tally.add(line)

    def until_providers(self, tally, ports):
        """Counts calls until each of these providers has answered."""
        self._until_answers(tally, PORT, ports)

    def until_customer(self, tally, name):
        """Counts calls until one is made for this customer."""
        self._until_answers(tally, CUSTOMER, [name])

    def _until_answers(self, tally, position, words):
        start = time.monotonic()
        missing = set(words)
        while missing:
            if answer := self.call(tally, start + STEP, f"answers with {sorted(missing)}"):
                missing.discard(answer[position])
        log.info("%s used %s after %.1f s", self.name, sorted(words), time.monotonic() - start)

    def until_only(self, tally, port):
        """Counts calls until so many were answered by this provider that it is no accident."""
        deadline = time.monotonic() + STEP
        streak = 0
        while streak < NO_ACCIDENT:
            answer = self.call(tally, deadline, f"calls that are all answered by {port}")
            streak = streak + 1 if answer and answer[PORT] == port else 0

    def catch_up(self, tally):
        """Counts the calls of the last seconds."""
        for _ in range(self.lines.qsize()):
            self.call(tally, time.monotonic() + STEP, "a call")

    def until_steady(self, tally):
        """Counts calls until enough of them succeeded in a row."""
        deadline = time.monotonic() + STEP
        streak = 0
        while streak < STEADY:
            streak = streak + 1 if self.call(tally, deadline, "calls that succeed") else 0


class Provider(ClientProcess):
    """A program that answers calls."""

    def complaints(self):
        """The warnings and errors in its log."""
        lines = []
        for output in ("stdout", "stderr"):
            lines += (self.directory / output).read_text(errors="replace").splitlines()
        return [line for line in lines if COMPLAINT.search(line)]

    def leave(self):
        """Lets the program deregister and end."""
        self.child.terminate()
        self.child.wait(END)


class Shop:
    """The programs of one framework at one node."""

    def __init__(self, stage, framework, address):
        self.stage = stage
        self.framework = framework
        self.address = address
        self.providers = {}  # by port
        self.consumer = None

    @contextmanager
    def step(self, name, may_fail=0):
        """Yields the tally for a step, and checks at its end how many calls have failed."""
        tally = Tally()
        yield tally
        log.info("%s: %d of %d calls failed", name, tally.failed, tally.calls)
        assert tally.failed <= may_fail, f"{name}: only {may_fail} calls may fail. {tally}"

    def start(self):
        """Starts a provider and a consumer, and checks that they work together."""
        if self.framework.config:
            self.name_customer("alice")
        [port] = self.add_providers(1)
        provider = self.providers[port]
        self.consumer = self.start_consumer()

        with self.step("start", may_fail=self.framework.failures_of_new_consumer) as tally:
            self.consumer.until_providers(tally, [port])
            if self.framework.names_customer:
                self.consumer.until_customer(tally, "alice")

            # Dubbo repeats a rejected request without end, and only its log shows that.
            count_at_start = len(provider.complaints())
            self.consumer.until_steady(tally)
            complaints = provider.complaints()[count_at_start:]
            assert not complaints, f"the provider warns while nothing changes: {complaints[-1]}"

    def start_consumer(self):
        return self._launch(Consumer)

    def add_providers(self, count):
        """Starts providers at the same time, and returns their ports."""
        ports = [str(free_port()) for _ in range(count)]
        for port in ports:
            self.start_provider(port)
        for port in ports:
            self.providers[port].expect("READY", START)
        return ports

    def start_provider(self, port):
        """Starts a provider, and returns it without waiting until it is ready."""
        self.providers[port] = self._launch(Provider, port)
        return self.providers[port]

    def pop_provider(self):
        """Forgets the oldest provider, and returns it."""
        return self.providers.pop(next(iter(self.providers)))

    def _launch(self, kind, *arguments):
        """Starts the Java class that has the same name as the class `kind`."""
        directory = self.stage.path(kind.__name__.lower())
        argv = [*self.framework.argv(directory, kind.__name__), self.address, *arguments]
        return self.stage.own(kind(directory.name, argv, directory))

    def name_customer(self, name):
        self.publish(self.framework.config, customer=name)

    def publish(self, config, **placeholders):
        self.request("POST", config, content=config.text.format(**placeholders), type=config.kind)

    def request(self, method, config, **fields):
        """Sends a request for a config to the node."""
        query = urlencode({"dataId": config.data_id, "group": config.group, **fields})
        url = f"http://{self.address}/nacos/v1/cs/configs?{query}"
        with urlopen(Request(url, method=method), timeout=10) as response:
            body = response.read().decode()
        assert body == "true", f"{method} {url}: the answer is `{body}`"
