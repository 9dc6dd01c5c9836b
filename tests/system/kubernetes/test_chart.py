"""Installs, updates and scales the Helm chart. The tests say which pods are ready."""

import re

import pytest

from harness.commands import CommandError, run
from kubernetes.control_plane import CHART, KUBERNETES, eventually

TIMEOUT = 120  # seconds until the controllers have followed a change
ONE_IS_DOWN = "only 2 of 3 nodes are available"

pytestmark = pytest.mark.needs(KUBERNETES)


class Release:
    """An installation of the chart. It begins with one node."""

    def __init__(self, plane, namespace):
        self.plane = plane
        self.namespace = namespace
        self.pods = f"/api/v1/namespaces/{namespace}/pods"
        plane.create_namespace(namespace)
        run("helm", "-n", namespace, "install", "roster", CHART, "--set=replicas=1")

    def upgrade(self, *values):
        flags = ["--reset-then-reuse-values", *(f"--set={value}" for value in values)]
        run("helm", "-n", self.namespace, "upgrade", "roster", CHART, *flags)

    def scale(self, replicas):
        self.upgrade(f"replicas={replicas}")
        self.settle(replicas)

    def statefulset(self):
        return self.plane.call(
            "GET", f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/roster"
        )

    def pod(self, number):
        return self.plane.call("GET", f"{self.pods}/roster-{number}")

    def container(self):
        return self.pod(0)["spec"]["containers"][0]

    def set_ready(self, number, *, ready):
        # A time in the past spares the wait for `minReadySeconds`.
        condition = {
            "type": "Ready",
            "status": str(ready),
            "lastTransitionTime": "2020-01-01T00:00:00Z",
        }
        status = {"phase": "Running", "conditions": [condition]}
        self.plane.call("PATCH", f"{self.pods}/roster-{number}/status", {"status": status})

    def wait_for_available(self, count):
        eventually(lambda: self.statefulset()["status"]["availableReplicas"], count, TIMEOUT)

    def settle(self, replicas):
        """Makes pods ready as they appear, until so many are available in the newest version."""
        eventually(lambda: self._try_to_settle(replicas), True, TIMEOUT)

    def _try_to_settle(self, replicas):
        for number in range(replicas):
            self.set_ready(number, ready=True)

        statefulset = self.statefulset()
        status = statefulset["status"]
        if status.get("observedGeneration") != statefulset["metadata"]["generation"]:
            return False
        counts = ("replicas", "availableReplicas", "updatedReplicas")
        return all(status.get(count) == replicas for count in counts)


@pytest.fixture
def single(plane, request):
    """A release with one available node, in a namespace of its own."""
    release = Release(plane, request.node.name.replace("_", "-"))
    release.settle(1)
    return release


@pytest.fixture
def healthy(single):
    """A release that has grown to three nodes."""
    single.scale(3)
    return single


@pytest.fixture
def degraded(healthy):
    """A release with three nodes, of which the first is down."""
    healthy.set_ready(0, ready=False)
    healthy.wait_for_available(2)
    return healthy


def test_single_node_bootstraps_alone(single):
    assert {"name": "PEERS", "value": "roster-0.roster-headless:8848"} in single.container()["env"]


def test_degraded_cluster_rejects_updates_but_can_grow(degraded):
    healthy_pod = degraded.pod(2)["metadata"]["uid"]
    for value in ("image.tag=v2", "settings.log_format=text"):
        with pytest.raises(CommandError, match=ONE_IS_DOWN):
            degraded.upgrade(value)

    degraded.scale(5)
    assert degraded.pod(2)["metadata"]["uid"] == healthy_pod
    degraded.scale(3)


def test_update_replaces_all_pods(healthy):
    healthy.upgrade("image.tag=v2", "settings.tls=only")
    healthy.settle(3)

    container = healthy.container()
    assert container["image"] == "roster:v2"
    for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
        assert container[probe]["httpGet"]["scheme"] == "HTTPS"


def test_probes_cannot_have_a_client_certificate(healthy):
    with pytest.raises(CommandError, match="no client certificate"):
        healthy.upgrade("settings.tls_client_certificate_required=true")


def test_repair_can_be_forced_once(degraded):
    with pytest.raises(CommandError, match=r"repairRevision=\d+") as rejection:
        degraded.upgrade("image.tag=v3")
    degraded.upgrade("image.tag=v3", re.search(r"repairRevision=\d+", str(rejection.value))[0])
    degraded.settle(3)

    degraded.set_ready(0, ready=False)
    degraded.wait_for_available(2)
    with pytest.raises(CommandError, match=ONE_IS_DOWN):
        degraded.upgrade("image.tag=v4")


def test_cluster_shrinks_only_to_an_available_node(degraded):
    with pytest.raises(CommandError, match=ONE_IS_DOWN):
        degraded.upgrade("replicas=1")

    # The first node is back, and the other two have left.
    for number in range(3):
        degraded.set_ready(number, ready=number == 0)
    degraded.wait_for_available(1)
    degraded.scale(1)
