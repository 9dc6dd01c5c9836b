"""One Keycloak and one realm for all tests, and a node and a browser for each."""

import json
import os
import shlex

import pytest

from harness.process import ClientProcess
from harness.stage import START, Stage
from keycloak import guide
from keycloak.server import BROWSER, CHROMIUM, KEYCLOAK, Realm, SignOnNode


@pytest.fixture(scope="session")
def realm(roster, tmp_path_factory):
    directory = tmp_path_factory.mktemp("keycloak")
    with Stage(roster, directory) as stage:
        realm = Realm(os.environ.get("KEYCLOAK_URL") or KEYCLOAK.start(stage), directory)
        realm.set_up()
        yield realm


@pytest.fixture
def node(stage, realm):
    node = stage.own(SignOnNode(stage.roster, stage.path("node"), realm))
    node.start(START)
    _, *words = shlex.split(guide.block("Connect the provider", "sh"))
    node.command(*words)
    return node


@pytest.fixture
def browser(stage):
    """A function that takes a step of `browser/client.js`, and returns the text of the page."""
    directory = stage.path("browser")
    process = stage.own(ClientProcess("browser", [*BROWSER.argv(directory), CHROMIUM], directory))

    def step(*words):
        process.tell(json.dumps(words))
        return json.loads(process.answer("PAGE", 3 * START))

    yield step
    process.child.stdin.close()
    process.ends(START)
