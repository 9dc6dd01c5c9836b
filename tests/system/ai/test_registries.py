"""Real clients of the MCP and A2A registries, against three nodes with authentication."""

import base64
import json
import re
import subprocess
import time

import pytest

from ai.programs import JAVA, JAVA_MAINTAINER, JAVA_WITHOUT_LOGIN, PYTHON
from harness import ROOT
from harness.node import free_port
from harness.process import Process
from harness.stage import START
from harness.waiting import wait_for_value, wait_until

ADMIN_PASSWORD = "the password of the admin"
LOGIN = {"NACOS_USERNAME": "app", "NACOS_PASSWORD": "the-password-of-app"}
POLL = 10  # seconds between the queries of a subscriber
TUTORIAL = ROOT / "docs/tutorials/mcp.md"
CALCULATOR = "/nacos/v3/admin/ai/mcp?mcpName=calculator"


@pytest.fixture
def nodes(stage, monkeypatch, request):
    """Three nodes, and a user with the permissions that the documentation recommends."""
    monkeypatch.setenv("ROSTER_ADMIN_PASSWORD", ADMIN_PASSWORD)
    settings, role = ["--auth", "on"], "apps"
    if "sdk" in request.fixturenames and request.getfixturevalue("sdk") is JAVA_WITHOUT_LOGIN:
        settings, role = [*settings, "--anonymous-namespaces", "public"], "ROLE_ANONYMOUS"
    nodes = stage.start_cluster(START, *settings)
    login = base64.b64encode(f"nacos:{ADMIN_PASSWORD}".encode()).decode()
    for node in nodes:
        node.headers = {"Authorization": f"Basic {login}"}

    for change in [
        f"user?username=app&password={LOGIN['NACOS_PASSWORD']}",
        "role?role=apps&username=app",
        f"permission?role={role}&action=rw&resource=public:mcp-*:*",
        f"permission?role={role}&action=rw&resource=public:agent*:*",
        f"permission?role={role}&action=rw&resource=public:DEFAULT_GROUP:naming/calculator::*",
    ]:
        path = f"/nacos/v3/auth/{change}"
        wait_until(lambda path=path: nodes[0].get(path, "POST"), START, change)
    for node in nodes:
        # An administrative request catches up with the leader.
        wait_until(lambda node=node: node.get("/roster/v1/access/accounts"), START, "the user")
    return nodes


def addresses(nodes):
    return ",".join(node.address for node in nodes)


def kill_leader(nodes):
    """Kills the leader, and returns the other nodes."""
    address = json.loads(nodes[0].must_get("/roster/v1/cluster"))["raft"]["leader"]
    (leader,) = (node for node in nodes if node.address == address)
    leader.kill()
    return [node for node in nodes if node is not leader]


def connect(stage, sdk, nodes):
    client = stage.launch(sdk, addresses(nodes), "sdk", env=LOGIN)
    client.expect("READY", START)
    return client


def ask(client, command):
    client.tell(command)
    return client.answer("RESULT", START)


def do(client, *commands):
    for command in commands:
        assert ask(client, command) == "ok", command


def planner_interfaces(node):
    card = json.loads(node.get("/nacos/v3/admin/ai/a2a?agentName=planner") or "{}").get("data", {})
    return len(card.get("supportedInterfaces", []))


def events(client):
    return [line for _, line in client.history if line.startswith(("SERVER", "CARD"))]


@pytest.mark.parametrize("sdk", [*JAVA, JAVA_WITHOUT_LOGIN, PYTHON])
def test_sdk(stage, nodes, sdk):
    first, second, reader = (connect(stage, sdk, nodes) for _ in range(3))
    assert ask(reader, "get-server forecast") == "error 404"
    assert ask(reader, "get-card planner") == "error 404"

    # Two replicas start at the same moment.
    for command in ["release-server forecast 1.0.0 by-city", "release-card planner 1.0.0"]:
        for replica in (first, second):
            replica.tell(command)
        assert [replica.answer("RESULT", START) for replica in (first, second)] == ["ok", "ok"]
    ports = {first: 8001, second: 8002}
    for replica in (second, first):
        do(
            replica,
            f"register-server forecast 1.0.0 {ports[replica]}",
            f"register-agent planner 1.0.0 {ports[replica]}",
        )
    assert ask(first, "release-server forecast 1.0.0 other") == "error 409"
    do(first, "release-server forecast 2.0.0 by-region", "release-card planner 2.0.0")

    server = "1.0.0 by-city [8001,8002]"
    wait_for_value(lambda: ask(reader, "get-server forecast"), server)
    for node in nodes:
        wait_for_value(lambda node=node: planner_interfaces(node), 2)

    # The reader's address decides which replica it calls. From here on, that one is `first`.
    card = ask(reader, "get-card planner")
    if card.endswith(str(ports[second])):
        first, second = second, first
    assert card == f"1.0.0 http://127.0.0.5:{ports[first]}"
    assert ask(reader, "get-server forecast 2.0.0") == "2.0.0 by-region []"
    assert ask(reader, "get-card planner 2.0.0") == "2.0.0 http://released"
    assert ask(reader, "get-server forecast 3.0.0") == "error 404"

    # Neither polls nor the loss of the leader may look like a change.
    do(reader, "subscribe-server forecast", "subscribe-card planner")
    time.sleep(POLL + 2)
    before = events(reader)
    assert set(before) <= {f"SERVER {server}", f"CARD {card}"}
    survivors = kill_leader(nodes)
    time.sleep(2 * POLL + 2)
    assert events(reader) == before
    wait_for_value(lambda: ask(first, "release-server forecast 3.0.0 by-hour"), "ok")

    do(first, f"deregister-agent planner 1.0.0 {ports[first]}")
    if sdk is PYTHON:  # it cannot deregister an MCP endpoint
        first.kill()
    else:
        do(first, f"deregister-server forecast - {ports[first]}")
    left = ports[second]
    changes = [f"CARD 1.0.0 http://127.0.0.5:{left}", f"SERVER 1.0.0 by-city [{left}]"]
    wait_for_value(lambda: sorted(events(reader)[len(before) :]), changes)

    if sdk is not PYTHON:  # it has no batches
        do(first, "register-agent planner 2.0.0 9002,9001")
        batch = {f"2.0.0 http://127.0.0.5:{port}" for port in (9001, 9002)}
        wait_until(lambda: ask(reader, "get-card planner 2.0.0") in batch, START, "the batch")

    # When the last replica of the first version is replaced, subscribers follow to the next one.
    upgraded = connect(stage, sdk, survivors)
    do(upgraded, "register-server forecast 2.0.0 8003")
    second.kill()
    wait_until(lambda: "SERVER 2.0.0 by-region [8003]" in events(reader), START, "the next version")


@pytest.mark.parametrize("sdk", [JAVA_MAINTAINER, PYTHON])
def test_maintainer_sdk(stage, nodes, sdk):
    client = stage.launch(sdk, addresses(nodes), "maintainer", env=LOGIN)

    for word, expected in [
        ("UNKNOWN", "404"),
        ("EXISTS", "409"),
        ("SERVER", "2.0.0 find 8000"),
        ("FOUND", "managed"),
        ("LEFT", "0"),
        ("CARD", "2.0.0"),
        ("LATEST", "2.0.0"),
        ("FOUND", "managed"),
        ("CARD", "1.0.0"),
    ]:
        assert client.answer(word, START) == expected, word


class Tutorial:
    """Runs the programs of the tutorial, with the addresses and the credentials of the test."""

    def __init__(self, stage, nodes):
        self.stage = stage
        self.directory = stage.path("tutorial")
        self.directory.mkdir()
        self.env = {**LOGIN, "HOME": str(self.directory)}
        blocks = re.findall(r"```python\n(.*?)```", TUTORIAL.read_text(), re.DOTALL)
        for name, code in zip(["calculator.py", "ask.py"], blocks, strict=True):
            code = code.replace("127.0.0.1:8848,127.0.0.1:8858,127.0.0.1:8868", addresses(nodes))
            (self.directory / name).write_text(code)

    def argv(self, name, *arguments):
        return [PYTHON.built / "bin/python", self.directory / name, *map(str, arguments)]

    def serve(self, port, version="1.0.0"):
        name = f"calculator-{port}.py"
        code = (self.directory / "calculator.py").read_text()
        (self.directory / name).write_text(code.replace('"1.0.0"', f'"{version}"'))
        argv = self.argv(name, port)
        directory = self.stage.path("calculator")
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
        return self.stage.own(Process("calculator", argv, directory, self.env, **quiet))

    def ask(self):
        result = subprocess.run(
            self.argv("ask.py"), env=self.env, capture_output=True, text=True, timeout=2 * START
        )
        return result.stdout.strip() or result.stderr


def calculator(node):
    return json.loads(node.get(CALCULATOR) or "{}").get("data", {})


def calculator_ports(node):
    return [endpoint["port"] for endpoint in calculator(node).get("backendEndpoints", [])]


@pytest.mark.needs(PYTHON)
def test_tool_calls_before_and_after_the_leader_is_killed(stage, nodes):
    tutorial = Tutorial(stage, nodes)
    ports = sorted([free_port(), free_port()])
    first, second = (tutorial.serve(port) for port in ports)
    wait_for_value(lambda: calculator_ports(nodes[0]), ports, 2 * START)
    assert tutorial.ask() == f"http://127.0.0.1:{ports[0]}/mcp says that 2 + 3 = 5"

    survivors = kill_leader(nodes)
    assert tutorial.ask() == f"http://127.0.0.1:{ports[0]}/mcp says that 2 + 3 = 5"
    first.kill()
    for node in survivors:
        wait_for_value(lambda node=node: calculator_ports(node), ports[1:], 2 * START)
    assert tutorial.ask() == f"http://127.0.0.1:{ports[1]}/mcp says that 2 + 3 = 5"

    env = {**LOGIN, "HOME": str(tutorial.directory)}
    router = stage.launch(PYTHON, survivors[0].address, "router", env=env)
    assert router.answer("CALLED", 2 * START) == "calculator 5"
    assert router.answer("UPDATED", START) == "True"
    assert calculator(survivors[1])["toolSpec"]["tools"][0]["description"] == "Written back"
    assert calculator_ports(survivors[1]) == ports[1:]

    # The server stays reachable after its first version bump, even though the router has written.
    port = free_port()
    tutorial.serve(port, "1.1.0")
    second.kill()
    for node in survivors:
        wait_for_value(lambda node=node: calculator_ports(node), [port], 2 * START)
    assert tutorial.ask() == f"http://127.0.0.1:{port}/mcp says that 2 + 3 = 5"
