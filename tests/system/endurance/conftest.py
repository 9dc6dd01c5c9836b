from pathlib import Path

from harness import ROOT


def pytest_addoption(parser):
    group = parser.getgroup("roster")
    group.addoption(
        "--minutes", type=float, default=61, help="how long the workload runs (default: 61)"
    )
    group.addoption(
        "--samples",
        type=Path,
        default=ROOT / "target/endurance.jsonl",
        help="where the samples are written (default: target/endurance.jsonl)",
    )
