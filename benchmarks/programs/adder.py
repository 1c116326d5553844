"""An HTTP server that adds two numbers, with Uvicorn. Prints a line on stderr when ready."""

from __future__ import annotations

import json
import os
import socket
import sys
from typing import Any

import uvicorn

HEADERS = [(b"content-type", b"application/json")]


async def add(scope: dict[str, Any], receive: Any, send: Any) -> None:
    assert scope["type"] == "http"
    body = b""
    more = True
    while more:
        message = await receive()
        body = body + message["body"]
        more = message.get("more_body", False)
    arguments = json.loads(body or b'{"x":0,"y":0}')
    result = json.dumps(arguments["x"] + arguments["y"]).encode()
    headers = [*HEADERS, (b"content-length", b"%d" % len(result))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": result})


if __name__ == "__main__":
    listening = socket.create_server(("127.0.0.1", int(os.environ["FUNKER_SERVER_PORT"])))
    print("listens", file=sys.stderr, flush=True)
    settings = uvicorn.Config(add, log_level="error", access_log=False, lifespan="off")
    uvicorn.Server(settings).run(sockets=[listening])
