"""Dubbo works without a login, with the grants that the guide gives for it."""

import os
import re
import shlex
import subprocess

import pytest

from frameworks.catalog import PARAMS
from frameworks.shop import Shop
from harness import ROOT

PASSWORD = "long-enough"


def grants_of_the_guide():
    """The commands of the guide, for the two applications of the shop."""
    guide = (ROOT / "docs/guides/authentication.md").read_text()
    commands = re.findall(r"^roster (role grant ROLE_ANONYMOUS .*)$", guide, re.MULTILINE)
    return {
        command.replace("APPLICATION", application)
        for command in commands
        for application in ("orders-app", "shop-app")
    }


@pytest.mark.timeout(900)
@pytest.mark.parametrize("framework", [each for each in PARAMS if each.id.startswith("dubbo")])
def test_dubbo_needs_only_the_grants_of_the_guide(stage, framework):
    node = stage.node("--auth=on", f"--admin-password={PASSWORD}", "--anonymous-namespaces=public")
    node.start()

    def roster(command):
        argv = [stage.roster, *shlex.split(command), "--server", node.address]
        login = {**os.environ, "ROSTER_LOGIN": f"nacos:{PASSWORD}"}
        return subprocess.run(argv, env=login, check=True, capture_output=True, text=True).stdout

    for command in grants_of_the_guide():
        roster(command)

    Shop(stage, framework, node.address).start()
    assert "ROLE_ANONYMOUS" not in roster("user denied")
