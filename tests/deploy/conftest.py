import os
import shutil
from pathlib import Path

import pytest

from deploy.guest import Guest
from deploy.hosts import Network


def pytest_addoption(parser):
    parser.getgroup("roster").addoption(
        "--write-manifests",
        action="store_true",
        help="generate deploy/kubernetes.yaml from the Helm chart before it is compared",
    )
    parser.getgroup("roster").addoption(
        "--keep-guest",
        type=Path,
        metavar="DIRECTORY",
        help="leave the guest running with its files there, or use the one that was left there",
    )


@pytest.fixture
def network(roster, tmp_path):
    """A network for simulated machines. Each finds the binary in its working directory."""
    with Network(roster, tmp_path) as network:
        yield network


@pytest.fixture(scope="module")
def guest_type():
    return Guest


@pytest.fixture(scope="module")
def guest(guest_type, pytestconfig, tmp_path_factory):
    """A running virtual machine, which the tests of a module share. They carry `NEEDS_GUEST`."""
    if not os.environ.get("ISOLATED_NETWORK"):
        pytest.skip("needs a network namespace of its own: run it with .ci/isolated")

    kept = pytestconfig.option.keep_guest
    directory = kept.resolve() if kept else tmp_path_factory.mktemp("guest")
    guest = guest_type(directory, outlives_test=bool(kept))
    try:
        guest.boot()
        yield guest
    finally:
        if not kept:
            guest.cut_power()
            # pytest keeps its directories, and these files take gigabytes.
            (directory / "disk").unlink()
            shutil.rmtree(directory / "shared")
