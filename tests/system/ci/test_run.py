"""Checks the table of suites, and that `.ci/run` selects, limits and reports them."""

import re
import shutil
import subprocess

import pytest

from harness import ROOT

ROWS = [
    line.split()
    for line in (ROOT / ".ci/suites").read_text().splitlines()
    if line and not line.startswith("#")
]
TABLE = """
*      -        -     Cargo.lock
lint   gate     1     .
sim    deep     0.02  engine
web    interop  1     console
guest  release  1     engine
"""


def test_each_path_exists():
    assert [path for row in ROWS for path in row[3:] if not (ROOT / path).exists()] == []


def test_the_table_and_the_commands_have_the_same_suites():
    suites = {row[0] for row in ROWS} - {"*"}
    commands = (ROOT / ".ci/commands.sh").read_text()
    functions = set(re.findall(r"^suite_(\w+)\(", commands, re.MULTILINE))

    assert functions <= suites
    assert all((ROOT / "tests/system" / suite).is_dir() for suite in suites - functions)


def test_the_testing_page_has_each_suite_in_its_tier():
    page = (ROOT / "docs/development/testing.md").read_text()
    described = re.findall(r"^\| `(\w+)` \| (gate|deep|interop|release) \|", page, re.MULTILINE)
    assert described == [(row[0], row[1]) for row in ROWS if row[0] != "*"]


class Checkout:
    """A repository with the real runner and the suites of `TABLE`."""

    def __init__(self, folder):
        self.folder = folder
        for name in ("engine/a", "console/a", "Cargo.lock", ".ci/commands.sh"):
            self.write(name, "")
        self.write(".ci/suites", TABLE)
        self.write(".ci/isolated", "exit 1").chmod(0o755)
        for name in (".ci/run", ".ci/steps.sh"):
            shutil.copy(ROOT / name, folder / name)
        self.git("init")
        self.commit()

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        return path

    def git(self, *words):
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", *author, *words], cwd=self.folder, check=True)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--no-gpg-sign", "--message", "change")

    def run(self, *words):
        command = ["env", "-u", "FAIL_ON_SKIP", self.folder / ".ci/run", *words]
        return subprocess.run(command, capture_output=True, text=True)

    def listed(self, *words):
        return self.run("--list", *words).stdout.split()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_tiers_and_suites_are_selected_by_name(checkout):
    assert checkout.listed() == ["lint"]
    assert checkout.listed("web", "deep", "sim") == ["sim", "web"]
    assert checkout.listed("all") == ["lint", "sim", "web", "guest"]


@pytest.mark.parametrize("words", [["si"], [""], ["lint sim"], ["--since"], ["--since", "nowhere"]])
def test_a_mistake_runs_nothing(checkout, words):
    result = checkout.run(*words)
    assert (result.returncode, result.stdout) == (2, "")


def test_committed_edited_and_new_files_select_their_suites(checkout):
    assert checkout.listed("--since", "HEAD") == ["lint"]

    checkout.write("console/new", "")
    assert checkout.listed("--since", "HEAD") == ["lint", "web"]

    checkout.commit()
    checkout.write("engine/a", "edited")
    assert checkout.listed("--since", "HEAD") == ["lint", "sim"]
    assert checkout.listed("--since", "HEAD~") == ["lint", "sim", "web"]


def test_a_shared_path_selects_all_suites_before_the_release(checkout):
    checkout.write("Cargo.lock", "edited")
    assert checkout.listed("--since", "HEAD") == ["lint", "sim", "web"]


@pytest.mark.parametrize(
    ("commands", "failure"),
    [
        ("step one false; step two true", "one"),
        ("prepare one false", "one"),
        ("false", "web (not run)"),
    ],
)
def test_a_failure_fails_the_run_and_the_next_suite_still_runs(checkout, commands, failure):
    checkout.write(
        ".ci/commands.sh", f"suite_web() {{ {commands}; }}\nsuite_guest() {{ step guest true; }}"
    )
    result = checkout.run("web", "guest")

    assert result.returncode == 1
    assert re.search(r"^web +FAILED .*\nguest +ok ", result.stdout, re.MULTILINE)
    assert result.stdout.endswith(f"failed: {failure}\n")


@pytest.mark.needs("timeout")
def test_a_suite_that_hangs_is_stopped(checkout):
    checkout.write(".ci/commands.sh", "suite_sim() { step one sleep 500; step two true; }")
    assert checkout.run("sim").stdout.endswith("failed: one (timeout) two (not run)\n")
