"""The nodes, the proxy and the clients that the faults hit."""

import itertools
import json
import os
import re
import socket
import time
from dataclasses import dataclass

from harness import HOST, ROOT
from harness.node import GRPC, free_port
from harness.process import ClientProcess, Process
from harness.sdks import Sdk
from harness.waiting import PAUSE, lock, wait_until

SERVICE = "orders"
PROVIDERS = 4  # of each SDK
START = 90  # seconds until a node is ready or a client is connected
RECOVERY = 130  # seconds until each provider has moved, and each dead one has left the lists


@dataclass
class Provider:
    sdk: Sdk
    address: str
    process: ClientProcess


class Proxy:
    """HAProxy with the configuration that operators get, on other addresses."""

    def __init__(self, directory, nodes):
        self.port = free_port()
        self.address = f"{HOST}:{self.port}"
        self.directory = directory
        self.process = None

        text = (ROOT / "deploy/proxy/haproxy.cfg").read_text()
        for number, node in enumerate(nodes, 11):
            grpc_server = f"{HOST}:{node.port + GRPC} port {node.port}"
            text = text.replace(f"192.0.2.{number}:9848 port 8848", grpc_server)
            text = text.replace(f"192.0.2.{number}:8848", node.address)
        shift = self.port - 8848
        text = re.sub(r"bind :(\d+)", lambda match: f"bind {HOST}:{int(match[1]) + shift}", text)

        directory.mkdir()
        (directory / "haproxy.cfg").write_text(text)

    def start(self):
        argv = ["haproxy", "-db", "-n", "1000", "-f", "haproxy.cfg"]
        self.process = Process("haproxy", argv, self.directory)

    def is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0

    def kill(self):
        if self.process:
            self.process.kill()


class Installation:
    """Three running nodes, perhaps a proxy, and providers and one subscriber of each SDK."""

    def __init__(self, stage, sdks, *, behind_proxy, providers_per_sdk=PROVIDERS):
        self.providers_per_sdk = providers_per_sdk
        self.stage = stage
        self.sdks = sdks
        self.nodes = stage.start_cluster(START, own_groups="ISOLATED_NETWORK" in os.environ)
        self.servers = ",".join(node.address for node in self.nodes)

        self.proxy = None
        if behind_proxy:
            self.proxy = stage.own(Proxy(stage.path("proxy"), self.nodes))
            self.proxy.start()
            wait_until(self.proxy.is_listening, START, "HAProxy")
            self.servers = self.proxy.address

        self.subscribers = [self.start_client(sdk, "watch") for sdk in sdks]
        self.providers = []
        self.ports = itertools.count(8001)

    def start_client(self, sdk, role, *arguments):
        with lock("faults"):  # clients that start together would starve those that run
            client = self.stage.launch(sdk, self.servers, role, SERVICE, *arguments)
            client.expect("READY", START)
        return client

    def fill_up(self):
        """Replaces killed providers, and waits until subscribers list exactly the living ones."""
        for sdk in self.sdks:
            while len(filter_by_sdk(self.providers, sdk)) < self.providers_per_sdk:
                address = f"127.9.0.1:{next(self.ports)}"
                process = self.start_client(sdk, "publish", address)
                self.providers.append(Provider(sdk, address, process))

        deadline = time.monotonic() + RECOVERY
        while late := self.late_subscribers():
            assert time.monotonic() < deadline, f"{late} have wrong lists after {RECOVERY} s"
            time.sleep(PAUSE)
        wait_until(self.is_whole, RECOVERY, "the whole cluster")

    def is_whole(self):
        """Whether all nodes and providers have reconnected, and all lists are right."""
        living = {provider.address for provider in self.providers}
        for node in self.nodes:
            status = node.get("/roster/v1/cluster")
            if not status or any(peer["state"] != "up" for peer in json.loads(status)["peers"]):
                return False

        at_nodes = itertools.chain.from_iterable(map(self.providers_at, self.nodes))
        connected = {provider.address for provider in at_nodes}
        return connected == living and all(healthy_addresses(node) == living for node in self.nodes)

    def late_subscribers(self):
        living = {provider.address for provider in self.providers}
        return [client.name for client in self.subscribers if pushed_lists(client)[-1:] != [living]]

    def kill(self, provider):
        provider.process.kill()
        self.providers.remove(provider)

    def gather(self, sdk, node):
        """Replaces the providers of an SDK until all of them have chosen this node."""
        for _ in range(25 * PROVIDERS):
            present = self.providers_at(node)
            absent = [each for each in filter_by_sdk(self.providers, sdk) if each not in present]
            if not absent:
                return
            self.kill(absent[0])
            self.fill_up()
        raise AssertionError(f"{sdk.name} does not choose {node.address}")

    def providers_at(self, node):
        """The providers that are connected to a node. Those over HTTP call all nodes."""
        # Ask all nodes, because one that was just frozen does not know yet who has left it.
        connection_of = registrations(*self.nodes)
        local_connections = connections(node)
        return [
            provider
            for provider in self.providers
            if provider.sdk.http or connection_of.get(provider.address) in local_connections
        ]

    def sdks_at(self, node):
        return {provider.sdk for provider in self.providers_at(node)}


def filter_by_sdk(providers, sdk):
    return [provider for provider in providers if provider.sdk is sdk]


def read(node, path):
    body = node.get("/nacos" + path)
    assert body is not None, f"the healthy node {node.address} does not answer {path}"
    return json.loads(body)


def connections(node):
    return set(read(node, "/v2/core/loader/current"))


def registrations(*nodes):
    """For each address, the newest connection that has registered it."""
    path = f"/v2/ns/client/service/publisher/list?serviceName={SERVICE}"
    rows = [row for node in nodes for row in read(node, path)["data"]]
    return dict(sorted((f"{row['ip']}:{row['port']}", row["clientId"]) for row in rows))


def healthy_addresses(node):
    hosts = read(node, f"/v1/ns/instance/list?serviceName={SERVICE}")["hosts"]
    return {f"{host['ip']}:{host['port']}" for host in hosts if host["healthy"]}


def pushed_lists(subscriber, since=0):
    """The healthy addresses of each list that a listener has got."""
    lists = []
    for printed_at, line in subscriber.history:
        if printed_at >= since and line.startswith("LIST "):
            entries = line.split()[1].split(",")
            healthy = [entry for entry in entries if entry != "-" and not entry.endswith("!")]
            lists.append({entry.split("/")[0] for entry in healthy})
    return lists
