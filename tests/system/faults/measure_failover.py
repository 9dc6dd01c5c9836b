"""How long persistent writes pause after `kill -9` of the leader, beside an older binary.

tests/system/run pytest tests/system/faults/measure_failover.py --baseline OLD --log-cli-level=INFO
"""

import http.client
import json
import logging
import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

from harness import HOST
from harness.stage import Stage

ROUNDS = 9
START = 60  # seconds until a node is ready

log = logging.getLogger(__name__)


def publish(node):
    """Publishes a new content. Returns the status, and the seconds that it took."""
    path = f"/nacos/v1/cs/configs?group=g&dataId=failover&content={time.time_ns()}"
    began = time.monotonic()
    with closing(http.client.HTTPConnection(HOST, node.port, timeout=10)) as connection:
        connection.request("POST", path)
        return connection.getresponse().status, time.monotonic() - began


def keep_publishing(node, stop):
    results = []
    while not stop.wait(0.005):
        results.append(publish(node))
    return results


def kill_leader(nodes):
    """Kills and restarts the leader. Returns the results of the writes through the other nodes."""
    while any(publish(node)[0] != 200 for node in nodes):
        time.sleep(0.1)
    address = json.loads(nodes[0].must_get("/roster/v1/cluster"))["raft"]["leader"]
    leader = next(node for node in nodes if node.address == address)
    followers = [node for node in nodes if node is not leader]

    stop = Event()
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(keep_publishing, node, stop) for node in followers]
        try:
            # The pause depends on where the kill falls between two heartbeats.
            time.sleep(random.uniform(1, 1.5))
            leader.kill()
            results = [publish(followers[0])]
        finally:
            stop.set()

    leader.start(START)
    return results + [result for writer in writers for result in writer.result()]


def test_pause_of_writes(roster, pytestconfig, tmp_path):
    baseline = (pytestconfig.option.baseline or roster).resolve()
    with Stage(baseline, tmp_path / "baseline") as old, Stage(roster, tmp_path / "this") as new:
        clusters = {"baseline": old.start_cluster(START), "this": new.start_cluster(START)}
        pauses = {name: [] for name in clusters}
        failures = dict.fromkeys(clusters, 0)
        for _ in range(ROUNDS):
            for name, nodes in clusters.items():
                results = kill_leader(nodes)
                pauses[name].append(round(1000 * max(seconds for _, seconds in results)))
                failures[name] += sum(status != 200 for status, _ in results)

    medians = {name: statistics.median(pauses[name]) for name in clusters}
    for name, median in medians.items():
        log.info("%s: median %d ms of %s, %d failed", name, median, pauses[name], failures[name])
    log.info("ratio: %.2f", medians["this"] / medians["baseline"])
    assert failures["this"] == 0
