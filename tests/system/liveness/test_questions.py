"""Which question shows best that a client lives: an HTTP/2 ping, or a detection request?"""

import logging
import socket
import time
from functools import partial

import pytest

from faults.injection import frozen
from harness import HOST
from harness.node import GRPC, free_port
from harness.process import Process
from harness.sdks import GO, JAVA_2, PYTHON, RUST, available
from harness.stage import START
from harness.waiting import in_parallel, wait_until
from liveness.stand_in import StandIn

SDKS = [JAVA_2, GO, PYTHON, RUST]
QUESTIONS = 5
INTERVAL = 4  # seconds between two questions, which is less than that of health checks

NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{ access_log off; client_body_temp_path .;
    server {{ listen {front} http2; location / {{ grpc_pass {back}; grpc_read_timeout 1h; }} }} }}
"""
HAPROXY = "listen grpc\n mode {mode}\n bind {front} {protocol}\n server node {back} {protocol}\n"

log = logging.getLogger(__name__)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def start_proxy(stage, path, server):
    """Returns the address at which clients reach the server on this path."""
    if path == "direct":
        return server.address

    port = free_port()
    directory = stage.path(path)
    directory.mkdir()
    ends = {"front": f"{HOST}:{port + GRPC}", "back": f"{HOST}:{server.port + GRPC}"}
    if path == "nginx-grpc":
        text = NGINX.format(**ends)
        argv = ["nginx", "-e", "stderr", "-p", directory, "-c", "proxy.conf"]
    else:
        mode, protocol = ("tcp", "") if path == "haproxy-tcp" else ("http", "proto h2")
        text = HAPROXY.format(mode=mode, protocol=protocol, **ends)
        argv = ["haproxy", "-db", "-n", "100", "-f", "proxy.conf"]
    (directory / "proxy.conf").write_text(text)
    stage.own(Process(path, argv, directory))
    wait_until(partial(is_listening, port + GRPC), START, path)
    return f"{HOST}:{port}"


class Interview:
    """One client on one path, and the server that asks it."""

    def __init__(self, stage, sdk, path):
        self.name = f"{sdk.name}, {path}"
        self.server = stage.own(StandIn())
        address = start_proxy(stage, path, self.server)
        self.process = stage.launch(sdk, address, "publish", "orders", "127.9.0.1:8001")
        self.process.expect("READY", START)

    def logged_bytes(self):
        return sum(path.stat().st_size for path in self.process.directory.rglob("*"))

    def run(self, question):
        health_checks, logged_bytes = self.server.health_checks, self.logged_bytes()
        asked = {}
        for _ in range(QUESTIONS):
            now = time.monotonic()
            asked[self.server.ask(question)] = now
            time.sleep(INTERVAL)
        answers = self.server.answers
        delays = [answers[number] - sent for number, sent in asked.items() if number in answers]
        health_checks = self.server.health_checks - health_checks
        logged_bytes = self.logged_bytes() - logged_bytes

        with frozen(self):
            time.sleep(0.2)
            number = self.server.ask(question)
            time.sleep(1)
            is_answered_frozen = number in answers

        log.info(
            f"{self.name:26}{question:10} {len(delays)} of {QUESTIONS} answered within "
            f"{1000 * max(delays, default=0):3.0f} ms, {health_checks} health checks, "
            f"{logged_bytes // QUESTIONS:4} bytes of log each"
            + (", ANSWERED WHILE FROZEN" if is_answered_frozen else "")
        )
        if question == "detection":
            assert len(delays) == QUESTIONS, self.name
            assert not is_answered_frozen, self.name


@pytest.mark.needs("haproxy", "nginx", *available(SDKS))
def test_questions(stage, select_sdks):
    paths = ("direct", "haproxy-tcp", "haproxy-grpc", "nginx-grpc")
    interviews = [Interview(stage, sdk, path) for sdk in select_sdks(SDKS) for path in paths]
    for question in ("ping", "detection"):
        in_parallel(partial(interview.run, question) for interview in interviews)
