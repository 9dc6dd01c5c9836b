"""Each SDK logs in, and finds that the server is up."""

import pytest

from clients.pairs import UP
from harness.sdks import ALL, GO, JAVA_1, JAVA_2, JAVA_3

CREDENTIALS = {"NACOS_USERNAME": "nacos", "NACOS_PASSWORD": "nacos"}
CONTEXT_PATH = "/registry/nacos"


@pytest.mark.parametrize("sdk", ALL)
def test_login(stage, node, sdk):
    answers = stage.query(sdk, node.address, "login", CREDENTIALS)

    assert answers["STATUS"] in UP


@pytest.mark.parametrize("sdk", [GO, JAVA_1, JAVA_2, JAVA_3])
def test_login_with_another_context_path(stage, sdk):
    node = stage.node("--context-path", CONTEXT_PATH)
    node.start()
    logins_before = node.logins()

    env = {**CREDENTIALS, "NACOS_CONTEXT_PATH": CONTEXT_PATH}
    answers = stage.query(sdk, node.address, "login", env)

    assert answers["STATUS"] in UP
    # gRPC clients also work without a login, so only the node knows whether they logged in.
    assert node.logins() > logins_before
