"""Runs the image and the Compose file under a real dockerd."""

import json
import logging
import re
import resource
import shlex
import subprocess
from functools import partial
from secrets import token_hex

import pytest

from deploy.containers import (
    TIMEOUT,
    ContainerCluster,
    call,
    chaos_commands,
    logs_on_failure,
    wait_for,
)
from deploy.guest import NEEDS_GUEST, Guest
from deploy.guest_container import fast_guest_type
from deploy.guides import commands
from deploy.hosts import ADMIN, DEPLOY, LOGIN
from deploy.image import CA_BUNDLE
from deploy.packaged_image import SYSTEM_FILES, VERSION, PackagedImages

pytestmark = [*NEEDS_GUEST, pytest.mark.needs(SYSTEM_FILES), pytest.mark.timeout(4 * TIMEOUT)]

IMAGE = f"docker.io/library/roster:{VERSION}"
COMPOSE = "docker compose -f deploy/compose/compose.yaml"
SERVICES = ["roster-1", "roster-2", "roster-3"]
CONTAINERS = [f"roster-{service}-1" for service in SERVICES]
PORTS = [8848, 8858, 8868]
# The image's health check runs less often, because each run takes an emulated processor seconds.
RARE_CHECKS = {"start_interval": "20s", "start_period": "15m", "interval": "10m", "timeout": "2m"}

log = logging.getLogger(__name__)


class Compose(ContainerCluster):
    def __init__(self, guest):
        super().__init__()
        self.guest = guest

        if guest.has_own_kernel:
            changes = {"healthcheck": RARE_CHECKS}
        else:
            # Root may lack the right to raise this limit.
            changes = {"ulimits": {"nofile": resource.getrlimit(resource.RLIMIT_NOFILE)[1]}}
        override = {"services": dict.fromkeys(SERVICES, changes)}
        guest.write("override.json", json.dumps(override))
        guest.write("deploy/compose/compose.yaml", (DEPLOY / "compose/compose.yaml").read_text())

    def address(self, node):
        return f"{self.guest.address}:{PORTS[node]}"

    def sh(self, script):
        return self.guest.sh(script, TIMEOUT, ADMIN)

    def up(self):
        """Starts the cluster as the guide says, but from the loaded image."""
        script = commands("containers", "up --build")
        self.sh(script.replace("up --build", "-f override.json up --no-build"))

    def expose_loopback(self):
        """Lets the test reach the ports that are published on the guest's loopback address."""
        self.sh(
            """
            sysctl net.ipv4.conf.eth0.route_localnet=1
            iptables -t nat -I PREROUTING -i eth0 -p tcp --dport 8848:9868 -j DNAT --to 127.0.0.1
            """
        )

    def inspect(self):
        return json.loads(self.sh(shlex.join(["docker", "inspect", *CONTAINERS])))

    def container_ips(self):
        networks = [container["NetworkSettings"]["Networks"] for container in self.inspect()]
        return [network["roster_roster"]["IPAddress"] for network in networks]


def read_logs(guest):
    return guest.sh(
        """
        docker ps --all
        for id in $(docker ps --all --quiet); do echo "== $id"; docker logs --tail 60 $id; done
        """
    )


@pytest.fixture(scope="class")
def guest(request, run_guest):
    """Each class has a guest of its own type."""
    with run_guest(Guest if request.cls.needs_own_kernel else fast_guest_type()) as guest:
        yield guest


@pytest.fixture(scope="class")
def docker(guest, roster, tmp_path_factory):
    """The guest, whose dockerd has the image."""
    if not guest.has_own_kernel:
        guest.start_service("dockerd")
        wait_for(lambda: guest.succeeds("docker version"))

    with PackagedImages(tmp_path_factory.mktemp("images")) as images:
        images.add_roster(IMAGE, roster)
        images.load(guest, IMAGE, "docker load --input")
    return guest


@pytest.fixture(autouse=True)
def logs(request, docker):
    with logs_on_failure(request, lambda: read_logs(docker)):
        yield


@pytest.fixture(scope="class")
def project(docker):
    compose = Compose(docker)
    yield compose
    compose.sh(f"{COMPOSE} down --volumes")


@pytest.fixture
def compose(project):
    """A healthy cluster with data. The first test starts it, and the others continue with it."""
    if not project.written:
        project.up()
        project.expose_loopback()
    project.wait_until_healthy()
    project.write()
    return project


class TestCompose:
    needs_own_kernel = False

    def test_nodes_are_healthy_and_confined(self, compose):
        compose.check_data()
        compose.sh(f"docker exec {CONTAINERS[0]} test -s {CA_BUNDLE}")

        for container in compose.inspect():
            assert container["State"]["Health"]["Status"] == "healthy"
            assert container["RestartCount"] == 0
            process = compose.sh(f"cat /proc/{container['State']['Pid']}/status")
            for line in ("Name:\troster", "Uid:\t8848", "CapBnd:\t" + "0" * 16, "NoNewPrivs:\t1"):
                assert line in process

        published = compose.sh("ss -Hltnp | awk '/docker/ { print $4 }'").split()
        expected = {f"127.0.0.1:{port + offset}" for port in PORTS for offset in (0, 1000)}
        assert set(published) == expected

    def test_chaos_kills_containers(self, compose, stage):
        variables = [f"{name}={value}" for name, value in ADMIN.items()]
        stop, start = (
            shlex.join(compose.guest.command("env", *variables, *command.split()))
            for command in chaos_commands("docker compose")
        )
        compose.survive_chaos(stage, map(compose.address, range(3)), stop, start)

    def test_two_nodes_swap_their_addresses(self, compose):
        before = compose.container_ips()
        compose.sh(f"docker kill {CONTAINERS[0]}")
        compose.write(node=1)
        compose.sh(f"docker kill {CONTAINERS[1]}")

        # Docker hands out the lowest free address.
        for node in sorted((0, 1), key=before.__getitem__, reverse=True):
            compose.sh(f"docker start {CONTAINERS[node]}")
        assert compose.container_ips() == [before[1], before[0], before[2]]

        compose.wait_until_healthy()
        compose.write()
        compose.check_data()

    def test_docker_restarts_a_crashed_node(self, compose):
        started = compose.status(2)["localNode"]["incarnation"]
        compose.sh(f"kill -KILL {compose.inspect()[2]['State']['Pid']}")

        wait_for(lambda: compose.status(2)["localNode"]["incarnation"] != started)
        compose.wait_until_healthy()
        compose.check_data()

    def test_data_outlives_the_containers(self, compose):
        compose.sh(f"{COMPOSE} stop")
        assert [container["State"]["ExitCode"] for container in compose.inspect()] == [0, 0, 0]

        compose.sh(f"{COMPOSE} down")
        compose.up()
        compose.wait_until_healthy()
        compose.check_data()


class TestWithOwnKernel:
    """Cgroups and a power cut need the virtual machine, even if it is emulated."""

    needs_own_kernel = True

    def test_a_node_warns_before_it_reaches_its_memory_limit(self, docker, roster):
        address = f"{docker.address}:7848"
        flags = "--detach --name limited -m 128m -p 7848:8848 --no-healthcheck"
        docker.sh(f"docker run {flags} -e ROSTER_ADMIN_PASSWORD {IMAGE}", TIMEOUT, ADMIN)
        published = 0

        def publish(count):
            nonlocal published
            for number in range(published, published + count):
                config = {
                    "dataId": f"large-{number}",
                    "group": "shop",
                    "content": token_hex(50_000),
                }
                wait_for(partial(call, address, "/nacos/v1/cs/configs", **config), "true")
            published += count

        def metric(name):
            return float(re.search(rf"^{name} (\S+)", call(address, "/metrics"), re.M)[1])

        def doctor_warns():
            argv = [roster, "doctor", "--json", "--server", address]
            doctor = subprocess.run(
                argv, env=LOGIN, capture_output=True, text=True, timeout=TIMEOUT
            )
            assert doctor.stdout, doctor.stderr
            return "memory-low" in doctor.stdout

        publish(20)
        assert metric("roster_memory_limit_bytes") == 128 << 20
        assert metric("process_resident_memory_bytes") > 0
        assert metric("roster_memory_required_bytes") < 128 << 20
        assert not doctor_warns()

        # At 500 configs, the data alone leaves too little headroom, however little is wasted.
        while not doctor_warns():
            assert published < 500, "the first warning is late"
            publish(20)
        first_warning = published

        # The working set swings by about 15 MiB, so at first the warning comes and goes.
        steady_since = published
        while published < max(first_warning + 400, steady_since + 100):
            publish(5)
            if metric("roster_memory_required_bytes") <= 128 << 20:
                steady_since = published
        log.info("doctor warns at %d configs, steadily from %d", first_warning, steady_since)
        assert doctor_warns()

        docker.sh("docker update --memory 512m --memory-swap 512m limited")
        wait_for(doctor_warns, False)
        docker.sh("docker rm --force --volumes limited")

    def test_the_cluster_returns_after_a_power_cut(self, compose):
        # Docker's own files are not under test. The write after the sync is.
        compose.sh("sync")
        compose.write()
        compose.guest.cut_power()

        compose.guest.boot()
        compose.sh("systemctl start docker")
        compose.expose_loopback()
        compose.wait_until_healthy()
        compose.check_data()
