"""The judge passes stores that fill, and fails leaks and runs that prove nothing."""

import json

import pytest

from endurance import judge
from endurance.judge import HEAP, MIB


@pytest.fixture
def samples():
    """A good run. Everything fills for 50 minutes, and then rises and falls with the snapshots."""
    run = []
    for seconds in range(0, 7230, 15):
        level = 20 * min(1, seconds / 3000) + 3 * (seconds % 465 / 465)
        values = {name: level * tolerance for name, tolerance in judge.TOLERANCES.items()}
        values[HEAP] = (40 * min(1, seconds / 3000) + 3 * (seconds % 300 / 300)) * MIB
        values |= {name: seconds % 4000 / 4000 * cap for name, cap in judge.CAPS.items()}
        values |= {name: rate * seconds for name, rate in judge.NODE_RATES.items()}
        values |= dict.fromkeys(judge.LIVE_GAUGES, 0) | {"open files": 40, "threads": 16}
        work = {name: rate * seconds for name, rate in judge.RATES.items()}
        nodes = [dict(values) for _ in range(3)]
        run.append({"seconds": seconds, "phase": "load", "work": work, "nodes": nodes})
    run[0]["phase"], run[-1]["phase"] = "before", "after"
    return run


def verdict(samples):
    return "\n".join(judge.problems(samples))


def test_filling_and_a_late_peak_are_no_leaks(samples):
    for sample in samples[-12:-1]:
        sample["nodes"][0]["memory"] += 100 * MIB
        sample["nodes"][0][HEAP] += 100 * MIB
        sample["nodes"][0]["open files"] += 100
    assert verdict(samples) == ""


@pytest.mark.parametrize(("megabytes", "has_grown"), [(-2, False), (0.5, False), (1.5, True)])
def test_the_heap_is_judged_by_its_slope(samples, megabytes, has_grown):
    for sample in samples:
        sample["nodes"][1][HEAP] += megabytes * MIB * sample["seconds"] / 3600

    second_half = judge.split(samples, 4)[2:]
    assert judge.slope(second_half, 1, HEAP) / MIB == pytest.approx(megabytes, abs=0.01)
    assert ("node 2: the heap grew" in verdict(samples)) == has_grown


def test_one_unusual_window_neither_fakes_nor_hides_a_leak(samples):
    for sample in samples[440:]:
        sample["nodes"][0][HEAP] += 20 * MIB
        sample["nodes"][1][HEAP] -= 20 * MIB
    for sample in samples:
        sample["nodes"][1][HEAP] += 200 * sample["work"]["services"]

    [problem] = judge.problems(samples)
    assert problem.startswith("node 2: the heap grew")


def test_threads_that_start_within_the_last_quarter_fail(samples):
    for sample in samples[400:]:
        sample["nodes"][0]["threads"] += 20
    assert "node 1: threads grew" in verdict(samples)


@pytest.mark.parametrize(("factor", "has_grown"), [(1.01, False), (1.05, True)])
def test_resident_memory_is_compared_between_the_last_two_thirds(samples, factor, has_grown):
    for sample in samples[320:]:
        sample["nodes"][2]["memory"] *= factor
    assert ("node 3: the median of resident memory rose" in verdict(samples)) == has_grown


@pytest.mark.parametrize("minute", [74, 88])
@pytest.mark.parametrize(("megabytes", "has_grown"), [(6, False), (12, True)])
def test_new_threads_explain_only_their_own_memory(samples, minute, megabytes, has_grown):
    for sample in samples[4 * minute :]:
        sample["nodes"][0]["threads"] += 2
        sample["nodes"][0]["memory"] += megabytes * MIB
    assert ("memory grew" in verdict(samples)) == has_grown


@pytest.mark.parametrize(
    ("name", "amount", "per"),
    [
        ("memory", 600, "services"),
        ("memory", 1500, "connections"),
        ("threads", 0.2, "tenants"),
        ("open files", 0.01, "connections"),
        ("metric series", 1, "tenants"),
        ("files on disk", 0.1, "tenants"),
        ("disk: database", 2000, "configs"),
        ("disk: snapshots", 100, "configs"),
        ("disk: recorder", 100, "services"),
        ("disk: other", 20, "services"),
        ("roster_raft_keys", 1, "tenants"),
        ("roster_distro_records", 0.1, "services"),
    ],
)
def test_a_leak_on_one_node_fails(samples, name, amount, per):
    for sample in samples:
        sample["nodes"][1][name] += amount * sample["work"][per]
    assert f"node 2: {name} grew" in verdict(samples)


@pytest.mark.parametrize(
    ("name", "value", "problem"),
    [
        ("roster_clients", 1, "roster_clients is 1 without clients"),
        ("open files", 45, "5 more open files"),
        ("disk: audit", 33 * MIB, "audit reached 33.00 MiB"),
    ],
)
def test_what_is_left_at_the_end_fails(samples, name, value, problem):
    samples[-1]["nodes"][2][name] = value
    assert problem in verdict(samples)


@pytest.mark.parametrize("name", [*judge.RATES, *judge.NODE_RATES])
def test_work_that_stops_fails(samples, name):
    counts = [sample["work"] if name in judge.RATES else sample["nodes"][0] for sample in samples]
    for later in counts[400:]:
        later[name] = counts[400][name]
    assert verdict(samples).startswith("last quarter")
    assert verdict(samples).endswith(name)


@pytest.mark.parametrize(
    ("count", "problem"), [(3, ""), (30, "last quarter: 30 applications failed")]
)
def test_only_few_applications_may_fail(samples, count, problem):
    samples[-2]["work"]["failures"] = count
    assert verdict(samples) == problem


def test_a_short_run_or_a_gap_proves_nothing(samples):
    assert "too few samples" in verdict(samples[:400] + samples[-1:])
    assert "too few samples" in verdict(samples[:250] + samples[360:])


def test_only_a_run_that_has_ended_exits_with_success(samples, tmp_path):
    path = tmp_path / "samples"
    for recorded, status in [(samples, 0), (samples[:-1], 1), (samples[:1], 1)]:
        path.write_text("\n".join(map(json.dumps, recorded)))
        assert judge.main(path) == status


def test_the_report_has_the_slope_of_each_heap(samples, tmp_path, capsys):
    for sample in samples:
        sample["nodes"][2][HEAP] = 100 * MIB + sample["seconds"] / 3600 * MIB / 2
    path = tmp_path / "samples"
    path.write_text("\n".join(map(json.dumps, samples)))

    assert judge.main(path) == 0
    assert f"{HEAP} node 3 0.50 MiB an hour" in " ".join(capsys.readouterr().out.split())
