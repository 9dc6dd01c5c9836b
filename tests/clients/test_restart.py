"""A node restarts while clients of all SDKs are connected to it."""

import pytest

from clients.pairs import OBSERVER, Pair, publishers_and_watchers
from harness.sdks import ALL, PYTHON, available
from harness.stage import START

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

    node.stop()
    node.start()
    for pair in pairs:
        check_comes_back(pair, version=1)

    node.kill()
    node.start()
    for pair in pairs:
        check_comes_back(pair, version=2)


def check_comes_back(pair, version):
    """The publisher registers again by itself, and the watcher gets the next change."""
    pair.query_until(OBSERVER, pair.first(version), BACK)
    pair.publisher.command(f"update {version + 1}")
    pair.expect_list(pair.first(version + 1), BACK)
