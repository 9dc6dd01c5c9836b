import pytest

from kubernetes.control_plane import ControlPlane


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    """An empty control plane. `kubectl` and `helm` reach it as its admin."""
    with ControlPlane(tmp_path_factory.mktemp("kubernetes")) as plane:
        plane.start_all()
        yield plane
