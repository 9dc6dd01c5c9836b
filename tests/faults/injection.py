"""The faults. Each one is repaired at the end of its `with` block, even if the test fails."""

import signal
import subprocess
import time
from contextlib import contextmanager

from faults.installation import RECOVERY, START, connections
from harness.node import GRPC, PEER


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
def unreachable(node, offsets=(0, GRPC)):
    """Drops all packets from and to these ports of the node."""
    table = f"table ip node{node.port}"
    ports = ", ".join(str(node.port + offset) for offset in offsets)
    rules = f"tcp dport {{ {ports} }} drop; tcp sport {{ {ports} }} drop;"
    chain = f"chain input {{ type filter hook input priority 0; {rules} }};"

    subprocess.run(["nft", f"add {table} {{ {chain} }}"], check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", f"delete {table}"], check=True)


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
