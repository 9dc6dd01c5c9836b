"""A long list arrives compressed if the SDK announces gzip, and plain if not."""

import json
import socket
import threading
import uuid
from urllib.parse import urlencode

import pytest

from harness import HOST
from harness.node import GRPC, free_port
from harness.sdks import JAVA_2, JAVA_3, OVER_GRPC, PYTHON
from harness.stage import START

ANNOUNCE_GZIP = (PYTHON, JAVA_2, JAVA_3)
SERVICE = "long"
PUSH = 20  # seconds until a listener is called
INSTANCES = 500  # so many that the node compresses the list in several segments
FIRST_PORT = 1000
SHRINKS = 5  # a compressed list must be at least so many times shorter


class CountingProxy:
    """Forwards the main port and the gRPC port, and counts the bytes that the node sends."""

    def __init__(self, node):
        port = free_port()
        self.address = f"{HOST}:{port}"
        self.chunks = []  # the length of each read; appending is safe from all threads
        for offset in (0, GRPC):
            listener = socket.create_server((HOST, port + offset))
            threading.Thread(
                target=self._accept, args=(listener, node.port + offset), daemon=True
            ).start()

    def _accept(self, listener, port):
        while True:
            client, _ = listener.accept()
            server = socket.create_connection((HOST, port))
            threading.Thread(target=self._copy, args=(client, server, []), daemon=True).start()
            threading.Thread(
                target=self._copy, args=(server, client, self.chunks), daemon=True
            ).start()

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
    """A service with many instances."""

    def __init__(self, node):
        self.node = node
        self.versions = {}  # by port
        for number in range(INSTANCES):
            self.register(number, "1")

    def register(self, number, version):
        metadata = {
            "version": version,
            "instance.id": str(uuid.uuid4()),
            "preserved.register.source": "SPRING_CLOUD",
            # Nobody sends heartbeats, so the instances get long timeouts.
            "preserved.heart.beat.timeout": "900000",
            "preserved.ip.delete.timeout": "900000",
        }
        port = FIRST_PORT + number
        instance = {"ip": "10.9.0.1", "port": port, "metadata": json.dumps(metadata)}
        query = urlencode({"serviceName": SERVICE, **instance})
        assert self.node.must_get(f"/nacos/v1/ns/instance?{query}", "POST") == "ok"
        self.versions[port] = version

    def printed(self):
        """How clients print the list."""
        return ",".join(f"10.9.0.1:{port}/{version}/1" for port, version in self.versions.items())


@pytest.mark.parametrize("sdk", OVER_GRPC)
def test_long_list(stage, node, sdk):
    instances = LongList(node)
    proxy = CountingProxy(node)

    assert stage.query(sdk, proxy.address, SERVICE)["ALL"] == instances.printed()
    check_traffic(node, sdk, proxy.take_bytes(), most_lists=4)

    watcher = stage.launch(sdk, proxy.address, "watch", SERVICE)
    watcher.expect(f"LIST {instances.printed()}", START)
    check_traffic(node, sdk, proxy.take_bytes(), most_lists=3)

    # A push reuses the segments of the last list after the change, around it, or before it.
    for number in (0, INSTANCES // 2, INSTANCES - 1):
        instances.register(number, "changed")
        watcher.expect(f"LIST {instances.printed()}", PUSH)
        check_traffic(node, sdk, proxy.take_bytes(), most_lists=2)
    watcher.quit()


def check_traffic(node, sdk, sent_bytes, most_lists):
    """Checks the number of bytes in which a client got between one and `most_lists` lists."""
    plain_bytes = len(node.must_get(f"/nacos/v1/ns/instance/list?serviceName={SERVICE}"))
    if sdk in ANNOUNCE_GZIP:
        assert sent_bytes <= most_lists * plain_bytes / SHRINKS, "the list was not compressed"
    else:
        assert sent_bytes >= plain_bytes, "the list was compressed, but gzip was not announced"
