"""Caches results of `funker.page`, so that dashboards with the same key and address share a call.

A result's `Cache-Control: max-age` is its TTL.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable

from funker.protocol.key_permissions import DASHBOARD_FUNCTION
from funker.protocol.messages import Call, Result
from funker.telemetry.admission import CLIENT_ADDRESS

#: The credential, the request body, `Accept-Encoding`, and the client's address.
_Key = tuple[str, bytes, str, str]


class DashboardCache:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._entries: dict[_Key, tuple[float, Result]] = {}

    def get(self, call: Call) -> Result | None:
        if call.function != DASHBOARD_FUNCTION:
            return None
        expires_at, result = self._entries.get(_key(call), (0.0, None))
        return result if self._clock() < expires_at else None

    def put(self, call: Call, outcome: object) -> None:
        """Cache a result of `funker.page` if it has a `max-age`, and evict expired entries."""
        if (
            call.function != DASHBOARD_FUNCTION
            or not isinstance(outcome, Result)
            or not outcome.http
        ):
            return
        headers = dict(outcome.http["headers"])
        if max_age := re.search(r"max-age=(\d+)", headers.get("cache-control", "")):
            now = self._clock()
            unexpired = {key: entry for key, entry in self._entries.items() if now < entry[0]}
            self._entries = {**unexpired, _key(call): (now + int(max_age[1]), outcome)}


def _key(call: Call) -> _Key:
    headers = dict(call.http["headers"]) if call.http else {}
    address = call.http.get(CLIENT_ADDRESS, "") if call.http else ""
    return call.credential, call.body or b"", headers.get("accept-encoding", ""), address
