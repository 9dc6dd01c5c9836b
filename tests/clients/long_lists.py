"""Each gRPC client reads a long list. It arrives compressed if the client announces gzip, and plain if not."""

import json
import socket
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

from harness import HOST, Failure, free_port, must_be

START = 60  # seconds until a client is connected, while all others start too
PUSH = 20  # seconds until a listener is called
INSTANCES = 500  # so many that the node compresses the list in several segments
FIRST_PORT = 1000
SHRINKS = 5  # a compressed list must be at least so many times shorter


class CountingProxy:
    """Forwards the main port and the gRPC port to a node, and counts the bytes that the node sends."""

    def __init__(self, node):
        self.must_live = node.must_live
        port = free_port()
        self.address = f"{HOST}:{port}"
        self.chunks = []  # the length of each read; appending is safe from all threads
        for offset in (0, 1000):
            listener = socket.create_server((HOST, port + offset))
            threading.Thread(target=self._accept, args=(listener, node.port + offset), daemon=True).start()

    def _accept(self, listener, port):
        while True:
            client, _ = listener.accept()
            server = socket.create_connection((HOST, port))
            threading.Thread(target=self._copy, args=(client, server, []), daemon=True).start()
            threading.Thread(target=self._copy, args=(server, client, self.chunks), daemon=True).start()

    @staticmethod
    def _copy(source, target, chunks):
        try:
            while data := source.recv(65536):
                chunks.append(len(data))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
        except OSError:
            pass  # the client has ended

    def take_bytes(self):
        """The bytes since the last call."""
        return sum(self.chunks.pop() for _ in range(len(self.chunks)))


class LongList:
    """A service with many instances, and one client that reads it through a proxy."""

    def __init__(self, stage, node, client):
        self.stage, self.node, self.client = stage, node, client
        self.service = f"long.{client.name}"
        self.proxy = CountingProxy(node)
        self.versions = {}
        self.watching = None

    def register(self, number, version):
        # Nobody sends heartbeats, so the instances get long timeouts.
        metadata = {"version": version, "instance.id": str(uuid.uuid4()), "preserved.register.source": "SPRING_CLOUD"}
        metadata |= {"preserved.heart.beat.timeout": "900000", "preserved.ip.delete.timeout": "900000"}
        instance = {"serviceName": self.service, "ip": "10.9.0.1", "port": FIRST_PORT + number}
        query = urlencode({**instance, "metadata": json.dumps(metadata)})
        must_be("registration", self.node.get(f"/nacos/v1/ns/instance?{query}", "POST"), "ok")
        self.versions[number] = version

    def expected(self):
        return ",".join(f"10.9.0.1:{FIRST_PORT + number}/{version}/1" for number, version in self.versions.items())

    def check_traffic(self, most_lists):
        """Checks the bytes since the last check, in which the client got at least one list, and `most_lists` at most."""
        plain = len(self.node.get(f"/nacos/v1/ns/instance/list?serviceName={self.service}"))
        sent = self.proxy.take_bytes()
        if self.client.accepts_gzip and sent > most_lists * plain / SHRINKS:
            raise Failure(f"the node sent {sent} bytes for a list of {plain}, so it did not compress it")
        if not self.client.accepts_gzip and sent < plain:
            raise Failure(f"the node sent only {sent} bytes for a list of {plain}, although gzip was not announced")

    # The scenarios. Each one continues with the state that the previous one left.

    def query(self):
        for number in range(INSTANCES):
            self.register(number, "1")
        must_be("all instances", self.stage.query(self.client, self.service, node=self.proxy)["ALL"], self.expected())
        self.check_traffic(most_lists=4)

    def subscription(self):
        self.watching = self.stage.launch(self.client, "watch", self.service, node=self.proxy)
        self.watching.expect(f"LIST {self.expected()}", START)
        self.check_traffic(most_lists=3)

    def pushes(self):
        """The node copies the unchanged segments of the last list: those before the change, after it, or both."""
        for number in (0, INSTANCES // 2, INSTANCES - 1):
            self.register(number, "changed")
            self.watching.expect(f"LIST {self.expected()}", PUSH)
            self.check_traffic(most_lists=2)
        self.watching.quit()

    def run(self, report):
        form = "compressed" if self.client.accepts_gzip else "plain"
        scenarios = {"a query": self.query, "a subscription": self.subscription, "pushes": self.pushes}
        name = f"{self.client.name}: a long list arrives {form} in"
        return all(report.scenario(f"{name} {what}", act) for what, act in scenarios.items())


def play(stage, report, clients):
    node = stage.long_lists
    if report.scenario("long lists: node starts", node.start):
        with ThreadPoolExecutor(2) as pool:
            readers = [LongList(stage, node, client) for client in clients if not client.http]
            list(pool.map(lambda reader: reader.run(report), readers))
    node.kill()
