"""Reads the commands of the deployment guides, and what must happen between them.

    ```sh on n1            runs on this machine; `on n1 n2 n3` runs on several machines
    ```sh on n1 in the background   the same for a command that does not end
    ```sh needs a cluster  test_guides.py leaves it out. Other suites may run it with `commands`
    ```sh not run          the same for other commands, such as a build

The guides show what a person types, so checks and waiting are in comments after a block:

    <!-- shows: two words -->       the output must contain this text
    <!-- eventually: REGEX -->      the block is repeated until it succeeds and its output matches
    <!-- wait: healthy cluster -->  each machine then waits for a leader and three voters
    <!-- do: lose n3 -->            something happens to the machines
"""

import re
import textwrap
import time

from harness import ROOT
from harness.commands import CommandError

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
FIRST_NODE = "192.0.2.11"
# What `roster status` shows when all is well: a leader, and three healthy voters.
HEALTHY = [
    r"^as seen by .* leader 192",
    r"(?s) healthy .* healthy .* healthy ",
    r"(^ \d+ +192\S+ .* yes.*\n){3}",
]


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
    lines = enumerate(read_guide(guide).splitlines(), 1)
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


def read_guide(path):
    """The text of a guide, with the reader's own secret and password in place of the examples."""
    text = path.read_text().replace("change-me-to-the-generated-secret", "the-secret-of-the-reader")
    return text.replace("change-me", "password-of-the-reader")


def commands(guide, text):
    """The one block of a guide that contains this text. Of a session, only what is typed."""
    page = read_guide(ROOT / f"docs/guides/{guide}.md")
    blocks = re.findall(r"^ *```(\w+)[^\n]*\n(.*?)^ *```$", page, re.M | re.S)
    found = [(language, block) for language, block in blocks if text in block]
    assert len(found) == 1, f"{guide}.md has {len(found)} blocks with `{text}`"

    language, block = found[0]
    if language == "console":
        return "".join(re.findall(r"^ *\$ (.*\n)", block, re.M))
    return textwrap.dedent(block)


def repeat_until(host, script, patterns, seconds=120):
    """Repeats a script until it succeeds with output that matches all patterns, and returns it."""
    deadline = time.monotonic() + seconds
    while True:
        began = time.monotonic()
        try:
            printed = host.sh(script)
            if all(re.search(pattern, printed, re.M) for pattern in patterns):
                return printed
        except CommandError as failure:
            printed = str(failure)
        if time.monotonic() > deadline:
            raise CommandError(
                f"{host.name} did not show {patterns} within {seconds} s but\n{printed}"
            )
        # A slow machine needs its processor for what the script waits for.
        time.sleep(0.5 + min(10, 3 * (time.monotonic() - began)))


def run_block(host, block):
    """Runs a block on one machine, and waits as the guide says. Returns the output."""
    printed = (
        repeat_until(host, block.text, block.eventually)
        if block.eventually
        else host.sh(block.text)
    )
    if block.waits:
        node = FIRST_NODE if host.name == "client" else host.address
        repeat_until(host, f"roster status --server {node}:8848", HEALTHY)
    return printed
