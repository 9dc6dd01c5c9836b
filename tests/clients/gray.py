"""A gray release reaches only its client, also after the leader was killed. The maintainer client manages configs."""

import json
import subprocess
import time

from clients import MAINTAINER
from configs import HEARD, LISTENING, START, digest
from harness import PAUSE, Failure

ID = "gray.txt"
CHOSEN = "127.0.0.9"  # the address that the chosen client names as its own
ELECTION = 20  # seconds until the cluster has a leader


class Release:
    """Two clients listen at different followers. The gray release is for the Java client."""

    def __init__(self, stage, java, other):
        self.stage, self.clients = stage, (java, other)
        self.nodes = list(stage.cluster)

    def roster(self, *words, content=None):
        """Runs `roster config` at the last node. It waits until all listeners have their content."""
        node = self.nodes[-1]
        argv = [node.binary, "config", *words, "--wait", "--server", node.address]
        done = subprocess.run(argv, input=content, capture_output=True, text=True, timeout=60, check=False)
        if done.returncode:
            raise Failure(f"roster config {words[0]}: {done.stderr.strip()}")
        return done.stderr

    def leader(self):
        deadline = self.stage.clock.deadline(ELECTION)
        while time.monotonic() < deadline:
            for node in self.nodes:
                if json.loads(node.get("/roster/v1/cluster") or "{}").get("raft", {}).get("role") == "leader":
                    return node
            time.sleep(PAUSE)
        raise Failure("the cluster has no leader")

    def have(self, chosen, other):
        """Each client reads its content now."""
        for process, content in ((self.chosen, chosen), (self.other, other)):
            process.tell(f"read {ID}")
            if (seen := process.answer("TEXT", HEARD)) != digest(content):
                raise Failure(f"{process.name}: read a text with MD5 {seen}, wanted `{content}`")
            process.expect("OK read", HEARD)

    def release(self, content):
        if "2 of 2 listeners" not in (said := self.roster("set", ID, "-", "--beta-ips", CHOSEN, content=content)):
            raise Failure(f"roster config set: {said}")
        self.chosen.expect(f"CHANGED {ID} {digest(content)}", HEARD)
        self.other.is_quiet(1)
        self.have(content, "old")

    # The scenarios. Each one continues with the state that the previous one left.

    def begin(self):
        for node in self.nodes:
            node.launch("--peers", ",".join(one.address for one in self.nodes))
        for node in self.nodes:
            node.wait_until_ready(ELECTION)
        leader = self.leader()
        self.nodes.sort(key=lambda node: node is not leader)
        own = {"JAVA_TOOL_OPTIONS": f"-Dcom.alibaba.nacos.client.local.ip={CHOSEN}"}
        self.chosen = self.stage.launch(self.clients[0], "configs", env=own, node=self.nodes[1])
        self.other = self.stage.launch(self.clients[1], "configs", node=self.nodes[2])
        for process in (self.chosen, self.other):
            process.expect("READY", START)
            process.command(f"listen {ID}")
        self.roster("set", ID, "-", content="old")
        for process in (self.chosen, self.other):
            process.expect(f"CHANGED {ID} {digest('old')}", LISTENING)
        self.release("new")

    def without_leader(self):
        self.nodes.pop(0).kill()
        self.leader()
        self.have("new", "old")
        self.release("newer")

    def end(self):
        self.roster("stop", ID)
        self.chosen.expect(f"CHANGED {ID} {digest('old')}", HEARD)
        self.release("newest")
        self.roster("promote", ID)
        self.other.expect(f"CHANGED {ID} {digest('newest')}", HEARD)
        self.chosen.is_quiet(1)

    def manage(self):
        MAINTAINER.install(self.stage.clock.deadline(540) - time.monotonic())
        admin = self.stage.launch(MAINTAINER, "manage", node=self.nodes[-1])
        admin.expect("READY", START)
        for command in ("attributes", "search", "history", "beta", "batch", f"listeners {ID} {CHOSEN} {digest('newest')}"):
            admin.command(command, START)
        for process in (admin, self.chosen, self.other):
            process.quit()


def play(stage, report, clients):
    grpc = [client for client in clients if not client.http]
    java = [client for client in grpc if client.name.startswith("java")]
    if java and len(grpc) > 1:
        other = min((client for client in grpc if client is not java[-1]), key=lambda client: client.starts_slowly)
        release = Release(stage, java[-1], other)
        scenarios = {
            "a gray release reaches only one": release.begin,
            "the same after the leader is killed": release.without_leader,
            "it is stopped, and another one is promoted": release.end,
            "the maintainer client manages configs": release.manage,
        }
        all(report.scenario(f"{java[-1].name}, {other.name}: {name}", act) for name, act in scenarios.items())
    for node in stage.cluster:
        node.kill()
