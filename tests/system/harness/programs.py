"""Programs that tests need: which tools build them, and how they are started."""

import hashlib
import os
import shutil
import subprocess
import sys

from harness import CACHE, ROOT
from harness.waiting import lock

SMALL_JVM = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData")


class BuildError(Exception):
    """A program could not be built."""


class Program:
    """A program that is built into the cache, and again when its sources change."""

    tools = ()  # commands that must be on the PATH
    build_timeout = 900  # seconds for one command of the build
    starts_slowly = False  # whether its start keeps a core busy for seconds

    def __init__(self, name, source):
        """`source` is a directory in a suite. The name must be unique within that suite."""
        self.name = name
        self.source = source
        suite = source.relative_to(ROOT / "tests/system").parts[0]
        self.built = CACHE / suite / name

    def __repr__(self):
        return self.name

    def missing(self):
        """The tools that are not installed."""
        return [tool for tool in self.tools if not shutil.which(tool)]

    def install(self):
        stamp = self.built / "stamp"
        digest = self.digest()
        with lock(f"install-{self.built.name}"):
            if stamp.exists() and stamp.read_text() == digest:
                return
            shutil.rmtree(self.built, ignore_errors=True)
            self.built.mkdir(parents=True)
            self.build()
            stamp.write_text(digest)

    def sources(self):
        """The paths that the build depends on."""
        return self.source.rglob("*")

    def digest(self):
        contents = [path.read_bytes() for path in sorted(self.sources()) if path.is_file()]
        return hashlib.sha256(b"\0".join(contents)).hexdigest()

    def build(self):
        """Fills the empty directory `self.built`."""
        raise NotImplementedError

    def execute(self, *argv, cwd=None):
        """Runs a command of the build, by default in the source directory."""
        log = self.built / "build.log"
        with log.open("ab") as output:
            try:
                subprocess.run(
                    argv,
                    cwd=cwd or self.source,
                    env={**os.environ, "GOTOOLCHAIN": "local"},
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    timeout=self.build_timeout,
                    check=True,
                )
            except subprocess.SubprocessError as error:
                raise BuildError(f"cannot build {self.name}: {error} See {log}") from None


class PythonProgram(Program):
    """A virtual environment with the packages of `requirements.txt`."""

    def digest(self):
        return f"{sys.version}\n" + (self.source / "requirements.txt").read_text()

    def build(self):
        self.execute(sys.executable, "-m", "venv", self.built)
        self.execute(self.built / "bin/pip", "install", "-q", "-r", "requirements.txt")

    def argv(self, directory):
        return [self.built / "bin/python", self.source / "client.py"]


class JavaProgram(Program):
    tools = ("java", "javac", "mvn")
    starts_slowly = True
    maven_options = ()

    def build(self):
        options = ["-q", "-B", "-ntp", f"-Dbuild={self.built}", *self.maven_options]
        with lock("maven"):  # its local repository is not safe for concurrent builds
            self.execute("mvn", *options, "compile", "dependency:copy-dependencies")

    @property
    def classpath(self):
        return f"{self.built}/classes:{self.built}/dependency/*"

    def argv(self, directory):
        home = f"-Duser.home={directory}"  # SDKs keep a cache there
        return ["java", "-Xmx128m", *SMALL_JVM, home, "-cp", self.classpath, "Client"]


class GoProgram(Program):
    tools = ("go",)

    def build(self):
        self.execute("go", "build", "-o", self.built / "client", ".")

    def argv(self, directory):
        return [self.built / "client"]


class NodeProgram(Program):
    tools = ("node", "npm")

    def build(self):
        for name in ("package.json", "package-lock.json", "client.js"):
            shutil.copy(self.source / name, self.built)
        self.execute("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=self.built)

    def argv(self, directory):
        return ["node", self.built / "client.js"]
