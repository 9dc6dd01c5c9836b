"""The shipped alerts in a real Prometheus, through real faults and through routine work.

They need Prometheus, and the test of the routing needs Alertmanager:

    apt-get install prometheus prometheus-alertmanager
"""

import pytest

from alerts.world import WAIT, World, shortened_rules
from deploy.guides import FENCE, read_to_closing_fence
from harness import ROOT
from harness.commands import run

OUTAGE = "RosterServiceOutage"
# More services than `RosterClientsLost` tolerates.
FLEET = [f"fleet-{number}" for number in range(12)]


@pytest.fixture
def world(stage):
    return World(stage)


def about_clients():
    """A selector for all alerts about services and clients."""
    [group] = [each for each in shortened_rules()["groups"] if each["name"] == "roster-clients"]
    return 'alertname=~"{}"'.format("|".join(rule["alert"] for rule in group["rules"]))


def kill_canary(world, canary):
    """Causes a real outage, and waits for its alert. By then each earlier outage has fired too."""
    canary.kill()
    prometheus = world.prometheus
    prometheus.wait_for(lambda: ("prod", "canary", "failed") in prometheus.outages(), True)


def assert_only_the_canary_is_reported(prometheus):
    assert prometheus.fired(about_clients()) == {(OUTAGE, "canary")}
    # The test is too short for this alert to fire.
    lost = 'ALERTS{alertname="RosterInstancesLost",job="roster"}'
    assert prometheus.labels(lost, "service") <= {("canary",)}


@pytest.mark.needs("prometheus")
def test_routine_work_pages_nobody(world):
    prometheus = world.prometheus
    orders = [world.start(node, provides=["orders"]) for node in range(3)]
    world.start(0, provides=FLEET)
    world.start(1, calls=["orders", "canary", *FLEET])
    canary = world.start(2, provides=["canary"])
    # Like a provider of Dubbo or Spring Cloud, it subscribes to its own service.
    retired = world.start(1, provides=["retired"], calls=["retired"])
    world.wait_until_registered()

    # A rolling deployment.
    for node, old in enumerate(list(orders)):
        orders[node] = world.start(node, provides=["orders"])
        old.stop()

    # One instance is drained and killed. Then one is scaled down, and a service is retired.
    world.command("instance", "drain", "orders", orders[0].address, "--namespace", "prod")
    orders[0].kill()
    orders[1].stop()
    retired.stop()
    world.wait_until_registered()

    # A rolling restart of the nodes.
    for node in world.nodes:
        node.stop(WAIT)
        node.start(WAIT)
        world.wait_until_healthy()
        world.wait_until_registered()

    prometheus.wait_for(lambda: prometheus.values("sum(roster_distro_orphans)"), [0])
    kill_canary(world, canary)
    assert prometheus.fired('severity="critical"') == {(OUTAGE, "canary")}
    assert_only_the_canary_is_reported(prometheus)


@pytest.mark.needs("prometheus")
def test_a_dead_node_is_about_clients_only_if_they_do_not_move(world):
    prometheus, node = world.prometheus, world.nodes[0]
    orphans = 'sum(roster_distro_orphans{job="roster"})'
    world.start(0, provides=FLEET)
    world.start(0, calls=["canary", *FLEET])
    canary = world.start(1, provides=["canary"])
    world.wait_until_registered()

    node.kill()
    prometheus.wait_for(lambda: prometheus.values(orphans), [2 * len(FLEET)])
    prometheus.wait_for(lambda: prometheus.values(orphans), [0])
    kill_canary(world, canary)
    assert_only_the_canary_is_reported(prometheus)
    unreachable = 'ALERTS{alertname="RosterNodeUnreachable",alertstate="firing"}'
    prometheus.wait_for(lambda: prometheus.labels(unreachable, "instance"), {(node.address,)})

    # These providers and their callers know only that node, so no other has heard of the callers.
    node.start(WAIT)
    world.wait_until_healthy()
    stuck = [f"stuck-{name}" for name in FLEET]
    world.start(0, moves=False, provides=stuck)
    world.start(0, moves=False, calls=stuck)
    world.wait_until_registered()

    node.kill()
    expected = {("prod", service, "failed") for service in ["canary", *stuck]}
    prometheus.wait_for(prometheus.outages, expected)
    assert prometheus.fired('alertname="RosterClientsLost"')


@pytest.mark.needs("prometheus")
def test_each_outage_names_its_service_and_ends_with_the_repair(world):
    prometheus = world.prometheus
    stops_in_dev = world.start(0, provides=["orders"], namespace="dev")
    world.start(1, calls=["orders"], namespace="dev")
    dies_in_prod = world.start(0, provides=["orders"])
    disabled = [world.start(node, provides=["stock"]) for node in (0, 1)]
    search = [world.start(node, provides=["search"]) for node in (0, 1)]
    world.start(2, calls=["orders", "stock", "search"])
    vanish_together = [world.start(1, calls=["mail"]), world.start(2, provides=["mail"])]
    world.start(1, provides=["ledger"], user="accounting")
    world.start(2, calls=["ledger"], user="accounting")
    uncalled = world.start(0, provides=["job"])
    world.wait_until_registered()

    uncalled.kill()
    search[1].kill()
    stops_in_dev.stop()
    dies_in_prod.kill()
    for application in disabled:
        world.command("instance", "disable", "stock", application.address, "-n", "prod", "--yes")
    for application in vanish_together:
        application.stop()
    world.change_password("accounting")

    expected = {
        ("dev", "orders", "stopped"),
        ("prod", "orders", "failed"),
        ("prod", "stock", "disabled"),
        ("prod", "mail", "stopped"),
        ("prod", "ledger", "failed"),
    }
    prometheus.wait_for(prometheus.outages, expected)
    # Without a login the alerts fire as well, but name nothing.
    unnamed = {("", "", reason) for *_, reason in expected}
    prometheus.wait_for(lambda: prometheus.outages("anonymous"), unnamed)
    assert prometheus.query('{job="anonymous",namespace!=""}') == []

    lost = 'ALERTS{alertname="RosterInstancesLost",job="roster"}'
    crashed = {("job",), ("search",), ("orders",), ("ledger",)}
    prometheus.wait_for(lambda: prometheus.labels(lost, "service"), crashed)
    assert prometheus.fired('severity="critical"') == {(OUTAGE, name) for _, name, _ in expected}

    world.start(provides=["orders"], namespace="dev")
    world.start(provides=["orders", "mail", "ledger", "search", "job"])
    world.command("instance", "enable", "stock", disabled[0].address, "-n", "prod")
    named_losses = 'roster_services_with_losses{service!=""}'
    prometheus.wait_for(lambda: prometheus.labels(named_losses, "service"), set())
    alerts = 'ALERTS{alertname=~"RosterServiceOutage|RosterInstancesLost"}'
    prometheus.wait_for(lambda: prometheus.query(alerts), [])


def routing_of_the_guide():
    lines = enumerate((ROOT / "docs/guides/monitor.md").read_text().splitlines())
    blocks = [read_to_closing_fence(lines) for _, line in lines if FENCE.match(line)]
    [routing] = [block for block in blocks if block.startswith("route:")]
    return routing


@pytest.mark.needs("amtool")
@pytest.mark.parametrize(
    ("labels", "receiver"),
    [
        ("severity=critical namespace=prod", "pager"),
        ("severity=critical namespace=payments", "payments-pager"),
        ("severity=critical namespace=dev", "chat"),
        ("severity=warning namespace=payments", "chat"),
        ("severity=critical", "pager"),
    ],
)
def test_the_routing_of_the_guide(tmp_path, labels, receiver):
    config = tmp_path / "alertmanager.yml"
    config.write_text(routing_of_the_guide())

    chosen = run("amtool", "config", "routes", "test", f"--config.file={config}", *labels.split())
    assert chosen.strip() == receiver
