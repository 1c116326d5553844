"""Status of each function for the dashboard: router metrics and diagnosed conditions.

All viewers share one snapshot, which is rebuilt at most every 2 seconds.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.dashboard.baselines import SPARKLINE_MINUTES, Baselines, CurrentVersion
from funker.jobs.dashboard.waiting_jobs import WaitingJobCounter
from funker.jobs.db.database import BadStore
from funker.jobs.queue.scheduling.rates import Throttles
from funker.jobs.queue.store_thread import StoreThread
from funker.names.environments import Environment, Environments
from funker.protocol.conditions import Condition
from funker.protocol.errors import QueueFull
from funker.protocol.key_permissions import FLEET
from funker.protocol.status import FunctionStatus, RouterStatus, WaitingJobs
from funker.spec.access import Access
from funker.telemetry.function_conditions import check_unused, diagnose_functions
from funker.telemetry.latency_regression import UNKNOWN, CallTotals, Latency
from funker.telemetry.rollups import MINUTE_S, RECENT_MINUTES, Rollup, quantile_ms

#: How long a snapshot is cached. Dashboards poll at the same interval, so ten open dashboards cost
#: little more than one.
SNAPSHOT_TTL_S = 2.0
#: Length of the window in which calls count as recent.
RECENT_WINDOW_S = RECENT_MINUTES * MINUTE_S
#: How long the counts of failed and suspended jobs are cached.
JOB_COUNTS_TTL_S = 5.0
#: The HTTP settings that make up a function's URLs. With `port`, the function is a web app.
_ADDRESS_SETTINGS = ("host", "aliases", "path", "port")

_UNCOUNTED = Condition("note", "uncounted", "Waiting jobs unknown: the job store isn't responding")

#: Returns whether the viewer may see the function with this name.
CanSee = Callable[[str], bool]


class Snapshot(NamedTuple):
    """A snapshot of the status of all functions."""

    at: float = 0.0
    functions: Mapping[str, FunctionStatus] = {}
    conditions: Mapping[str, list[Condition]] = {}
    latencies: Mapping[str, Latency] = {}
    #: Median latency in ms for each of the last `SPARKLINE_MINUTES`. None if a minute had no calls.
    sparklines: Mapping[str, list[float | None]] = {}
    #: Maps (cause, kind of condition) to the functions that have the condition because of `cause`.
    affected: Mapping[tuple[str, str], list[str]] = {}
    environments: Environments = Environments()

    def describe(self, name: str, can_see: CanSee) -> dict[str, Any]:
        """Return a function's status as JSON, hiding the functions that the viewer may not see."""
        status = self.functions[name]
        conditions = self.conditions.get(name, ())
        recent = status.recent
        environment = self.environments.of(name)
        preview = (
            {"preview": environment.qualified_name, "expires": environment.expires}
            if environment and environment.is_preview
            else {}
        )
        return {
            **preview,
            **({"adopted": status.adopted} if status.adopted else {}),
            **({"http": http} if (http := _exposure(status)) else {}),
            **({"usage": _usage(status)} if status.usage or status.sleep_memory else {}),
            "name": name,
            "level": level(conditions),
            "troubles": [self._redacted(name, condition, can_see) for condition in conditions],
            "rate": round(status.arrivals, 3),
            "calls": recent.calls,
            "errors": recent.errors,
            "median_ms": _ms(recent.median_s),
            "p95_ms": _ms(recent.p95_s),
            "running": status.running or 0,
            "wanted": status.wanted or 0,
            "waiting_jobs": status.waiting_jobs and status.waiting_jobs.to_json(),
            "line": self.sparklines.get(name, []),
        }

    def _redacted(self, name: str, condition: Condition, can_see: CanSee) -> dict[str, Any]:
        affects = [*filter(can_see, self.affected.get((name, condition.kind), ()))]
        if condition.redacted and not can_see(condition.cause or FLEET):
            condition = condition._replace(cause="", message=condition.redacted)
        fields = {name: value for name, value in condition.to_json().items() if value}
        return {**fields, "affects": affects}

    def callers(self, name: str) -> list[str]:
        """Return the functions that have recently called this one."""
        return [
            caller for caller, latency in sorted(self.latencies.items()) if name in latency.spent
        ]


def _usage(status: FunctionStatus) -> dict[str, Any]:
    usage = status.usage or {}
    return {
        "cores": usage.get("cores"),
        "memory": usage.get("memory"),
        "target": status.cpu_target,
        "is_partial": bool(status.unmeasured_nodes),
        "sleep_memory": status.sleep_memory,
    }


def _exposure(status: FunctionStatus) -> dict[str, Any]:
    """Return the HTTP settings that say where a function is served, and to whom."""
    http = {} if status.adopted else status.http or {}
    access = Access.from_json(http)
    fields = {name: http.get(name) for name in _ADDRESS_SETTINGS}
    fields |= {"public": access.public, "open_paths": access.paths, "allow_ips": access.networks}
    return {name: value for name, value in fields.items() if value}


def level(conditions: Collection[Condition]) -> str:
    """Return a function's overall level: `bad`, `slow`, `idle` or `ok`."""
    levels = {condition.level for condition in conditions}
    worst = next((candidate for candidate in ("bad", "slow") if candidate in levels), "")
    is_off = any(condition.kind in ("asleep", "stopped") for condition in conditions)
    return worst or ("idle" if is_off else "ok")


class Overview:
    """Builds and caches the snapshot of all functions. Bound to one event loop."""

    def __init__(
        self,
        store_thread: StoreThread,
        baselines: Baselines,
        router: LoopTransport,
        is_store_healthy: Callable[[], bool] = lambda: True,
        throttles: Throttles | None = None,
    ) -> None:
        self.waiting_jobs = WaitingJobCounter(store_thread.store, throttles)
        self._store_thread = store_thread
        self._is_store_healthy = is_store_healthy
        self._baselines = baselines
        self._router = router
        self._refresh_lock = asyncio.Lock()
        self._snapshot = Snapshot()
        self._failed_jobs: Mapping[str, int] = {}
        self._awaiting_jobs: Mapping[str, int] = {}
        self._last_calls: Mapping[str, float] = {}
        self._jobs_counted_at = 0.0
        self._versions: dict[str, CurrentVersion] = {}

    async def read(self, *, bypass_cache: bool = False) -> Snapshot:
        """Return the snapshot, which may be `SNAPSHOT_TTL_S` old unless `bypass_cache` is set.

        Raises a `CallError` if the router is unavailable.
        """
        async with self._refresh_lock:
            if bypass_cache or time.time() >= self._snapshot.at + SNAPSHOT_TTL_S:
                self._snapshot = await self._build_snapshot(compare_all=bypass_cache)
            return self._snapshot

    async def read_only(self, names: Collection[str]) -> Snapshot:
        """Return a new snapshot of these functions, and of those that may cause their conditions.

        Raises like `read`.
        """
        async with self._refresh_lock:
            covered: set[str] = set()
            while (needed := self._with_callees({*names, *covered})) != covered:
                covered = needed  # the snapshot refreshes the latencies, which may show more
                snapshot = await self._build_snapshot(covered, compare_all=True)
            return snapshot

    def _with_callees(self, names: set[str]) -> set[str]:
        latencies = self._baselines.latencies
        callees = {callee for name in names for callee in latencies.get(name, UNKNOWN).spent}
        return names if callees <= names else self._with_callees(names | callees)

    async def _build_snapshot(self, only: Collection[str] = (), *, compare_all: bool) -> Snapshot:
        """Build a snapshot. `compare_all` lifts the time budget, so no slow function is missed."""
        now = time.time()
        status = RouterStatus.from_json(await self._router.query("status", function=",".join(only)))
        functions = {
            name: function
            for name, function in status.functions.items()
            if function.wanted is not None
        }
        self._versions = (self._versions if only else {}) | {
            name: CurrentVersion(function.version or 0, function.created or 0.0)
            for name, function in functions.items()
        }
        if self._is_store_healthy():  # otherwise, stale metrics are better than none
            with contextlib.suppress(QueueFull, BadStore):
                await self._read_store(now, self._versions, compare_all=compare_all)
        latencies = self._baselines.latencies
        functions = {
            name: _with_stored_metrics(function, latencies.get(name, UNKNOWN))
            for name, function in functions.items()
        }
        waiting = await self.waiting_jobs.read()
        with_jobs = [name for name, function in functions.items() if not function.adopted]
        if waiting is not None:
            for name in with_jobs:
                functions[name].waiting_jobs = waiting.get(name, WaitingJobs())
        conditions = diagnose_functions(
            functions, latencies, self._failed_jobs, status.conditions, self._awaiting_jobs
        )
        if waiting is None:
            for name in with_jobs:
                conditions[name].append(_UNCOUNTED._replace(subject=name))
        for name, called_at in self._last_calls.items():
            if name in functions:
                conditions[name] += check_unused(name, functions[name], called_at, now)
        affected: dict[tuple[str, str], list[str]] = {}
        for name, function_conditions in conditions.items():
            for condition in function_conditions:
                affected.setdefault((condition.cause, condition.kind), []).append(name)
        environments = Environments(map(Environment.from_json, status.environments))
        return Snapshot(
            now,
            functions,
            conditions,
            dict(latencies),
            self._sparklines(functions, now),
            affected,
            environments,
        )

    async def _read_store(
        self, now: float, current_versions: Mapping[str, CurrentVersion], *, compare_all: bool
    ) -> None:
        """Refresh the baselines and job counts. Raises store errors."""
        await asyncio.to_thread(
            self._baselines.refresh, now, current_versions, compare_all=compare_all
        )
        if now >= self._jobs_counted_at + JOB_COUNTS_TTL_S:
            self._failed_jobs, self._awaiting_jobs = await self._store_thread.run(
                lambda store: (store.failed_by_function(), store.awaiting())
            )
            self._last_calls = await asyncio.to_thread(
                self._baselines.last_calls, now, current_versions
            )
            self._jobs_counted_at = now

    def _sparklines(self, names: Collection[str], now: float) -> dict[str, list[float | None]]:
        first_minute = int(now // MINUTE_S) - SPARKLINE_MINUTES
        sparklines = {}
        for name in self._baselines.rollups.keys() & names:
            buckets: list[list[Rollup]] = [[] for _ in range(SPARKLINE_MINUTES)]
            for rollup in self._baselines.rollups[name]:
                if 0 <= (index := rollup.at // MINUTE_S - first_minute) < SPARKLINE_MINUTES:
                    buckets[index].append(rollup)
            sparklines[name] = [quantile_ms(CallTotals.of(bucket).took, 0.5) for bucket in buckets]
        return sparklines


def _with_stored_metrics(status: FunctionStatus, latency: Latency) -> FunctionStatus:
    """Use the stored metrics if they cover more calls than the router's, as after its restart."""
    if latency.calls <= status.recent.calls:
        return status
    recent = status.recent.with_stats(latency._asdict())
    return replace(status, recent=recent, arrivals=latency.calls / RECENT_WINDOW_S)


def _ms(seconds: float | None) -> int | None:
    return None if seconds is None else round(seconds * 1000)
