"""Installs tools once into ~/.cache/roster-deploy: Python packages and Go programs. All clones of the repository share them.
"""

import filecmp
import os
import pathlib
import shutil
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache")) / "roster-deploy"
VENV = CACHE / "venv"
WANTED = HERE / "requirements.txt"


def packages():
    """The directory with the programs of requirements.txt, which are installed if necessary. None if that fails."""
    installed = VENV / "installed"
    if not (installed.exists() and filecmp.cmp(WANTED, installed, shallow=False)):
        shutil.rmtree(VENV, ignore_errors=True)
        pip = [VENV / "bin/pip", "install", "--quiet", "--disable-pip-version-check", "-r", WANTED]
        for command in ([sys.executable, "-m", "venv", VENV], pip):
            if subprocess.run(command, stdout=subprocess.DEVNULL).returncode:
                return None
        shutil.copy(WANTED, installed)
    return VENV / "bin"


def use_packages(script):
    """Restarts this program with the installed Python packages."""
    bin = packages()
    if bin is None:
        sys.exit("cannot install what tests/deploy/requirements.txt names")
    if pathlib.Path(sys.prefix).resolve() != VENV.resolve():
        os.execv(bin / "python", [bin / "python", script, *sys.argv[1:]])


def go_program(name, package):
    """The path of a Go program, which is built if necessary. None if that fails."""
    program = CACHE / "bin" / f"{name}-{package.rsplit('@')[-1]}"
    if not program.exists():
        if not shutil.which("go"):
            return None
        made = CACHE / "go"
        done = subprocess.run(["go", "install", package], env=os.environ | {"GOBIN": str(made)}, capture_output=True)
        built = made / package.rsplit("@")[0].rsplit("/")[-1]
        if done.returncode or not built.exists():
            return None
        program.parent.mkdir(parents=True, exist_ok=True)
        built.rename(program)
    return program


def apt_program(name):
    """The path of an installed program. None if it is not installed."""
    return shutil.which(name, path=os.environ.get("PATH", "") + ":/usr/sbin:/usr/local/sbin")
