"""Three nodes run for an hour without a restart, while all that they store keeps changing."""

import json
import subprocess
import sys
import time

import pytest

from endurance import judge
from endurance.samples import measure
from endurance.workload import SPEED, Workload
from harness.guarded import PASSWORD
from harness.waiting import wait_until

INTERVAL = 10  # seconds between two samples
CLEAN_UP = 300  # seconds until all that the clients left behind has expired
SETTINGS = (
    *("--auth", "on", "--admin-password", PASSWORD),
    # With the defaults, these two would not reach their steady state within an hour.
    *("--max-recorder-bytes", str(8 << 20), "--unstable-snapshot-entries", "250"),
    # A busy machine should delay writes, and not have them repeated.
    *("--write-timeout", "20s"),
    # The gateways must keep their connections.
    *("--rebalance-interval", "0s"),
)


@pytest.mark.timeout(0)
def test_resources_level_off(stage, pytestconfig):
    path = pytestconfig.option.samples
    path.parent.mkdir(parents=True, exist_ok=True)
    nodes = stage.start_cluster(120, *SETTINGS)
    with path.open("w", buffering=1) as file:
        record_run(stage, nodes, pytestconfig.option.minutes * 60, file)

    assert subprocess.run([sys.executable, judge.__file__, path]).returncode == 0


def record_run(stage, nodes, seconds, file):
    start = time.monotonic()

    def record(phase, work):
        sample = {
            "seconds": round((time.monotonic() - start) * SPEED, 1),
            "phase": phase,
            "work": work,
            "nodes": [measure(node) for node in nodes],
        }
        print(json.dumps(sample), file=file)
        return sample

    wait_until(
        lambda: all(judge.HEAP in measure(node) for node in nodes),
        INTERVAL,
        "the size of the heap, which needs a build with `--features heap-metric`",
    )
    record("before", {})
    workload = Workload(nodes)
    stage.callback(workload.stopping.set)
    while time.monotonic() < start + seconds:
        time.sleep(INTERVAL)
        record("load", workload.counts())
    workload.stop()

    deadline = time.monotonic() + CLEAN_UP
    while judge.leftovers(record("after", workload.counts())) and time.monotonic() < deadline:
        time.sleep(INTERVAL)
