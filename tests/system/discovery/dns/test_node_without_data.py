"""A node without data does no more harm to resolvers than one that is down."""

import socket
import struct
import subprocess
import time

import pytest

from discovery.dns.proxies import NGINX, PROXIES, start_nginx
from discovery.dns.test_dns import FIRST_ANSWER, INSTANCES, Cluster
from discovery.dns.traffic import Proxy, serve
from harness import HOST
from harness.node import free_port
from harness.process import Process
from harness.waiting import wait_until

# With some other numbers of instances, nginx never turns to the first server.
COUNT = 4
ROUNDS = 3
LATE = 20  # seconds. After a SERVFAIL, nginx does not resolve for 30 s
LOOKUPS = 20


@pytest.fixture
def cluster(stage):
    """A cluster whose first DNS server is a node without data."""
    cluster = Cluster(stage)
    cluster.register(INSTANCES[:COUNT])

    dns_port = free_port()
    stage.start_node_without_data("--dns-port", str(dns_port))
    cluster.dns_servers.insert(0, f"{HOST}:{dns_port}")
    return cluster


@pytest.mark.needs(PROXIES)
def test_nginx_follows_changes_even_with_its_default_timeout(stage, cluster):
    template = NGINX.replace("resolver_timeout 1s;", "")
    with serve(INSTANCES[: COUNT + ROUNDS]):
        nginx = stage.own(Proxy("nginx", start_nginx(stage, cluster.dns_servers, template)))
        wait_until(lambda: nginx.take_results().answers, FIRST_ANSWER, "the first answer")

        for old, new in zip(INSTANCES[:ROUNDS], INSTANCES[COUNT:], strict=False):
            cluster.register([new])
            cluster.deregister([old])
            address = "{}:{}".format(*new)
            wait_until(lambda: address in nginx.take_results().answers, LATE, address)  # noqa: B023


def count_records(port):
    """The number of SRV records that a resolver returns over TCP. None if it does not listen."""
    name = b"".join(bytes([len(label)]) + label for label in b"orders.service.nacos.".split(b"."))
    query = struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + name + struct.pack("!2H", 33, 1)
    try:
        with socket.create_connection((HOST, port), timeout=LATE) as connection:
            connection.sendall(struct.pack("!H", len(query)) + query)
            _length, _id, _flags, _questions, answers = struct.unpack(
                "!5H", connection.recv(10, socket.MSG_WAITALL)
            )
    except ConnectionRefusedError:
        return None
    return answers


@pytest.mark.needs("dnsmasq")
def test_no_lookup_through_dnsmasq_fails(stage, cluster):
    port = free_port()
    argv = ["dnsmasq", "--no-daemon", "--conf-file", "--no-resolv", "--strict-order"]
    argv += ["--bind-interfaces", f"--listen-address={HOST}", f"--port={port}"]
    argv += [f"--server=/nacos/{server.replace(':', '#')}" for server in cluster.dns_servers]
    stage.own(Process("dnsmasq", argv, stage.path("dnsmasq"), stdin=subprocess.DEVNULL))
    wait_until(lambda: count_records(port) is not None, FIRST_ANSWER, "dnsmasq")

    for _ in range(LOOKUPS):
        assert count_records(port) == COUNT
        time.sleep(0.1)
