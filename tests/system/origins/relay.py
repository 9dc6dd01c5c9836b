"""A TCP relay that delays, counts and cuts. It needs no root and no module of the kernel."""

import queue
import socket
import threading
import time
from contextlib import suppress

from harness import HOST
from harness.waiting import in_background


class Relay:
    """Passes connections on to the port `target`, with `delay` seconds in each direction."""

    def __init__(self, target, delay=0, port=0):
        self.target = target
        self.delay = delay
        self.sent, self.received = [], []  # the bytes of each connection, seen from its client
        self.sockets = []
        self.passes = threading.Event()  # without it the line is silent
        self.passes.set()

        self.listener = socket.create_server((HOST, port))
        self.address = f"{HOST}:{self.listener.getsockname()[1]}"
        in_background(self.accept)

    def bytes(self):
        return sum(map(len, self.sent + self.received))

    def accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return  # the relay was killed

            try:
                server = socket.create_connection((HOST, self.target))
            except OSError:
                client.close()
                continue

            self.sent.append(self.forward(client, server))
            self.received.append(self.forward(server, client))

    def forward(self, source, sink):
        """Starts one direction of a connection. Returns the buffer that records its bytes."""
        source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sockets.append(source)

        record = bytearray()
        line = queue.Queue(256)
        in_background(self.read, source, line, record)
        in_background(self.write, sink, line)
        return record

    def read(self, source, line, record):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                record += data
                line.put((time.monotonic() + self.delay, data))
        line.put(None)

    def write(self, sink, line):
        with suppress(OSError):
            for due, data in iter(line.get, None):
                time.sleep(max(0, due - time.monotonic()))
                self.passes.wait()
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)

    def drop(self):
        """Ends all connections."""
        ended, self.sockets = self.sockets, []
        for connection in ended:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def kill(self):
        # Closing alone would not wake the thread that waits in `accept`.
        with suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.drop()
        self.passes.set()
