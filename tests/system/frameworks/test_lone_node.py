"""Applications start at a node that may have missed configs, although some of theirs are absent."""

from dataclasses import replace

import pytest

from frameworks.catalog import SPRING, SPRING_HOXTON
from frameworks.shop import START, STEP, Shop
from harness.waiting import wait_until

OPTIONAL_IMPORT = replace(SPRING, settings=("spring.config.import=optional:nacos:absent.yaml",))


@pytest.mark.parametrize(
    "framework",
    [
        pytest.param(framework, id=framework.name, marks=pytest.mark.needs(framework.project))
        for framework in (OPTIONAL_IMPORT, SPRING_HOXTON)
    ],
)
def test_spring_starts_without_its_optional_configs(stage, framework):
    lone = stage.start_lone_node(START)

    [port] = Shop(stage, framework, lone.address).add_providers(1)

    def is_registered():
        return f'"port":{port}' in (lone.get("/nacos/v1/ns/instance/list?serviceName=orders") or "")

    wait_until(is_registered, STEP, "the instance")
