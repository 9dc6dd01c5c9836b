"""Nodes of Roster, and free ports for them."""

import http.client
import itertools
import os
import random
import socket
import subprocess
import time
from contextlib import closing

from harness import HOST
from harness.process import Process

GRPC, PEER = 1000, 1001  # distances from the main port
POLL_TIMEOUT = 2  # seconds until a poll gives up on a node that may be frozen
REQUEST_TIMEOUT = 30  # seconds for a request that is sent once, with room for a busy machine


def _candidate_ports():
    """The main ports of this pytest worker. They are below the ports of outgoing connections.

    A port looks free until its node has started, and during a restart. So no two candidates
    overlap in any of their three ports, and each worker has its own share.
    """
    ports = [port for port in range(12000, 30000, 2) if port // 1000 % 2 == 0]
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    share = ports[worker::workers]
    random.shuffle(share)
    return share


_candidates = itertools.cycle(_candidate_ports())


def free_port():
    """A free main port. The gRPC port and the peer port that belong to it are free too."""
    for port in _candidates:
        try:
            for offset in (0, GRPC, PEER):
                with socket.socket() as probe:
                    probe.bind((HOST, port + offset))
        except OSError:
            continue
        return port


class Node:
    """A single node. It keeps its port and its data when it is restarted."""

    host = HOST
    prefix = ()  # a command that executes the node
    env = None  # settings in the environment
    group = None  # the group id of the process, by which a firewall can tell its packets
    headers = {}  # the login of requests
    trust = None  # with TLS: which certificates are trusted

    def __init__(self, binary, directory, *settings):
        self.binary = binary
        self.settings = settings
        self.directory = directory
        self.port = free_port()
        self.process = None

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    def start(self, seconds=15):
        self.launch()
        self.wait_until_ready(seconds)

    def launch(self, *more):
        argv = [
            *self.prefix,
            self.binary,
            "server",
            "--port",
            str(self.port),
            "--data",
            self.directory / "data",
            *self.settings,
        ]
        argv += ["--probe-targets", "loopback", *more]  # the addresses of instances are made up
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
        self.process = Process("node", argv, self.directory, self.env, group=self.group, **quiet)

    def wait_until_ready(self, seconds=15):
        deadline = time.monotonic() + seconds
        while not self.ready():
            self.must_live()
            assert time.monotonic() < deadline, f"node: not ready within {seconds} s"
            time.sleep(0.05)

    def get(self, path, method="GET"):
        """For polling: the body of the response, if it arrives in time and its status is 200."""
        try:
            status, body = self._exchange(path, method, POLL_TIMEOUT)
        except (OSError, http.client.HTTPException):
            return None
        return body if status == 200 else None

    def must_get(self, path, method="GET"):
        """The body of the response to a single request, which must succeed."""
        status, body = self._exchange(path, method, REQUEST_TIMEOUT)
        assert status == 200, f"{method} {path} at {self.address}: {status} {body}"
        return body

    def _exchange(self, path, method, timeout):
        if self.trust:
            connection = http.client.HTTPSConnection(
                self.address, timeout=timeout, context=self.trust
            )
        else:
            connection = http.client.HTTPConnection(self.address, timeout=timeout)
        with closing(connection):
            connection.request(method, path, headers=self.headers)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

    def ready(self):
        return self.get("/v3/console/health/readiness") is not None

    def logins(self):
        """The number of successful logins."""
        lines = self.must_get("/metrics").splitlines()
        counts = [line for line in lines if 'operation="login"' in line and 'status="2xx"' in line]
        return sum(int(line.split()[-1]) for line in counts)

    def must_live(self):
        code = self.process and self.process.child.poll()
        assert code is None, f"node: ended with exit code {code}"

    def stop(self, seconds=15):
        self.must_live()
        self.process.child.terminate()
        try:
            self.process.child.wait(seconds)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"node: did not stop within {seconds} s") from None
        finally:
            self.process.kill()

    def kill(self):
        if self.process:
            self.process.kill()
