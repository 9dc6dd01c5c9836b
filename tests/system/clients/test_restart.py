"""A node restarts while clients of all SDKs are connected to it."""

import json

import pytest

from clients.pairs import OBSERVER, Pair, publishers_and_watchers
from harness.sdks import ALL, PYTHON, available
from harness.stage import START
from harness.waiting import wait_until

BACK = 45  # seconds until a client is back after a restart; Python checks every 30 s


@pytest.mark.long
@pytest.mark.needs(*available(ALL))
def test_clients_come_back_after_a_stop_and_a_kill(stage, node, select_sdks):
    pairs = [Pair(stage, node, *sdks) for sdks in publishers_and_watchers(select_sdks(ALL))]
    for pair in pairs:
        pair.start_watcher()
        pair.start_publisher()
    for pair in pairs:
        pair.expect_list(pair.first(1), START)

    # Python is checked last, so that its long wait does not hide that of another SDK.
    pairs.sort(key=lambda pair: pair.publisher_sdk is PYTHON)

    for version, end in [(1, node.stop), (2, node.kill)]:
        connections = {pair: publishers(pair) for pair in pairs}
        end()
        node.start()
        for pair in pairs:
            check_comes_back(pair, version, connections[pair])


def publishers(pair):
    """The ids of the clients that publish the service of a pair."""
    path = f"/nacos/v2/ns/client/service/publisher/list?serviceName={pair.service}"
    return {publisher["clientId"] for publisher in json.loads(pair.node.must_get(path))["data"]}


def check_comes_back(pair, version, old_connections):
    """The publisher registers again by itself, and the watcher gets the next change."""
    # The node restores the instance from its journal, so the list alone does not show that the SDK
    # is back. The Java SDK's redo can overwrite an update that is made before that.
    if not pair.publisher_sdk.http:
        what = f"{pair.publisher.name} to register again"
        wait_until(lambda: publishers(pair) - old_connections, BACK, what)
    pair.query_until(OBSERVER, pair.first(version), BACK)

    pair.publisher.command(f"update {version + 1}")
    pair.expect_list(pair.first(version + 1), BACK)
