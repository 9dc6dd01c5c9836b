"""Checks a node that already runs. pytest collects this file only if it is named."""

import pytest

from frameworks.catalog import PARAMS
from frameworks.shop import Shop
from harness.stage import Stage


@pytest.mark.parametrize("framework", PARAMS)
def test_calls_succeed(framework, tmp_path, pytestconfig):
    address = pytestconfig.option.at
    assert address, "name the node with --at HOST:PORT"

    with Stage(roster=None, directory=tmp_path) as stage:
        shop = Shop(stage, framework, address)
        shop.start()

        # The provider deregisters, so that no instance is left behind.
        with shop.step("end") as tally:
            shop.consumer.catch_up(tally)
            shop.consumer.kill()
            shop.pop_provider().leave()
