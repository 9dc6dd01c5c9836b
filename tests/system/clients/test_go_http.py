"""The Go SDK 1.x skips nodes, polls only while it gets no pushes, and ignores empty lists."""

import json
import subprocess
import time

import pytest

from clients.pairs import POLL, PUSH
from harness.sdks import GO_HTTP
from harness.stage import START
from harness.waiting import wait_until

SERVICE = "orders"
PROVIDERS = 12
OUTAGE = 120  # seconds in which some provider almost surely loses three heartbeats in a row
SUBSCRIPTION = 30  # seconds that a subscription lasts after a poll
DRAINED = "10.9.0.1:80"

pytestmark = pytest.mark.needs(GO_HTTP)


def start(stage, servers, role, *arguments, env=None):
    client = stage.launch(GO_HTTP, servers, role, SERVICE, *arguments, env=env)
    client.expect("READY", START)
    return client


def count_healthy(node):
    path = f"/nacos/v1/ns/instance/list?serviceName={SERVICE}"
    listed = json.loads(wait_until(lambda: node.get(path), PUSH, "a list"))
    return sum(host["healthy"] for host in listed["hosts"])


def drain(node, timeout):
    argv = [node.binary, "instance", "drain", SERVICE, DRAINED, "--timeout", f"{timeout}s"]
    return subprocess.run(
        [*argv, "--server", node.address], capture_output=True, text=True, check=False
    )


def current_list(watcher):
    watcher.tell("list")
    return watcher.answer("ALL", PUSH)


@pytest.mark.long
def test_providers_stay_healthy_with_two_of_three_nodes_killed(stage):
    survivor, *others = nodes = stage.start_cluster(START)
    servers = ",".join(node.address for node in nodes)
    for number in range(1, PROVIDERS + 1):
        start(stage, servers, "publish", f"10.9.0.{number}:80")
    wait_until(lambda: count_healthy(survivor) == PROVIDERS, PUSH, "all providers")

    for node in others:
        node.kill()

    end = time.monotonic() + OUTAGE
    while time.monotonic() < end:
        assert count_healthy(survivor) == PROVIDERS
        time.sleep(0.5)


@pytest.mark.long
def test_drain_during_a_rolling_update(stage, node):
    start(stage, node.address, "publish", DRAINED)
    changing = start(stage, node.address, "publish", "10.9.0.2:80")
    watcher = start(stage, node.address, "watch")
    for version in range(2, SUBSCRIPTION // 3 + 3):
        changing.command(f"update {version}")
        time.sleep(3)
    assert DRAINED in current_list(watcher)

    assert drain(node, POLL).returncode == 0
    assert DRAINED not in current_list(watcher)


def test_drain_of_the_last_instance(stage, node):
    start(stage, node.address, "publish", DRAINED)
    watcher = start(stage, node.address, "watch", env={"NACOS_IGNORE_EMPTY": "1"})

    result = drain(node, 13)  # longer than the polling interval
    assert DRAINED in current_list(watcher)
    assert result.returncode == 1
    assert "ignores an empty list" in result.stdout

    start(stage, node.address, "publish", "10.9.0.2:80")
    assert drain(node, POLL).returncode == 0
    assert DRAINED not in current_list(watcher)
