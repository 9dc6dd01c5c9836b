"""Roster reads a real r-nacos. A relay between them records all requests."""

import json
import re
import socket
import subprocess
from urllib.parse import urlencode

from stage import HERE, SDKS, WAIT, Cluster, Listener, until
from harness import HOST, Node, Process, free_port, must_be
from relay import Relay

VERSION = "0.8.8"
JAVA = "java-2.5.1"
PROGRAMS = [SDKS["go"], SDKS[JAVA]]
READS = {"ServerCheck", "ConnectionSetup", "HealthCheck", "SubscribeService", "ConfigBatchListen", "ConfigQuery"}
YAML = {"dataId": "shop.yaml", "group": "SHOP"}
JSON = {"dataId": "shop.json", "group": "SHOP", "tenant": "uncreated"}


def install():
    root = HERE / ".cache" / f"rnacos-{VERSION}"
    if not (root / "bin/rnacos").exists():
        subprocess.run(["cargo", "install", f"rnacos@{VERSION}", "--locked", "--debug", "--root", root], check=True)
    return root / "bin/rnacos"


class RNacos(Node):
    def launch(self):
        settings = {"SDK_HOST": HOST, "HTTP_PORT": self.port, "GRPC_PORT": self.port + 1000, "HTTP_CONSOLE_PORT": 0}
        settings |= {"DATA_DIR": "data", "RAFT_NODE_ADDR": f"{HOST}:{self.port + 1000}"}
        env = {"RUST_LOG": "warn"} | {f"RNACOS_{name}": str(value) for name, value in settings.items()}
        self.process = Process("r-nacos", [self.binary], self.directory, env, stdout=subprocess.DEVNULL)

    def ready(self):
        return self.get("/nacos/v1/cs/configs?dataId=ready&group=SHOP&content=yes", "POST") == "true"

    def write(self, method, path, **params):
        until(f"{method} {path}", lambda: self.get(f"/nacos/v1/{path}?{urlencode(params)}", method) in ("ok", "true"))


class Reading:
    def __init__(self, stage, binary):
        self.stage = stage
        self.source = stage.own(RNacos(binary.resolve(), stage.place("r-nacos"), stage.clock))
        port = free_port()
        self.http, self.grpc = (Relay(self.source.port + offset, port=port + offset) for offset in (0, 1000))
        self.url = f"http://{self.http.address}"
        # Both servers probe a persistent instance.
        self.port = stage.enter_context(socket.create_server((HOST, 0))).getsockname()[1]
        self.ledger = {"serviceName": "BANK@@ledger", "namespaceId": "dev", "ip": HOST, "port": self.port, "ephemeral": "false"}

    def instances(self, field, service="orders", group="DEFAULT_GROUP", namespace="public"):
        """A field of each instance as operators see it, by port."""
        query = f"serviceName={group}@@{service}&namespaceId={namespace}&pageNo=1&pageSize=100"
        found = self.roster.read(f"/nacos/v2/ns/catalog/instances?{query}")
        return {one["port"]: one[field] for one in found.get("data", {}).get("instances", [])}

    def persistent(self):
        return self.instances("ephemeral", "ledger", "BANK", "dev")

    def config(self, names):
        found = self.roster.read(f"/nacos/v1/cs/configs?show=all&{urlencode(names)}")
        return [found[field] for field in ("content", "type", "desc") if found.get(field)]

    def differs(self, text):
        until(f"the difference `{text}`", lambda: text in (seen := str(self.roster.status("differences"))) or seen)

    def is_equal(self):
        until("the status", lambda: self.roster.status("state", "held", "differences"), ["following", 0, []])

    def fill(self):
        """both servers start"""
        self.roster = Cluster(self.stage, "roster")
        self.source.start(WAIT)
        self.source.write("POST", "console/namespaces", customNamespaceId="dev", namespaceName="Development")
        self.source.write("POST", "cs/configs", **YAML, content="name: 商店\n", type="yaml", desc="the shop")
        self.source.write("POST", "cs/configs", **JSON, content="{}", type="json")
        self.source.write("POST", "ns/instance", **self.ledger)
        self.java = self.stage.publish(JAVA, self.source, "orders", f"{HOST}:8010")
        self.go = self.stage.publish("go", self.source, "orders", f"{HOST}:8020")

    def check(self):
        """check counts everything, and start needs --read-only"""
        found = json.loads(self.roster.run("migrate", "check", self.url, "--json"))
        wanted = dict(source="r-nacos", isWritable=False, services=2, ephemeralInstances=2, persistentInstances=1, configs=3)
        must_be("check", {name: found[name] for name in wanted}, wanted)
        self.roster.run("migrate", "start", self.url, refusal="--read-only")
        must_be("Roster", (self.instances("ip"), self.config(YAML), self.roster.status("state")), ({}, [], [None]))

    def start(self):
        """start copies instances, namespaces, and configs with their type"""
        self.roster.run("migrate", "start", self.url, "--read-only", "--skip-users", "--hold", "30s")
        must_be("orders", self.instances("healthy"), {8010: True, 8020: True})
        must_be("ledger", self.persistent(), {self.port: False})
        must_be("configs", self.config(YAML) + self.config(JSON), ["name: 商店\n", "yaml", "the shop", "{}", "json"])
        must_be("the namespace", "Development" in self.roster.run("namespace", "list"), True)
        self.stage.publish("go", self.roster.entry, "moved", f"{HOST}:8030")
        self.is_equal()

    def change(self):
        """changes and new services arrive"""
        self.java.command("update 2")
        until("weights", lambda: self.instances("weight"), {8010: 2, 8020: 1})
        self.payments = self.stage.publish("go", self.source, "payments", f"{HOST}:8040")
        until("payments", lambda: self.instances("healthy", "payments"), {8040: True})
        self.source.write("POST", "cs/configs", **YAML, content="a=b", type="properties", desc="other")
        until("the config", lambda: self.config(YAML), ["a=b", "properties", "other"])

    def health(self):
        """health is true, also at the protection threshold"""
        self.java.command("batch")
        truth = {8010: True, 8011: False, 8020: True}
        until("health", lambda: self.instances("healthy"), truth)
        self.source.write("PUT", "ns/service", serviceName="orders", protectThreshold=0.75)
        told = json.loads(self.source.get("/nacos/v1/ns/catalog/instances?serviceName=orders"))["list"]
        must_be("health in the catalog of r-nacos", [one["healthy"] for one in told], [True] * 3)
        settings = "/nacos/v1/ns/service?serviceName=orders"
        until("the threshold", lambda: self.roster.read(settings).get("protectThreshold"), 0.75)
        self.go.command("update 3")
        until("a later change", lambda: self.instances("weight").get(8020), 3)
        must_be("health at the threshold", self.instances("healthy"), truth)

    def disable(self):
        """a disabled instance is left out, and the status says so"""
        instance = {"serviceName": "payments", "ip": HOST, "port": 8040}
        self.source.write("PUT", "ns/instance", **instance, enabled="false")
        until("payments", lambda: self.instances("enabled", "payments"), {})
        self.differs("hides 1 disabled")
        self.source.write("PUT", "ns/instance", **instance, enabled="true")
        until("payments", lambda: self.instances("enabled", "payments"), {8040: True})
        self.is_equal()

    def mix(self):
        """a service has both kinds of instances for a while"""
        visitor = self.ledger | {"port": 8050, "ephemeral": "true"}
        self.source.write("POST", "ns/instance", **visitor)
        self.differs("both kinds")
        until("ledger", lambda: set(self.persistent()), {self.port, 8050})
        self.source.write("DELETE", "ns/instance", **visitor)
        until("ledger", self.persistent, {self.port: False})
        self.is_equal()

    def restart(self):
        """after kill -9 of r-nacos, only the instance goes whose client does not return"""
        listener = Listener(self.stage, "go", self.roster.entry, "orders")
        until("the first list", lambda: len(listener.versions), 3)
        self.source.kill()
        self.payments.kill()
        until("the status", lambda: self.roster.status("state"), ["stale"])
        self.source.start(WAIT)
        until("the status", lambda: self.roster.status("state", "held"), ["following", 1])
        must_be("payments", self.instances("healthy", "payments"), {8040: True})
        until("payments", lambda: self.instances("healthy", "payments"), {})
        must_be("short lists", [one for _, one in listener.lists if not {f"{HOST}:8010", f"{HOST}:8020"} <= set(one)], [])
        must_be("the copies", (self.persistent(), self.config(JSON)), ({self.port: False}, ["{}", "json"]))

    def delete(self):
        """deletions arrive"""
        self.java.kill()
        self.go.command("deregister")
        self.source.write("DELETE", "ns/instance", **self.ledger)
        for names in (YAML, JSON):
            self.source.write("DELETE", "cs/configs", **names)
            until("the config", lambda: self.config(names), [])
        until("instances", lambda: self.instances("ip") | self.persistent(), {})

    def finish(self):
        """finish needs --force, and nothing was ever written"""
        self.roster.run("migrate", "switch-config")
        must_be("a change", self.roster.entry.get("/nacos/v1/cs/configs?dataId=ready&group=SHOP&content=no", "POST"), "true")
        self.roster.run("migrate", "finish", refusal="does not list its clients")
        self.roster.run("migrate", "finish", "--force")
        http, grpc = (b"\n".join(relay.sent).decode("latin-1") for relay in (self.http, self.grpc))
        must_be("HTTP methods", set(re.findall(r"([A-Z]+) \S+ HTTP/1", http)), {"GET"})
        must_be("gRPC requests", set(re.findall(r"((?:[A-Z][a-z]+)+)Request", grpc)), READS)


def play(stage, arguments):
    it = Reading(stage, arguments.rnacos)
    stage.play("r-nacos", it.fill, it.check, it.start, it.change, it.health, it.disable, it.mix, it.restart, it.delete, it.finish)
