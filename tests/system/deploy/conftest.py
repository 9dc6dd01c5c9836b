import os
import shutil
from contextlib import contextmanager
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


@pytest.fixture(scope="session")
def run_guest(pytestconfig, tmp_path_factory):
    """A context manager that boots a guest of the given type. Its tests carry `NEEDS_GUEST`."""
    if not os.environ.get("ISOLATED_NETWORK"):
        pytest.skip("needs a network namespace of its own: run it with .ci/isolated")

    @contextmanager
    def run(guest_type):
        kept = pytestconfig.option.keep_guest if guest_type.has_own_kernel else None
        directory = kept.resolve() if kept else tmp_path_factory.mktemp("guest")
        guest = guest_type(directory, outlives_test=bool(kept))
        try:
            guest.boot()
            yield guest
        finally:
            if not kept:
                guest.cut_power()
                # pytest keeps its directories, and these files take gigabytes.
                (directory / "disk").unlink(missing_ok=True)
                shutil.rmtree(directory / "shared")

    return run


@pytest.fixture(scope="module")
def guest(run_guest):
    """A running virtual machine, which the tests of a module share."""
    with run_guest(Guest) as guest:
        yield guest
