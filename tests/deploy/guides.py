"""Reads the commands of the deployment guides, and what must happen between them.

    ```sh on n1            runs on this machine; `on n1 n2 n3` runs on several machines
    ```sh on n1 in the background   the same for a command that does not end
    ```sh needs a cluster  for Docker or Kubernetes: the syntax is checked, but it does not run
    ```sh not run          the same for other commands, such as a build

The guides show what a person types, so checks and waiting are in comments after a block:

    <!-- shows: two words -->       the output must contain this text
    <!-- eventually: REGEX -->      the block is repeated until it succeeds and its output matches
    <!-- wait: healthy cluster -->  each machine then waits for a leader and three voters
    <!-- do: lose n3 -->            something happens to the machines
"""

import re

from harness import ROOT

# Each guide continues with the machines as the one before it left them.
NAMES = [
    "install",
    "containers",
    "kubernetes",
    "tls",
    "deploy",
    "authentication",
    "monitor",
    "proxy",
    "upgrade",
    "members",
    "backup",
    "recover",
]
GUIDES = [ROOT / f"docs/guides/{name}.md" for name in NAMES]
FENCE = re.compile(r"^```(\w+) ?(.*)$")
NOTE = re.compile(r"^<!-- (\w+): (.*) -->$")


class Block:
    """A block of commands, and where it runs."""

    def __init__(self, place, where, text):
        self.place = place
        self.text = text
        self.shows = []
        self.eventually = []
        self.waits = False

        self.syntax_only = where in ("needs a cluster", "not run")
        self.in_background = where.endswith(" in the background")
        hosts = where.removesuffix(" in the background")
        self.hosts = hosts.removeprefix("on ").split() if hosts.startswith("on ") else []
        assert self.hosts or self.syntax_only, f"{place}: the commands do not say where they run"

    def add_note(self, kind, text):
        match kind, text:
            case "shows", _:
                self.shows.append(text)
            case "eventually", _:
                self.eventually.append(text)
            case "wait", "healthy cluster":
                self.waits = True
            case _:
                raise AssertionError(f"after {self.place}: unknown comment `{kind}: {text}`")


class Action:
    """Something that happens to the machines."""

    def __init__(self, text):
        self.words = text.split()


def read_steps(guide):
    """The blocks and actions of a guide, in their order."""
    steps = []
    block = None
    lines = enumerate(guide.read_text().splitlines(), 1)
    for number, line in lines:
        place = f"{guide.name}:{number}"
        if fence := FENCE.match(line):
            language, where = fence.groups()
            text = read_to_closing_fence(lines)
            block = None
            if language in ("sh", "bash", "console", "shell"):
                block = Block(place, where, text)
                steps.append(block)
        elif note := NOTE.match(line):
            kind, text = note.groups()
            if kind == "do":
                steps.append(Action(text))
            else:
                assert block, f"{place}: the comment follows no commands"
                block.add_note(kind, text)
    return steps


def read_to_closing_fence(numbered_lines):
    text = ""
    for _, line in numbered_lines:
        if line == "```":
            break
        text += line + "\n"
    return text
