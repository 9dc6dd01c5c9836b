"""Trouble that all nodes share is no reason to replace the leader."""

import json
import logging
import time

import pytest

from faults import injection
from faults.installation import START
from harness.node import PEER
from harness.stage import Stage
from harness.waiting import wait_until

LOSS_SECONDS = 60
# A follower that suspects its leader has deposed it within this time.
AFTERMATH_SECONDS = 5
# What a follower logs when it replaces a leader before the election timeout.
DEPOSITION = "the leader does not serve a quorum"

log = logging.getLogger(__name__)


@pytest.fixture
def nodes(roster, tmp_path):
    with Stage(roster, tmp_path) as stage:
        nodes = stage.start_cluster(START)
        wait_until_writable(nodes)
        yield nodes


def publish(node):
    """Whether the node takes a new content."""
    path = f"/nacos/v1/cs/configs?group=g&dataId=elections&content={time.time_ns()}"
    return node.get(path, method="POST") is not None


def wait_until_writable(nodes):
    wait_until(lambda: all(map(publish, nodes)), START, "each node takes a write")


def keep_publishing(nodes, seconds):
    """Writes through the nodes in turn, whatever they answer."""
    results = []
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        results.append(publish(nodes[len(results) % len(nodes)]))
        time.sleep(0.05)
    log.info("%d of %d writes succeeded", sum(results), len(results))


def terms(nodes):
    return [json.loads(node.must_get("/roster/v1/cluster"))["raft"]["term"] for node in nodes]


@injection.changes_firewall
def test_packet_loss_deposes_no_leader_and_writes_work_afterwards(nodes):
    # Random loss can outlast Raft's election timeout, so one run cannot judge the terms.
    # src/cluster/raft/tests/sim/packet_loss.rs limits the rate of such elections.
    lossy = [injection.unreachable(node, [PEER], percent=30) for node in nodes]
    with injection.together(*lossy):
        keep_publishing(nodes, LOSS_SECONDS)

    wait_until_writable(nodes)
    for node in nodes:
        assert DEPOSITION not in (node.directory / "stderr").read_text()


def test_a_pause_of_all_nodes_causes_no_election(nodes):
    before = terms(nodes)

    for seconds in (1, 3, 10):
        with injection.together(*map(injection.frozen, nodes)):
            time.sleep(seconds)
        keep_publishing(nodes, AFTERMATH_SECONDS)

        wait_until_writable(nodes)
        assert terms(nodes) == before, f"after a pause of {seconds} s"
