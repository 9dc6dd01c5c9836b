"""Roster reads a real r-nacos. A relay between them records all requests."""

import json
import re
import socket
from functools import partial
from urllib.parse import urlencode

import pytest

from harness import HOST
from harness.node import GRPC, free_port
from harness.sdks import GO, JAVA_2
from harness.waiting import wait_for_value, wait_until
from origins.cluster import WAIT, Cluster, Listener, publish
from origins.relay import Relay
from origins.rnacos import RNACOS, RNacos

READS = {
    "ServerCheck",
    "ConnectionSetup",
    "HealthCheck",
    "SubscribeService",
    "ConfigBatchListen",
    "ConfigQuery",
}
YAML = {"dataId": "shop.yaml", "group": "SHOP"}
JSON = {"dataId": "shop.json", "group": "SHOP", "tenant": "uncreated"}


pytestmark = [pytest.mark.needs(RNACOS, GO, JAVA_2), pytest.mark.timeout(900)]


class Mirror:
    """An r-nacos with some of everything, and an empty Roster that reaches it through relays."""

    def __init__(self, stage):
        self.stage = stage
        self.target = Cluster(stage, "roster")
        self.source = stage.own(RNacos(RNACOS.binary, stage.path("r-nacos")))
        self.source.start(WAIT)

        port = free_port()
        self.http = stage.own(Relay(self.source.port, port=port))
        self.grpc = stage.own(Relay(self.source.port + GRPC, port=port + GRPC))
        self.url = f"http://{self.http.address}"

        # Both servers probe a persistent instance, so something must listen at its port.
        self.ledger_port = stage.enter_context(socket.create_server((HOST, 0))).getsockname()[1]
        self.ledger = {
            "serviceName": "BANK@@ledger",
            "namespaceId": "dev",
            "ip": HOST,
            "port": self.ledger_port,
            "ephemeral": "false",
        }

        self._write_persistent_data()
        self.java = publish(stage, JAVA_2, self.source, "orders", f"{HOST}:8010")
        self.go = publish(stage, GO, self.source, "orders", f"{HOST}:8020")

    def _write_persistent_data(self):
        self.source.write(
            "POST", "console/namespaces", customNamespaceId="dev", namespaceName="Development"
        )
        self.source.write(
            "POST", "cs/configs", **YAML, content="name: 商店\n", type="yaml", desc="the shop"
        )
        self.source.write("POST", "cs/configs", **JSON, content="{}", type="json")
        self.source.write("POST", "ns/instance", **self.ledger)

    def instances(self, field, service="orders", group="DEFAULT_GROUP", namespace="public"):
        """A field of each instance in Roster as operators see it, by port."""
        query = f"serviceName={group}@@{service}&namespaceId={namespace}&pageNo=1&pageSize=100"
        page = self.target.read(f"/nacos/v2/ns/catalog/instances?{query}").get("data", {})
        return {instance["port"]: instance[field] for instance in page.get("instances", [])}

    def ledger_kinds(self):
        """Whether each instance of `ledger` in Roster is ephemeral, by port."""
        return self.instances("ephemeral", "ledger", "BANK", "dev")

    def config(self, key):
        """The content, the type and the description of a config in Roster."""
        config = self.target.read(f"/nacos/v1/cs/configs?show=all&{urlencode(key)}")
        return [config[field] for field in ("content", "type", "desc") if config.get(field)]

    def wait_for_difference(self, text):
        wait_until(lambda: text in str(self.target.status().get("differences")), WAIT, f"`{text}`")

    def wait_until_equal(self):
        self.target.wait_for_status(state="following", held=0, differences=[])


@pytest.fixture
def mirror(stage):
    return Mirror(stage)


def test_read_only_migration(mirror):
    """Each step builds on the previous ones, and the last examines the requests of them all."""
    check_inventory(mirror)
    check_first_copy(mirror)
    check_changes(mirror)

    payments = publish(mirror.stage, GO, mirror.source, "payments", f"{HOST}:8040")
    wait_for_value(lambda: mirror.instances("healthy", "payments"), {8040: True})

    check_health(mirror)
    check_disabled_instance(mirror)
    check_mixed_service(mirror)
    check_restart(mirror, payments)
    check_deletions(mirror)
    check_finish(mirror)
    check_nothing_was_written(mirror)


def check_inventory(mirror):
    """`check` counts everything, and `start` needs --read-only."""
    inventory = json.loads(mirror.target.run("migrate", "check", mirror.url, "--json"))
    assert inventory["source"] == "r-nacos"
    assert inventory["isWritable"] is False
    assert inventory["serviceCount"] == 2
    assert inventory["ephemeralInstanceCount"] == 2
    assert inventory["persistentInstanceCount"] == 1
    assert inventory["configCount"] == 3

    mirror.target.run("migrate", "start", mirror.url, rejection="--read-only")
    assert mirror.instances("ip") == {}
    assert mirror.config(YAML) == []
    assert mirror.target.status() == {}


def check_first_copy(mirror):
    """`start` copies instances, namespaces, and configs with their type."""
    mirror.target.run(
        "migrate", "start", mirror.url, "--read-only", "--skip-users", "--retain-missing", "30s"
    )
    assert mirror.instances("healthy") == {8010: True, 8020: True}
    assert mirror.ledger_kinds() == {mirror.ledger_port: False}
    assert mirror.config(YAML) == ["name: 商店\n", "yaml", "the shop"]
    assert mirror.config(JSON) == ["{}", "json"]
    assert "Development" in mirror.target.run("namespace", "list")

    # A migration that writes would export this instance.
    publish(mirror.stage, GO, mirror.target.entry, "moved", f"{HOST}:8030")
    mirror.wait_until_equal()


def check_changes(mirror):
    mirror.java.command("update 2")
    wait_for_value(lambda: mirror.instances("weight"), {8010: 2, 8020: 1})

    mirror.source.write(
        "POST", "cs/configs", **YAML, content="a=b", type="properties", desc="other"
    )
    wait_for_value(lambda: mirror.config(YAML), ["a=b", "properties", "other"])


def check_health(mirror):
    """Roster has the true health from its first read on, with and without protection."""
    true_health = {8010: True, 8011: False, 8020: True}
    mirror.source.write("PUT", "ns/service", serviceName="orders", protectThreshold=0.75)
    mirror.java.command("batch")
    wait_until(lambda: 8011 in mirror.instances("ip"), WAIT, "the unhealthy instance")
    assert mirror.instances("healthy") == true_health

    # At the protection threshold, even the catalog of r-nacos calls every instance healthy.
    catalog = json.loads(mirror.source.get("/nacos/v1/ns/catalog/instances?serviceName=orders"))
    assert [instance["healthy"] for instance in catalog["list"]] == [True] * 3

    settings = "/nacos/v1/ns/service?serviceName=orders"
    for threshold, weight in [(0.25, 3), (0.75, 4)]:
        mirror.source.write("PUT", "ns/service", serviceName="orders", protectThreshold=threshold)
        # A later change proves that Roster has read the service again.
        mirror.go.command(f"update {weight}")
        wait_for_value(lambda: mirror.instances("weight").get(8020), weight)
        wait_for_value(lambda: mirror.target.read(settings).get("protectThreshold"), threshold)
        assert mirror.instances("healthy") == true_health


def check_disabled_instance(mirror):
    """A disabled instance is left out, and the status says so."""
    instance = {"serviceName": "payments", "ip": HOST, "port": 8040}
    mirror.source.write("PUT", "ns/instance", **instance, enabled="false")
    wait_for_value(lambda: mirror.instances("enabled", "payments"), {})
    mirror.wait_for_difference("hides 1 disabled")

    mirror.source.write("PUT", "ns/instance", **instance, enabled="true")
    wait_for_value(lambda: mirror.instances("enabled", "payments"), {8040: True})
    mirror.wait_until_equal()


def check_mixed_service(mirror):
    """A service has both kinds of instances for a while."""
    visitor = mirror.ledger | {"port": 8050, "ephemeral": "true"}
    mirror.source.write("POST", "ns/instance", **visitor)
    mirror.wait_for_difference("both kinds")
    wait_for_value(lambda: set(mirror.ledger_kinds()), {mirror.ledger_port, 8050})

    mirror.source.write("DELETE", "ns/instance", **visitor)
    wait_for_value(mirror.ledger_kinds, {mirror.ledger_port: False})
    mirror.wait_until_equal()


def check_restart(mirror, payments):
    """After r-nacos is killed, only the instance goes whose client does not return."""
    listener = Listener(mirror.stage, GO, mirror.target.entry, "orders")
    wait_for_value(lambda: len(listener.versions), 3)

    mirror.source.kill()
    payments.kill()
    mirror.target.wait_for_status(state="stale")

    mirror.source.start(WAIT)
    mirror.target.wait_for_status(state="following", held=1)
    assert mirror.instances("healthy", "payments") == {8040: True}
    wait_for_value(lambda: mirror.instances("healthy", "payments"), {})

    for push in listener.pushes:
        assert {f"{HOST}:8010", f"{HOST}:8020"} <= set(push.addresses)
    assert mirror.ledger_kinds() == {mirror.ledger_port: False}
    assert mirror.config(JSON) == ["{}", "json"]


def check_deletions(mirror):
    mirror.java.kill()
    mirror.go.command("deregister")
    mirror.source.write("DELETE", "ns/instance", **mirror.ledger)
    for key in (YAML, JSON):
        mirror.source.write("DELETE", "cs/configs", **key)
        wait_for_value(partial(mirror.config, key), [])
    wait_for_value(lambda: mirror.instances("ip") | mirror.ledger_kinds(), {})


def check_finish(mirror):
    """Roster takes over the configs, and `finish` needs --force."""
    mirror.target.run("migrate", "switch-config")
    change = "/nacos/v1/cs/configs?dataId=ready&group=SHOP&content=no"
    assert mirror.target.entry.must_get(change, "POST") == "true"

    mirror.target.run("migrate", "finish", rejection="does not list its clients")
    mirror.target.run("migrate", "finish", "--force")


def check_nothing_was_written(mirror):
    http = b"\n".join(mirror.http.sent).decode("latin-1")
    assert set(re.findall(r"([A-Z]+) \S+ HTTP/1", http)) == {"GET"}

    grpc = b"\n".join(mirror.grpc.sent).decode("latin-1")
    assert set(re.findall(r"((?:[A-Z][a-z]+)+)Request", grpc)) == READS
