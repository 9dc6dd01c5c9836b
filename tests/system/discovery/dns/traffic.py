"""HTTP servers that stand for instances, and the consumers that send requests to them."""

import asyncio
import http.client
import threading
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field

from harness.waiting import in_background

PAUSE = 0.02  # seconds between two requests through a proxy


@contextmanager
def serve(addresses):
    """Runs an HTTP server at each IP and port. It answers with its own address."""
    loop = asyncio.new_event_loop()
    servers = [
        loop.run_until_complete(asyncio.start_server(_answer, ip, port, reuse_address=True))
        for ip, port in addresses
    ]
    thread = in_background(loop.run_forever)
    try:
        yield
    finally:
        for server in servers:
            loop.call_soon_threadsafe(server.close)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


async def _answer(reader, writer):
    # A health check connects, but sends no request.
    with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
        await reader.readuntil(b"\r\n\r\n")
        ip, port = writer.get_extra_info("sockname")
        body = f"{ip}:{port}"
        head = f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        writer.write((head + body).encode())
        await writer.drain()


@dataclass
class Results:
    answers: list[str] = field(default_factory=list)  # the address of the instance
    failures: list[str] = field(default_factory=list)  # the reason

    def __str__(self):
        text = f"{len(self.answers)} answers from {len(set(self.answers))} instances"
        if self.failures:
            text += f", {len(self.failures)} failed, such as `{self.failures[-1][:100]}`"
        return text


class Consumer:
    """A program that uses the service. A thread records the results of its requests."""

    def __init__(self, name):
        self.name = name
        self.results = Results()
        self._lock = threading.Lock()

    def take_results(self):
        """The results since the last call."""
        with self._lock:
            results = self.results
            self.results = Results()
        return results

    def record(self, text, *, succeeded):
        with self._lock:
            if succeeded:
                self.results.answers.append(text)
            else:
                self.results.failures.append(text)


class Proxy(Consumer):
    """Sends requests through a proxy, until it is killed."""

    def __init__(self, name, address):
        super().__init__(name)
        self._killed = threading.Event()
        in_background(self._send_requests, address)

    def kill(self):
        self._killed.set()

    def _send_requests(self, address):
        while not self._killed.is_set():
            try:
                self._send_request(address)
            except (OSError, http.client.HTTPException) as error:
                self.record(repr(error), succeeded=False)
            time.sleep(PAUSE)

    def _send_request(self, address):
        with closing(http.client.HTTPConnection(address, timeout=5)) as connection:
            connection.request("GET", "/")
            response = connection.getresponse()
            body = response.read().decode()
        if response.status == 200:
            self.record(body, succeeded=True)
        else:
            self.record(f"status {response.status}", succeeded=False)


class Resolver(Consumer):
    """A process that asks DNS before each request, and prints `ok ADDRESS` or `failed REASON`."""

    def __init__(self, process):
        super().__init__(process.name)
        in_background(self._read, process)

    def _read(self, process):
        for line in iter(process.lines.get, None):
            outcome, _, text = line.partition(" ")
            self.record(text, succeeded=outcome == "ok")
