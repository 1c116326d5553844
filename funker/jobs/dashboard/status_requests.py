"""The `funker.page` requests that describe functions, MCP tools and the caller's key."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from pydantic import Field

from funker.admin import fleet_api
from funker.jobs.api.responses import dashboard_response
from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.jobs.dashboard.overview import SNAPSHOT_TTL_S, CanSee
from funker.jobs.dashboard.replica_list import list_replicas
from funker.jobs.history.records import HistoryQuery
from funker.protocol.errors import (
    FunctionNotFound,
)
from funker.protocol.key_permissions import FLEET, JOBS
from funker.protocol.status import FunctionStatus
from funker.spec.canary import LABEL as CANARY
from funker.spec.labels import read_policies
from funker.spec.signature import LABEL as PARAMETERS
from funker.spec.signature import read as read_signature
from funker.telemetry.function_conditions import is_stopped
from funker.telemetry.latency_regression import OWN_KEY, QUEUE_KEY, CallTotals
from funker.telemetry.path_stats import PathStats
from funker.telemetry.replica_counts import ReplicaChange, peak_counts
from funker.telemetry.rollups import COLD_START_KEY, MINUTE_S, RECENT_MINUTES, Rollup, quantile_ms

#: Maximum number of points in a graph. Over longer spans, each point aggregates several minutes.
MAX_GRAPH_POINTS = 180
#: How far back to search for a function's slowest call.
SLOWEST_CALL_WINDOW_S = 3600.0


class Me(DashboardRequest):
    """Return the name of the caller's key, and the dashboard features that it may use."""

    do = "me"

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        is_admin = viewer.can_see(FLEET)
        info = await context.fleet(fleet_api.info())
        return {
            "name": viewer.name,
            "backend": info["backend"] if info else "",
            "https_port": info["https_port"] if info else 0,
            "may": {
                "all": "*" in viewer.grants,
                "jobs": viewer.can_see(JOBS),
                "fleet": is_admin,
                "deploy": is_admin and bool(info and info["remote_deploy"]),
            },
        }


class Functions(DashboardRequest):
    """List functions by name, each with its metrics and its conditions (most severe first)."""

    do = "functions"
    #: Bypass the cached snapshot, which can be 2 seconds old. Dashboards don't need this.
    new: bool = False
    #: Diagnose only these functions, which also bypasses the cache.
    names: list[str] = Field(default=[], max_length=1000)

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        can_see = viewer.can_see
        if self.names:
            snapshot = await context.overview.read_only(self.names)
            names = filter(can_see, sorted(snapshot.functions.keys() & self.names))
            return {"functions": [snapshot.describe(name, can_see) for name in names]}
        snapshot = await context.overview.read(bypass_cache=self.new)
        key = (snapshot.at, viewer._replace(name=""))
        if key not in context.function_lists:
            summaries = [
                snapshot.describe(name, can_see)
                for name in sorted(snapshot.functions)
                if can_see(name)
            ]
            value = {"at": round(snapshot.at, 1), "functions": summaries}
            response = dashboard_response(
                value, compress=viewer.gzip, max_age_s=round(SNAPSHOT_TTL_S)
            )
            current_lists = {
                cache_key: cached
                for cache_key, cached in context.function_lists.items()
                if cache_key[0] == snapshot.at
            }
            context.function_lists = {**current_lists, key: response}
        return context.function_lists[key]


class Function(DashboardRequest):
    """Describe a function, with its metrics over the last `minutes`.

    Keys that may call `funker.fleet` also get its versions and settings.
    """

    do = "function"
    name: str
    minutes: int = Field(default=60, ge=1, le=7 * 24 * 60)

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        snapshot = await context.overview.read()
        can_see = viewer.can_see
        name = self.name
        if name not in snapshot.functions:  # the function may be new
            snapshot = await context.overview.read(bypass_cache=True)
        if name not in snapshot.functions or not can_see(name):
            raise FunctionNotFound(f"there is no function {name}", function=name)
        until = int(snapshot.at // MINUTE_S) * MINUTE_S
        rollups = await context.history.read(
            lambda: context.rollups.since(until - self.minutes * MINUTE_S, name)
        )
        # The graphs have whole minutes, and all other figures have to agree with them.
        rollups = [rollup for rollup in rollups if rollup.at < until]
        recent_rollups = [
            rollup for rollup in rollups if rollup.at >= until - RECENT_MINUTES * MINUTE_S
        ]
        spent = {
            component: ms
            for component, ms in CallTotals.of(recent_rollups).spent.items()
            if _is_visible(component, can_see)
        }
        scaling = snapshot.functions[name].scaling or {}
        version = snapshot.functions[name].version
        is_adopted = bool(snapshot.functions[name].adopted)
        info = await context.fleet(fleet_api.inspect(name, adopted=is_adopted), version=version)
        first = until - self.minutes * MINUTE_S
        changes = await context.history.replica_changes(name, first)
        starts = range(first, until, math.ceil(self.minutes / MAX_GRAPH_POINTS) * MINUTE_S)
        details = {
            **snapshot.describe(name, can_see),
            "minutes": {
                **_series(rollups, starts, version or 0),
                "replicas": _replica_series(snapshot.functions[name], changes, starts),
            },
            # Paths come from all callers, and can contain their data.
            "paths": _paths(rollups if viewer.can_see(FLEET) else ()),
            "failing_path": "",
            "refusals": snapshot.functions[name].refusals,
            "spent": spent,
            "callers": [*filter(can_see, snapshot.callers(name))],
            "scaling": scaling.get("reason", ""),
            "is_stopped": is_stopped(snapshot.functions[name]),
            "signature": read_signature(info["labels"] if info else {}).to_json(),
            "failed": await self._first_call_id(context, viewer, failed=True),
            "slowest": await self._first_call_id(
                context, viewer, slowest=True, since=snapshot.at - SLOWEST_CALL_WINDOW_S
            ),
        }
        if viewer.can_see(FLEET):
            details["failing_path"] = _failing_path(snapshot.functions[name], recent_rollups)
            tasks = info["config"].get("tasks", ()) if info else ()
            details["replicas"] = list_replicas(tasks, snapshot.functions[name])
        if is_adopted:
            details["is_proxied"] = bool(snapshot.functions[name].http)
            if viewer.can_see(FLEET):
                details["settings"] = _adopted_settings(info) if info else None
        elif viewer.can_see(FLEET):
            details["versions"] = (
                await context.fleet(fleet_api.versions(name), version=version) or []
            )
            details["rollout"] = snapshot.functions[name].rollout or None
            details["settings"] = _settings(info) if info else None
        return details

    async def _first_call_id(
        self, context: DashboardContext, viewer: Viewer, **filters: Any
    ) -> str | None:
        query = HistoryQuery(limit=1, **filters)
        history_page = await context.history.find(
            query, function=self.name, caller=viewer.name, grants=viewer.grants
        )
        return history_page["calls"][0]["id"] if history_page["calls"] else None


def _is_visible(component: str, can_see: CanSee) -> bool:
    return component in (OWN_KEY, QUEUE_KEY, COLD_START_KEY) or can_see(component)


def _series(rollups: Sequence[Rollup], starts: range, version: int) -> dict[str, Any]:
    """Aggregate the rollups into one time series per metric.

    `starts` has each point's time, and `version` is the function's current version.
    """
    buckets: list[list[Rollup]] = [[] for _ in starts]
    for rollup in rollups:
        if starts.start <= rollup.at < starts.stop:
            buckets[(rollup.at - starts.start) // starts.step].append(rollup)
    status_classes = sorted({name for rollup in rollups for name in rollup.statuses})
    counts = [CallTotals.of(bucket) for bucket in buckets]
    return {
        "first": starts.start,
        "step_s": starts.step,
        "statuses": {
            name: [sum(rollup.statuses.get(name, 0) for rollup in bucket) for bucket in buckets]
            for name in status_classes
        },
        "calls": [point.calls for point in counts],
        "errors": [point.errors for point in counts],
        "version_errors": [
            sum(rollup.errors for rollup in bucket if rollup.version == version)
            for bucket in buckets
        ],
        "median_ms": [quantile_ms(point.took, 0.5) for point in counts],
        "p95_ms": [quantile_ms(point.took, 0.95) for point in counts],
    }


def _replica_series(
    status: FunctionStatus, changes: Sequence[ReplicaChange], starts: range
) -> list[int | None]:
    """Return the highest replica count for each point, or None before the function existed."""
    created = status.created or 0.0
    own_changes = [change for change in changes if change.at >= created]
    peaks = peak_counts(own_changes, status.wanted or 0, starts)
    return [
        peak if start + starts.step > created else None
        for start, peak in zip(starts, peaks, strict=True)
    ]


def _failing_path(status: FunctionStatus, recent_rollups: Sequence[Rollup]) -> str:
    """Return the current version's endpoint with the most recent errors, or an empty string."""
    stats = PathStats()  # for a router that has restarted since
    for rollup in recent_rollups:
        if rollup.version == status.version:
            stats.merge(rollup.paths)
    return status.recent.failing_path or next(iter(stats.most_failing()), "")


def _paths(rollups: Sequence[Rollup]) -> dict[str, list[dict[str, Any]]]:
    """Return the endpoints with the most errors, and those with the highest mean latency."""
    stats = PathStats()
    for rollup in rollups:
        stats.merge(rollup.paths)
    rankings = {"failing": stats.most_failing(), "slowest": stats.slowest()}
    return {
        ranking: [
            {
                "endpoint": endpoint,
                "calls": counts.calls,
                "errors": counts.errors,
                "mean_ms": round(counts.mean_ms),
            }
            for endpoint, counts in endpoints.items()
        ]
        for ranking, endpoints in rankings.items()
    }


def _settings(info: fleet_api.FunctionConfigInfo) -> dict[str, Any]:
    """Return the most commonly needed settings from a function's `funker.fleet` description."""
    config = info["config"]
    return {
        **_common_settings(info),
        "timeout_s": (config.get("settings") or {}).get("timeout"),
        "isolation": config.get("isolation"),
        "public": info["public"],
        "schedule": (config.get("triggers") or {}).get("schedule") or "",
        "subscribe": (config.get("triggers") or {}).get("subscribe") or [],
        "variables": sorted(info["env"]),
        "secrets": info["secrets"],
    }


def _adopted_settings(info: fleet_api.FunctionConfigInfo) -> dict[str, Any]:
    config = info["config"]
    return {
        **_common_settings(info),
        "stack": config.get("stack", ""),
        "metric": (config.get("adopted") or {}).get("metric"),
    }


def _common_settings(info: fleet_api.FunctionConfigInfo) -> dict[str, Any]:
    scale = info["config"].get("scale") or {}
    return {
        "image": info["image"],
        "http": info.get("http") or {},
        "min": scale.get("min", info["replicas"]),
        "max": scale.get("max", info["replicas"]),
        "pinned": bool(info["config"].get("pinned")),
    }


class Tools(DashboardRequest):
    """List the functions that are exposed as tools, each with its signature label."""

    do = "tools"
    new: bool = False

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        functions = await context.functions(bypass_cache=self.new)
        return [
            {
                "name": function["name"],
                "label": labels[PARAMETERS],
                "is_idempotent": read_policies(labels).calls.idempotent,
            }
            for function in functions
            if viewer.can_see(function["name"])
            and read_signature(labels := function["labels"]).is_tool
            and CANARY not in labels
        ]
