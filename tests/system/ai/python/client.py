"""The test clients for the Python packages. ../README.md describes their roles and commands."""

import asyncio
import os
import sys

from a2a.types import AgentCard
from v2.nacos import ClientConfigBuilder, NacosException
from v2.nacos.ai.model import ai_param as params
from v2.nacos.ai.model.mcp import mcp as model
from v2.nacos.ai.nacos_ai_service import NacosAIService

HOST = "127.0.0.5"
USER, PASSWORD = os.environ["NACOS_USERNAME"], os.environ["NACOS_PASSWORD"]


def say(*words):
    print(*words, flush=True)


def settings(servers):
    builder = ClientConfigBuilder().server_address(servers).username(USER).password(PASSWORD)
    return builder.log_dir("logs").cache_dir("cache").build()


def server(name, version):
    return model.McpServerBasicInfo(
        name=name,
        protocol="mcp-sse",
        frontProtocol="mcp-sse",
        versionDetail={"version": version},
        remoteServerConfig={"exportPath": "/sse"},
    )


def tools(name):
    return model.McpToolSpecification(tools=[{"name": name, "inputSchema": {"type": "object"}}])


def card(name, version):
    return AgentCard(
        name=name,
        version=version,
        description="Plans trips",
        url="http://released",
        capabilities={},
        default_input_modes=["text"],
        default_output_modes=["text"],
        skills=[],
    )


def show_server(detail):
    ports = ",".join(str(endpoint.port) for endpoint in detail.backendEndpoints)
    return f"{detail.versionDetail.version} {detail.toolSpec.tools[0].name} [{ports}]"


async def on_server(_id, _namespace, _name, detail):
    say("SERVER", show_server(detail))


async def on_card(_name, detail):
    say("CARD", detail.version, detail.url)


async def run(registry, command, name, version=None, value=None):
    agent = {"agent_name": name, "version": version}
    match command:
        case "get-server":
            query = params.GetMcpServerParam(mcp_name=name, version=version)
            return show_server(await registry.get_mcp_server(query))
        case "get-card":
            detail = await registry.get_agent_card(params.GetAgentCardParam(**agent))
            return f"{detail.version} {detail.url}"
        case "release-server":
            release = params.ReleaseMcpServerParam(
                server_spec=server(name, version), tool_spec=tools(value)
            )
            await registry.release_mcp_server(release)
        case "release-card":
            release = params.ReleaseAgentCardParam(agent_card=card(name, version))
            await registry.release_agent_card(release)
        case "register-server":
            endpoint = params.RegisterMcpServerEndpointParam(
                mcp_name=name, version=version, address=HOST, port=int(value)
            )
            await registry.register_mcp_server_endpoint(endpoint)
        case "register-agent":
            endpoint = params.RegisterAgentEndpointParam(**agent, address=HOST, port=int(value))
            await registry.register_agent_endpoint(endpoint)
        case "deregister-agent":
            endpoint = params.DeregisterAgentEndpointParam(**agent, address=HOST, port=int(value))
            await registry.deregister_agent_endpoint(endpoint)
        case "subscribe-server":
            listener = params.SubscribeMcpServerParam(mcp_name=name, subscribe_callback=on_server)
            await registry.subscribe_mcp_server(listener)
        case "subscribe-card":
            listener = params.SubscribeAgentCardParam(agent_name=name, subscribe_callback=on_card)
            await registry.subscribe_agent_card(listener)
        case _:
            raise ValueError(command)
    return "ok"


async def sdk(servers):
    registry = await NacosAIService.create_ai_service(settings(servers))
    say("READY")
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            say("RESULT", await run(registry, *line.split()))
        except NacosException as error:
            print(error, file=sys.stderr)
            say("RESULT error", error.error_code)


async def error_of(call):
    try:
        await call
    except NacosException as error:
        return error.error_code


async def maintainer(servers):
    from maintainer.ai.nacos_ai_maintainer_service import NacosAIMaintainerService

    registry = await NacosAIMaintainerService.create_ai_service(settings(servers))
    entry = namespace, name = "public", "managed"
    endpoint = model.McpEndpointSpec(type="DIRECT", data={"address": "127.0.0.9", "port": "8000"})
    first = (*entry, server(name, "1.0.0"), tools("find"), endpoint)

    say("UNKNOWN", await error_of(registry.get_mcp_server_detail(*entry, "1.0.0")))
    await registry.create_mcp_server(*first)
    say("EXISTS", await error_of(registry.create_mcp_server(*first)))
    await registry.update_mcp_server(*entry, True, server(name, "2.0.0"), tools("find"), endpoint)
    latest = await registry.get_mcp_server_detail(*entry, None)
    say("SERVER", latest.version, latest.toolSpec.tools[0].name, latest.backendEndpoints[0].port)
    *_, found = await registry.search_mcp_server(namespace, "anage", 1, 10)
    say("FOUND", found[0].name)
    await registry.delete_mcp_server(*entry)
    say("LEFT", (await registry.list_mcp_servers(*entry, 1, 10))[0])

    await registry.register_agent(card(name, "1.0.0"), namespace, "URL")
    await registry.update_agent_card(card(name, "2.0.0"), namespace, True, "URL")
    say("CARD", (await registry.get_agent_card(name, "", namespace, "URL")).version)
    versions = await registry.list_all_version_of_agent(name, namespace)
    say("LATEST", *(one.version for one in versions if one.is_latest))
    *_, found = await registry.search_agent_cards_by_name(namespace, "anage", 1, 10)
    say("FOUND", found[0].name)
    await registry.delete_agent(name, namespace, "2.0.0")
    say("CARD", (await registry.get_agent_card(name, "", namespace, "URL")).version)


async def router(address):
    """Does what the router does for a model: finds a server, calls it, and writes its tools back.

    Its search for servers is left out, because that downloads a language model.
    """
    from nacos_mcp_router.nacos_http_client import NacosHttpClient
    from nacos_mcp_router.router_types import CustomServer

    login = {"nacosAddr": address, "userName": USER, "password": PASSWORD}
    registry = NacosHttpClient({**login, "namespaceId": "", "ak": "", "sk": ""})
    (found,) = await registry.get_mcp_servers()

    config = found.agent_config()
    config["mcpServers"][found.name]["headers"] = {}
    session = CustomServer(found.name, config)
    result = await session.execute_tool("add", {"a": 2, "b": 3})
    say("CALLED", found.name, result.content[0].text)

    listed = await session.list_tools_with_headers()
    listed[0].description = "Written back"
    say("UPDATED", await registry.update_mcp_tools(found.name, listed, found.version, found.id))


if __name__ == "__main__":
    asyncio.run({"sdk": sdk, "maintainer": maintainer, "router": router}[sys.argv[2]](sys.argv[1]))
