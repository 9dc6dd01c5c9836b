"""Child processes, and dialogues with them that time out."""

import os
import queue
import signal
import subprocess
import threading
import time
from contextlib import suppress

from harness.waiting import PAUSE


class Process:
    """A child process with its own session and directory. Its output is in files there."""

    def __init__(self, name, argv, directory, env=None, **options):
        self.name = name
        self.directory = directory
        directory.mkdir(parents=True, exist_ok=True)
        self.errors = (directory / "stderr").open("ab")
        self.child = subprocess.Popen(
            argv,
            cwd=directory,
            env={**os.environ, **(env or {})},
            stderr=self.errors,
            start_new_session=True,
            **options,
        )

    def kill(self):
        """Kills the process and its child processes."""
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()
        self.errors.close()


class ClientProcess(Process):
    """A client program. It gets commands on stdin, and prints lines."""

    def __init__(self, name, argv, directory, env=None):
        super().__init__(
            name,
            argv,
            directory,
            env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
        )
        self.last = "nothing"
        self.lines = queue.Queue()
        self.history = []  # all lines, each with its time
        self.started = threading.Event()  # set by its first line, or its end
        threading.Thread(target=self._read, args=(directory / "stdout",), daemon=True).start()

    def _read(self, path):
        with path.open("w") as copy:
            for line in self.child.stdout:
                copy.write(line)
                copy.flush()
                self.history.append((time.monotonic(), line.strip()))
                self.lines.put(line.strip())
                self.started.set()
        self.lines.put(None)
        self.started.set()

    def next_line(self, deadline, wanted):
        try:
            line = self.lines.get(timeout=max(0, deadline - time.monotonic()))
        except queue.Empty:
            raise AssertionError(
                f"{self.name}: waited in vain for `{wanted}`, last line `{self.last}`"
            ) from None
        if line is None:
            self.lines.put(None)
            raise AssertionError(
                f"{self.name}: ended with exit code {self.child.wait()} before `{wanted}`"
            )
        self.last = line
        return line

    def expect(self, wanted, seconds):
        """Waits for this line."""
        deadline = time.monotonic() + seconds
        while (line := self.next_line(deadline, wanted)) != wanted:
            assert not line.startswith("FAILED"), f"{self.name}: {line}"

    def answer(self, word, seconds):
        """Waits for a line with this first word, and returns the rest of it."""
        deadline = time.monotonic() + seconds
        while True:
            first, _, rest = self.next_line(deadline, word).partition(" ")
            if first == word:
                return rest

    def tell(self, command):
        try:
            self.child.stdin.write(command + "\n")
        except OSError:
            raise AssertionError(f"{self.name}: does not read `{command}`, it ended") from None

    def command(self, command, seconds=10):
        self.tell(command)
        self.expect("OK " + command.split()[0], seconds)

    def insist(self, command, seconds):
        """Repeats the command until it succeeds."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                return self.command(command)
            except AssertionError:
                if self.child.poll() is not None or time.monotonic() > deadline:
                    raise
            time.sleep(PAUSE)

    def is_refused(self, command, seconds=10):
        self.tell(command)
        self.answer("FAILED", seconds)

    def is_quiet(self, seconds):
        """Checks that the program prints nothing for this time."""
        try:
            line = self.lines.get(timeout=seconds)
        except queue.Empty:
            return
        raise AssertionError(f"{self.name}: said `{line or 'its end'}` within {seconds} s")

    def quit(self, seconds=10):
        """Lets the program shut down its client and exit with code 0."""
        self.tell("quit")
        self.ends(seconds)

    def ends(self, seconds):
        try:
            code = self.child.wait(seconds)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"{self.name}: did not end within {seconds} s") from None

        # The Python SDK for HTTP leaves a child process behind.
        with suppress(ProcessLookupError):
            os.killpg(self.child.pid, signal.SIGKILL)
        assert code == 0, f"{self.name}: ended with exit code {code}"
