"""Runs nodes and client programs, with timeouts."""

import http.client
import os
import queue
import random
import signal
import socket
import subprocess
import threading
import time

HOST = "127.0.0.1"
PAUSE = 0.2  # seconds between two attempts


class Failure(Exception):
    """A scenario failed. The text is the reason."""


def must_be(what, seen, wanted):
    if seen != wanted:
        raise Failure(f"{what}: saw `{seen}`, wanted `{wanted}`")


class Report:
    """Prints one line for each scenario, and the totals at the end."""

    def __init__(self):
        self.counts = {"passed": 0, "failed": 0, "skipped": 0}
        self.lock = threading.Lock()

    def line(self, name, result, seconds, reason=""):
        with self.lock:
            self.counts[result] += 1
            print(f"{result:<8}{seconds:5.1f} s  {name}{': ' + reason if reason else ''}", flush=True)

    def scenario(self, name, act, *arguments):
        start = time.monotonic()
        try:
            act(*arguments)
        except Failure as failure:
            self.line(name, "failed", time.monotonic() - start, str(failure))
            return False
        self.line(name, "passed", time.monotonic() - start)
        return True

    def close(self):
        skipped = f", {self.counts['skipped']} skipped" if self.counts["skipped"] else ""
        print(f"{self.counts['passed']} passed, {self.counts['failed']} failed{skipped}")
        return 1 if self.counts["failed"] else 0


class Clock:
    """The remaining time for the whole run."""

    def __init__(self, seconds):
        self.end = time.monotonic() + seconds

    def stop(self):
        """Ends the remaining time."""
        self.end = time.monotonic()

    def deadline(self, seconds):
        now = time.monotonic()
        if now >= self.end:
            raise Failure("the run is out of time")
        return min(now + seconds, self.end)


def free_port():
    """A free main port. The other ports of the node are free too, and the system does not use them for connections."""
    while True:
        port = random.randrange(12000, 30000)
        try:
            for offset in (0, 1000, 1001):
                with socket.socket() as probe:
                    probe.bind((HOST, port + offset))
            return port
        except OSError:
            continue


class Process:
    """A child process with its own session and directory. Its output is in files there."""

    def __init__(self, name, argv, directory, env=None, **options):
        self.name = name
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

    def __init__(self, name, argv, directory, clock, env=None):
        super().__init__(name, argv, directory, env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self.clock = clock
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
            raise Failure(f"{self.name}: waited in vain for `{wanted}`, last line `{self.last}`") from None
        if line is None:
            self.lines.put(None)
            raise Failure(f"{self.name}: ended with exit code {self.child.wait()} before `{wanted}`")
        self.last = line
        return line

    def expect(self, wanted, seconds):
        """Waits for this line."""
        deadline = self.clock.deadline(seconds)
        while (line := self.next_line(deadline, wanted)) != wanted:
            if line.startswith("FAILED"):
                raise Failure(f"{self.name}: {line}")

    def answer(self, word, seconds):
        """Waits for a line with this first word, and returns the rest of it."""
        deadline = self.clock.deadline(seconds)
        while True:
            first, _, rest = self.next_line(deadline, word).partition(" ")
            if first == word:
                return rest

    def tell(self, command):
        try:
            self.child.stdin.write(command + "\n")
        except OSError:
            raise Failure(f"{self.name}: does not read `{command}`, it ended") from None

    def command(self, command, seconds=10):
        self.tell(command)
        self.expect("OK " + command.split()[0], seconds)

    def insist(self, command, seconds):
        """Repeats the command until it succeeds."""
        deadline = self.clock.deadline(seconds)
        while True:
            try:
                return self.command(command)
            except Failure:
                if self.child.poll() is not None or time.monotonic() > deadline:
                    raise
            time.sleep(PAUSE)

    def is_refused(self, command, seconds=10):
        self.tell(command)
        self.answer("FAILED", seconds)

    def is_quiet(self, seconds):
        """Checks that the program prints nothing for this time."""
        deadline = self.clock.deadline(seconds)
        try:
            line = self.lines.get(timeout=deadline - time.monotonic())
        except queue.Empty:
            return
        raise Failure(f"{self.name}: said `{line or 'its end'}` within {seconds} s")

    def quit(self, seconds=10):
        """Lets the program shut down its client and exit with code 0."""
        self.tell("quit")
        self.ends(seconds)

    def ends(self, seconds):
        try:
            code = self.child.wait(max(0, self.clock.deadline(seconds) - time.monotonic()))
        except subprocess.TimeoutExpired:
            raise Failure(f"{self.name}: did not end within {seconds} s") from None
        if code:
            raise Failure(f"{self.name}: ended with exit code {code}")


class Node:
    """A single node. It keeps its port and its data when it is restarted."""

    env = None  # settings in the environment
    headers = {}  # the login of requests
    trust = None  # with TLS: which certificates are trusted

    def __init__(self, binary, directory, clock, *settings):
        self.binary = binary
        self.settings = settings
        self.directory = directory
        self.clock = clock
        self.port = free_port()
        self.process = None

    @property
    def address(self):
        return f"{HOST}:{self.port}"

    def start(self, seconds=15):
        self.launch()
        self.wait_until_ready(seconds)

    def launch(self, *more):
        argv = [self.binary, "server", "--port", str(self.port), "--data", self.directory / "data", *self.settings]
        argv += ["--probe-targets", "loopback", *more]  # the addresses of instances are made up
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
        self.process = Process("node", argv, self.directory, self.env, **quiet)

    def wait_until_ready(self, seconds=15):
        deadline = self.clock.deadline(seconds)
        while not self.ready():
            self.must_live()
            if time.monotonic() > deadline:
                raise Failure(f"node: not ready within {seconds} s")
            time.sleep(0.05)

    def get(self, path, method="GET"):
        """The body of the response, if the status is 200."""
        if self.trust:
            connection = http.client.HTTPSConnection(HOST, self.port, timeout=2, context=self.trust)
        else:
            connection = http.client.HTTPConnection(HOST, self.port, timeout=2)
        try:
            connection.request(method, path, headers=self.headers)
            answer = connection.getresponse()
            return answer.read().decode() if answer.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def ready(self):
        return self.get("/v3/console/health/readiness") is not None

    def logins(self):
        """The number of successful logins."""
        lines = (self.get("/metrics") or "").splitlines()
        counts = [line for line in lines if 'operation="login"' in line and 'status="2xx"' in line]
        return sum(int(line.split()[-1]) for line in counts)

    def must_live(self):
        code = self.process and self.process.child.poll()
        if code is not None:
            raise Failure(f"node: ended with exit code {code}")

    def stop(self, seconds=15):
        self.must_live()
        self.process.child.terminate()
        try:
            self.process.child.wait(seconds)
        except subprocess.TimeoutExpired:
            raise Failure(f"node: did not stop within {seconds} s") from None
        finally:
            self.process.kill()

    def kill(self):
        if self.process:
            self.process.kill()
