"""The packaged x86-64 binary with the loader and the libraries of CentOS 7, on this kernel."""

import os

import pytest

from harness import ROOT
from harness.chaos import ChaosRun
from harness.commands import CommandError, run
from harness.sdks import GO
from platforms.scenario import serve_restart_and_restore
from platforms.systems import GLIBC, X86_64, launcher

pytestmark = [
    pytest.mark.needs(X86_64, "unshare"),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]

# Replaces the loader in a mount namespace, so that child processes get the old glibc too.
MOUNT = 'mount --bind "$0" /lib64 && LD_LIBRARY_PATH=/lib64 exec "$@"'
ON_OLD_GLIBC = ["unshare", "--mount", "sh", "-c", MOUNT, X86_64.root / "lib64"]


@pytest.fixture
def roster(roster, tmp_path):
    return launcher(tmp_path, *ON_OLD_GLIBC, roster)


@pytest.mark.needs(GO)
def test_node_serves_restarts_and_restores(stage):
    serve_restart_and_restore(stage)


def test_chaos_preloads_its_library_into_a_cluster(stage):
    chaos = ChaosRun(stage, "--schedule", "failing-sync:2@0s")
    # On a busy machine, the run cannot judge deadlines.
    report = chaos.finish("passed", "inconclusive")
    [fault] = report["injected"]
    assert "Input/output error" in (fault["evidence"] or ""), chaos.progress()


@pytest.mark.needs("readelf")
def test_program_for_a_newer_glibc_does_not_start_and_would_fail_the_release():
    with pytest.raises(CommandError, match=r"GLIBC_2\.\d+' not found"):
        run(*ON_OLD_GLIBC, "/bin/true")
    with pytest.raises(CommandError, match=f"but must run on {GLIBC}"):
        run(ROOT / "deploy/package/check-portable", GLIBC, "/bin/true")
