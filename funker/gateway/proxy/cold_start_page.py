"""Shows a person that a web app is starting, and then the app.

The page is one answer that stays open. Its request waits for a visit like any other, so the start
goes on, and nothing polls. When the visit begins, the page's end lets the browser ask again.
"""

from __future__ import annotations

import asyncio
import math
import time

from funker.gateway.http.connection import Answerer, Received
from funker.gateway.proxy.leases import FunctionVisits, Visit
from funker.gateway.request.function_request import Request
from funker.gateway.response import html_pages
from funker.gateway.response.from_outcome import hint_for
from funker.protocol.errors import DeadlineExceeded, Unauthorized
from funker.protocol.messages import Error
from funker.telemetry.proxy_stats import NO_VISITS

#: Seconds before a look may show the page. A page that only flashes is worse than a pause.
PAGE_S = 1.5
#: After these errors the browser asks again: a start may take longer than one request waits.
_ASK_AGAIN = (DeadlineExceeded.code, Unauthorized.code, NO_VISITS)


class WakingPage(Answerer):
    def __init__(
        self, received: Received, request: Request, visits: FunctionVisits, start_s: float | None
    ) -> None:
        """`start_s` is how long the app's last start took."""
        self.is_waiting = True
        self._received = received
        self._request = request
        self._visits = visits
        self._start_s = start_s

    def start(self) -> None:
        waited_s = (time.time_ns() - self._request.started) / 1e9
        headers = [
            (b"content-type", html_pages.HTML.encode()),
            (b"retry-after", b"%d" % math.ceil(max((self._start_s or 0) - waited_s, 1))),
            (b"x-accel-buffering", b"no"),  # nginx would wait for the page's end
            *html_pages.HEADERS,
        ]
        name = self._request.target.function
        page = html_pages.starting(name, waited_s=waited_s, start_s=self._start_s).encode()
        # Not 200, which caches and search engines would take for the app.
        self._received.write(self._received.begin(503, headers) + self._received.framing.part(page))
        if (visit := self._visits.take(self)) is not None:
            self.admit(visit)

    def admit(self, visit: Visit) -> None:
        # Not at once: each waiting page would add to the stack.
        asyncio.get_running_loop().call_soon(self._visits.give_back, visit, time.monotonic())
        self._end(html_pages.AGAIN)

    def refuse(self, error: Error) -> None:
        name = self._request.target.function
        problem = html_pages.problem(name, error.code, hint_for(error, name))
        self._end(html_pages.AGAIN if error.code in _ASK_AGAIN else problem.encode())

    def on_disconnect(self) -> None:
        self.is_waiting = False
        self._visits.leave()

    def stop(self) -> None:
        self.on_disconnect()
        self._end(html_pages.AGAIN)

    def _end(self, last: bytes) -> None:
        self.is_waiting = False
        self._received.end(self._received.framing.part(last))
