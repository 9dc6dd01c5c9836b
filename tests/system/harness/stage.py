"""The owner of the processes of a test."""

import itertools
import logging
import os
import sys
from contextlib import ExitStack

from harness import HOST
from harness.node import Node, free_port
from harness.process import ClientProcess
from harness.waiting import semaphore, wait_until

START = 60  # seconds until a client is connected, while others start too
WARM_UP = 10  # seconds after which a silent client lets the next one start
CORES = len(os.sched_getaffinity(0)) if sys.platform == "linux" else 2

log = logging.getLogger(__name__)


class Stage(ExitStack):
    """Gives each node and client a directory, and kills them all on exit."""

    def __init__(self, roster, directory):
        super().__init__()
        self.roster = roster
        self.directory = directory
        self._numbers = itertools.count(1)
        log.info("nodes and clients write their logs to %s", directory)

    def path(self, name):
        """An unused path for the directory of a process."""
        return self.directory / f"{next(self._numbers):03}-{name}"

    def own(self, process):
        """Returns the process or node, and kills it on exit."""
        self.callback(process.kill)
        return process

    def node(self, *settings):
        """A node that is not started yet."""
        return self.own(Node(self.roster, self.path("node"), *settings))

    def start_cluster(self, seconds, *settings, own_groups=False):
        """Starts three nodes as a cluster, and waits until they are ready."""
        nodes = [self.node() for _ in range(3)]
        peers = ",".join(node.address for node in nodes)
        for node in nodes:
            node.settings = ("--peers", peers, *settings)
            node.group = node.port if own_groups else None
            node.launch()
        for node in nodes:
            node.wait_until_ready(seconds)
        return nodes

    def start_lone_node(self, seconds):
        """Restarts one node of a cluster that is down. It cannot know what it has missed."""
        nodes = self.start_cluster(seconds)
        # A write that a node has answered shows that it has the data of its cluster.
        write = "/nacos/v1/cs/configs?dataId=old&group=DEFAULT_GROUP&content=old"
        wait_until(lambda: nodes[0].get(write, "POST"), seconds, "a stored config")
        for node in nodes:
            node.stop()

        nodes[0].launch("--startup-sync-timeout", "1s", "--unstable-recovery-limit", "1s")
        nodes[0].wait_until_ready(seconds)
        return nodes[0]

    def start_node_without_data(self, *settings, port=None):
        """Starts a node that never reaches its cluster, as a replacement behind a firewall."""
        node = self.node()
        node.port = port or node.port
        node.launch("--join", f"{HOST}:{free_port()}", "--advertise", node.address, *settings)
        wait_until(lambda: node.get("/roster/v1/cluster"), START, "the node without data")
        return node

    def launch(self, sdk, server, role, *arguments, env=None):
        """Starts the test client of an SDK. `server` is one address, or several with commas."""
        name = f"{sdk.name} {role}"
        directory = self.path(f"{sdk.name}-{role}")
        argv = [*sdk.argv(directory), server, role, *arguments]
        if not sdk.starts_slowly:
            return self.own(ClientProcess(name, argv, directory, env))

        # Twenty JVMs that start at once would starve the clients whose deadlines are running.
        with semaphore("start", CORES):
            process = self.own(ClientProcess(name, argv, directory, env))
            process.started.wait(WARM_UP)
        return process

    def query(self, sdk, server, service, env=None):
        """What a new client with the role `query` prints, by the first word of each line."""
        process = self.launch(sdk, server, "query", service, env=env)
        words = ("STATUS", "ALL", "HEALTHY", "EAST", "SERVICES")
        answers = {word: process.answer(word, START) for word in words}
        process.ends(10)
        return answers
