"""Prints each tool's schema and results under FastMCP. A refused call has the result null."""

import asyncio
import json
import logging

from fastmcp import Client, FastMCP
from tools import CASES


async def main():
    logging.disable()
    server = FastMCP()
    for handler in CASES:
        server.tool(handler)
    seen = {}
    async with Client(server) as client:
        schemas = {tool.name: tool.input_schema for tool in await client.list_tools()}
        for handler, cases in CASES.items():
            name = handler.__name__
            results = [await client.call_tool(name, case, raise_on_error=False) for case in cases]
            texts = [None if result.is_error else result.content[0].text for result in results]
            seen[name] = {"schema": schemas[name], "results": texts}
    print(json.dumps(seen))


asyncio.run(main())
