"""The test clients of the MCP and A2A registries. README.md describes their commands."""

from pathlib import Path

from harness.programs import JavaProgram, PythonProgram

HERE = Path(__file__).parent


class Java(JavaProgram):
    def __init__(self, folder, version, companions=None):
        super().__init__(f"{folder}-{version}", HERE / folder)
        self.maven_options = [
            f"-Dnacos.version={version}",
            f"-Dcompanions.version={companions or version}",
        ]


class Python(PythonProgram):
    starts_slowly = True

    def build(self):
        super().build()
        # The router asks for Python 3.12, but the parts that are tested run on 3.10 too.
        options = ["-q", "--no-deps", "--ignore-requires-python"]
        self.execute(self.built / "bin/pip", "install", *options, "nacos-mcp-router==0.2.2")


JAVA = [Java("java", "3.1.1"), Java("java", "3.2.4", companions="3.2.1")]
# With these older libraries, the client cannot read the response to its login.
JAVA_WITHOUT_LOGIN = Java("java", "3.3.0", companions="3.2.1")
JAVA_MAINTAINER = Java("java-maintainer", "3.1.0")
PYTHON = Python("python", HERE / "python")
