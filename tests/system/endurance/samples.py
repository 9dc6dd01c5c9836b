"""Measures a node. Resident memory, files and disk come from Linux, the rest from its metrics."""

import os
import re
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path

from endurance.clients import HttpClient
from harness import HOST

# The parts of a data directory, by the beginnings of paths. The first match counts.
DISK_PARTS = {
    "audit.new": "audit merge",
    "audit": "audit",
    "events/": "recorder",
    "raft/store/db/": "database",
    "raft/store/snapshots/": "snapshots",
    "": "other",
}


def measure(node):
    node.must_live()
    return {
        **measure_process(node.process.child.pid),
        **measure_disk(node.directory / "data"),
        **read_metrics(node),
    }


def measure_process(pid):
    process = Path(f"/proc/{pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    user_ticks, system_ticks = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
    return {
        # The pages of the binary come and go with the load of the machine, so they do not count.
        "memory": sum(int(status[name].split()[0]) for name in ("RssAnon", "VmSwap")) * 1024,
        "threads": int(status["Threads"]),
        "open files": len(os.listdir(process / "fd")),
        "cpu seconds": (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK"),
    }


def measure_disk(data):
    sizes = Counter({f"disk: {part}": 0 for part in DISK_PARTS.values()})
    for directory, _, names in os.walk(data):
        for name in names:
            path = Path(directory, name)
            relative = str(path.relative_to(data))
            part = next(part for start, part in DISK_PARTS.items() if relative.startswith(start))
            with suppress(FileNotFoundError):
                sizes[f"disk: {part}"] += path.stat().st_size
                sizes["files on disk"] += 1
    return sizes


def read_metrics(node):
    """The number of series on the page that has all of them, and the values of Roster's own."""
    with closing(HttpClient(node, HOST, {})) as client:
        page = client.call("GET", "/nacos/actuator/prometheus")
    series = [line.rsplit(" ", 1) for line in page.splitlines() if line and line[0] != "#"]

    # The series that name namespaces and services come and go, so each gauge counts as its sum.
    sums = Counter()
    for name, value in series:
        unnamed = re.sub(r',?(namespace|group|service)="[^"]*"', "", name)
        sums[unnamed.removesuffix("{}")] += float(value)

    values = {"metric series": len(sums)}
    for name, value in sums.items():
        if name.startswith("roster_") and "_bucket{" not in name:
            values[name] = value
    return values
