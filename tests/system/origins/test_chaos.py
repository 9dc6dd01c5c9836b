"""`roster chaos` measures a registry that is not Roster, with the Nacos protocol alone."""

import pytest

from harness.chaos import ChaosRun, promises
from origins.cluster import WAIT
from origins.rnacos import RNACOS, RNacos


@pytest.mark.needs(RNACOS)
def test_chaos_watches_rnacos(stage):
    registry = stage.own(RNacos(RNACOS.binary, stage.path("r-nacos")))
    registry.start(WAIT)

    # Another registry need not meet Roster's deadlines for pushes and dead providers.
    run = ChaosRun(stage, "--server", registry.address, "--duration", "10s")
    report = run.finish("passed", "failed")

    assert {"available", "durable"} <= promises(report, "kept").keys()
    invisible = {"honest", "linearizable", "bounded", "healthy"}
    assert invisible <= promises(report, "not-checked").keys()
    for event in ("ephemeral-push", "config-push"):
        assert report["deadlines"][event]["count"] > 0
    assert run.namespace() not in registry.get("/nacos/v1/console/namespaces")
