"""Failover does not depend on DNS, even if the nodes know each other only by name."""

import json
import signal

import pytest

from faults.installation import START
from faults.test_elections import wait_until_writable
from harness import HOST
from harness.name_server import NEEDS_NAME_SERVER, NameServer

pytestmark = NEEDS_NAME_SERVER


@pytest.mark.parametrize("outage", [signal.SIGKILL, signal.SIGSTOP], ids=["refuses", "hangs"])
def test_the_leader_hands_over_while_dns_is_down(stage, outage):
    nodes = {f"node{number}.roster.test": stage.node() for number in range(3)}
    dns = NameServer(stage, dict.fromkeys(nodes, [HOST]))
    by_address = {f"{name}:{node.port}": node for name, node in nodes.items()}
    for address, node in by_address.items():
        node.prefix = dns.prefix
        node.launch("--peers", ",".join(by_address), "--advertise", address)
    for node in nodes.values():
        node.wait_until_ready(START)
    wait_until_writable(nodes.values())

    dns.child.send_signal(outage)
    status = json.loads(node.must_get("/roster/v1/cluster"))
    by_address.pop(status["raft"]["leader"]).stop()

    wait_until_writable(by_address.values())
