"""Two clients have registered one address, and the node asks the older one to reconnect."""

import json

import pytest

from harness.sdks import GO, JAVA_2
from harness.stage import START
from harness.waiting import wait_for_value, wait_until

MOVED = 60  # seconds until a client has registered over its new connection


def publishers(node):
    """The connections that have registered an instance, even a hidden one."""
    connections = json.loads(node.must_get("/nacos/v2/core/loader/current"))
    path = "/nacos/v2/ns/client/publish/list?clientId="
    return {client for client in connections if "orders" in (node.get(path + client) or "")}


def weights(node):
    body = node.must_get("/nacos/v1/ns/instance/list?serviceName=orders")
    return [host["weight"] for host in json.loads(body)["hosts"]]


@pytest.mark.parametrize("sdk", [GO, JAVA_2])
def test_a_move_does_not_bring_an_older_registration_back(stage, node, sdk):
    def start_publisher():
        publisher = stage.launch(sdk, node.address, "publish", "orders", "127.9.0.1:8000")
        publisher.expect("READY", START)
        return publisher

    start_publisher()
    [older] = publishers(node)
    newer = start_publisher()
    newer.command("update 2")
    before = publishers(node)

    node.must_get(f"/nacos/v2/core/loader/reloadClient?connectionId={older}")
    wait_until(lambda: publishers(node) - before, MOVED, "the new connection of the older client")
    assert weights(node) == [2]

    newer.command("deregister")
    wait_for_value(lambda: weights(node), [1])
