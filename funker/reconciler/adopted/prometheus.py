"""Evaluates the queries of adopted services with Prometheus, in a background thread.

FUNKER_PROMETHEUS  the URL of Prometheus, or of a server with the same query API
"""

from __future__ import annotations

import contextlib
import http.client
import json
import math
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

#: Seconds between two evaluations of a query.
POLL_INTERVAL_S = 5.0
#: Timeout of one evaluation, in seconds.
QUERY_TIMEOUT_S = 4.0
#: A value older than this many seconds is stale.
MAX_AGE_S = 30.0
#: Prometheus ignores samples that are older. Its default of 5 minutes would hide a dead source.
LOOKBACK = "150s"
MAX_RESPONSE_BYTES = 1024 * 1024
MAX_CONCURRENT_QUERIES = 4
#: Begins a remark on a query's style. Prometheus 2 may list these in `warnings` instead of `infos`.
_INFO_PREFIX = "PromQL info:"


class Reading(NamedTuple):
    """A query's value, or why it has none. With both, the value is partial and may be too low."""

    value: float | None = None
    problem: str = ""
    #: When it was requested, on the monotonic clock.
    at: float = 0.0

    def as_of(self, now: float) -> Reading:
        if self.value is not None and now > self.at + MAX_AGE_S:
            return Reading(problem="its last value is stale")
        return self


class Prometheus:
    def __init__(self, url: str) -> None:
        """`url` is empty if the operator hasn't set one."""
        self._url = url.rstrip("/")
        self._queries: frozenset[str] = frozenset()
        self._has_new_queries = threading.Event()
        self._thread = threading.Thread(target=self._poll, name="funker-prometheus", daemon=True)
        #: The latest reading of each query. Replaced as a whole, so any thread may read it.
        self.readings: Mapping[str, Reading] = {}

    def watch(self, queries: Collection[str]) -> None:
        """Evaluate these queries from now on, instead of the previous ones."""
        if frozenset(queries) == self._queries:
            return
        self._queries = frozenset(queries)
        self._has_new_queries.set()
        if not self._thread.is_alive():
            self._thread.start()

    def _poll(self) -> None:
        with ThreadPoolExecutor(MAX_CONCURRENT_QUERIES, "funker-query") as threads:
            while True:
                self._has_new_queries.clear()
                queries = self._queries
                self.readings = dict(zip(queries, threads.map(self.evaluate, queries), strict=True))
                self._has_new_queries.wait(POLL_INTERVAL_S if queries else None)

    def evaluate(self, query: str) -> Reading:
        at = time.monotonic()
        if not self._url:
            return Reading(problem="no Prometheus is set. Run `funker up --prometheus URL`")
        try:
            return read_reply(self._request(query))._replace(at=at)
        except urllib.error.HTTPError as error:
            return Reading(problem=f"Prometheus responds with status {error.code}")
        except OSError, http.client.HTTPException:
            return Reading(problem=f"the reconciler can't reach Prometheus at {self._url}")
        except ValueError, LookupError, TypeError, RecursionError:
            return Reading(problem=f"{self._url} doesn't respond like Prometheus, or with too much")

    def _request(self, query: str) -> Any:
        parameters = {"query": query, "timeout": QUERY_TIMEOUT_S, "lookback_delta": LOOKBACK}
        url = f"{self._url}/api/v1/query?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=QUERY_TIMEOUT_S) as response:  # noqa: S310
                return json.loads(response.read(MAX_RESPONSE_BYTES))
        except urllib.error.HTTPError as error:
            with error, contextlib.suppress(ValueError):  # an invalid query's error is JSON
                return json.loads(error.read(MAX_RESPONSE_BYTES))
            raise


def read_reply(reply: Any) -> Reading:
    """Read the JSON of an instant query. Raises `ValueError`, `LookupError` or `TypeError`."""
    if reply["status"] != "success":
        return Reading(problem=f"Prometheus refuses it: {str(reply['error'])[:200]}")
    kind = reply["data"]["resultType"]
    result = reply["data"]["result"]
    if kind not in ("vector", "scalar"):
        return Reading(problem=f"it returns a {kind}, and not a number")
    if kind == "vector" and not result:
        return Reading(problem="it returns no series")
    if kind == "vector" and len(result) > 1:
        return Reading(problem="it returns several series. Combine them with sum()")
    value = float(result[0]["value"][1] if kind == "vector" else result[1])
    if not 0 <= value < math.inf:
        return Reading(problem="it returns NaN, an infinite or a negative number")
    return Reading(value, _partial_reason(reply))


def _partial_reason(reply: Any) -> str:
    """Return why a reply may lack some series. Empty if it is complete."""
    warnings = [str(warning) for warning in reply.get("warnings") or []]
    if warnings := [warning for warning in warnings if not warning.startswith(_INFO_PREFIX)]:
        return f"its value may be partial, because Prometheus warns: {warnings[0][:200]}"
    if reply.get("isPartial"):  # VictoriaMetrics
        return "its value is partial, because some of the storage nodes are unavailable"
    return ""
