"""The five minutes of the README print what the page shows. They need the default ports,
and the debug build.
"""

import os
import re
import time
from functools import partial

from harness import ROOT
from harness.commands import CommandError, run
from harness.process import ClientProcess
from harness.waiting import wait_for_value

TIMEOUT = 120  # seconds for a command
PID = re.compile(r"(?<=ready) +(\d+)")
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:]+Z")


def read_steps():
    """Each command with its output. Without a command, the output is that of the running one."""
    page = (ROOT / "README.md").read_text(encoding="utf-8")
    section = page.split("\n## Five minutes\n")[1].split("\n## ")[0]
    for language, block in re.findall(r"```(\w+)\n(.*?)```", section, re.DOTALL):
        if language == "text":
            yield None, block
        else:
            for step in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
                yield step.split("\n", 1)


def normalize(output):
    """The lines without what differs between runs: times, process ids and widths of columns."""
    output = TIME.sub("TIME", PID.sub(" PID", output))
    return [" ".join(line.split()) for line in output.splitlines()]


def expect_output(process, sample):
    """Returns the next lines of a running command, which must be those of the sample."""
    deadline = time.monotonic() + TIMEOUT
    output = "\n".join(process.next_line(deadline, line) for line in sample.splitlines())
    assert normalize(output) == normalize(sample)
    return output


def test_five_minutes(stage, roster, tmp_path, monkeypatch):
    debug = tmp_path / "target/debug"
    debug.mkdir(parents=True)
    (debug / "roster").symlink_to(roster)
    monkeypatch.setenv("PATH", str(debug), prepend=os.pathsep)
    # The commands must not reach a cluster that the developer's shell names.
    for name in list(os.environ):
        if name.startswith("ROSTER_"):
            monkeypatch.delenv(name)

    def shell(command):
        return normalize(run("sh", "-c", f"{command} 2>&1", timeout=TIMEOUT))

    def start(command):
        script = f"cd '{tmp_path}' && exec {command} 2>&1"
        return stage.own(ClientProcess(command, ["sh", "-c", script], stage.path("terminal")))

    (dev, table), *steps, (chaos, _) = read_steps()
    assert chaos == "roster chaos --report out", "the suite `schedules` has only the default run"

    actual_table = expect_output(start(dev.replace("cargo run --", "target/debug/roster")), table)
    pids = dict(zip(PID.findall(table), PID.findall(actual_table), strict=True))

    # Unlike a person, the test can be faster than the replication, so it repeats reads.
    eventually = partial(wait_for_value, seconds=TIMEOUT, pause=0.5, retry_on=CommandError)

    watch = None
    for command, sample in steps:
        if command is None:
            expect_output(watch, sample)
        elif " --watch" in command:
            query = command.replace(" --watch", "")
            eventually(lambda query=query: len(shell(query)), len(normalize(sample)))
            watch = start(command)
            expect_output(watch, sample)
        elif command.startswith("kill -9 "):
            shell("kill -9 " + " ".join(pids[shown] for shown in command.split()[2:]))
        elif command.startswith(("roster instance list", "roster config get")):
            eventually(partial(shell, command), normalize(sample))
        else:
            assert shell(command) == normalize(sample)
