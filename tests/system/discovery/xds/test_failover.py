"""A gRPC client that knows one DNS name for all nodes skips those that cannot serve it."""

import re
import time

import pytest

from discovery.xds.programs import GRPC_GO, GRPC_JAVA, GRPC_JS, GRPCIO, start_backend, start_client
from harness.commands import run
from harness.name_server import NEEDS_NAME_SERVER, NameServer
from harness.node import free_port
from harness.stage import START

NAME = "nodes.roster.test"

pytestmark = [*NEEDS_NAME_SERVER, pytest.mark.needs(GRPC_GO)]


def start_cluster(stage, port):
    """Three nodes with the same port, as on three machines."""
    nodes = [stage.node() for _ in range(3)]
    for number, node in enumerate(nodes, 1):
        node.host = f"127.0.1.{number}"
        node.port = port

    peers = ",".join(node.address for node in nodes)
    for node in nodes:
        node.launch("--host", node.host, "--peers", peers, "--advertise", node.address)
    for node in nodes:
        node.wait_until_ready(START)
    return nodes


def scale(backend, count):
    """Returns the ports of the instances."""
    backend.tell(str(count))
    return set(backend.answer("RUNNING", START).split())


def wait_for_calls(client, ports):
    """Waits until the client has called each of the ports. No call may fail."""
    deadline = time.monotonic() + START
    while ports:
        outcome, _, text = client.next_line(deadline, f"calls of {ports}").split(" ", 2)
        assert outcome == "CALLED", text
        ports = ports - {text}


def has_stream(node):
    return re.search(r"^roster_xds_streams [1-9]", node.must_get("/metrics"), re.MULTILINE)


@pytest.mark.parametrize("program", [GRPCIO, GRPC_GO, GRPC_JAVA, GRPC_JS])
def test_a_client_skips_a_node_without_data_and_leaves_a_dead_one(stage, program):
    port = free_port()
    nodes = start_cluster(stage, port)
    without_data = stage.start_node_without_data(port=port)
    dns = NameServer(stage, {NAME: [node.host for node in (without_data, *nodes)]})
    backend = start_backend(stage, nodes)
    ports = scale(backend, 1)

    bootstrap = run(stage.roster, "xds", "bootstrap", "--server", f"{NAME}:{port}", timeout=START)
    client = start_client(stage, program, "xds:///orders", bootstrap, dns.prefix)
    wait_for_calls(client, ports)

    next(filter(has_stream, nodes)).kill()
    wait_for_calls(client, scale(backend, 2))
