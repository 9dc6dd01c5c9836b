"""The programs that read the files of deploy/."""

import os
import shutil
from pathlib import Path

import pytest

from harness.programs import Program, PythonProgram

HERE = Path(__file__).parent


class GoTool(Program):
    """A program that `go install` builds, unless a path to it is given."""

    def __init__(self, name, package, version, installed=None):
        super().__init__(name, HERE)
        self.package = f"{package}@{version}"
        self.installed = installed
        self.path = installed or self.built / Path(package).name
        self.tools = () if installed else ("go",)

    def install(self):
        if not self.installed:
            super().install()

    def digest(self):
        return self.package

    def build(self):
        self.execute("env", f"GOBIN={self.built}", "go", "install", self.package)


# It reads files in the same way as `docker compose config`.
COMPOSE = GoTool("compose", "github.com/compose-spec/compose-go/v2/cmd", "v2.16.2")
HELM = GoTool("helm", "helm.sh/helm/v3/cmd/helm", "v3.19.0", installed=shutil.which("helm"))
PYTHON_TOOLS = PythonProgram("deploy-tools", HERE)


def find_tool(name):
    """The path of a program of `PYTHON_TOOLS` or of the system. Skips the test without it."""
    path = f"{PYTHON_TOOLS.built}/bin:{os.environ['PATH']}:/usr/sbin:/usr/local/sbin"
    program = shutil.which(name, path=path)
    if not program:
        pytest.skip(f"needs {name}")
    return program
