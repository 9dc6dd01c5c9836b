"""Counts the failed calls when a provider freezes, with and without suspicion. See README.md.

pytest collects this file only if it is named.
"""

import logging
import math
import statistics
import time
from collections import defaultdict
from functools import partial

import pytest

from frameworks.freezing import DUBBO, SOFARPC, SPRING, Deployment
from frameworks.shop import STEP
from harness.stage import CORES, Stage
from harness.waiting import in_parallel, semaphore, wait_until

APPLICATIONS = [SPRING, DUBBO, SOFARPC]
# A consumer that waits for each timeout would make fewer calls, and so hide the failures.
FIXED_RATE = "shop.concurrent=true"
CALL_TIMEOUT = 5  # seconds, as in Calls.java
PAUSES = (2, 5, 10)  # seconds
NOISE = 3  # standard deviations

log = logging.getLogger(__name__)


class Site:
    """A node with all applications, and their failed calls in each round."""

    def __init__(self, name, stage):
        self.name = name
        self.stage = stage
        self.node = stage.node()
        self.node.start()
        self.deployments = []
        self.freezes = defaultdict(list)  # by consumer
        self.pauses = defaultdict(list)  # by consumer and length

    def deploy(self, application):
        with semaphore("start", CORES):  # programs that start together would starve the nodes
            self.deployments.append(Deployment(self.stage, self.node, application, FIXED_RATE))

    def measure(self, deployment, rounds):
        """The freezes come first, because a provider that has come back gets more time."""
        ports = [deployment.ports[number % 2] for number in range(rounds)]
        deployment.skip_calls()
        if deployment.application is not SPRING:
            for port in ports:
                self.freeze(deployment, port)
        if deployment.application is not SOFARPC:
            for port in ports:
                for seconds in reversed(PAUSES):
                    self.pause(deployment, port, seconds)

    def freeze(self, deployment, port):
        """Freezes a provider until it is removed, and its last calls have timed out."""
        with deployment.frozen(port):
            wait_until(lambda: not deployment.health_for_operators(port), STEP, "the removal", 1)
            time.sleep(CALL_TIMEOUT)

        for consumer, failed in deployment.until_used_again(port).items():
            log.info("%s, %s, freeze: %d calls failed", self.name, consumer, failed)
            self.freezes[consumer].append(failed)

    def pause(self, deployment, port, seconds):
        with deployment.frozen(port):
            time.sleep(seconds)

        for consumer, failed in deployment.until_used_again(port).items():
            log.info("%s, %s, pause of %d s: %d calls failed", self.name, consumer, seconds, failed)
            self.pauses[consumer, seconds].append(failed)


def is_within_noise(before, now):
    """Consumers choose providers at random, so a count of failures varies by its square root."""
    return now - before <= NOISE * math.sqrt(before + now)


@pytest.mark.timeout(3600)
@pytest.mark.needs(*(application.framework.project for application in APPLICATIONS))
def test_failed_calls(without_suspicion, roster, tmp_path, pytestconfig, add_row):
    rounds = pytestconfig.option.rounds
    with (
        Stage(without_suspicion, tmp_path / "off") as first,
        Stage(roster, tmp_path / "on") as second,
    ):
        off, on = sites = Site("without suspicion", first), Site("with suspicion", second)
        in_parallel(partial(site.deploy, each) for each in APPLICATIONS for site in sites)
        log.info("all programs run")
        in_parallel(
            partial(site.measure, deployment, rounds)
            for site in sites
            for deployment in site.deployments
        )

    missed = []
    for consumer in sorted(off.freezes):
        name = f"failed calls of {consumer}, one of two providers freezes, median of {rounds}"
        before, now = (statistics.median(site.freezes[consumer]) for site in (off, on))
        add_row(name, before, now, "1/3")
        if not before or now > before / 3:
            missed.append(name)

    for consumer, seconds in sorted(off.pauses):
        name = f"failed calls of {consumer}, one of two pauses for {seconds} s, sum of {rounds}"
        before, now = (sum(site.pauses[consumer, seconds]) for site in (off, on))
        add_row(name, before, now, "1, within the noise")
        if not is_within_noise(before, now):
            missed.append(name)
    assert not missed
