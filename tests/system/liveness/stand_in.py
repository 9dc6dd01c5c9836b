"""A stand-in for a node that asks its clients whether they live, and counts their answers.

Roster sends only one kind of question, so comparing two kinds needs a server of its own. This one
speaks just enough HTTP/2 for an SDK to register an instance.
"""

import itertools
import re
import socket
import struct
import threading
import time
from contextlib import suppress

from harness import HOST
from harness.frames import (
    ACK,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    PREFACE,
    SETTINGS,
    frame,
    message,
    read_frames,
)
from harness.node import GRPC, free_port
from harness.waiting import in_background

RESPONSE_HEADERS = b"\x88\x00\x0ccontent-type\x10application/grpc"
TRAILERS = b"\x00\x0bgrpc-status\x010"


class StandIn:
    """Serves one client."""

    def __init__(self):
        self.port = free_port()
        self.address = f"{HOST}:{self.port}"
        self.listener = socket.create_server((HOST, self.port + GRPC))
        self.push_stream = None  # the socket and the id of the stream
        self.health_checks = 0
        self.answers = {}  # for the number of each question, when it was answered
        self.numbers = itertools.count(1)
        self.writing = threading.Lock()
        in_background(self._accept)

    def kill(self):
        self.listener.close()

    def ask(self, question):
        """Sends a `ping` or a `detection` request. Returns its number."""
        number = next(self.numbers)
        connection, stream = self.push_stream
        if question == "ping":
            self._send(connection, PING, 0, 0, struct.pack(">Q", number))
        else:
            body = {"headers": {}, "requestId": str(number), "module": "internal"}
            self._send(connection, DATA, 0, stream, message("ClientDetectionRequest", **body))
        return number

    def _accept(self):
        with suppress(OSError):
            while True:
                in_background(self._serve, self.listener.accept()[0])

    def _send(self, connection, kind, flags, stream, content=b""):
        with self.writing:
            connection.sendall(frame(kind, flags, stream, content))

    def _serve(self, connection):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError), connection, connection.makefile("rb") as frames:
            frames.read(len(PREFACE))
            self._send(connection, SETTINGS, 0, 0)
            for kind, flags, stream, content in read_frames(frames):
                if kind == SETTINGS and not flags & ACK:
                    self._send(connection, SETTINGS, ACK, 0)
                elif kind == PING and flags & ACK:
                    self.answers[int.from_bytes(content, "big")] = time.monotonic()
                elif kind == PING:
                    self._send(connection, PING, ACK, 0, content)
                elif kind == HEADERS:
                    self._send(connection, HEADERS, END_HEADERS, stream, RESPONSE_HEADERS)
                elif kind == DATA:
                    self._handle(connection, stream, content.decode("latin-1"))

    def _handle(self, connection, stream, text):
        for number in re.findall(r'DetectionResponse.*?"requestId": ?"(\d+)"', text, re.DOTALL):
            self.answers[int(number)] = time.monotonic()

        if "ConnectionSetupRequest" in text:
            self.push_stream = (connection, stream)
        elif request := re.search(r"(ServerCheck|HealthCheck|Instance)Request", text):
            self.health_checks += request[1] == "HealthCheck"
            body = {"resultCode": 200, "errorCode": 0, "success": True, "connectionId": "1"}
            self._send(connection, DATA, 0, stream, message(f"{request[1]}Response", **body))
            self._send(connection, HEADERS, END_HEADERS | END_STREAM, stream, TRAILERS)
