"""Runs of `roster chaos`: their progress lines, exit codes and reports."""

import json
import re
import subprocess

from harness.process import Process
from harness.waiting import wait_until

EXIT_CODES = {"passed": 0, "failed": 1, "inconclusive": 3}


class ChaosRun(Process):
    """A running `roster chaos --json`. `prefix` is a command that executes it, such as nsenter."""

    def __init__(self, stage, *flags, env=None, prefix=()):
        directory = stage.path("chaos")
        directory.mkdir()
        argv = [*prefix, stage.roster, "chaos", "--json", "--report", directory, *flags]
        with (directory / "stdout").open("w") as stdout:
            super().__init__("chaos", argv, directory, env, stdin=subprocess.DEVNULL, stdout=stdout)
        stage.own(self)

    def progress(self):
        return (self.directory / "stderr").read_text()

    def wait_for(self, pattern, seconds=90):
        """Waits until a progress line matches, and returns the match."""

        def search():
            is_running = self.child.poll() is None
            match = re.search(pattern, self.progress())
            assert match or is_running, f"ended before `{pattern}`:\n{self.progress()}"
            return match

        return wait_until(search, seconds, f"`{pattern}` in {self.directory}", pause=0.05)

    def namespace(self):
        """The scratch namespace of a run with --server."""
        return self.wait_for(r"goes into the namespace (\S+)\n")[1]

    def finish(self, *verdicts, seconds=400):
        """Waits for the end, and returns the report, which must have one of these verdicts."""
        code = self.child.wait(seconds)
        output = (self.directory / "stdout").read_text()
        assert output, f"exit code {code} without a report:\n{self.progress()}"

        report = json.loads(output)
        reason = promises(report, "broken") or report["inconclusive"]
        assert report["result"] in verdicts, f"{report['result']}: {reason}\n{self.progress()}"
        assert code == EXIT_CODES[report["result"]], f"{report['result']} with exit code {code}"
        return report

    def expect_rejection(self, pattern):
        """Checks that the command ends with this error, before it has created its namespace."""
        code = self.child.wait(60)
        progress = self.progress()
        assert code == 1, f"exit code {code}:\n{progress}"
        assert re.search(pattern, progress), progress
        assert "goes into the namespace" not in progress, progress
        assert not (self.directory / "stdout").read_text(), "a rejected run printed a report"


def promises(report, result):
    """What the report says of each promise that is `kept`, `broken` or `not-checked`."""
    return {each["promise"]: each["says"] for each in report["checks"] if each["result"] == result}


def assert_recovered_without_loss(report):
    """Checks that a run with --ignore-deadlines had the evidence for all that it can judge."""
    judged = {"durable", "linearizable", "one-view", "never-back", "final-push", "recovers"}
    assert promises(report, "kept").keys() == judged | {"covered"}, promises(report, "not-checked")
