"""Frameworks that ignore health stop calling a frozen provider while it is only suspected."""

import pytest

from frameworks.freezing import DUBBO, SOFARPC, Deployment
from frameworks.shop import STEP, Tally
from harness.waiting import wait_until

PARAMS = [
    pytest.param(DUBBO, id="dubbo", marks=pytest.mark.needs(DUBBO.framework.project)),
    pytest.param(SOFARPC, id="sofarpc", marks=pytest.mark.needs(SOFARPC.framework.project)),
]


@pytest.mark.parametrize("application", PARAMS)
def test_a_suspected_provider_gets_no_calls(stage, application):
    # The node never removes the provider, so only the suspicion can end its calls.
    node = stage.node("--keepalive-interval", "1h")
    node.start()
    deployment = Deployment(stage, node, application)
    port, _ = deployment.ports

    with deployment.frozen(port):
        wait_until(lambda: not deployment.health_for_clients(port), STEP, "lists without it")

        # Each call of the frozen provider fails, so a long run of answers shows that it gets none.
        deployment.skip_calls()
        for consumer in deployment.consumers.values():
            consumer.until_steady(Tally())
        assert deployment.health_for_operators(port) == [False] * len(application.services)

    deployment.until_used_again(port)
