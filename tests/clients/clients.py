"""The official clients: the tools that they need, and how to build and start them."""

import hashlib
import os
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Failure

HERE = Path(__file__).resolve().parent
CACHE = HERE / ".cache"
INSTALL = 900  # seconds for one step of building a client


class Client:
    """A client. It is built in the cache, and again when its sources change."""

    tools = ()
    beats = None  # over HTTP: seconds between beats, and of silence until unhealthy and until removed
    udp_pushes = False  # whether its listener is fed over UDP too
    hears_empty = True  # whether its listener is told that the last instance left
    maintains = ()  # what it can do for operators
    keeps = False  # whether its program registers persistent instances
    moves = False  # whether it can be told a context path
    names = False  # whether it can watch which services exist
    accepts_gzip = False  # whether its gRPC calls announce gzip
    starts_slowly = False  # whether its start keeps a core busy for seconds
    swaps = True  # whether it can name the MD5 of the config that it replaces

    def __init__(self, name, source, **traits):
        self.name = name
        self.source = HERE / source
        self.built = CACHE / name
        for trait, value in traits.items():
            setattr(self, trait, value)

    @property
    def http(self):
        return self.beats is not None

    def missing(self):
        """The missing tools."""
        return [tool for tool in self.tools if not shutil.which(tool)]

    def install(self, seconds):
        stamp, wanted = self.built / "stamp", self.digest()
        if stamp.exists() and stamp.read_text() == wanted:
            return
        shutil.rmtree(self.built, ignore_errors=True)
        self.built.mkdir(parents=True)
        self.build(seconds)
        stamp.write_text(wanted)

    def digest(self):
        sources = sorted(path for path in self.source.rglob("*") if path.is_file())
        return hashlib.sha256(b"\0".join(path.read_bytes() for path in sources)).hexdigest()

    def execute(self, seconds, *argv, cwd=None):
        """Runs a build command in the source directory or in `cwd`. The output goes to `build.log`."""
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
                    timeout=seconds,
                    check=True,
                )
            except subprocess.SubprocessError as error:
                raise Failure(f"{error}, see {log}") from None


class Python(Client):
    def missing(self):
        """On Debian, `venv` is a separate package."""
        try:
            import ensurepip  # noqa: F401
            import venv  # noqa: F401
        except ImportError:
            return ["python3 venv"]
        return []

    def digest(self):
        return f"{sys.version}\n" + (self.source / "requirements.txt").read_text()

    def build(self, seconds):
        self.execute(seconds, sys.executable, "-m", "venv", self.built)
        self.execute(seconds, self.built / "bin/pip", "install", "-q", "-r", "requirements.txt")

    def argv(self, directory):
        return [self.built / "bin/python", self.source / "client.py"]


class Java(Client):
    tools = ("java", "javac", "mvn")
    moves = True
    starts_slowly = True
    one_at_a_time = threading.Lock()  # Maven's local repository is not made for two

    def __init__(self, version, source="java", **traits):
        super().__init__(f"{source}-{version}", source, maintains=("instances", "services"), keeps=True, **traits)
        self.version = version

    def build(self, seconds):
        properties = [f"-Dnacos.version={self.version}", f"-Dbuild={self.built}"]
        if self.names:
            properties.append("-Dskipped=none")
        with self.one_at_a_time:
            self.execute(seconds, "mvn", "-q", "-B", "-ntp", *properties, "compile", "dependency:copy-dependencies")

    def argv(self, directory):
        options = ["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
        home = f"-Duser.home={directory}"  # the client keeps a cache there
        return ["java", *options, home, "-cp", f"{self.built}/classes:{self.built}/dependency/*", "Client"]


class Go(Client):
    tools = ("go",)
    moves = True

    def build(self, seconds):
        self.execute(seconds, "go", "build", "-o", self.built / "client", ".")

    def argv(self, directory):
        return [self.built / "client"]


class Node(Client):
    tools = ("node", "npm")

    def build(self, seconds):
        for name in ("package.json", "package-lock.json"):
            shutil.copy(self.source / name, self.built)
        self.execute(seconds, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=self.built)
        shutil.copy(self.source / "client.js", self.built)

    def argv(self, directory):
        return ["node", self.built / "client.js"]


class Rust(Client):
    """An example of the root package, so that it shares the compiled libraries of `cargo test`."""

    tools = ("cargo",)

    def build(self, seconds):
        self.execute(seconds, "cargo", "build", "--locked", "--example", "rust-client", cwd=HERE.parents[1])
        shutil.copy(HERE.parents[1] / "target/debug/examples/rust-client", self.built / "client")

    def argv(self, directory):
        return ["env", f"HOME={directory}", self.built / "client"]  # the client keeps a cache there


# In this order, each gRPC client registers instances that the next one watches.
ALL = [
    Python("python", "python", keeps=True, starts_slowly=True, accepts_gzip=True),
    Java("2.5.1", accepts_gzip=True),
    Go("go", "go", keeps=True),
    Java("3.0.3", names=True, accepts_gzip=True),
    Python("python-http", "python-http", beats=(1, 5, 8), maintains=("instances",), swaps=False),
    # It sends its first heartbeat up to 10 s after the start, whatever interval the instance has.
    Node("node", "node", beats=(1, 12, 14), udp_pushes=True, hears_empty=False, swaps=False),
    Java("1.4.8", beats=(1, 5, 8), udp_pushes=True, swaps=False),
]
# It only publishes and watches, for `faults`. `cargo test` covers the rest.
RUST = Rust("rust", "rust")
# It only manages configs.
MAINTAINER = Java("3.1.0", "java-maintainer")
# The client that starts fastest comes first, because it is started for each repeated query.
OBSERVERS = ["go", "python-http", "node", "python", "java-1.4.8", "java-2.5.1", "java-3.0.3"]


def install(report, chosen):
    """Builds the clients whose tools are installed."""
    usable = []
    for client in chosen:
        if missing := client.missing():
            report.line(f"{client.name}: all scenarios", "skipped", 0, f"no {', '.join(missing)}")
        else:
            usable.append(client)
    with ThreadPoolExecutor() as pool:
        done = pool.map(lambda client: report.scenario(f"{client.name}: builds", client.install, INSTALL), usable)
        return [client for client, good in zip(usable, done) if good]
