import shlex

import pytest


def pytest_addoption(parser):
    parser.getgroup("roster").addoption(
        "--fleet-args",
        type=shlex.split,
        default=["--clients=3000", "--services=300", "--rest=60s"],
        help="the arguments of `roster bench fleet` for the CPU time at rest",
    )


@pytest.fixture
def add_row(record_property):
    """A function that adds a row to the table at the end of the run."""

    def add(name, before, now, required="measured only"):
        ratio = f"{now / before:.2f}" if before else "-"
        before = "-" if before is None else f"{before:.4g}"
        record_property("row", f"| {name} | {before} | {now:.4g} | {ratio} | {required} |")

    return add


def pytest_terminal_summary(terminalreporter):
    reports = terminalreporter.getreports("passed") + terminalreporter.getreports("failed")
    reports.sort(key=lambda report: report.location)
    rows = [text for report in reports for key, text in report.user_properties if key == "row"]
    if rows:
        head = ["| | Baseline | This binary | Ratio | Required |", "|---|---|---|---|---|"]
        terminalreporter.write_line("\n".join(head + rows))
