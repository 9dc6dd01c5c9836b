"""The files of the other systems, and how a binary is started on one."""

import shlex
from pathlib import Path

from harness.programs import Program

HERE = Path(__file__).parent
GLIBC = "2.17"


class Sysroot(Program):
    """The glibc of CentOS 7, as conda-forge packages it."""

    tools = ("micromamba",)

    def __init__(self, platform, cpu):
        super().__init__(f"glibc-{cpu}", HERE)
        self.package = f"sysroot_{platform}={GLIBC}"
        self.root = self.built / f"env/{cpu}-conda-linux-gnu/sysroot"

    def digest(self):
        return self.package

    def build(self):
        channel = ["--override-channels", "-c", "conda-forge"]
        self.execute("micromamba", "create", "-y", "-p", self.built / "env", *channel, self.package)


X86_64 = Sysroot("linux-64", "x86_64")
ARM64 = Sysroot("linux-aarch64", "aarch64")


def launcher(directory, *argv):
    """Writes a script that becomes this command, so that it can stand for the binary."""
    script = directory / "roster"
    script.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, argv))} "$@"\n')
    script.chmod(0o755)
    return script
