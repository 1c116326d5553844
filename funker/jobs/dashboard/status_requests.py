"""The `funker.page` requests that describe functions and the caller's key."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from pydantic import Field

from funker.admin import fleet_api
from funker.jobs.api.responses import as_result
from funker.jobs.dashboard.context import Asker, Page, PageRequest
from funker.jobs.dashboard.overview import FRESH_S, Sees
from funker.jobs.history.records import HistoryQuery
from funker.protocol.errors import (
    FunctionNotFound,
)
from funker.protocol.key_permissions import FLEET, JOBS
from funker.spec.signature import read as read_signature
from funker.telemetry.function_conditions import is_stopped
from funker.telemetry.latency_regression import OWN, QUEUE, Counts
from funker.telemetry.rollups import MINUTE_S, RECENT_MIN, START, CallMinute, quantile_ms

#: Maximum number of points in a graph. Over longer spans, each point aggregates several minutes.
POINTS = 180
#: How far back to search for a function's slowest call.
SLOWEST_S = 3600.0


class Me(PageRequest):
    """Return the name of the caller's key, and the dashboard features that it may use."""

    do = "me"

    async def answer(self, context: Page, viewer: Asker) -> object:
        may_fleet = viewer.sees(FLEET)
        info = await context.fleet(fleet_api.info())
        return {
            "name": viewer.name,
            "backend": info["backend"] if info else "",
            "may": {
                "all": "*" in viewer.grants,
                "jobs": viewer.sees(JOBS),
                "fleet": may_fleet,
                "deploy": may_fleet and bool(info and info["remote_deploy"]),
            },
        }


class Functions(PageRequest):
    """List functions by name, each with its metrics and its conditions (most severe first)."""

    do = "functions"
    #: Bypass the cached snapshot, which can be 2 seconds old. Dashboards don't need this.
    new: bool = False

    async def answer(self, context: Page, viewer: Asker) -> object:
        states = await context.states.read(is_new=self.new)
        sees = viewer.sees
        key = (states.at, viewer.grants, viewer.gzip)
        if key not in context.lists:
            found = [states.describe(name, sees) for name in sorted(states.functions) if sees(name)]
            value = {"at": round(states.at, 1), "functions": found}
            answer = as_result(value, compress=viewer.gzip, good_for_s=round(FRESH_S))
            current_lists = {
                cache_key: cached
                for cache_key, cached in context.lists.items()
                if cache_key[0] == snapshot.at
            }
            context.lists = {**recent, key: answer}
        return context.lists[key]


class Function(PageRequest):
    """Describe a function, with its metrics over the last `minutes`.

    Keys that may call `funker.fleet` also get its versions and settings.
    """

    do = "function"
    name: str
    minutes: int = Field(default=60, ge=1, le=7 * 24 * 60)

    async def answer(self, context: Page, viewer: Asker) -> object:
        states = await context.states.read()
        sees = viewer.sees
        name = self.name
        if name not in states.functions:  # the function may be new
            states = await context.states.read(is_new=True)
        if name not in states.functions or not sees(name):
            raise FunctionNotFound(f"there is no function {name}", function=name)
        until = int(states.at // MINUTE_S) * MINUTE_S
        kept = await context.history.read(
            lambda: context.minutes.since(until - self.minutes * MINUTE_S, name)
        )
        now = [rollup for rollup in kept if rollup.at >= until - RECENT_MIN * MINUTE_S]
        spent = {
            component: ms
            for component, ms in Counts.of(now).spent.items()
            if _is_shown(component, sees)
        }
        scaling = states.functions[name].scaling or {}
        version = states.functions[name].version
        known = await context.fleet(fleet_api.inspect(name), version=version)
        found = {
            **states.describe(name, sees),
            "minutes": _series(kept, until, self.minutes),
            "spent": spent,
            "callers": [*filter(sees, states.callers(name))],
            "scaling": scaling.get("reason", ""),
            "is_stopped": is_stopped(states.functions[name]),
            "signature": read_signature(known["labels"] if known else {}).to_json(),
            "failed": await self._first(context, viewer, failed=True),
            "slowest": await self._first(
                context, viewer, slowest=True, since=states.at - SLOWEST_S
            ),
        }
        if viewer.sees(FLEET):
            found["versions"] = await context.fleet(fleet_api.versions(name), version=version) or []
            found["settings"] = _settings(known) if known else None
        return found

    async def _first(self, context: Page, viewer: Asker, **filters: Any) -> str | None:
        query = HistoryQuery(limit=1, **filters)
        found = await context.history.find(query, function=self.name, grants=viewer.grants)
        return found["calls"][0]["id"] if found["calls"] else None


def _is_shown(component: str, can_see: Sees) -> bool:
    return component in (OWN, QUEUE, START) or can_see(component)


def _series(rollups: Sequence[CallMinute], until: int, minutes: int) -> dict[str, Any]:
    """Aggregate the rollups of the `minutes` before `until` into one time series per metric."""
    step = math.ceil(minutes / POINTS) * MINUTE_S
    first = until - minutes * MINUTE_S
    points: list[list[CallMinute]] = [[] for _ in range(first, until, step)]
    for each in rollups:
        if first <= each.at < until:
            points[(each.at - first) // step].append(each)
    counts = [Counts.of(bucket) for bucket in points]
    return {
        "first": first,
        "step_s": step,
        "calls": [point.calls for point in counts],
        "errors": [point.errors for point in counts],
        "median_ms": [quantile_ms(point.took, 0.5) for point in counts],
        "p95_ms": [quantile_ms(point.took, 0.95) for point in counts],
    }


def _settings(info: fleet_api.FunctionConfigInfo) -> dict[str, Any]:
    """Return the most commonly needed settings from a function's `funker.fleet` description."""
    config = info["config"]
    scale = config.get("scale") or {}
    return {
        "image": info["image"],
        "min": scale.get("min", info["replicas"]),
        "max": scale.get("max", info["replicas"]),
        "pinned": bool(config.get("pinned")),
        "timeout_s": (config.get("settings") or {}).get("timeout"),
        "isolation": config.get("isolation"),
        "public": info["public"],
        "http": info.get("http") or {},
        "schedule": (config.get("triggers") or {}).get("schedule") or "",
        "subscribe": (config.get("triggers") or {}).get("subscribe") or [],
        "variables": sorted(info["env"]),
        "secrets": info["secrets"],
    }
