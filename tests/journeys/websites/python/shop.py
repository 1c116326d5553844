"""A shop, written with Starlette for Uvicorn."""

import asyncio
import hashlib
import os
from pathlib import Path
from urllib.parse import parse_qs

from starlette.applications import Starlette
from starlette.responses import FileResponse, PlainTextResponse, RedirectResponse, StreamingResponse
from starlette.routing import Route, WebSocketRoute

HERE = Path(__file__).parent
ORDERS = Path(os.environ["ORDERS"])
CLOSED = ORDERS.with_suffix(".closed")
SERVER = f"{os.uname().nodename}:{os.getpid()}"
readers = set()


async def home(request):
    return PlainTextResponse(f"release {os.environ.get('RELEASE', '1')}")


async def visit(request):
    return PlainTextResponse(f"{request.headers['host']} {request.headers['x-forwarded-for']}")


async def client(request):
    """Return the client and the scheme that Uvicorn has taken from the request."""
    return PlainTextResponse(f"{request.client.host} {request.url.scheme}")


async def login(request):
    user = parse_qs((await request.body()).decode())["user"][0]
    response = RedirectResponse("/me", 303)
    response.set_cookie("session", f"{user}-1234", httponly=True)
    response.set_cookie("theme", "dark")
    return response


async def me(request):
    if request.cookies.get("session") == "ada-1234":
        return PlainTextResponse("ada")
    if request.headers.get("authorization") == "Basic YWRhOnNlY3JldA==":
        return PlainTextResponse("ada")
    return PlainTextResponse("who?", 401, {"WWW-Authenticate": 'Basic realm="shop"'})


async def old(request):
    return RedirectResponse("/new?from=old#top", 301)


async def upload(request):
    digest = hashlib.sha256()
    async for part in request.stream():
        digest.update(part)
    return PlainTextResponse(digest.hexdigest())


async def catalogue(request):
    return FileResponse(HERE / "catalogue.bin")


async def events(request):
    async def stream():
        news = asyncio.Queue()
        readers.add(news)
        try:
            yield "data: welcome\n\n"
            while True:
                yield f"data: {await news.get()}\n\n"
        finally:
            readers.remove(news)

    return StreamingResponse(stream(), media_type="text/event-stream")


async def publish(request):
    text = (await request.body()).decode()
    for news in readers:
        news.put_nowait(text)
    return PlainTextResponse("")


async def order(request):
    """Write the order down. A slow order waits while the shop is closed."""
    with ORDERS.open("a") as file:
        file.write(f"{request.query_params['id']} {SERVER}\n")
    while "slow" in request.query_params and CLOSED.exists():
        await asyncio.sleep(0.02)
    return PlainTextResponse(request.query_params["id"])


async def chat(websocket):
    await websocket.accept()
    async for text in websocket.iter_text():
        await websocket.send_text(text)


app = Starlette(
    routes=[
        Route("/", home),
        Route("/visit", visit),
        Route("/client", client),
        Route("/login", login, methods=["POST"]),
        Route("/me", me),
        Route("/old", old),
        Route("/upload", upload, methods=["PUT"]),
        Route("/catalogue.bin", catalogue),
        Route("/events", events),
        Route("/events", publish, methods=["POST"]),
        Route("/orders", order, methods=["POST"]),
        WebSocketRoute("/chat", chat),
    ]
)
