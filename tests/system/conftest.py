"""The options and fixtures that all suites share, and the installation of what tests need."""

import shlex
import shutil
import signal
from pathlib import Path

import pytest

from harness import ROOT, sdks
from harness.programs import BuildError, Program
from harness.stage import Stage
from harness.waiting import in_parallel

BUILD_ERROR = pytest.StashKey[BuildError]()


def pytest_addoption(parser):
    group = parser.getgroup("roster")
    group.addoption(
        "--roster",
        type=Path,
        default=ROOT / "target/release/roster",
        help="the binary to test (default: the release build)",
    )
    group.addoption("--baseline", type=Path, help="an older binary, for the tests that compare")
    group.addoption(
        "--install",
        action="store_true",
        help="only install what the selected tests need, so that they can run without a network",
    )
    group.addoption(
        "--sdk",
        action="append",
        choices=[sdk.name for sdk in (*sdks.ALL, sdks.RUST)],
        help="in tests that run all SDKs together, use only this one (repeatable)",
    )


def pytest_configure():
    # Treat SIGTERM like Ctrl-C, so that fixtures still kill their processes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Moves long tests to the front, and skips the tests whose tools are missing."""
    items.sort(key=lambda item: not item.get_closest_marker("long"))

    for item in items:
        reasons = []
        for requirement in requirements(item):
            if isinstance(requirement, Program):
                if missing := requirement.missing():
                    reasons.append(f"{requirement.name} needs {', '.join(missing)}")
            elif not shutil.which(requirement):
                reasons.append(f"needs {requirement}")
        if reasons:
            item.add_marker(pytest.mark.skip(reason="; ".join(reasons)))


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    """Installs programs before the first test, so that no build counts against a timeout."""
    if session.testsfailed or session.config.option.collectonly:
        return None

    programs = {
        requirement
        for item in session.items
        if not item.get_closest_marker("skip")
        for requirement in requirements(item)
        if isinstance(requirement, Program)
    }
    try:
        in_parallel(program.install for program in programs)
    except BuildError as error:
        if session.config.option.install:
            pytest.exit(str(error), returncode=pytest.ExitCode.TESTS_FAILED)
        # A worker of xdist must not exit here, so the tests report the error.
        session.stash[BUILD_ERROR] = error

    if session.config.option.install:
        names = ", ".join(sorted(program.name for program in programs))
        pytest.exit(f"installed: {names or 'nothing'}", returncode=pytest.ExitCode.OK)
    return None


def pytest_runtest_setup(item):
    if error := item.session.stash.get(BUILD_ERROR, None):
        pytest.fail(str(error), pytrace=False)


def requirements(item):
    """The arguments of a test's `needs` marks, and the programs among its parameters."""
    needed = [argument for mark in item.iter_markers("needs") for argument in mark.args]
    if hasattr(item, "callspec"):
        needed += [value for value in item.callspec.params.values() if isinstance(value, Program)]
    return list(dict.fromkeys(needed))


def pytest_make_parametrize_id(val):
    return val.name if isinstance(val, Program) else None


@pytest.fixture(scope="session")
def roster(pytestconfig):
    """The path of the binary under test."""
    binary = pytestconfig.option.roster.resolve()
    if not binary.is_file():
        pytest.fail(f"there is no {binary}: build it, or name another with --roster", pytrace=False)
    return binary


@pytest.fixture
def without_suspicion(roster, tmp_path):
    """A program that runs the tested binary with suspicion switched off."""
    script = tmp_path / "roster-without-suspicion"
    command = f"env ROSTER_PROVIDER_SUSPECT_TIMEOUT=0s {shlex.quote(str(roster))}"
    script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    script.chmod(0o755)
    return script


@pytest.fixture(scope="session")
def select_sdks(pytestconfig):
    """A function that keeps the SDKs that are available, and that `--sdk` allows."""
    names = pytestconfig.option.sdk

    def select(candidates):
        selected = [sdk for sdk in sdks.available(candidates) if not names or sdk.name in names]
        if not selected:
            pytest.skip(f"needs one of {candidates}")
        return selected

    return select


@pytest.fixture
def stage(roster, tmp_path):
    """Starts nodes and clients, and kills them after the test."""
    with Stage(roster, tmp_path) as stage:
        yield stage


@pytest.fixture
def node(stage):
    """A running node with the default settings."""
    node = stage.node()
    node.start()
    yield node
    # A test may stop or kill the node, but the node must not crash.
    assert node.process.child.poll() in (None, 0, -signal.SIGKILL)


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
        head = [
            "| | Without suspicion | With suspicion | Ratio | Required |",
            "|---|---|---|---|---|",
        ]
        terminalreporter.write_line("\n".join(head + rows))
