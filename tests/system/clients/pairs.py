"""Which SDKs are tested together, and a publisher with its watcher."""

import itertools
import time

from harness.sdks import GO, NODE, PYTHON_HTTP, available
from harness.stage import START
from harness.waiting import PAUSE

PUSH = 10  # seconds until a listener is called
POLL = 25  # the same for a listener that polls; its pauses grow while the list is empty
EMPTY = "-"  # how clients print a list without instances
UNKNOWN = "?"  # what a client prints if its SDK has no such call
UP = ("UP", UNKNOWN)

# The SDK that starts fastest, because each repeated query starts a new client.
OBSERVER = available([GO, PYTHON_HTTP])[0]


def ring(sdks):
    """Pairs each SDK with the next one whose toolchain is installed."""
    pairs = []
    for position, sdk in enumerate(sdks, 1):
        successors = available(sdks[position:] + sdks[:position])
        pairs.append((sdk, successors[0]))
    return pairs


def publishers_and_watchers(sdks):
    """A ring of the gRPC SDKs, and each HTTP SDK with the observer in both directions."""
    pairs = ring([sdk for sdk in sdks if not sdk.http])
    for sdk in sdks:
        if sdk.http:
            pairs += [(sdk, OBSERVER), (OBSERVER, sdk)]
    return list(dict.fromkeys(pairs))


class Pair:
    """One client that registers instances, and another one that watches them."""

    _numbers = itertools.count(1)

    def __init__(self, stage, node, publisher_sdk, watcher_sdk):
        self.stage = stage
        self.node = node
        self.publisher_sdk = publisher_sdk
        self.watcher_sdk = watcher_sdk
        self.service = f"pair.{publisher_sdk.name}.{watcher_sdk.name}"
        self.ip = f"10.9.{next(self._numbers)}.1"
        self.address = f"{self.ip}:8080"
        self.publisher = None
        self.watcher = None

    def first(self, version):
        """How clients print the first instance."""
        return f"{self.address}/{version}/{version}"

    def second(self, version):
        """The other instance of a batch. It is registered as unhealthy, but heartbeats heal it."""
        health = "" if self.publisher_sdk.http else "!"
        return f"{self.ip}:8081/{version}/{version}{health}"

    def start(self):
        """Starts both clients, and waits until the watcher has the instance."""
        self.start_watcher()
        self.start_publisher()
        self.expect_list(self.first(1))

    def start_watcher(self):
        self.watcher = self._start(self.watcher_sdk, "watch")

    def start_publisher(self):
        beats = self.publisher_sdk.beat_arguments()
        self.publisher = self._start(self.publisher_sdk, "publish", self.address, *beats)

    def start_persistent_publisher(self):
        self.publisher = self._start(self.publisher_sdk, "keep", self.address)

    def _start(self, sdk, role, *arguments):
        client = self.stage.launch(sdk, self.node.address, role, self.service, *arguments)
        client.expect("READY", START)
        return client

    def expect_next_list(self, wanted, seconds=PUSH):
        """Waits for this list. Only with an HTTP client may other lists come before it."""
        if self.publisher_sdk.http or self.watcher_sdk.http:
            self.expect_list(wanted, seconds)
        else:
            seen = self.watcher.answer("LIST", seconds)
            assert seen == wanted, f"{self.watcher.name}: got `{seen}`, wanted `{wanted}`"

    def expect_list(self, wanted, seconds=PUSH):
        """Waits for this list, whatever comes before it."""
        if wanted == EMPTY and self.watcher_sdk is NODE:
            # This SDK does not tell its listener that the last instance left.
            self.query_until(NODE, EMPTY, seconds)
        elif self.watcher_sdk.http:
            self.watcher.expect(f"LIST {wanted}", max(seconds, POLL))
        else:
            self.watcher.expect(f"LIST {wanted}", seconds)

    def query(self, sdk):
        return self.stage.query(sdk, self.node.address, self.service)

    def query_until(self, sdk, wanted, seconds):
        """Queries with new clients until one gets this list."""
        deadline = time.monotonic() + seconds
        while (seen := self.query(sdk)["ALL"]) != wanted:
            assert time.monotonic() < deadline, f"{sdk.name}: read `{seen}`, wanted `{wanted}`"
            time.sleep(PAUSE)

    def queries(self):
        """Queries with the watcher's SDK, and also with the publisher's if that speaks HTTP."""
        yield self.query(self.watcher_sdk)
        if self.publisher_sdk.http:
            yield self.query(self.publisher_sdk)
