"""Uses tools with the official client of MCP, 1.x or 2.x, and prints what a model would see.

Arguments: `http` or `stdio`, and the output of `funker mcp --json`. Stdin has the calls, as a JSON
object of `[tool, arguments]` by any name. Calls whose name ends in `parts` ask for progress.
"""

import asyncio
import contextlib
import functools
import json
import sys

import mcp
from mcp.client.streamable_http import streamable_http_client

IS_NEW = hasattr(mcp, "Client")


@contextlib.asynccontextmanager
async def connected(transport_name, settings):
    if transport_name == "stdio":
        (program,) = json.loads(settings["clients"]["claude-desktop"])["mcpServers"].values()
        transport = mcp.stdio_client(mcp.StdioServerParameters(**program))
    else:
        http = __import__("httpx2" if IS_NEW else "httpx")
        headers = {"Authorization": f"Bearer {settings['token']}"}
        client = http.AsyncClient(headers=headers, trust_env=False, timeout=60)
        transport = streamable_http_client(settings["url"], http_client=client)
    if IS_NEW:
        async with mcp.Client(transport) as session:
            yield session
    else:
        async with transport as streams, mcp.ClientSession(*streams[:2]) as session:
            await session.initialize()
            yield session


async def main(transport_name, settings):
    progress = {}

    async def record_progress(name, _progress, _total, message):
        progress[name].append(message)

    async with connected(transport_name, json.loads(settings)) as session:
        results = {"list": await session.list_tools()}
        for name, (tool, arguments) in json.load(sys.stdin).items():
            progress[name] = []
            callback = functools.partial(record_progress, name) if name.endswith("parts") else None
            results[name] = await session.call_tool(tool, arguments, progress_callback=callback)
    results = {
        name: result.model_dump(mode="json", by_alias=True, exclude_none=True)
        for name, result in results.items()
    }
    print(json.dumps({**results, "progress": progress}))


asyncio.run(main(*sys.argv[1:]))
