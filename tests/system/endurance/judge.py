"""Judges the samples of an endurance run: `python3 tests/system/endurance/judge.py SAMPLES`.

The first half of a run fills the bounded stores of a node. After that nothing may grow: the heap is
judged by its slope in the second half, and the other resources by comparing the last quarter with
the third. Resident memory is also compared between the last two thirds.

Times are in workload time, which runs faster than real time (`SPEED` in workload.py).
docs/development/testing.md lists these stores.
"""

import itertools
import json
import statistics
import sys
from pathlib import Path

MIB = 2**20
SHORTEST_RUN = 7200  # seconds. A node remembers a lost instance for half of that
FEWEST_SAMPLES = 30  # in a quarter

# What the workload does in a second. A busy machine must achieve at least the share below.
RATES = {
    "applications": 1,
    "logins": 1,
    "tenants": 0.05,
    "connections": 2,
    "services": 5,
    "configs": 4,
    "NotifySubscriberRequest": 4,
    "ConfigChangeNotifyRequest": 12,
    "NamingFuzzyWatchChangeNotifyRequest": 3,
}
# The same as each node counts it.
NODE_RATES = {
    'roster_changes_total{change="service-removed"}': 5,
    'roster_changes_total{change="config-forgotten"}': 4,
    "roster_raft_applied_index": 8,
}
LEAST_SHARE = 0.8
MOST_FAILURES = 0.01  # as a share of the applications

# The bytes that a node has allocated and not freed. Unlike "memory", which is resident memory, they
# do not depend on the allocator.
HEAP = "roster_heap_live_bytes"
# Bytes in an hour. It leaves room for the few small stores that still fill in the second half.
MOST_HEAP_SLOPE = MIB
# For a slope, each quarter is cut into windows. In the shortest run a window has ten minutes, so
# that it spans a whole cycle of the snapshots, and of the stores that drop entries in batches.
WINDOWS = 3

# By how much the level of the last quarter may exceed that of the third.
TOLERANCES = {
    "memory": 4 * MIB,
    # On a busy machine applications take longer, so up to three times as many run at once.
    "threads": 8,
    "open files": 24,
    "metric series": 20,  # the first error of an operation adds up to four
    "files on disk": 4,
    "disk: database": 8 * MIB,
    "disk: snapshots": MIB / 2,
    "disk: recorder": MIB / 2,
    "disk: other": MIB / 8,
    "roster_raft_keys": 40,
    "roster_distro_records": 400,
}
# By which share the median of resident memory in the last third may exceed that of the second.
MOST_MEMORY_GROWTH = 0.03
# sled and tokio add threads to their pools when the machine is slow. The allocator holds about
# this much free memory for each. The number of threads has its own tolerance.
THREAD_MEMORY = 2 * MIB
# The audit log is merged less than once in a quarter, so its documented size is checked instead.
CAPS = {"disk: audit": 32.25 * MIB, "disk: audit merge": 16 * MIB}

MOST_UNCLOSED_FILES = 4  # after the last client. A node may be writing a snapshot or its journal
# These gauges return to 0 when all clients have left.
LIVE_GAUGES = (
    "roster_heartbeat_instances",
    "roster_clients",
    "roster_config_bytes",
    "roster_config_listeners",
    "roster_configs",
    "roster_connections",
    "roster_distro_orphans",
    "roster_distro_pending",
    "roster_list_cache_bytes",
    "roster_instances",
    "roster_probed_instances",
    "roster_push_pending",
    "roster_services",
    "roster_subscriptions",
    "roster_watches",
)


def problems(samples):
    """Yields each reason why the run has not passed."""
    if samples[-1]["phase"] == "after":
        yield from leftovers(samples[-1])
        yield from unclosed_files(samples[0], samples[-1])
    else:
        yield "the run has not ended"
    yield from exceeded_caps(samples)

    parts = split(samples, 4)
    if min(map(len, parts)) < FEWEST_SAMPLES or parts[-1][-1]["seconds"] < SHORTEST_RUN:
        yield "too few samples to tell filling from leaking, which takes two hours"
        return

    yield from missing_work("first half", parts[0][0], parts[2][0])
    yield from missing_work("third quarter", parts[2][0], parts[3][0])
    yield from missing_work("last quarter", parts[3][0], parts[3][-1])
    yield from heap_growth(parts[2], parts[3])
    yield from growth(parts[2], parts[3])
    for node, (old, new) in enumerate(memory_medians(samples), 1):
        if new > old * (1 + MOST_MEMORY_GROWTH):
            yield f"node {node}: the median of resident memory rose by {new / old - 1:.1%}"


def memory_medians(samples):
    """For each node, the medians of resident memory in the second and in the last third."""
    _, *thirds = split(samples, 3)
    for index in range(len(samples[0]["nodes"])):
        yield [statistics.median(s["nodes"][index]["memory"] for s in third) for third in thirds]


def heap_growth(earlier, later):
    for index in range(len(later[0]["nodes"])):
        rate = slope([earlier, later], index, HEAP)
        if rate > MOST_HEAP_SLOPE:
            yield f"node {index + 1}: the heap grew by {show(HEAP, rate)} an hour"


def growth(earlier, later):
    for index in range(len(later[0]["nodes"])):
        # The allowance for threads is added to a first decile, so it must use that statistic too.
        before, after = (first_decile(part, index, "threads") for part in (earlier, later))
        new_threads = max(0, after - before)
        tolerances = TOLERANCES | {"memory": TOLERANCES["memory"] + new_threads * THREAD_MEMORY}

        for name, tolerance in tolerances.items():
            old, new = level(earlier, index, name), level(later, index, name)
            if new - old > tolerance:
                yield f"node {index + 1}: {name} grew from {show(name, old)} to {show(name, new)}"


def leftovers(sample):
    return [
        f"node {node}: {name} is {values[name]:.0f} without clients"
        for node, values in enumerate(sample["nodes"], 1)
        for name in LIVE_GAUGES
        if values[name]
    ]


def unclosed_files(first, last):
    for node, (before, after) in enumerate(zip(first["nodes"], last["nodes"], strict=True), 1):
        more = after["open files"] - before["open files"]
        if more > MOST_UNCLOSED_FILES:
            yield f"node {node}: {more} more open files than before the first client"


def exceeded_caps(samples):
    for name, cap in CAPS.items():
        peak = max(values[name] for sample in samples for values in sample["nodes"])
        if peak > cap:
            yield f"{name} reached {show(name, peak)}, but its limit is {show(name, cap)}"


def missing_work(period, first, last):
    """An idle node would level off too."""
    seconds = last["seconds"] - first["seconds"]
    witnesses = [("the clients", RATES, first["work"], last["work"])]
    for node, counts in enumerate(zip(first["nodes"], last["nodes"], strict=True), 1):
        witnesses.append((f"node {node}", NODE_RATES, *counts))

    for witness, rates, before, after in witnesses:
        for name, rate in rates.items():
            done = after.get(name, 0) - before.get(name, 0)
            if done < LEAST_SHARE * rate * seconds:
                yield f"{period}: {witness} counted {done:.0f} of {rate * seconds:.0f} {name}"

    failures = last["work"].get("failures", 0) - first["work"].get("failures", 0)
    if failures > MOST_FAILURES * RATES["applications"] * seconds:
        yield f"{period}: {failures} applications failed"


def split(samples, count):
    """The samples under load, in `count` parts of equal duration."""
    loaded = [sample for sample in samples if sample["phase"] == "load"]
    parts = [[] for _ in range(count)]
    for sample in loaded:
        parts[min(count - 1, int(count * sample["seconds"] / loaded[-1]["seconds"]))].append(sample)
    return parts


def level(part, index, name):
    """The typical value of a node in a part of the run, which no short peak can move.

    The level is the median, except for memory. Temporary buffers raise many samples of memory,
    but a leak raises all samples. So the first decile shows a leak with less noise.
    """
    if name in ("memory", HEAP):
        return first_decile(part, index, name)
    return statistics.median(sample["nodes"][index][name] for sample in part)


def first_decile(part, index, name):
    return sorted(sample["nodes"][index][name] for sample in part)[len(part) // 10]


def slope(parts, index, name):
    """By how much the level of a node grows in an hour, over consecutive parts of the run.

    This is the estimator of Theil and Sen: the median of the slopes between all pairs of windows.
    So one unusual window hardly changes it.
    """
    points = []
    for part, number in itertools.product(parts, range(WINDOWS)):
        window = part[number * len(part) // WINDOWS : (number + 1) * len(part) // WINDOWS]
        hour = statistics.mean(sample["seconds"] for sample in window) / 3600
        points.append((hour, level(window, index, name)))

    pairs = itertools.combinations(points, 2)
    return statistics.median((new - old) / (end - start) for (start, old), (end, new) in pairs)


def show(name, value):
    is_bytes = name.startswith((HEAP, "memory", "disk"))
    return f"{value / MIB:.2f} MiB" if is_bytes else f"{value:.0f}"


def print_trends(parts):
    nodes = range(len(parts[0][0]["nodes"]))

    print("The level in each quarter of the run:")
    for name, index in itertools.product([HEAP, *TOLERANCES, *CAPS], nodes):
        levels = (f"{show(name, level(part, index, name)):>12}" for part in parts)
        print(f"{name:22} node {index + 1}", *levels)

    print("The slope in the second half:")
    for name, index in itertools.product([HEAP, "memory"], nodes):
        print(f"{name:22} node {index + 1} {show(name, slope(parts[2:], index, name)):>12} an hour")


def main(path):
    samples = [json.loads(line) for line in Path(path).read_text().splitlines()]
    parts = split(samples, 4)
    if min(map(len, parts)) >= WINDOWS:
        print_trends(parts)
        print("The median of resident memory in the second and in the last third:")
        for node, (old, new) in enumerate(memory_medians(samples), 1):
            print(f"node {node} {old / MIB:8.1f} MiB {new / MIB:8.1f} MiB {new / old - 1:+8.1%}")
    print(f"The work in {samples[-1]['seconds']:.0f} s: {samples[-1]['work']}")

    reasons = [f"failed: {problem}" for problem in problems(samples)]
    print("\n".join(reasons) or "passed: the work was done, and nothing grew more than it may")
    return 1 if reasons else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
