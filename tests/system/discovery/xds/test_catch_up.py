"""A gRPC client follows a node that first serves old data, and then replays what it has missed."""

import secrets
import time

import pytest

from discovery.xds.programs import GRPC_GO, GRPC_JS, start_backend, start_client
from harness import HOST
from harness.commands import run
from harness.stage import START

CONFIGS = 50  # of 100 kB each, so that the replay takes a while
IN_A_ROW = 10  # a client that calls one of two instances so often in a row has dropped the other


def write_configs(node, numbers):
    for number in numbers:
        command = ["config", "set", f"large-{number}", "-", "--server", node.address]
        run(node.binary, *command, input=secrets.token_hex(50_000), timeout=START)


def next_port(client, deadline):
    """The port of the instance that answers the next call, which must succeed."""
    outcome, _, text = client.next_line(deadline, "a call").split(" ", 2)
    assert outcome == "CALLED", text
    return int(text)


@pytest.mark.needs(GRPC_GO, GRPC_JS)
def test_no_call_fails_while_the_node_replays_a_disable(stage):
    nodes = stage.start_cluster(START)
    behind, *others = nodes
    backend = start_backend(stage, [behind])
    backend.tell("2")
    kept, disabled = map(int, backend.answer("RUNNING", START).split())

    behind.stop()
    write_configs(others[0], range(CONFIGS // 2))
    disable = ["instance", "disable", "orders", f"{HOST}:{disabled}", "--yes"]
    run(stage.roster, *disable, "--server", others[0].address, timeout=START)
    write_configs(others[0], range(CONFIGS // 2, CONFIGS))
    for node in others:
        node.kill()

    # The node finds no leader, so it serves what it has.
    behind.launch("--startup-sync-timeout", "1s")
    behind.wait_until_ready(START)
    bootstrap = run(stage.roster, "xds", "bootstrap", "--server", behind.address, timeout=START)
    client = start_client(stage, GRPC_JS, "xds:///orders", bootstrap)
    deadline = time.monotonic() + START
    called = set()
    while called != {kept, disabled}:
        called.add(next_port(client, deadline))

    for node in others:
        node.launch()
    deadline = time.monotonic() + START
    in_a_row = 0
    while in_a_row < IN_A_ROW:
        in_a_row = in_a_row + 1 if next_port(client, deadline) == kept else 0
