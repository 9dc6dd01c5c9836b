"""Controls: nodes with bad settings, at which `roster chaos` must find a broken promise.

The nodes of a local run inherit its ROSTER_* variables.
"""

from harness.chaos import ChaosRun, promises

# This fault exempts nothing. Its time only sets the length of a run: at least 35 s follow it.
HARMLESS = "hostile-client:1"


def run_control(stage, schedule, **settings):
    env = {f"ROSTER_{name.upper()}": value for name, value in settings.items()}
    return ChaosRun(stage, "--schedule", schedule, env=env).finish("failed")


def assert_missed(report, event, deadline):
    """Checks that an event took longer than its deadline, without an exemption."""
    assert report["deadlines"][event]["slowest"] > deadline
    assert report["deadlines"][event]["cause"] is None


def test_slow_pushes_break_fresh_and_leave_ghosts_over_http(stage):
    # No setting lengthens the heartbeat timeout. But the list that is pushed after 39 s has
    # providers whose heartbeats have just stopped, and subscribers keep it for another 39 s.
    report = run_control(stage, f"{HARMLESS}@15s", push_window="39s")

    assert {"fresh", "no-ghosts"} <= promises(report, "broken").keys()
    assert_missed(report, "ephemeral-push", 2)
    assert_missed(report, "heartbeats-stopped", 20)


def test_rejected_configs_break_available_and_honest(stage):
    report = run_control(stage, f"{HARMLESS}@0s", max_config_bytes="1")

    assert {"available", "honest"} <= promises(report, "broken").keys()
    assert_missed(report, "config-write", 10)


def test_a_freeze_without_the_heartbeat_lease_breaks_available(stage):
    report = run_control(stage, "freeze:1@0s", heartbeat_lease="0s")

    assert "discoverable" in promises(report, "broken")


def test_late_detection_leaves_ghosts_over_grpc(stage):
    # The first provider freezes after 1 s, and the run must outlast its deadline.
    report = run_control(stage, f"{HARMLESS}@10s", keepalive_interval="5m")

    assert "no-ghosts" in promises(report, "broken")
    assert_missed(report, "frozen", 43)


def test_frozen_providers_stay_healthy_without_suspicion(stage):
    report = run_control(stage, f"{HARMLESS}@0s", provider_suspect_timeout="0s")

    assert "no-ghosts" in promises(report, "broken")
    assert_missed(report, "suspected", 17)
