"""SDKs meet a node that lacks the data of its cluster, is outside it, or is cut off."""

import json
import shutil
import socket
import time

import pytest

from clients.configs import ABSENT, LISTENING, md5, read_md5
from harness import HOST
from harness.commands import run
from harness.node import free_port
from harness.sdks import ALL, JAVA_1, JAVA_2, JAVA_3
from harness.stage import START
from harness.waiting import PAUSE, wait_for_value, wait_until

ID = "config.txt"
SECRET = {"ROSTER_PEER_SECRET": "the secret of the cluster"}
OTHER_SECRET = {"ROSTER_PEER_SECRET": "another secret of a cluster"}
# A node that reaches no peer gives up waiting for their data after so long.
SHORT_LIMITS = ("--startup-sync-timeout", "1s", "--unstable-recovery-limit", "1s")
# Seconds for which a node is watched. By then its limits are over, and its clients have tried it.
OBSERVATION = 8
# Seconds until a listener has found a node that serves. One long poll takes 30 s.
MOVED = 100


def start_cluster(stage):
    """Three running nodes with a secret."""
    nodes = [stage.node() for _ in range(3)]
    for node in nodes:
        node.settings = ("--peers", addresses(nodes))
    start(nodes, SECRET)
    return nodes


def start(nodes, secret):
    for node in nodes:
        node.env = secret
        node.launch()
    for node in nodes:
        node.wait_until_ready(START)


def addresses(nodes):
    return ",".join(node.address for node in nodes)


def publish(node, content):
    path = f"/nacos/v1/cs/configs?dataId={ID}&group=DEFAULT_GROUP&content={content}"
    wait_until(lambda: node.get(path, "POST"), START, "a quorum that stores the config")


def start_listener(stage, sdk, nodes, content):
    """A client that listens to the config, and has got this content."""
    listener = stage.launch(sdk, addresses(nodes), "configs")
    listener.expect("READY", START)
    listener.command(f"listen {ID}", START)
    listener.expect(f"CHANGED {ID} {md5(content)}", LISTENING)
    return listener


def is_dns_closed(port):
    """Whether a query for the addresses of `orders` is refused."""
    header = bytes.fromhex("0007 0000 0001 0000 0000 0000")
    question = b"\x06orders\x07service\x05nacos\x00" + bytes.fromhex("0001 0001")
    with socket.socket(type=socket.SOCK_DGRAM) as resolver:
        resolver.settimeout(1)
        resolver.connect((HOST, port))
        resolver.send(header + question)
        try:
            resolver.recv(512)
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return False


@pytest.mark.needs(JAVA_1, JAVA_3)
def test_an_empty_node_that_reaches_no_peer_denies_nothing(stage):
    replaced, other, _ = start_cluster(stage)
    publish(other, "first")
    listeners = [start_listener(stage, sdk, [replaced], "first") for sdk in (JAVA_1, JAVA_3)]

    replaced.kill()
    shutil.rmtree(replaced.directory / "data")
    dns_port = free_port()
    replaced.env = OTHER_SECRET
    replaced.launch("--dns-port", str(dns_port), *SHORT_LIMITS)
    wait_until(lambda: replaced.get("/v3/console/health/liveness"), START, "the empty node")
    wait_until(lambda: is_dns_closed(dns_port), START, "a closed DNS port")

    end = time.monotonic() + OBSERVATION
    while time.monotonic() < end:
        assert not replaced.ready()
        assert is_dns_closed(dns_port)
        time.sleep(PAUSE)

    replaced.kill()
    start([replaced], SECRET)
    publish(other, "second")
    for listener in listeners:
        listener.expect(f"CHANGED {ID} {md5('second')}", MOVED)
        assert f"CHANGED {ID} {ABSENT}" not in [line for _, line in listener.history]


def registered_ports(node):
    body = node.get("/nacos/v1/ns/instance/list?serviceName=orders")
    return body and {host["port"] for host in json.loads(body)["hosts"]}


def is_fenced(node):
    return 'roster_raft_problem{kind="separate-cluster"} 1' in (node.get("/metrics") or "")


@pytest.mark.needs(JAVA_1, JAVA_2, JAVA_3)
def test_providers_pass_an_old_machine_that_returns_after_a_recovery(stage):
    nodes = start_cluster(stage)
    recovered, old, _ = nodes
    publish(recovered, "first")
    for node in nodes:
        node.kill()

    data = recovered.directory / "data"
    run(stage.roster, "cluster", "recover", "--data", data, "--advertise", recovered.address)
    recovered.start(START)
    publish(recovered, "recovered")
    old.launch(*SHORT_LIMITS)
    wait_until(lambda: is_fenced(old), START, "the fence of the old machine")

    # An SDK begins at a random address. Only a provider that knows no other surely asks there.
    misled = stage.launch(JAVA_3, old.address, "publish", "orders", "127.9.0.1:8000")
    sdks = {8001: JAVA_1, 8002: JAVA_2, 8003: JAVA_3}
    providers = [
        stage.launch(sdk, addresses(nodes), "publish", "orders", f"127.9.0.1:{port}")
        for port, sdk in sdks.items()
    ]

    for provider in providers:
        provider.expect("READY", START)
    wait_for_value(lambda: registered_ports(recovered), set(sdks))
    with pytest.raises(AssertionError, match="ended with exit code 1"):
        misled.expect("READY", START)


def has_listener(node):
    body = node.get(f"/nacos/v1/cs/configs/listener?dataId={ID}&group=DEFAULT_GROUP")
    return body and json.loads(body)["lisentersGroupkeyStatus"]


@pytest.mark.long
@pytest.mark.needs(JAVA_1)
def test_long_polls_leave_a_node_that_is_cut_off(stage):
    nodes = start_cluster(stage)
    cut_off, *majority = nodes
    publish(cut_off, "first")
    listener = start_listener(stage, JAVA_1, nodes, "first")

    # The listener comes to the only node that runs. The others then return with another secret.
    for node in majority:
        node.kill()
    wait_until(lambda: has_listener(cut_off), MOVED, "the long poll at the last node")
    start(majority, OTHER_SECRET)

    publish(majority[0], "second")
    listener.expect(f"CHANGED {ID} {md5('second')}", MOVED)


@pytest.mark.parametrize("sdk", ALL)
def test_an_optional_config_does_not_fail_at_a_lone_node(stage, sdk):
    lone = stage.start_lone_node(START)

    reader = stage.launch(sdk, lone.address, "configs")
    reader.expect("READY", START)
    # Java connects with its first read. The second one shows that no SDK retries for long.
    assert read_md5(reader, "first.txt", within=START) == ABSENT
    assert read_md5(reader, "optional.txt") == ABSENT


@pytest.mark.needs(JAVA_2)
def test_java_keeps_the_snapshot_of_a_config_that_a_lone_node_has_missed(stage):
    outdated, *others = nodes = start_cluster(stage)
    outdated.kill()
    publish(others[0], "newer")
    reader = stage.launch(JAVA_2, addresses(nodes), "configs")
    reader.expect("READY", START)
    wait_for_value(lambda: read_md5(reader, ID), md5("newer"), retry_on=AssertionError)

    for node in others:
        node.kill()
    outdated.launch(*SHORT_LIMITS)
    outdated.wait_until_ready(START)
    wait_until(lambda: has_connection(outdated), MOVED, "the client at the lone node")
    assert read_md5(reader, ID) == md5("newer")


def has_connection(node):
    body = node.get("/nacos/v2/core/loader/current")
    return body and json.loads(body)
