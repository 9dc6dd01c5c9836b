"""Clients that cost next to nothing to start, and that choose their source address.

The SDKs offer neither, and the workload needs thousands of clients with ever new addresses.
"""

import http.client
import itertools
import json
import queue
import socket
import struct
import threading
import time
from collections import defaultdict
from contextlib import suppress
from urllib.parse import urlencode

from harness import HOST, frames
from harness.frames import frame, message
from harness.node import GRPC
from harness.waiting import in_background

TIMEOUT = 60  # seconds for a request with all its attempts
RETRY_PAUSE = 0.5
INITIAL_WINDOW_SIZE = 4  # a setting of HTTP/2
WINDOW = 2**30  # bytes that a node may send on one connection, which is enough for days
PUSH_STREAM = 1


class RequestError(Exception):
    """A request has failed for good."""


def attempts():
    """Yields the numbers of attempts, with pauses between them, until the timeout."""
    deadline = time.monotonic() + TIMEOUT
    for number in itertools.count():
        yield number
        if time.monotonic() > deadline:
            return
        time.sleep(RETRY_PAUSE)


class HttpClient:
    def __init__(self, node, source, headers):
        self.headers = headers
        self.connection = http.client.HTTPConnection(HOST, node.port, TIMEOUT, (source, 0))

    def close(self):
        self.connection.close()

    def send(self, method, path, **params):
        """Sends a request, and does not wait for its response."""
        if method != "POST":
            self.connection.request(method, f"{path}?{urlencode(params)}", headers=self.headers)
            return

        if path.startswith("/roster/"):
            body, kind = json.dumps(params), "application/json"
        else:
            body, kind = urlencode(params), "application/x-www-form-urlencoded"
        self.connection.request(method, path, body, {**self.headers, "Content-Type": kind})

    def call(self, method, path, expect=200, **params):
        """Repeats a request until it gets the expected status. Returns the body."""
        may_be_done = False
        for _ in attempts():
            try:
                self.send(method, path, **params)
                response = self.connection.getresponse()
                status, body = response.status, response.read().decode()
            except (OSError, http.client.HTTPException) as error:
                self.close()
                status, body = None, repr(error)

            # A repeated change is rejected if an attempt with an unknown outcome has made it.
            if status == expect or (may_be_done and status in (400, 403, 404, 409)):
                return body
            may_be_done |= method != "GET" and status in (None, 500, 504)
        raise RequestError(f"{method} {path}: {status} {body:.300}")


class GrpcClient:
    """Acknowledges all pushes, and passes their kinds to `on_push`. Threads may share it."""

    def __init__(self, node, source, application, login, on_push):
        self.port = node.port + GRPC
        self.login = login
        self.on_push = on_push
        self.is_open = True
        self.streams = itertools.count(PUSH_STREAM + 2, 2)
        self.responses = {}  # a queue for each stream that a caller waits for
        self.writing = threading.RLock()
        self.socket = socket.create_connection((HOST, self.port), TIMEOUT, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        setup = message(
            "ConnectionSetupRequest",
            clientVersion=f"Nacos-Java-Client:v3.0.3-{application}",
            labels={"source": "sdk", "module": "naming", "AppName": application},
        )
        self._send(
            frames.PREFACE,
            frame(frames.SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW)),
            frame(frames.WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW)),
            request_headers(self.port, PUSH_STREAM, "/BiRequestStream/requestBiStream"),
            frame(frames.DATA, 0, PUSH_STREAM, setup),
        )
        in_background(self._read)

    def close(self, abruptly=False):
        """Ends the connection like an SDK that shuts down, or like a process that is killed."""
        with suppress(OSError):
            if abruptly:
                self.socket.shutdown(socket.SHUT_RDWR)
            else:
                # The node ends the stream too, and the reader then closes the socket.
                self._send(frame(frames.DATA, frames.END_STREAM, PUSH_STREAM))

    def call(self, kind, **body):
        """Repeats a request until it succeeds, or the connection ends."""
        for _ in attempts():
            response = self._exchange(message(kind, self.login, **body))
            if response.get("resultCode") == 200:
                return response
            if not self.is_open:
                break
        raise RequestError(f"{kind}: {response or 'no response'}")

    def _exchange(self, request):
        response = queue.SimpleQueue()
        # Streams must begin in the order of their numbers.
        with self.writing:
            stream = next(self.streams)
            self.responses[stream] = response
            self._send(
                request_headers(self.port, stream, "/Request/request"),
                frame(frames.DATA, frames.END_STREAM, stream, request),
            )
        try:
            return response.get(timeout=TIMEOUT)
        except queue.Empty:
            return {}

    def _send(self, *parts):
        with self.writing:
            self.socket.sendall(b"".join(parts))

    def _read(self):
        buffers = defaultdict(bytearray)
        with suppress(OSError), self.socket.makefile("rb") as file:
            for kind, flags, stream, content in frames.read_frames(file):
                is_trailer = kind == frames.HEADERS and flags & frames.END_STREAM
                if kind == frames.SETTINGS and not flags & frames.ACK:
                    self._send(frame(kind, frames.ACK, 0))
                elif kind == frames.PING:
                    self._send(frame(kind, frames.ACK, 0, content))
                elif kind == frames.DATA:
                    buffers[stream] += content
                    self._acknowledge(buffers[PUSH_STREAM])
                elif is_trailer or kind == frames.RST_STREAM:
                    if stream == PUSH_STREAM:
                        break
                    _, body = next(frames.take_messages(buffers.pop(stream, b"")), (None, {}))
                    if response := self.responses.pop(stream, None):
                        response.put(body)

        with self.writing:
            self.is_open = False
            self.socket.close()
            for response in self.responses.values():
                response.put({})

    def _acknowledge(self, pushes):
        for kind, body in frames.take_messages(pushes):
            response = kind.replace("Request", "Response")
            ack = message(response, resultCode=200, requestId=body.get("requestId"))
            self._send(frame(frames.DATA, 0, PUSH_STREAM, ack))
            self.on_push(kind)


def request_headers(port, stream, path):
    headers = {
        ":method": "POST",
        ":scheme": "http",
        ":authority": f"{HOST}:{port}",
        ":path": path,
        "content-type": "application/grpc",
    }
    literals = (f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items())
    return frame(frames.HEADERS, frames.END_HEADERS, stream, "".join(literals).encode())
