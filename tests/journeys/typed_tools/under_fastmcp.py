"""Prints each tool's schemas and results under FastMCP. A refused call has the result null."""

import asyncio
import json
import logging

from fastmcp import Client, FastMCP
from tools import CASES
from with_results import VARIANTS


async def call_all(variant):
    server = FastMCP()
    for handler in CASES:
        server.tool(variant(handler))
    seen = {}
    async with Client(server) as client:
        tools = {tool.name: tool for tool in await client.list_tools()}
        for handler, cases in CASES.items():
            name = handler.__name__
            results = [await client.call_tool_mcp(name, case) for case in cases]
            seen[name] = {
                "schema": tools[name].input_schema,
                "output_schema": tools[name].output_schema,
                "results": [None if result.is_error else _text(result) for result in results],
                "structured": [result.structured_content for result in results],
            }
    return seen


def _text(result):
    return result.content[0].text if result.content else ""


async def main():
    logging.disable()
    variants = {"repr": lambda handler: handler, **VARIANTS}
    print(json.dumps({name: await call_all(variant) for name, variant in variants.items()}))


asyncio.run(main())
