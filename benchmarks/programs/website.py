"""A small web app on Uvicorn that doesn't use Funker: website.py PORT [HOST].

GET /           the server's process ID
GET /hello      a greeting
GET /?bytes=N   N bytes
PUT /           the length of the request body
WebSocket       echoes each message
"""

from __future__ import annotations

import os
import sys
from typing import Any
from urllib.parse import parse_qs

import uvicorn

PID = str(os.getpid()).encode()
CHUNK = bytes(1 << 20)


async def app(scope: dict[str, Any], receive: Any, send: Any) -> None:
    if scope["type"] == "websocket":
        await repeat(receive, send)
    elif scope["method"] == "PUT":
        length = 0
        more = True
        while more:
            message = await receive()
            length = length + len(message["body"])
            more = message["more_body"]
        await respond(send, str(length).encode())
    elif scope["path"] == "/hello":
        await respond(send, b"Hello, World!")
    elif query := scope["query_string"]:
        await respond(send, CHUNK, times=int(parse_qs(query)[b"bytes"][0]) // len(CHUNK))
    else:
        await respond(send, PID)


async def respond(send: Any, body: bytes, *, times: int = 1) -> None:
    length = str(len(body) * times).encode()
    headers = [(b"content-type", b"text/plain"), (b"content-length", length)]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    for left in reversed(range(times)):
        await send({"type": "http.response.body", "body": body, "more_body": left > 0})


async def repeat(receive: Any, send: Any) -> None:
    await receive()
    await send({"type": "websocket.accept"})
    while (message := await receive())["type"] == "websocket.receive":
        await send({"type": "websocket.send", "text": message["text"]})


if __name__ == "__main__":
    port = int(sys.argv[1])
    host = (*sys.argv, "127.0.0.1")[2]
    uvicorn.run(app, host=host, port=port, log_level="error", access_log=False, lifespan="off")
