"""A node that loses its last peer drops no provider whose lease is still running.

The Python SDK registers again only every 30 s, so it is the one that an evacuation can starve.
"""

import time

import pytest

from faults import injection
from faults.installation import Installation, healthy_addresses
from harness.sdks import PYTHON
from harness.waiting import PAUSE

PROVIDERS = 24
GAP = 5  # seconds between the two faults
WATCHED = 110  # seconds. It is more than the lease and its extension for a silent member


def second_crash(node, _nodes):
    return injection.killed(node)


@pytest.mark.needs(PYTHON)
@pytest.mark.parametrize(
    "second_fault",
    [second_crash, pytest.param(injection.cut_off, marks=injection.changes_firewall)],
)
def test_python_providers_stay_listed(stage, second_fault):
    installation = Installation(stage, [PYTHON], behind_proxy=False, providers_per_sdk=PROVIDERS)
    installation.fill_up()
    living = {provider.address for provider in installation.providers}
    nodes = installation.nodes
    survivor, second, first = sorted(nodes, key=lambda node: len(installation.providers_at(node)))

    first.kill()
    time.sleep(GAP)
    dropped = set()
    with second_fault(second, nodes):
        end = time.monotonic() + WATCHED
        while time.monotonic() < end:
            dropped |= living - healthy_addresses(survivor)
            time.sleep(PAUSE)

    assert not dropped, f"{len(dropped)} of {PROVIDERS} providers were dropped"
