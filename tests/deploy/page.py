"""Reads the commands of the deployment guides, and what must happen before and after each of them.

    ```sh on n1            runs on this machine; `on n1 n2 n3` runs on several machines
    ```sh on n1 in the background   the same for a command that does not end. Nothing waits for it
    ```sh needs a cluster  for Docker or Kubernetes: the syntax is checked, but it does not run
    ```sh not run          the same for other commands, such as a build

The guides show what a person types, so checks and waiting are in comments after a block:

    <!-- shows: two words -->       the output must contain this text
    <!-- eventually: REGEX -->      the block is repeated until it succeeds and its output matches
    <!-- wait: healthy cluster -->  after the block, on each of its machines: wait for a leader, and three voters that are up
    <!-- do: lose n3 -->            something happens to the machines
"""

import pathlib
import re

# Each guide continues with the machines as the one before it left them.
NAMES = "install containers kubernetes tls deploy authentication monitor proxy upgrade members backup recover".split()
GUIDES = [pathlib.Path(__file__).resolve().parents[2] / f"docs/guides/{name}.md" for name in NAMES]
FENCE = re.compile(r"^```(\w+) ?(.*)$")
NOTE = re.compile(r"^<!-- (\w+): (.*) -->$")


class Block:
    """A block of commands, and where it runs."""

    def __init__(self, place, where):
        self.place, self.text = place, ""
        self.shows, self.eventually, self.waits = [], [], False
        self.syntax_only = where in ("needs a cluster", "not run")
        self.in_background = where.endswith(" in the background")
        hosts = where.removesuffix(" in the background")
        self.hosts = hosts.removeprefix("on ").split() if hosts.startswith("on ") else []


class Step:
    """A step that happens to the machines."""

    def __init__(self, words):
        self.words = words.split()


def steps(guide):
    """All blocks and steps in their order. It is an error if a block does not say where it runs."""
    found, block, inside = [], None, False
    for number, line in enumerate(guide.read_text().splitlines(), 1):
        place = f"{guide.name}:{number}"
        fence, note = FENCE.match(line), NOTE.match(line)
        if inside:
            if line == "```":
                inside = False
            elif block:
                block.text += line + "\n"
        elif fence:
            inside, block = True, None
            if fence[1] in ("sh", "bash", "console", "shell"):
                block = Block(place, fence[2])
                if not block.hosts and not block.syntax_only:
                    raise SystemExit(f"{place}: commands that do not say where they run")
                found.append(block)
        elif note and note[1] == "do":
            found.append(Step(note[2]))
        elif note and note[1] == "shows":
            block.shows.append(note[2])
        elif note and note[1] == "eventually":
            block.eventually.append(note[2])
        elif line == "<!-- wait: healthy cluster -->":
            block.waits = True
        elif note:
            raise SystemExit(f"{place}: unknown comment {line}")
    return found
