"""Runs the three nodes of the Compose file from the image, on simulated machines."""

import json
import signal
import time

import pytest
import yaml

from deploy.hosts import ADMIN, DEPLOY, NEEDS_MACHINES, Network
from deploy.image import BUILDAH, CA_BUNDLE, IMAGE, TAG, buildah
from harness.commands import CommandError, run

pytestmark = [*NEEDS_MACHINES, pytest.mark.needs(IMAGE), pytest.mark.timeout(900)]


class Service:
    """A service of the Compose file: a machine with a volume, on which containers come and go."""

    def __init__(self, machine, definition, config):
        self.machine = machine
        self.config = config
        self.arguments = definition["command"]
        self.environment = definition["environment"] | ADMIN
        self.volume = machine.dir / "volume"

    def command(self, *words):
        """Runs a program in the container, with the user and the environment of the image."""
        variables = [f"--env={name}={value}" for name, value in self.environment.items()]
        mounts = [f"--volume={self.volume}:{path}" for path in self.config["Volumes"]]
        return [
            *BUILDAH,
            "run",
            "--isolation",
            "chroot",
            *variables,
            *mounts,
            self.container,
            "--",
            *words,
        ]

    def start(self):
        """Starts the node in a new container."""
        self.container = buildah("from", "--pull-never", TAG)
        if not self.volume.exists():
            # A new volume is a copy of the image's directory, as in Docker.
            run(
                "cp",
                "--archive",
                buildah("mount", self.container) + next(iter(self.config["Volumes"])),
                self.volume,
            )
        self.process = self.machine.start(
            *self.command(*self.config["Entrypoint"], *self.arguments)
        )

    def expect(self, command, text=""):
        """Repeats a command in the container until it succeeds and prints the text."""
        deadline = time.monotonic() + 120
        while True:
            try:
                output = run(*self.machine.command(*self.command(*command.split())))
                if text in output:
                    return
            except CommandError as error:
                output = error
            assert time.monotonic() < deadline, f"{output}\n{self.machine.log()}"
            time.sleep(0.1)

    def stop(self, how):
        """Sends a signal to the node, removes its container, and returns the exit code."""
        self.machine.sh(f"pkill --signal {how.value} --exact roster")
        code = self.process.wait(30)
        buildah("rm", self.container)
        return code


@pytest.fixture
def config():
    """The settings that the Dockerfile has left in the image."""
    return json.loads(buildah("inspect", "--type", "image", TAG))["Docker"]["config"]


@pytest.fixture
def network(tmp_path):
    """The machines get no binary of their own."""
    with Network("/bin/false", tmp_path) as network:
        yield network
    buildah("rm", "--all")


@pytest.fixture
def services(network, config):
    """The running services, after each has passed the image's health check."""
    definitions = yaml.safe_load((DEPLOY / "compose/compose.yaml").read_text())["services"]
    machines = network.named_hosts(definitions)
    services = [Service(machine, definitions[machine.name], config) for machine in machines]
    for service in services:
        service.start()

    health_check = " ".join(config["Healthcheck"]["Test"][1:])
    for service in services:
        service.expect(health_check)
    return services


def test_nodes_run_as_their_own_user_and_have_cas(services):
    for service in services:
        assert service.machine.sh("ps -o uid= -C roster").split() == ["8848"]
    services[0].expect(f"test -s {CA_BUNDLE}")


def test_data_outlives_the_containers(services, config):
    first, second, third = services
    first.expect("roster instance register ledger 127.0.0.9:5432 --persistent")
    third.expect("roster instance list ledger", "127.0.0.9")

    # The others accept writes while a node is killed, and it catches up in a new container.
    first.stop(signal.SIGKILL)
    second.expect("roster instance register ledger 127.0.0.10:5432 --persistent")
    first.start()
    first.expect("roster instance list ledger", "127.0.0.10")

    # All nodes stop cleanly, and have their data in new containers.
    for service in services:
        assert service.stop(signal.Signals[config["StopSignal"]]) == 0
    for service in services:
        service.start()
    for service in services:
        for ip in ["127.0.0.9", "127.0.0.10"]:
            service.expect("roster instance list ledger", ip)
