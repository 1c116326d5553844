"""Shows a loading page during the cold start of a web app, and reloads when the app is ready.

The page is a single response that stays open. It waits for a reservation like any other request,
which keeps the cold start going without polling. Once it has a reservation, it ends with a reload
script.
"""

from __future__ import annotations

import asyncio
import math
import time

from funker.gateway.http.connection import IncomingRequest, RequestHandler
from funker.gateway.proxy.reservations import Reservation, ReservationPool
from funker.gateway.request.function_request import Request
from funker.gateway.response import html_pages
from funker.gateway.response.error_filter import ErrorFilter
from funker.gateway.response.from_outcome import hint_for
from funker.protocol.errors import DeadlineExceeded, Unauthorized
from funker.protocol.messages import Error
from funker.protocol.status import FunctionStatus
from funker.telemetry.function_conditions import is_stopped
from funker.telemetry.proxy_stats import NO_RESERVATIONS, STALE_ACCESS

#: How long a request waits before the page is shown. A page that only flashes is worse than a
#: pause.
COLD_START_PAGE_DELAY_S = 1.5
#: Errors after which the browser reloads. A cold start may outlast the timeout of one request.
_RELOAD_CODES = (DeadlineExceeded.code, Unauthorized.code, NO_RESERVATIONS, STALE_ACCESS)


class ColdStartPage(RequestHandler):
    """Responds with the loading page in place of a request that is waiting for a reservation."""

    def __init__(
        self,
        incoming: IncomingRequest,
        request: Request,
        pool: ReservationPool,
        status: FunctionStatus,
    ) -> None:
        self.is_waiting = True
        self._incoming = incoming
        self.request = request
        self._pool = pool
        self._status = status
        self._filter_task: asyncio.Task[None] | None = None
        self._reload_html = html_pages.reload_section(incoming.head.query)

    def start(self) -> None:
        waited_s = (time.time_ns() - self.request.started) / 1e9
        start_s = self._status.start_s
        headers = [
            (b"content-type", html_pages.HTML.encode()),
            (b"retry-after", b"%d" % math.ceil(max((start_s or 0) - waited_s, 1))),
            (b"x-accel-buffering", b"no"),  # nginx would otherwise buffer the page until it ends
            *html_pages.HEADERS,
        ]
        name = self.request.target.function
        if is_stopped(self._status):
            page = html_pages.stopped(name).encode()
        else:
            page = html_pages.cold_start(name, waited_s=waited_s, start_s=start_s).encode()
        # Not 200, or caches and search engines would mistake this page for the app.
        self._incoming.write(
            self._incoming.begin_response(503, headers) + self._incoming.serializer.chunk(page)
        )
        if (reservation := self._pool.acquire(self)) is not None:
            self.admit(reservation)

    def admit(self, reservation: Reservation) -> None:
        # Deferred, because releasing admits the next waiting page, which would recurse.
        asyncio.get_running_loop().call_soon(self._pool.release, reservation, time.monotonic())
        self._end(self._reload_html)

    def reject(self, error: Error) -> None:
        if error.code in _RELOAD_CODES:
            self._end(self._reload_html)
        else:
            self.is_waiting = False
            self._filter_task = asyncio.create_task(self._show(error))

    async def _show(self, error: Error) -> None:
        name = self.request.target.function
        error = await ErrorFilter(self._pool.reservations.router).for_request(error, self.request)
        self._filter_task = None
        self._end(html_pages.error_section(name, error.code, hint_for(error, name)).encode())

    def on_disconnect(self) -> None:
        self.is_waiting = False
        if self._filter_task is not None:
            self._filter_task.cancel()
        self._pool.prune_waiters()

    def stop(self) -> None:
        self.on_disconnect()
        self._end(self._reload_html)

    def _end(self, html: bytes) -> None:
        self.is_waiting = False
        self._incoming.end_response(self._incoming.serializer.chunk(html))
