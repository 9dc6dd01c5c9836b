import os

import pytest

from kubernetes.control_plane import KUBERNETES, ControlPlane


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    """An empty control plane. `kubectl` and `helm` reach it as its admin."""
    directory = tmp_path_factory.mktemp("kubernetes")
    with pytest.MonkeyPatch.context() as patch, ControlPlane(directory) as plane:
        patch.setenv("PATH", str(KUBERNETES.bin), prepend=os.pathsep)
        patch.setenv("KUBECONFIG", plane.admin_kubeconfig)
        patch.setenv("KUBECACHEDIR", str(directory / "kubectl"))
        for name in list(os.environ):
            if name.lower().endswith("_proxy") or name.startswith("ROSTER_"):
                patch.delenv(name)

        plane.start_all()
        yield plane
