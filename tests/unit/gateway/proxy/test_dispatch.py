"""The choice between the reverse proxy and a call, while the function's settings arrive."""

import asyncio
import socket
from unittest.mock import Mock

from funker.gateway.app import App
from funker.gateway.http.listener import Listener
from funker.gateway.proxy.dispatch import Dispatcher
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.forwarded import ClientAddresses
from funker.gateway.request.sessions import Sessions
from funker.protocol.status import FunctionStatus


async def test_a_request_is_proxied_if_its_app_is_listed_right_after_the_dispatch():
    router, reservations, waiters = Mock(), Mock(), asyncio.Queue()
    reservations.pool_for.return_value.acquire = waiters.put_nowait
    refresher = FunctionCacheRefresher(router)
    clients = ClientAddresses((), b"", print)
    parts = {"refresher": refresher, "clients": clients, "sessions": Sessions(b"")}
    app = App(router, tracebacks=False, admitter=Mock(), **parts)
    dispatcher = Dispatcher(app, reservations, admitter=Mock(), **parts)

    def dispatch_and_list(incoming):
        handler = dispatcher.handler_for(incoming)
        refresher.cache.update({"web": FunctionStatus(http={"public": True, "port": 1})})
        return handler

    listener = Listener(dispatch_and_list, max_connections=1)
    server = await listener.listen(socket.create_server(("127.0.0.1", 0)))
    try:
        with socket.create_connection(server.sockets[0].getsockname()) as client:
            client.sendall(b"GET /function/web/cart HTTP/1.1\r\nhost: localhost\r\n\r\n")
            waiter = await asyncio.wait_for(waiters.get(), 10)
            assert waiter.request.function_path == "/cart"
    finally:
        await listener.close(server, has_others=False)
