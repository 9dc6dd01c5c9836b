"""Reads the commands of a Markdown page, and what must happen before and after each of them.

    ```sh on n1            runs on this machine; `on n1 n2 n3` runs on several machines
    ```sh on n1 in the background   the same for a command that does not end. Nothing waits for it
    ```sh needs a cluster  for Docker or Kubernetes: the syntax is checked, but it does not run

A comment after a block says what its output must contain: `<!-- shows: two words -->`. Other comments say what happens to the
machines: `<!-- do: lose n3 -->`.
"""

import re

FENCE = re.compile(r"^```(\w+) ?(.*)$")
NOTE = re.compile(r"^<!-- (shows|do): (.*) -->$")


class Block:
    """A block of commands, and where it runs."""

    def __init__(self, line, where):
        self.line, self.text, self.shows = line, "", []
        self.needs_a_cluster = where == "needs a cluster"
        self.in_background = where.endswith(" in the background")
        hosts = where.removesuffix(" in the background")
        self.hosts = hosts.removeprefix("on ").split() if hosts.startswith("on ") else []


class Step:
    """A step that happens to the machines."""

    def __init__(self, line, words):
        self.line, self.words = line, words.split()


def steps(text):
    """All blocks and steps in their order. It is an error if a block does not say where it runs."""
    found, block, inside = [], None, False
    for number, line in enumerate(text.splitlines(), 1):
        fence, note = FENCE.match(line), NOTE.match(line)
        if inside:
            if line == "```":
                inside = False
            elif block:
                block.text += line + "\n"
        elif fence:
            inside, block = True, None
            if fence[1] in ("sh", "bash", "console", "shell"):
                block = Block(number, fence[2])
                if not block.hosts and not block.needs_a_cluster:
                    raise SystemExit(f"line {number}: commands that do not say where they run")
                found.append(block)
        elif note and note[1] == "do":
            found.append(Step(number, note[2]))
        elif note:
            block.shows.append(note[2])
    return found
