"""Evaluates the queries of adopted services with Prometheus, as a controller of the pass.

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
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

from funker.backends.controllers import Action, FleetSnapshot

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
        self._connections = threading.Semaphore(MAX_CONCURRENT_QUERIES)
        #: The latest reading of each query. Actions add to it, each in a thread of its own.
        self._readings: dict[str, Reading] = {}

    @property
    def readings(self) -> Mapping[str, Reading]:
        return self._readings.copy()

    def reconcile(self, snapshot: FleetSnapshot) -> Iterator[Action]:
        metrics = (each.adopted.settings.metric for each in snapshot.adopted if each.adopted)
        queries = {metric.query for metric in metrics if metric}
        for unused in self.readings.keys() - queries:
            del self._readings[unused]
        for query in queries:
            yield Action(f"evaluate {query}", partial(self._refresh, query), POLL_INTERVAL_S)

    def _refresh(self, query: str) -> None:
        with self._connections:
            self._readings[query] = self.evaluate(query)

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
