"""The test clients of the official SDKs. ../clients/README.md describes their commands."""

import os
import shutil
from typing import NamedTuple

from harness import ROOT
from harness.programs import GoProgram, JavaProgram, NodeProgram, Program, PythonProgram


class Beats(NamedTuple):
    """The heartbeat settings of an instance that is registered over HTTP, in seconds."""

    interval: int
    unhealthy_after: int
    removed_after: int


class Sdk(Program):
    def __init__(self, name, folder=None, *, beats=None, starts_slowly=False):
        super().__init__(name, ROOT / "tests/system/clients" / (folder or name))
        self.beats = beats
        self.starts_slowly = starts_slowly

    @property
    def http(self):
        """Whether the SDK speaks HTTP instead of gRPC."""
        return self.beats is not None

    def beat_arguments(self):
        """The last arguments of the role `publish`."""
        if not self.http:
            return []
        return [",".join(str(1000 * seconds) for seconds in self.beats)]


class PythonSdk(Sdk, PythonProgram):
    pass


class GoSdk(Sdk, GoProgram):
    pass


class NodeSdk(Sdk, NodeProgram):
    def argv(self, directory):
        # Otherwise a config client may talk to the node of another test that runs at the same time.
        # See docs/reference/clients.md#known-behavior.
        return ["env", "NODE_CLUSTER_CLIENT_PORT=0", *super().argv(directory)]


class JavaSdk(Sdk, JavaProgram):
    def __init__(self, version, folder="java", *, beats=None, maven_options=()):
        super().__init__(f"{folder}-{version}", folder, beats=beats, starts_slowly=True)
        self.maven_options = [f"-Dnacos.version={version}", *maven_options]


class RustSdk(Sdk):
    """An example of the root package, so that it shares the compiled libraries of `cargo test`."""

    tools = ("cargo",)

    def build(self):
        self.execute("cargo", "build", "--locked", "--example", "rust-client", cwd=ROOT)
        shutil.copy(ROOT / "target/debug/examples/rust-client", self.built / "client")

    def argv(self, directory):
        return ["env", f"HOME={directory}", self.built / "client"]  # the SDK keeps a cache there


GO = GoSdk("go")
GO_HTTP = GoSdk("go-http", beats=Beats(1, 5, 8))
JAVA_1 = JavaSdk("1.4.8", beats=Beats(1, 5, 8))
JAVA_2 = JavaSdk("2.5.1")
# Only this version can compile the classes that watch names.
JAVA_3 = JavaSdk("3.0.3", maven_options=["-Dskipped=none"])
# This SDK sends its first heartbeat up to 10 s after the start, whatever the interval is.
NODE = NodeSdk("node", beats=Beats(1, 12, 14))
PYTHON = PythonSdk("python", starts_slowly=True)
PYTHON_HTTP = PythonSdk("python-http", beats=Beats(1, 5, 8))
# This client only publishes and watches. `cargo test` covers the rest of the SDK.
RUST = RustSdk("rust")
# This client only manages configs.
MAINTAINER = JavaSdk("3.1.0", "java-maintainer")

OVER_GRPC = [PYTHON, JAVA_2, GO, JAVA_3]
OVER_HTTP = [PYTHON_HTTP, NODE, JAVA_1, GO_HTTP]
ALL = OVER_GRPC + OVER_HTTP


def available(sdks):
    """The SDKs whose toolchains are installed. With FAIL_ON_SKIP, none may be left out."""
    return [sdk for sdk in sdks if os.environ.get("FAIL_ON_SKIP") or not sdk.missing()]
