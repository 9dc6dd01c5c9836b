"""Runs a node from the image that the Dockerfile has compiled. test_docker.py tests a cluster."""

import json

import pytest

from deploy.hosts import ADMIN, NEEDS_MACHINES, Network
from deploy.image import CA_BUNDLE, IMAGE, TAG, buildah
from harness.commands import run

pytestmark = [*NEEDS_MACHINES, pytest.mark.needs(IMAGE), pytest.mark.timeout(900)]


@pytest.fixture
def machine(tmp_path):
    """A simulated machine without a binary of its own."""
    with Network("/bin/false", tmp_path) as network:
        yield network.host("node", "192.0.2.11")
    buildah("rm", "--all")


def test_the_compiled_node_serves_and_stops(machine):
    config = json.loads(buildah("inspect", "--type", "image", TAG))["Docker"]["config"]
    container = buildah("from", "--pull-never", TAG)
    variables = [f"--env={name}={value}" for name, value in ADMIN.items()]
    inside = [*buildah.argv, "run", "--isolation", "chroot", *variables, container, "--"]

    def sh(script):
        return run(*machine.command(*inside, "sh", "-ec", script))

    sh(f"test -s {CA_BUNDLE}")
    node = machine.start(*inside, *config["Entrypoint"], *config["Cmd"])
    try:
        sh("roster health --ready --wait --timeout 120s")
        sh("roster instance register ledger 127.0.0.9:5432 --persistent")
        assert "127.0.0.9" in sh("roster instance list ledger")
        assert machine.sh("ps -o uid= -C roster").split() == ["8848"]

        machine.sh(f"pkill --signal {config['StopSignal']} --exact roster")
        assert node.wait(30) == 0
    finally:
        print(machine.log())
