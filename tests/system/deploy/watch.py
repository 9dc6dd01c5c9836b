"""Sends heartbeats for an instance, and checks that no list lacks it while nodes stop and start.

    watch.py STOP ADDRESS...

Runs until the file STOP exists. Prints how many lists it read, and fails if one was empty.
Nodes that do not answer, or answer with 503, are ignored.
"""

import base64
import itertools
import json
import os
import pathlib
import sys
import time
import urllib.error
import urllib.request

INSTANCE = "serviceName=watched&ip=192.0.2.200&port=8080"


def ask(method, address, path):
    login = {
        "Authorization": "Basic " + base64.b64encode(os.environ["ROSTER_LOGIN"].encode()).decode()
    }
    request = urllib.request.Request(
        f"http://{address}/nacos/v1/ns/{path}", method=method, headers=login
    )
    try:
        with urllib.request.urlopen(request, timeout=2) as answer:
            return answer.read()
    except (urllib.error.URLError, OSError):
        return None


def main():
    stop = pathlib.Path(sys.argv[1])
    addresses = sys.argv[2:]
    turns = itertools.cycle(addresses)

    deadline = time.monotonic() + 10
    while not ask("POST", next(turns), f"instance?{INSTANCE}"):
        assert time.monotonic() < deadline, "nobody took the registration"
    time.sleep(1)

    read = 0
    missing = []
    last_beat = time.monotonic()
    while not stop.exists():
        # Like an SDK, use the next address if one does not answer.
        attempts = (ask("PUT", next(turns), f"instance/beat?{INSTANCE}") for _ in addresses)
        if time.monotonic() - last_beat > 2 and any(attempts):
            last_beat = time.monotonic()

        for address in addresses:
            answer = ask("GET", address, "instance/list?serviceName=watched")
            if answer is not None:
                read += 1
                if not json.loads(answer)["hosts"]:
                    missing.append(f"{address} after {read} lists")
        time.sleep(0.1)

    print(f"{read} lists, {len(missing)} without the instance", *missing[:5], sep="\n    ")
    sys.exit(1 if missing else 0)


if __name__ == "__main__":
    main()
