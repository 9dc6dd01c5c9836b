"""Runs the chart under a real kubelet with CoreDNS, with the commands of the guides."""

import json
import logging
import os
import shlex
from contextlib import contextmanager

import pytest

from deploy.containers import (
    TIMEOUT,
    ContainerCluster,
    call,
    chaos_commands,
    logs_on_failure,
    wait_for,
)
from deploy.guest import NEEDS_GUEST
from deploy.guest_container import fast_guest_type
from deploy.guides import commands
from deploy.hosts import DEPLOY
from deploy.kubelet import SANDBOX_IMAGE, WORKER, GuestCluster, is_ready
from deploy.packaged import previous_release
from deploy.packaged_image import SYSTEM_FILES, VERSION, PackagedImages
from harness.commands import run
from harness.process import ClientProcess
from kubernetes.control_plane import KUBERNETES, RequestError

pytestmark = [
    *NEEDS_GUEST,
    pytest.mark.needs(SYSTEM_FILES, KUBERNETES, WORKER),
    pytest.mark.timeout(4 * TIMEOUT),
]

REPOSITORY = "registry.example/roster"
DOMAIN = "registry.svc.cluster.local"
PODS = "/api/v1/namespaces/registry/pods"
# All pods share one small worker.
ONE_WORKER = ["antiAffinity=preferred", "resources.requests.cpu=150m"]

log = logging.getLogger(__name__)


class Release(ContainerCluster):
    """The chart in the namespace `registry`, which exists until the exit."""

    def __init__(self, plane, roster, directory):
        super().__init__()
        self.plane = plane
        self.dir = directory
        (directory / "deploy").symlink_to(DEPLOY)
        (directory / "roster").symlink_to(roster)

    def __enter__(self):
        self.follow("kubernetes", "create namespace")
        self.kubectl("label namespace registry pod-security.kubernetes.io/enforce=restricted")
        self.follow("kubernetes", "roster cert create")
        return self

    def __exit__(self, *_):
        self.kubectl("delete namespace registry")

    def sh(self, script):
        log.info("%s", script)
        script = f"PATH=$PWD:$PATH\n{script}"
        return run("bash", "-euo", "pipefail", "-c", script, cwd=self.dir, timeout=2 * TIMEOUT)

    def follow(self, guide, words):
        """Runs the block of a guide that contains these words."""
        return self.sh(commands(guide, words))

    def kubectl(self, arguments):
        return self.sh(f"kubectl -n registry {arguments}")

    def install(self, *values):
        self.sh(commands("kubernetes", "install roster").strip() + set_flags(*ONE_WORKER, *values))
        self.wait_for_rollout()

    def upgrade(self, *values):
        command = "helm -n registry upgrade roster deploy/helm/roster --reuse-values"
        self.sh(command + set_flags(*values))

    def wait_for_rollout(self):
        """Waits until all pods are available in the newest version."""

        def is_done():
            state = self.plane.call("GET", "/apis/apps/v1/namespaces/registry/statefulsets/roster")
            counts = ("replicas", "availableReplicas", "updatedReplicas")
            expected = dict.fromkeys(counts, state["spec"]["replicas"])
            expected["observedGeneration"] = state["metadata"]["generation"]
            return expected.items() <= state["status"].items()

        wait_for(is_done)

    def pod(self, node):
        return self.plane.call("GET", f"{PODS}/roster-{node}")

    def container(self, node):
        return self.pod(node)["status"]["containerStatuses"][0]

    def images(self):
        return {self.container(node)["imageID"] for node in range(3)}

    def address(self, node):
        if ip := self.pod(node)["status"].get("podIP"):
            return f"{ip}:8848"
        raise RequestError(f"roster-{node} has no address")

    def run_backup_job(self):
        self.follow("backup", "create job")
        self.kubectl(f"wait job/first-backup --for=condition=Complete --timeout={TIMEOUT}s")

    @contextmanager
    def expect_clean_exits(self, *nodes):
        """Checks that the running containers of these nodes end with the exit code 0."""
        containers = [self.container(node)["containerID"] for node in nodes]
        output = r'-ojsonpath={.status.containerStatuses}{"\n"}'
        argv = ["kubectl", "-n", "registry", "get", "pods", "--watch", output]
        watch = ClientProcess("watch", argv, self.dir / "watch")

        def exit_codes():
            assert watch.child.poll() is None, f"the watch has ended: see {watch.directory}"
            codes = {}
            for _, line in watch.history:
                for status in json.loads(line or "[]"):
                    for state in (status["state"], status["lastState"]):
                        if end := state.get("terminated"):
                            codes.setdefault(end.get("containerID"), end["exitCode"])
            return [codes.get(container) for container in containers]

        try:
            assert watch.started.wait(TIMEOUT)
            yield
            wait_for(lambda: None not in exit_codes())
            assert exit_codes() == [0] * len(nodes)
        finally:
            watch.kill()

    def read_logs(self):
        script = """
            kubectl -n registry get pods,persistentvolumeclaims -o wide
            kubectl -n registry events | tail -n 40
            for pod in $(kubectl -n registry get pods -o name); do
                echo "== $pod"
                kubectl -n registry logs --tail 20 --previous $pod 2> /dev/null || true
                kubectl -n registry logs --tail 60 $pod || true
            done
            """
        return self.sh(script) + self.plane.guest.log()


def set_flags(*values):
    return "".join(f" --set {shlex.quote(value)}" for value in values)


def load_images(guest, roster, directory):
    _, previous = previous_release()
    binaries = {f"{REPOSITORY}:{VERSION}": roster, f"{REPOSITORY}:previous": previous}

    with PackagedImages(directory) as images:
        images.add_sandbox(SANDBOX_IMAGE)
        for name, binary in binaries.items():
            images.add_roster(name, binary)
        for name in (SANDBOX_IMAGE, *binaries):
            images.load(guest, name, "ctr --namespace k8s.io images import")


@pytest.fixture(scope="module")
def guest(run_guest):
    with run_guest(fast_guest_type()) as guest:
        yield guest


@pytest.fixture(scope="module")
def plane(guest, roster, tmp_path_factory):
    """A running Kubernetes, whose worker has the images."""
    directory = tmp_path_factory.mktemp("kubernetes")
    with pytest.MonkeyPatch.context() as patch, GuestCluster(directory, guest) as plane:
        patch.setenv("PATH", str(WORKER.bin), prepend=os.pathsep)
        plane.start_all()
        load_images(guest, roster, tmp_path_factory.mktemp("images"))
        yield plane


@pytest.fixture(scope="class")
def namespace(plane, roster, tmp_path_factory):
    with Release(plane, roster, tmp_path_factory.mktemp("release")) as release:
        yield release


@pytest.fixture
def release(namespace, request):
    """The namespace with its secrets. The tests of a class share it."""
    with logs_on_failure(request, namespace.read_logs):
        yield namespace


@pytest.fixture
def cluster(release):
    """A healthy cluster with data. The first test installs it, and the others continue with it."""
    if not release.written:
        release.install("maxVoters=4")
    release.wait_until_healthy()
    release.write()
    return release


class TestCluster:
    def test_pods_form_a_cluster_behind_the_service(self, cluster):
        assert "roster-2.roster-headless:8848" in cluster.follow("kubernetes", "rollout status")
        assert [cluster.container(node)["restartCount"] for node in range(3)] == [0, 0, 0]
        cluster.check_data()

        ledger = "/nacos/v1/ns/instance/list?serviceName=ledger"
        wait_for(lambda: "127.0.0.9" in call(f"roster.{DOMAIN}:8848", ledger))

    def test_the_bridge_imports_pods_with_the_service_account(self, cluster):
        cluster.kubectl("expose service roster --name orders --port 8848 -l roster/bridge=true")

        def imported():
            instances = cluster.instances(0, "orders", namespace="registry")
            return {f"{each['ip']}:{each['port']}" for each in instances}

        wait_for(imported, set(map(cluster.address, range(3))))
        cluster.kubectl("delete service orders")

    def test_chaos_deletes_pods(self, cluster, stage):
        names = [f"roster-{node}.roster-headless.{DOMAIN}" for node in range(3)]
        cluster.survive_chaos(stage, names, *chaos_commands("kubectl"))

    def test_a_rolling_restart_gives_each_pod_another_address(self, cluster):
        cluster.wait_for_rollout()
        before = set(map(cluster.address, range(3)))
        with cluster.expect_clean_exits(0, 1, 2):
            cluster.kubectl("rollout restart statefulset roster")

            # While DNS has the old address of a pod, the others cannot reach it. It must not become
            # ready in that time, or the restart of the next pod would end the quorum.
            wait_for(lambda: cluster.address(2) not in before and is_ready(cluster.pod(2)))
            assert any(peer["lastContactMillis"] is not None for peer in cluster.status(2)["peers"])
            cluster.wait_for_rollout()

        assert before.isdisjoint(map(cluster.address, range(3)))
        cluster.wait_until_healthy()
        cluster.check_data()

    def test_the_last_pod_stays_live_and_ready(self, cluster):
        survivor = cluster.container(0)["containerID"]
        cluster.kubectl("cordon guest")
        try:
            cluster.plane.guest.sh("pkill -KILL -f '^roster server .*--advertise roster-[12]'")
            # The wait of kubectl 1.34.3 can hang, so the test waits for the replacements itself.
            cluster.kubectl("delete pod roster-1 roster-2 --grace-period=1 --wait=false")
            wait_for(lambda: {cluster.pod(node)["status"]["phase"] for node in (1, 2)}, {"Pending"})
            wait_for(lambda: cluster.status(0)["health"]["verdict"], "no-quorum")

            container = cluster.pod(0)["spec"]["containers"][0]
            for probe in ("livenessProbe", "readinessProbe"):
                call(cluster.address(0), container[probe]["httpGet"]["path"])
            wait_for(lambda: is_ready(cluster.pod(0)))

            eviction = {"apiVersion": "policy/v1", "kind": "Eviction"}
            eviction["metadata"] = {"name": "roster-0"}
            with pytest.raises(RequestError, match="disruption budget"):
                cluster.plane.call("POST", f"{PODS}/roster-0/eviction", eviction)
        finally:
            cluster.kubectl("uncordon guest")

        cluster.wait_until_healthy()
        cluster.check_data()
        assert cluster.container(0)["containerID"] == survivor

    def test_a_pod_without_its_claim_returns_as_another_member(self, cluster):
        member = cluster.status(1)["raft"]["memberId"]
        cluster.follow("members", "delete persistentvolumeclaim")

        cluster.wait_until_healthy()
        assert cluster.status(1)["raft"]["memberId"] != member
        cluster.check_data()

    def test_a_voter_and_a_non_voter_join_and_leave(self, cluster):
        cluster.follow("members", "replicas=5")
        cluster.wait_until_healthy(nodes=5, voters=4)
        cluster.write(node=4)
        cluster.check_data(nodes=5)

        with cluster.expect_clean_exits(3, 4):
            cluster.follow("members", "replicas=3")
        cluster.wait_for_rollout()
        cluster.wait_until_healthy()
        cluster.check_data()

    def test_the_scheduled_backup_is_restored(self, cluster):
        cluster.upgrade("backup.enabled=true", "backup.schedule=* * * * *")
        cronjob = "/apis/batch/v1/namespaces/registry/cronjobs/roster-backup"
        wait_for(lambda: "lastSuccessfulTime" in cluster.plane.call("GET", cronjob)["status"])
        cluster.upgrade("backup.schedule=0 0 29 2 *")
        cluster.kubectl("delete jobs --all --cascade=foreground")

        # The restore must undo this write.
        cluster.write()
        cluster.written.pop()

        listed = cluster.follow("backup", "replicas=0").split()
        backup = min(name for name in listed if name.startswith("roster-2"))
        restore = commands("backup", "/backups/FILE").replace("FILE", backup)
        assert "entries restored" in cluster.sh(restore)
        cluster.follow("backup", "replicas=3")
        cluster.wait_until_healthy()
        cluster.check_data()

        # The restored cluster is another one, whose backups must work too.
        cluster.run_backup_job()


def test_upgrade_and_rollback(release):
    # The previous release is built without the bridge.
    release.install("image.tag=previous", "bridge.enabled=false")
    release.write()
    previous = release.images()

    upgrade = commands("upgrade", "image.tag=NEW")
    release.sh(upgrade.replace("NEW", VERSION).replace("10m", f"{2 * TIMEOUT}s"))
    release.wait_for_rollout()
    release.wait_until_healthy()
    assert release.images().isdisjoint(previous)
    release.write()

    release.sh("helm -n registry rollback roster")
    release.wait_for_rollout()
    assert release.images() == previous
    release.write()
    release.check_data()


def test_probes_commands_and_backups_with_only_tls_and_encryption(release):
    release.sh("roster encryption add-key encryption.keys")
    release.kubectl("create secret generic roster-encryption --from-file=encryption.keys")
    release.install(
        "replicas=1", "encryption.existingSecret=roster-encryption", "settings.tls=only"
    )

    release.kubectl("exec roster-0 -- roster instance register ledger 127.0.0.9:5432 --persistent")
    release.run_backup_job()
