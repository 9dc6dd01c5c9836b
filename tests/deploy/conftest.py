import pytest

from deploy.hosts import Network


def pytest_addoption(parser):
    parser.getgroup("roster").addoption(
        "--write-manifests",
        action="store_true",
        help="generate deploy/kubernetes.yaml from the Helm chart before it is compared",
    )


@pytest.fixture
def network(roster, tmp_path):
    """A network for simulated machines. Each finds the binary in its working directory."""
    with Network(roster, tmp_path) as network:
        yield network
