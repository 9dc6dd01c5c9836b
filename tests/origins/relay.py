"""A TCP relay that delays, counts and cuts. It needs no root and no module of the kernel."""

import queue
import socket
import threading
import time
from contextlib import suppress

from stage import background
from harness import HOST


class Relay:
    """Passes connections on to the port `target`, with `delay` seconds in each direction."""

    def __init__(self, target, delay=0, port=0):
        self.target, self.delay = target, delay
        self.sent, self.received = [], []  # the bytes of each connection, seen from its client
        self.sockets = []
        self.passes = threading.Event()  # without it the line is silent
        self.passes.set()
        self.listener = socket.create_server((HOST, port))
        self.address = f"{HOST}:{self.listener.getsockname()[1]}"
        background(self.accept)

    def bytes(self):
        return sum(map(len, self.sent + self.received))

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            try:
                server = socket.create_connection((HOST, self.target))
            except OSError:
                client.close()
                continue
            for source, sink, records in ((client, server, self.sent), (server, client, self.received)):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.sockets.append(source)
                records.append(bytearray())
                line = queue.Queue(256)
                background(self.read, source, line, records[-1])
                background(self.write, sink, line)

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
        for one in ended:
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
