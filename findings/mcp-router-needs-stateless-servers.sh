#!/usr/bin/env bash
# Question: can nacos-mcp-router call a tool of a streamable HTTP server that was written with the Python MCP SDK?
# Guess: yes. The router uses the client of the same SDK, and Nacos lists such servers with the protocol `mcp-streamable`.
# What happens: only if the server is stateless, which is not the SDK's default. The router opens a new connection for each call
#   and skips the `initialize` request, so a server with sessions answers 400.
# Versions: nacos-mcp-router 0.2.2, mcp 1.30.0
# Date: 2027-01-05
# Why it matters to a registry: the endpoint is registered, healthy and found, and still each call fails. Users then suspect the
#   registry, although the server needs `stateless_http=True`.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

python3 -m venv venv
venv/bin/pip install -q --disable-pip-version-check mcp==1.30.0
venv/bin/pip install -q --disable-pip-version-check --no-deps --ignore-requires-python nacos-mcp-router==0.2.2

cat > check.py <<'PYTHON'
import asyncio, importlib.util, logging, socket, sys
from importlib.metadata import version

import uvicorn
from mcp.server.fastmcp import FastMCP

# Only the transport is needed. Importing the whole package would load a vector database.
sys.modules["nacos_mcp_router"] = importlib.util.module_from_spec(importlib.util.find_spec("nacos_mcp_router"))
from nacos_mcp_router.streamable_http_transport import McpStreamableHttpTransport


async def call(**options):
    calculator = FastMCP("calculator", **options)
    calculator.add_tool(lambda: 5, name="add")
    listener = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listener.getsockname()[1]}/mcp"
    server = uvicorn.Server(uvicorn.Config(calculator.streamable_http_app(), log_config=None))
    serving = asyncio.create_task(server.serve([listener]))
    try:
        result = await McpStreamableHttpTransport(url, {}).handle_tool_call({}, {}, "add")
        return f"result {result.content[0].text}"
    except ExceptionGroup as group:
        return f"status {group.exceptions[0].response.status_code}"
    finally:
        server.should_exit = True
        await serving


async def main():
    print("nacos-mcp-router", version("nacos-mcp-router"), "with mcp", version("mcp"))
    seen = {"stateless": await call(stateless_http=True), "default": await call()}
    print(seen)
    assert seen == {"stateless": "result 5", "default": "status 400"}, "the behaviour has changed"


logging.disable()
asyncio.run(main())
PYTHON
HOME=$work timeout 120 venv/bin/python check.py
