"""The packaged arm64 binary under qemu-user, with glibc 2.17. Memory is ordered as on this host."""

import pytest

from harness.sdks import GO
from platforms.scenario import serve_restart_and_restore
from platforms.systems import ARM64, launcher


@pytest.fixture
def roster(roster, tmp_path):
    # This processor has only ARMv8.0, so an instruction of a later version ends the node.
    return launcher(tmp_path, "qemu-aarch64", "-cpu", "cortex-a53", "-L", ARM64.root, roster)


@pytest.mark.needs(ARM64, GO, "qemu-aarch64")
def test_node_serves_restarts_and_restores(stage):
    serve_restart_and_restore(stage)
