"""Waiting for conditions, for threads and for other pytest workers."""

import fcntl
import logging
import threading
import time
from contextlib import contextmanager

from harness import CACHE

PAUSE = 0.2  # seconds between two attempts

log = logging.getLogger(__name__)


def wait_until(condition, seconds, what, pause=PAUSE):
    """Calls `condition` until its result is true, and returns that result."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {seconds} s in vain for {what}"
        time.sleep(pause)
    return result


def wait_for_value(read, expected, seconds=60, pause=0.1, retry_on=()):
    """Calls `read` until it returns the expected value. Returns how many seconds that took."""
    start = time.monotonic()
    while True:
        try:
            actual = read()
        except retry_on as error:
            actual = error

        elapsed = time.monotonic() - start
        if actual == expected:
            return elapsed
        assert elapsed < seconds, (
            f"expected {expected!r:.600}, but after {seconds} s it is {actual!r:.600}"
        )
        time.sleep(pause)


def in_background(call, *arguments):
    """Runs a call in a thread that does not delay the end of the run. Returns the thread."""
    thread = threading.Thread(target=call, args=arguments, daemon=True)
    thread.start()
    return thread


def in_parallel(calls):
    """Runs each call in a thread, and waits for all. Logs each failure, and raises the first."""
    failures = []

    def run(call):
        try:
            call()
        except BaseException as failure:  # `pytest.fail` raises no ordinary exception
            log.error("%s", failure)
            failures.append(failure)

    # Unlike the threads of an executor, daemons do not delay the end of an interrupted run.
    threads = [threading.Thread(target=run, args=(call,), daemon=True) for call in calls]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    if failures:
        raise failures[0]


@contextmanager
def lock(name):
    """Excludes other threads and other pytest workers."""
    with _open_lock(name) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def semaphore(name, permits):
    """Like `lock`, but for up to `permits` holders."""
    # Only the head of the queue polls, so a newcomer cannot overtake those who wait.
    with lock(name):
        while not (permit := _try_acquire(name, permits)):
            time.sleep(0.02)
    with permit:
        yield


def _try_acquire(name, permits):
    for number in range(permits):
        file = _open_lock(f"{name}-{number}")
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return file
        except BlockingIOError:
            file.close()
    return None


def _open_lock(name):
    path = CACHE / "locks" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    return path.open("w")
