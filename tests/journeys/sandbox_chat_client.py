"""Relays tool calls through the official MCP client, for a scripted chat.

The argument is JSON with `url` and `token`. Prints the list of tools. Then calls the first tool
with each line of stdin as its arguments, and prints the result.
"""

import asyncio
import json
import sys

import httpx2
import mcp
from mcp.client.streamable_http import streamable_http_client


def show(message):
    print(message.model_dump_json(by_alias=True, exclude_none=True), flush=True)


async def main(settings):
    headers = {"Authorization": f"Bearer {settings['token']}"}
    http = httpx2.AsyncClient(headers=headers, trust_env=False, timeout=120)
    async with mcp.Client(streamable_http_client(settings["url"], http_client=http)) as client:
        listed = await client.list_tools()
        show(listed)
        while line := await asyncio.to_thread(sys.stdin.readline):
            show(await client.call_tool(listed.tools[0].name, json.loads(line)))


asyncio.run(main(json.loads(sys.argv[1])))
