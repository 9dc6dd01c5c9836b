"""The commands and settings in the guide to single sign-on."""

import re
from textwrap import dedent

from harness import ROOT

GUIDE = ROOT / "docs/guides/single-sign-on.md"


def block(heading, language, replacements=None):
    """The first code block of this language below a heading, with its examples replaced."""
    section = GUIDE.read_text().split(f"# {heading}\n")[1].split("\n##")[0]
    text = dedent(re.search(rf"```{language}\n(.*?) *```", section, re.DOTALL)[1])
    for example, value in (replacements or {}).items():
        assert example in text, f"`{heading}` no longer has `{example}`"
        text = text.replace(example, value)
    return text
