"""All SDKs use authentication and TLS at one node, and recover from changes on that node."""

import json
import logging
import time
from functools import partial
from urllib.parse import urlencode

import pytest

from clients.configs import encode
from harness.guarded import PASSWORD, USER, GuardedNode
from harness.sdks import ALL, available
from harness.stage import START
from harness.waiting import in_parallel, wait_until

RECOVERY = 60  # seconds until a client is right again

log = logging.getLogger(__name__)


@pytest.mark.long
@pytest.mark.needs(*available(ALL))
def test_clients_recover_with_auth_and_tls(stage, select_sdks):
    node = stage.own(GuardedNode(stage.roster, stage.path("node")))
    node.set_up()
    apps = [App(stage, node, sdk, number) for number, sdk in enumerate(select_sdks(ALL), 1)]
    for app in apps:
        app.wait_until_ready()

    node.command("user", "rotate-token-key")
    check_all(apps, "other token key", App.keeps_instance, App.hears_change, App.writes_config)

    node.renew_certificate()
    check_all(apps, "renewed certificate", App.keeps_instance, App.hears_change)

    node.deny()
    check_all(apps, "permission revoked", App.loses_instance, App.cannot_write_config)

    node.allow()
    check_all(apps, "permission granted", App.has_instance, App.hears_change, App.writes_config)

    # The restart comes last, because instances from before it are listed until their lease ends,
    # even if their client has left.
    node.restart()
    check_all(apps, "restart", App.reconnects, App.hears_change, App.writes_config, App.is_found)


def check_all(apps, event, *checks):
    """Runs all checks for all applications at the same time, and logs how long each one took."""

    def measure(app, check):
        start = time.monotonic()
        check(app)
        log.info("%s: %s %s in %.1f s", event, app.sdk, check.__name__, time.monotonic() - start)

    in_parallel(partial(measure, app, check) for app in apps for check in checks)


class App:
    """Three clients of one SDK: a publisher, a watcher, and a writer of a config."""

    def __init__(self, stage, node, sdk, number):
        self.stage = stage
        self.node = node
        self.sdk = sdk
        self.env = {
            "NACOS_USERNAME": USER,
            "NACOS_PASSWORD": PASSWORD,
            "NACOS_TLS": str(node.files),
            "NODE_EXTRA_CA_CERTS": str(node.files / "ca.pem"),
        }

        self.service = f"own.{sdk.name}"
        self.address = f"10.8.{number}.1:8080"
        self.last_registrations = []
        self.publisher = self.launch("publish", self.service, self.address, *sdk.beat_arguments())

        self.watched_service = f"watched.{sdk.name}"
        self.watched_ip = f"10.8.{number}.2"
        self.version = 0
        self.watcher = self.launch("watch", self.watched_service)

        self.write_command = f"write config.{sdk.name} {encode('text')}"
        self.writer = self.launch("configs")

    def launch(self, role, *arguments):
        return self.stage.launch(self.sdk, self.node.address, role, *arguments, env=self.env)

    def wait_until_ready(self):
        for client in (self.publisher, self.watcher, self.writer):
            client.expect("READY", START)
        self.last_registrations = self.registrations()

    def registrations(self):
        return self.node.publishers(self.service)

    def addresses(self):
        return [address for _, address in self.registrations()]

    def wait_for(self, what, condition):
        wait_until(condition, RECOVERY, f"{what} of {self.sdk.name}")

    # The checks.

    def has_instance(self):
        self.wait_for("the instance", lambda: self.addresses() == [self.address])
        self.last_registrations = self.registrations()

    def keeps_instance(self):
        """The instance still belongs to the same connection."""
        assert self.registrations() == self.last_registrations, self.sdk.name

    def loses_instance(self):
        self.wait_for("the end of the instance", lambda: not self.registrations())

    def reconnects(self):
        # The node also lists what it has on its disk, so over gRPC only a new connection counts.
        if not self.sdk.http:
            stale = ([], self.last_registrations)
            self.wait_for("a new registration", lambda: self.registrations() not in stale)
        self.has_instance()
        self.publisher.command("update 2")

    def is_found(self):
        """A new client logs in, and gets the instance."""
        answers = self.stage.query(self.sdk, self.node.address, self.service, self.env)
        assert answers["ALL"].startswith(f"{self.address}/"), self.sdk.name

    def hears_change(self):
        """The operator changes the watched instance, and the listener is called."""
        self.version += 1
        instance = {
            "serviceName": self.watched_service,
            "ip": self.watched_ip,
            "port": 8080,
            "weight": self.version,
            "ephemeral": "false",
            "metadata": json.dumps({"version": str(self.version)}),
        }
        self.node.must_get(f"/nacos/v1/ns/instance?{urlencode(instance)}", "POST")

        self.watcher.expect(f"LIST {self.watched_ip}:8080/{self.version}/{self.version}", RECOVERY)

    def writes_config(self):
        self.writer.insist(self.write_command, RECOVERY)

    def cannot_write_config(self):
        self.writer.is_refused(self.write_command)
