"""Official SDKs move from one cluster to another, and back.

The source is a Roster with authentication and TLS. Every list that an SDK gets must have each
running provider exactly once.
"""

import logging
import time
from contextlib import contextmanager
from itertools import pairwise

import pytest

from clients.configs import encode, md5
from harness import HOST
from harness.guarded import ADMIN, PASSWORD
from harness.sdks import GO, JAVA_2, JAVA_3, PYTHON
from harness.waiting import wait_for_value, wait_until
from origins.cluster import WAIT, Cluster, Listener, launch_sdk, publish

PROVIDERS = {JAVA_2: f"{HOST}:8010", GO: f"{HOST}:8020", PYTHON: f"{HOST}:8030"}
CONSUMERS = [JAVA_3, GO]

pytestmark = pytest.mark.needs(*PROVIDERS, *CONSUMERS)
log = logging.getLogger(__name__)


class Migration:
    """Two clusters, and the providers and consumers of `orders`. They begin at the source."""

    def __init__(self, stage):
        self.stage = stage
        self.source = Cluster(stage, "source", 3, guarded=True)
        self.target = Cluster(stage, "target", 3)
        self.providers = {}  # by address
        self.consumers = {}  # by SDK
        self.version = 1

        for sdk in PROVIDERS:
            self.move_provider(sdk, self.source)
        for sdk in CONSUMERS:
            self.move_consumer(sdk, self.source)

    def migrate(self, command, password=PASSWORD, rejection=None):
        """Runs a subcommand of `roster migrate` that connects to the source."""
        flags = ["--source-ca", self.source.entry.files / "ca.pem", "--retain-missing", "5s"]
        login = f"{ADMIN}:{password}"
        self.target.run(
            "migrate", command, *self.source.urls, *flags, login=login, rejection=rejection
        )

    def start(self):
        with self.complete_lists():
            self.migrate("check")
            self.migrate("start")
            self.wait_for_standby()

        # Applications use the node that is never killed, so that any gap is that of the migration.
        exporters = self.exporters()
        [self.target.entry] = [node for node in self.target.nodes if node.address not in exporters]

    def exporters(self):
        return set(self.target.status().get("exporters") or [])

    def wait_for_standby(self):
        self.target.wait_for_status(state="following", error=None)
        wait_for_value(lambda: len(self.exporters()), 2)

    def move_provider(self, sdk, cluster):
        """Starts or restarts a provider at a cluster."""
        address = PROVIDERS[sdk]
        with self.complete_lists(may_lack=address):
            if address in self.providers:
                self.providers[address].quit(WAIT)
            self.providers[address] = publish(self.stage, sdk, cluster.entry, "orders", address)

    def move_consumer(self, sdk, cluster):
        """Starts or restarts a consumer at a cluster."""
        with self.complete_lists():
            if sdk in self.consumers:
                self.consumers[sdk].process.quit(WAIT)
            self.consumers[sdk] = Listener(self.stage, sdk, cluster.entry, "orders")

    def settle(self):
        """Changes each provider. A consumer that sees this has also had all earlier lists."""
        self.version += 1
        for provider in self.providers.values():
            provider.insist(f"update {self.version}", WAIT)
        for consumer in self.consumers.values():
            consumer.wait_for_versions(dict.fromkeys(self.providers, self.version))

    @contextmanager
    def complete_lists(self, may_lack=None):
        """Checks each list that a consumer gets during the block. Yields the time of its start."""
        start = time.monotonic()
        yield start
        self.settle()

        allowed = [sorted(self.providers), sorted(set(self.providers) - {may_lack})]
        for consumer in self.consumers.values():
            for push in consumer.pushes_since(start):
                assert push.addresses in allowed, consumer.name


@pytest.fixture
def migration(stage):
    """The migration has not started. After the test, no log may contain the password."""
    yield Migration(stage)

    logs = stage.directory.rglob("stderr")
    assert [path for path in logs if PASSWORD.encode() in path.read_bytes()] == []


@pytest.fixture
def halfway(migration):
    """The migration has started, and two providers and a consumer have moved."""
    migration.start()
    migration.move_provider(JAVA_2, migration.target)
    migration.move_consumer(JAVA_3, migration.target)
    migration.move_provider(GO, migration.target)


def test_start_needs_the_ca_and_the_password(migration):
    urls = migration.source.urls
    login = f"{ADMIN}:{PASSWORD}"
    migration.target.run("migrate", "start", *urls, login=login, rejection="certificate")
    migration.migrate("start", password="wrong", rejection="credentials")

    migration.start()


@pytest.mark.usefixtures("halfway")
def test_migration_cannot_end_with_clients_on_both_sides(migration):
    migration.target.run("migrate", "finish", rejection="2 clients remain")
    migration.target.run("migrate", "abort", rejection="2 instances")

    migration.settle()


@pytest.mark.usefixtures("halfway")
def test_configs_reach_the_listeners_of_the_other_side(stage, migration):
    at_source = launch_sdk(stage, JAVA_2, migration.source.entry, "configs")
    at_target = launch_sdk(stage, JAVA_2, migration.target.entry, "configs")
    assert_changes_arrive("before", writer=at_source, listener=at_target)

    migration.target.run("migrate", "switch-config")
    assert_changes_arrive("after", writer=at_target, listener=at_source)

    migration.target.run("migrate", "switch-config", "--back")
    migration.settle()


def assert_changes_arrive(data_id, writer, listener):
    listener.command(f"listen {data_id}", WAIT)
    for content in ("one", "two"):
        writer.command(f"write {data_id} {encode(content)}", WAIT)
        listener.expect(f"CHANGED {data_id} {md5(content)}", WAIT)


@pytest.mark.usefixtures("halfway")
def test_killing_the_mirroring_node_and_the_standby_changes_no_list(migration):
    target = migration.target
    exporters = {node.address: node for node in target.nodes if node is not target.entry}
    mirroring = exporters[target.status()["node"]]
    [standby] = [node for node in exporters.values() if node is not mirroring]

    for node in (mirroring, standby):
        with migration.complete_lists() as start:
            node.kill()
            migration.settle()
            log.info("changes pass again after %.1f s", time.monotonic() - start)

            migration.wait_for_standby()
            node.start(WAIT)
            wait_for_value(migration.exporters, set(exporters))


@pytest.mark.usefixtures("halfway")
def test_killing_a_source_node_and_aborting_changes_no_list(migration):
    with migration.complete_lists():
        migration.source.nodes[0].kill()
        migration.settle()
        migration.wait_for_standby()

    migration.move_provider(GO, migration.source)
    migration.move_consumer(JAVA_3, migration.source)
    migration.move_provider(JAVA_2, migration.source)

    with migration.complete_lists():
        migration.target.run("migrate", "abort")
        wait_for_value(lambda: migration.target.metric("roster_instances"), 0)


def test_single_node_returns_with_its_instances_and_finishes(stage, migration):
    # An aborted migration leaves nothing at the source that hinders the next one.
    migration.start()
    migration.target.run("migrate", "abort")
    migration.target.kill()
    target = migration.target = Cluster(stage, "single")
    migration.migrate("start")
    migration.move_provider(GO, target)

    # There is no standby, so the source lacks the moved provider while the node is down.
    moved = PROVIDERS[GO]
    at_source = migration.consumers[GO]
    with migration.complete_lists(may_lack=moved) as start:
        target.entry.kill()
        wait_until(lambda: moved not in at_source.versions, WAIT, "the gap", pause=0.01)
        log.info("the gap began %.2f s after the kill", time.monotonic() - start)
        target.entry.start(WAIT)
    log.info("the gap lasted %.2f s", seconds_without(moved, at_source.pushes_since(start)))

    for sdk in CONSUMERS:
        migration.move_consumer(sdk, target)
    for sdk in (JAVA_2, PYTHON):
        migration.move_provider(sdk, target)

    with migration.complete_lists():
        target.wait_for_status(imported=0, held=0)
        # The source is a Roster, which shows no password hashes.
        target.run("migrate", "finish", rejection="--waive accounts")
        target.run("migrate", "finish", "--waive", "accounts")
        wait_for_value(lambda: migration.source.metric("roster_instances"), 0)


def seconds_without(address, pushes):
    return sum(
        following.time - push.time
        for push, following in pairwise(pushes)
        if address not in push.addresses
    )
