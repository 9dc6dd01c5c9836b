"""Each deliberate bug of `src/engine/failpoints.rs` must be found.

`--roster` must name a debug build with the feature `failpoints`.
"""

import os
import re
import subprocess

import pytest

from harness import ROOT
from harness.chaos import ChaosRun, promises
from harness.stage import START


@pytest.mark.parametrize(
    ("failpoint", "faults", "promise"),
    [
        ("acknowledge-before-commit", "kill-leader", "linearizable"),
        ("drop-sync", "kill-follower", "one-view"),
        ("forget-lease", "pause,slow-restart", "discoverable"),
        ("push-old-view", "kill-follower", "never-back"),
    ],
)
def test_chaos_finds_the_bug(stage, failpoint, faults, promise):
    if b"FAILPOINT" not in stage.roster.read_bytes():
        pytest.fail(f"{stage.roster} lacks the feature `failpoints`", pytrace=False)

    run = ChaosRun(stage, "--faults", faults, "--duration", "30s", env={"FAILPOINT": failpoint})

    assert promise in promises(run.finish("failed"), "broken")


def test_chaos_at_a_deployed_cluster_finds_frozen_providers_that_stay_listed(stage, monkeypatch):
    monkeypatch.setenv("FAILPOINT", "list-suspects")
    servers = ",".join(node.address for node in stage.start_cluster(START))

    run = ChaosRun(stage, "--server", servers, "--duration", "40s")

    assert "no-ghosts" in promises(run.finish("failed"), "broken")


@pytest.mark.needs("cargo")
@pytest.mark.timeout(1800)  # it may have to compile the test
def test_power_cuts_find_a_skipped_sync():
    test = "power_cut::acknowledged_data_survives_every_power_cut"
    result = subprocess.run(
        ["cargo", "test", "--locked", "--features", "failpoints", "--test", "cluster", test],
        cwd=ROOT,
        env=os.environ | {"FAILPOINT": "skip-sync", "POWER_CUTS": "50"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )

    # A failed build or a crash of the writer would have an exit code too, but not this message.
    assert result.returncode != 0, result.stdout
    assert re.search(r"step \d+ of \d+: the log is .* must at least be", result.stdout), (
        result.stdout
    )
