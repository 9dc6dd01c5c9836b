"""The faults. Each one is repaired at the end of its `with` block, even if the test fails."""

import os
import shutil
import signal
import subprocess
import time
from contextlib import ExitStack, contextmanager

import pytest

from faults.installation import RECOVERY, START, connections
from harness.node import GRPC, PEER

changes_firewall = pytest.mark.skipif(
    "ISOLATED_NETWORK" not in os.environ or not shutil.which("nft"),
    reason="dropping packets needs nft, and the network namespace of .ci/isolated",
)


@contextmanager
def killed(node):
    node.kill()
    try:
        yield
    finally:
        node.start(START)


@contextmanager
def restarted(node):
    node.stop()
    node.start(START)
    yield


@contextmanager
def frozen(node):
    node.process.child.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.child.send_signal(signal.SIGCONT)


@contextmanager
def unreachable(node, offsets=(0, GRPC), percent=100):
    """Drops this share of the packets from and to these ports of the node."""
    table = f"table ip node{node.port}"
    ports = ", ".join(str(node.port + offset) for offset in offsets)
    drop = "drop" if percent == 100 else f"numgen random mod 100 < {percent} drop"
    rules = f"tcp dport {{ {ports} }} {drop}; tcp sport {{ {ports} }} {drop};"
    chain = f"chain input {{ type filter hook input priority 0; {rules} }};"

    subprocess.run(["nft", f"add {table} {{ {chain} }}"], check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", f"delete {table}"], check=True)


@contextmanager
def cut_off(node, nodes):
    """Drops all packets between the node and the other nodes. Clients still reach all of them."""
    table = f"table ip cut{node.port}"
    ports = ", ".join(str(other.port + PEER) for other in nodes)
    # All nodes have one IP address, and only the output hook knows the sender. But a drop there
    # would be reported to the sender.
    mark = f"meta skgid {node.group} tcp dport {{ {ports} }} meta mark set 1;"
    drop = f"meta mark 1 drop; tcp dport {node.port + PEER} drop;"
    chains = f"chain output {{ type filter hook output priority 0; {mark} }};"
    chains += f"chain input {{ type filter hook input priority 0; {drop} }};"

    subprocess.run(["nft", f"add {table} {{ {chains} }}"], check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", f"delete {table}"], check=True)


@contextmanager
def together(*faults):
    with ExitStack() as stack:
        for fault in faults:
            stack.enter_context(fault)
        yield


@contextmanager
def powered_off(node):
    """Kills the node behind a firewall, so that nobody sees its connections close."""
    try:
        with unreachable(node, (0, GRPC, PEER)):
            node.kill()
            yield
    finally:
        if node.process.child.poll() is not None:
            node.start(START)


@contextmanager
def proxy_restarted(proxy):
    proxy.kill()
    time.sleep(1)
    proxy.start()
    yield


@contextmanager
def reset_requested(nodes):
    # List all connections first, so that a client that has moved is not asked again.
    targets = [(node, connection) for node in nodes for connection in connections(node)]
    for node, connection in targets:
        node.get(f"/nacos/v2/core/loader/reloadClient?connectionId={connection}")
    yield


@contextmanager
def rebalanced(node):
    argv = [node.binary, "cluster", "rebalance", "--server", node.address]
    subprocess.run(argv, stdout=subprocess.DEVNULL, timeout=RECOVERY, check=False)
    yield
