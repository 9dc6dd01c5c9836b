"""Spring Cloud Alibaba 2.2.8 registers again over a new connection after a refresh."""

import itertools
import json
from dataclasses import replace

import pytest

from frameworks.catalog import SPRING_HOXTON
from frameworks.shop import START, STEP, Shop
from harness import HOST
from harness.commands import run
from harness.waiting import wait_until

REGISTERED = "register finished"  # in the log of the provider
# A busy machine can make a refresh as slow as a restart. Roster must then enable the instance.
ATTEMPTS = 5


class Application:
    """One provider, which keeps its address when it restarts."""

    def __init__(self, stage, node):
        self.node = node
        framework = replace(SPRING_HOXTON, settings=(f"spring.cloud.nacos.discovery.ip={HOST}",))
        self.shop = Shop(stage, framework, node.address)
        self.intervals = itertools.count(5000)
        self.publish()
        [self.port] = self.shop.add_providers(1)

    def instance(self):
        path = "/nacos/v3/admin/ns/instance/list?serviceName=orders"
        body = self.node.get(path)
        instances = json.loads(body)["data"] if body else []
        return instances[0] if instances else None

    def operate(self, command, *words):
        address = f"{HOST}:{self.port}"
        server = ("--server", self.node.address)
        run(self.node.binary, "instance", command, "orders", address, *words, *server)

    def publish(self):
        self.shop.publish(SPRING_HOXTON.config, interval=next(self.intervals))

    def registrations(self):
        history = list(self.shop.providers[self.port].history)
        return sum(REGISTERED in line for _, line in history)

    def refresh(self):
        """Changes the config, and returns the instance once it is registered again."""
        before = self.registrations()
        self.publish()
        wait_until(lambda: self.registrations() > before, STEP, "a new registration")
        return self.instance()

    def restart(self):
        """Starts a new process as soon as the old one has ended, and returns its instance."""
        self.shop.pop_provider().leave()
        self.shop.start_provider(self.port).expect("READY", START)
        return wait_until(self.instance, STEP, "the instance of the new process")


@pytest.mark.timeout(900)
@pytest.mark.needs(SPRING_HOXTON.project)
def test_an_override_survives_a_refresh_but_no_new_process_is_drained(stage, node):
    application = Application(stage, node)

    application.operate("set-weight", "7")
    for _ in range(2):
        assert application.refresh()["weight"] == 7

    def stays_disabled():
        application.operate("disable")
        return not application.refresh()["enabled"]

    assert any(stays_disabled() for _ in range(ATTEMPTS))
    assert application.restart()["enabled"]

    application.operate("drain")
    assert not application.instance()["enabled"]
    assert application.restart()["enabled"]
