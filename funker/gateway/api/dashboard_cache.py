"""Caches results of `funker.page`, so that dashboards that poll with the same key share one call.

A result's `Cache-Control: max-age` is its TTL.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable

from funker.protocol.key_permissions import PAGE
from funker.protocol.messages import Call, Result

#: The credential, the request body, and `Accept-Encoding`.
_Key = tuple[str, bytes, str]


class SharedAnswers:
    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._known: dict[_Key, tuple[float, Result]] = {}

    def find(self, call: Call) -> Result | None:
        if call.function != PAGE:
            return None
        until, answer = self._known.get(_key(call), (0.0, None))
        return answer if self._clock() < until else None

    def keep(self, call: Call, answer: object) -> None:
        """Cache a result of `funker.page` if it has a `max-age`, and evict expired entries."""
        if call.function != PAGE or not isinstance(answer, Result) or not answer.http:
            return
        headers = dict(answer.http["headers"])
        if found := re.search(r"max-age=(\d+)", headers.get("cache-control", "")):
            now = self._clock()
            known = {key: each for key, each in self._known.items() if now < each[0]}
            self._known = {**known, _key(call): (now + int(found[1]), answer)}


def _key(call: Call) -> _Key:
    headers = dict(call.http["headers"]) if call.http else {}
    return call.credential, call.body or b"", headers.get("accept-encoding", "")
