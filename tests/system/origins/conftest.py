from pathlib import Path


def pytest_addoption(parser):
    group = parser.getgroup("measure", "tests/system/origins/measure.py")
    group.addoption(
        "--generator",
        type=Path,
        help="a binary with the feature `load`, if that of --roster lacks it",
    )
    group.addoption(
        "--services", type=int, default=10_000, help="a multiple of 10; each has 10 instances"
    )
