#!/usr/bin/env python3
"""Makes `cluster.zip` and `cluster-encrypted.zip` in a directory of tests/releases.

    make_samples.py OLD_BINARY --to tests/releases/1.0.0-rc.3
    make_samples.py OLD_BINARY --restart-with NEW_BINARY [--restart-with OLD_BINARY]

Three nodes of OLD_BINARY store data before and after a snapshot, and are killed one by one. So
each has applied another entry, and the leader has one that is not committed. The archive has their
data directories, the key file, and `expected.json`.

The data has the addresses of the nodes, so a test cannot start all three again. `--restart-with`
does that here: each binary in turn must serve all acknowledged data, with one state hash.
"""

import argparse
import contextlib
import json
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
import zipfile
from pathlib import Path

NODES = ["n1", "n2", "n3"]
CONFIG = "/nacos/v1/cs/configs?group=G&dataId="
INSTANCE = "/nacos/v1/ns/instance?ephemeral=false&ip=127.0.0.9&port=80&serviceName="


def changes(name):
    """Each kind of data under `name`: the requests, and a read with a text that it must show."""
    return [
        (
            [f"POST /nacos/v1/console/namespaces?customNamespaceId={name}&namespaceName={name}"],
            ["/nacos/v1/console/namespaces", name],
        ),
        (
            [
                f"POST /nacos/v1/auth/users?username={name}&password=not-a-secret",
                f"POST /nacos/v1/auth/roles?username={name}&role=role-{name}",
            ],
            ["/nacos/v1/auth/roles?pageNo=1&pageSize=9", f"role-{name}"],
        ),
        (
            [f"POST {CONFIG}{name}&content=first&appName=former"],
            [f"/nacos/v1/cs/history?search=accurate&group=G&dataId={name}", "former"],
        ),
        ([f"POST {CONFIG}{name}&content=second"], [f"{CONFIG}{name}", "second"]),
        (
            [f"POST {CONFIG}{name}&content=for-canaries&tag=canary"],
            [f"{CONFIG}{name}&tag=canary", "for-canaries"],
        ),
        (
            [f"POST {INSTANCE}{name}", f"PUT {INSTANCE}{name}&weight=7.5"],
            [f"/nacos/v1/ns/instance/list?serviceName={name}", "7.5"],
        ),
    ]


def call(port, request):
    method, target = request.split(" ")
    body = b"{}" if target.startswith("/roster/") and method == "POST" else None
    headers = {"Content-Type": "application/json"} if body else {}
    url = f"http://127.0.0.1:{port}{target}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, body, headers, method=method), timeout=30) as got:
        return got.read().decode()


def raft(port):
    return json.loads(call(port, "GET /roster/v1/cluster"))["raft"]


def until(what, holds):
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, KeyError, TypeError):
            if holds():
                return
        time.sleep(0.1)
    raise TimeoutError(what)


def free_port():
    """A main port whose gRPC and cluster ports are free too."""
    while True:
        with socket.socket() as main, socket.socket() as grpc, socket.socket() as peer:
            main.bind(("127.0.0.1", 0))
            port = main.getsockname()[1]
            with contextlib.suppress(OSError, OverflowError):
                grpc.bind(("127.0.0.1", port + 1000))
                peer.bind(("127.0.0.1", port + 1001))
                return port


class Cluster:
    def __init__(self, root, settings):
        self.root = root
        self.settings = settings
        self.ports = {name: free_port() for name in NODES}
        self.processes = {}

    def start(self, binary):
        peers = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        for name, port in self.ports.items():
            command = [binary, "server", "--port", str(port), "--data", self.root / name]
            command += ["--peers", peers, "--raft-election-timeout", "3s", *self.settings]
            command += ["--write-timeout", "5s", "--max-recorder-bytes", "0", "--log", "error"]
            self.processes[name] = subprocess.Popen(command)
        for port in self.ports.values():
            until("ready", lambda port=port: call(port, "GET /nacos/v1/console/health/readiness"))
            until("three voters", lambda port=port: self.count_voters(port) == len(NODES))
        until("a leader", self.leader)

    @staticmethod
    def count_voters(port):
        return sum(member["suffrage"] == "voter" for member in raft(port)["members"])

    def leader(self):
        return next((name for name in NODES if raft(self.ports[name])["role"] == "leader"), None)

    def wait_until_equal(self):
        def states():
            running = [raft(self.ports[name]) for name in self.processes]
            return {(node["appliedIndex"], node["stateHash"]) for node in running}

        until("the same state", lambda: len(states()) == 1)

    def kill(self, *names):
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.wait()


def fill_and_kill(cluster):
    """Returns the content of `expected.json`."""
    leader = cluster.leader()
    behind, follower = (name for name in NODES if name != leader)
    port = cluster.ports[leader]
    reads = []

    def write(name):
        for requests, read in changes(name):
            for request in requests:
                call(port, request)
            reads.append(read)
        cluster.wait_until_equal()

    # Nothing listens at the addresses of the instances.
    call(port, "PUT /nacos/v1/ns/operator/switches?entry=healthCheckEnabled&value=false")
    write("in-snapshot")
    for node in cluster.ports.values():
        call(node, "POST /roster/v1/cluster/snapshot")
        until("a snapshot", lambda node=node: raft(node)["snapshotIndex"])
    write("in-all-logs")
    cluster.kill(behind)
    write("in-two-logs")

    state = raft(port)
    cluster.kill(follower)
    with contextlib.suppress(urllib.error.HTTPError):
        call(port, f"POST {CONFIG}uncommitted&content=maybe")
    cluster.kill(leader)
    return {
        "leader": leader,
        "index": state["appliedIndex"],
        "hash": state["stateHash"],
        "reads": reads,
    }


def restart(cluster, binary, reads):
    cluster.start(binary)
    name = f"written-{len(reads)}"
    call(cluster.ports[cluster.leader()], f"POST {CONFIG}{name}&content={name}")
    reads.append([f"{CONFIG}{name}", name])
    cluster.wait_until_equal()

    for port in cluster.ports.values():
        for target, text in reads:
            shown = call(port, f"GET {target}")
            assert text in shown, f"{target}: {shown}"
    print(f"{binary}: all nodes have all data, and the state {raft(port)['stateHash']}")
    cluster.kill(*NODES)


def make(name, arguments):
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        settings = []
        if name == "cluster-encrypted":
            command = [arguments.binary, "encryption", "add-key", root / "keys"]
            subprocess.run(command, check=True, capture_output=True)
            settings = ["--encryption-key-file", root / "keys"]

        cluster = Cluster(root, settings)
        try:
            cluster.start(arguments.binary)
            expected = fill_and_kill(cluster)
            (root / "expected.json").write_text(json.dumps(expected, indent=2))
            if arguments.to:
                with zipfile.ZipFile(arguments.to / f"{name}.zip", "w", zipfile.ZIP_DEFLATED) as to:
                    for path in sorted(root.rglob("*")):
                        to.write(path, path.relative_to(root))
            for binary in arguments.restart_with:
                restart(cluster, binary, expected["reads"])
        finally:
            cluster.kill(*cluster.processes)


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--to", type=Path)
    parser.add_argument("--restart-with", action="append", default=[])
    arguments = parser.parse_args()
    for name in ["cluster", "cluster-encrypted"]:
        make(name, arguments)


if __name__ == "__main__":
    main()
