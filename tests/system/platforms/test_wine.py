"""A build for Windows, linked with MinGW, under Wine."""

import subprocess

import pytest

from harness.programs import Program
from harness.sdks import GO
from platforms.scenario import serve_restart_and_restore
from platforms.systems import HERE, launcher

COMPILER = "x86_64-w64-mingw32-gcc"
RANDOM_SOURCE = HERE / "bcryptprimitives.c"


class Wine(Program):
    """A Wine prefix: the drive C: and the registry."""

    tools = ("wine", "wineserver", COMPILER)

    def __init__(self):
        super().__init__("wine", HERE)
        self.prefix = self.built / "prefix"
        self.env = [
            "env",
            f"WINEPREFIX={self.prefix}",
            "WINEDEBUG=fixme-all",
            "WINEDLLOVERRIDES=mscoree,mshtml=",  # otherwise it downloads .NET and a browser
        ]

    def sources(self):
        return [RANDOM_SOURCE]

    def build(self):
        self.execute(*self.env, "wine", "wineboot", "--init")
        self.execute(*self.env, "wineserver", "--wait")
        library = self.prefix / "drive_c/windows/system32/bcryptprimitives.dll"
        if not library.exists():
            self.execute(COMPILER, "-shared", "-o", library, RANDOM_SOURCE, "-ladvapi32")


WINE = Wine()


@pytest.fixture
def roster(roster, tmp_path):
    # Wine's own processes outlive the node, as Windows would.
    subprocess.run([*WINE.env, "wineserver", "--persistent"], check=True)
    yield launcher(tmp_path, *WINE.env, "wine", roster)
    subprocess.run([*WINE.env, "wineserver", "--kill"], check=True)


@pytest.mark.needs(WINE, GO)
def test_node_serves_restarts_and_restores(stage):
    serve_restart_and_restore(stage)
