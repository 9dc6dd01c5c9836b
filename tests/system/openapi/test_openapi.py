"""The OpenAPI description of the HTTP API, against a running node. The tools need Python 3.11."""

import logging
import os
from pathlib import Path

import pytest

from harness.commands import run
from harness.programs import PythonProgram

HERE = Path(__file__).parent
TOOLS = PythonProgram("openapi-tools", HERE)
BIN = TOOLS.built / "bin"

pytestmark = pytest.mark.needs(TOOLS)
log = logging.getLogger(__name__)


@pytest.fixture
def description_url(node):
    return f"http://{node.address}/roster/v1/openapi.json"


def test_generated_client_works(node, description_url, tmp_path):
    # The generator calls a formatter from its own environment.
    env = os.environ | {"PATH": f"{BIN}:{os.environ['PATH']}", "PYTHONPATH": str(tmp_path)}
    run(
        BIN / "openapi-python-client",
        "generate",
        f"--url={description_url}",
        "--meta=none",
        "--output-path=roster_client",
        "--fail-on-warning",
        cwd=tmp_path,
        env=env,
    )

    run(BIN / "python", HERE / "generated_client.py", f"http://{node.address}", env=env)


def test_responses_match_the_description(node, description_url, tmp_path):
    """Schemathesis sends valid and invalid requests. The seed is fixed, so failures repeat."""
    checks = [
        "not_a_server_error",
        "status_code_conformance",
        "content_type_conformance",
        "response_schema_conformance",
    ]
    # These operations wait, or connect to the address in the request.
    excluded = "^/roster/v1/(watch|cluster/|instances/drain|hosts/|migration/(check|start)|sites)"

    report = run(
        BIN / "schemathesis",
        f"--config-file={HERE / 'schemathesis.toml'}",
        "run",
        description_url,
        f"--checks={','.join(checks)}",
        f"--exclude-path-regex={excluded}",
        "--max-examples=25",
        "--seed=1",
        "--generation-database=none",
        "--no-color",
        cwd=tmp_path,
    )

    log.info("%s", report)
    node.must_live()
