"""Creates a job for each scheduled run, and for each subscriber of an event.

The router provides the functions' schedules and subscriptions. A schedule's last run is stored in
the same transaction as its job. Jobs are unique per function and source, so a retry after a crash
creates no duplicate.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.db import images, preview_names
from funker.jobs.queue.runner import Runner
from funker.jobs.queue.scheduling.schedule_runs import manual_run_key
from funker.jobs.queue.store import NewJob, Store
from funker.jobs.queue.store_thread import StoreThread
from funker.jobs.triggers import event_jobs
from funker.jobs.triggers.cron import (
    NextCheck,
    add_runs,
    describe_schedules,
    metadata_key,
    missed_runs,
    skipped_key,
)
from funker.jobs.triggers.events import read_event, subscribers
from funker.names.canaries import canary_of
from funker.names.environments import Environment, Environments
from funker.protocol.conditions import Condition
from funker.protocol.errors import CallError, FunkerError, RouterUnavailable
from funker.protocol.messages import Call
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.spec import SpecError, Triggers
from funker.telemetry.admission import POLICIES

log = logging.getLogger(__name__)

#: Maximum interval between checks of the schedules.
MAX_CHECK_INTERVAL_S = 60.0
#: Minimum timer delay between checks of the schedules.
MIN_CHECK_INTERVAL_S = 1.0
#: How long requests may reuse the router's last list of schedules and subscriptions.
STATUS_CACHE_TTL_S = 0.1


class TriggeredJobs:
    """Creates the jobs of schedules and events. Not thread-safe."""

    def __init__(self, store_thread: StoreThread, runner: Runner, router: LoopTransport) -> None:
        self._store_thread = store_thread
        self._runner = runner
        self.router = router
        self._functions: dict[str, Triggers] = {}
        #: The functions that have admission policies.
        self.restricted: set[str] = set()
        #: By function, its image and its canary's, as last given to `images.record`.
        self._recorded_images: dict[str, tuple[str, str]] = {}
        #: By function, the project of its preview or None, as last given to `preview_names.record`.
        self._recorded_previews: dict[str, str | None] | None = None
        #: The environments, which give their functions environment-specific names.
        self.environments = Environments()
        # When the last status query to the router started, and the task that runs it.
        self._queried_at = -math.inf
        self._query_task: asyncio.Task[None]
        self._update_lock = asyncio.Lock()
        self._has_functions = asyncio.Event()
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Start scheduled runs until the connection to the router is closed."""
        watch_task = asyncio.create_task(self.watch_router())
        while not watch_task.done():
            self._changed.clear()
            try:
                check = await self._store_thread.run(
                    lambda store: add_runs(store, self._functions, time.time())
                )
            except FunkerError as error:
                log.error(error)
                check = NextCheck(0.0, [])
            self._runner.wake()
            with contextlib.ExitStack() as stack:
                completions = [
                    stack.enter_context(self._runner.watch_completion(id)) for id in check.blocking
                ]
                changed = asyncio.create_task(self._changed.wait())
                events: list[asyncio.Future[Any]] = [changed, watch_task, *completions]
                await asyncio.wait(
                    events,
                    timeout=min(
                        max(check.next_at - time.time(), MIN_CHECK_INTERVAL_S), MAX_CHECK_INTERVAL_S
                    ),
                    return_when=asyncio.FIRST_COMPLETED,
                )
                changed.cancel()
        watch_task.result()  # raises the task's error

    async def full_name(self, name: str, service: str) -> str:
        """Resolve a function name to its full name.

        `service` is the caller's service, or empty. An unknown name is returned unchanged, so that
        the job later fails with the router's error.
        """
        if not service and name in self._functions:  # a full name
            return name
        try:
            reply = await self.router.query("function", function=name, id=service)
        except CallError:
            return name
        return str(reply.get("function", name))

    async def publish(
        self,
        events: Sequence[Mapping[str, Any]],
        call: Call,
        *,
        owner: str = "",
        environment: str = "",
        find_denied: Callable[[Mapping[str, int]], Awaitable[set[str]]] | None = None,
    ) -> list[dict[str, Any]]:
        """Atomically store a job for each subscriber of each event, and return the job IDs.

        `call` is the publisher's call. The jobs' `owner` and `environment` default to the
        publisher's. Raises `SpecError` for an invalid event or an unknown environment.

        `find_denied` gets the number of events for each restricted subscriber, and returns those
        that refuse the publisher. These get no job, and the result lists them as `refused`.
        """
        now = time.time()
        owner = owner or call.caller
        parsed_events = [
            read_event(fields, id=f"{call.id}-{number}", source=owner or "funker", now=now)
            for number, fields in enumerate(events)
        ]
        await self._refresh()
        targets = self._target_environments(environment, call)
        reachable_functions = {
            name: triggers
            for name, triggers in self._functions.items()
            if self.environments.receives_events(name, targets)
        }
        jobs = [
            NewJob(
                function,
                event.data,
                event.content_type,
                source=f"event:{event.key}",
                caller=owner,
                parent=call.parent or "",
                http=json.dumps(
                    {"method": "POST", "path": "/", "query": "", "headers": event.headers()}
                ),
            )
            for event in parsed_events
            for function in subscribers(event.attributes["type"], reachable_functions)
        ]
        runs = Counter(job.function for job in jobs if job.function in self.restricted)
        denied = await find_denied(runs) if find_denied else set()
        refused: dict[str, dict[str, list[str]]] = {}
        for job in jobs:
            if job.function in denied:
                refused.setdefault(job.source, {"refused": []})["refused"].append(job.function)
        jobs = [job for job in jobs if job.function not in denied]
        ids = await self._runner.run_and_wake(
            lambda store: event_jobs.add(store, jobs, time.time())
        )
        ids_by_source: dict[str, dict[str, str]] = {}
        for job, id in zip(jobs, ids, strict=True):
            ids_by_source.setdefault(job.source, {})[job.function] = id
        return [
            {"id": event.attributes["id"], "jobs": ids_by_source.get(f"event:{event.key}", {})}
            | refused.get(f"event:{event.key}", {})
            for event in parsed_events
        ]

    def _target_environments(self, environment: str, call: Call) -> list[Environment]:
        """Return the environments that receive a publisher's events. Raises `SpecError`."""
        named = self.environments.named(environment)
        if environment and not named:
            hint = "Leave it out for production. An environment exists only with functions."
            raise SpecError("environment", f"there is no environment {environment}", hint=hint)
        # Trust only the key, which is authenticated. A caller can claim any service.
        if (
            caller_environment := self.environments.of(call.caller)
        ) and caller_environment.is_preview:
            if named and caller_environment not in named:
                raise SpecError(
                    "environment",
                    f"the events of {caller_environment.name} can't leave that preview",
                )
            return [caller_environment]
        if len(named) > 1 and named[0].is_preview:
            hint = f"Name the project, too: {named[0].qualified_name}."
            raise SpecError("environment", f"several projects have {environment}", hint=hint)
        return (
            named
            or self.environments.event_targets(call.service, call.caller)
            or self.environments.default_event_targets(self._functions)
        )

    async def _refresh(self) -> None:
        await self.refresh_status()
        await self._has_functions.wait()

    async def refresh_status(self) -> None:
        """Query the router for new functions, because the long poll's updates are rate-limited."""
        if time.monotonic() >= self._queried_at + STATUS_CACHE_TTL_S:
            self._queried_at = time.monotonic()
            self._query_task = asyncio.create_task(self._query_status())
        await asyncio.shield(self._query_task)

    async def _query_status(self) -> None:
        with contextlib.suppress(CallError):  # without a router, keep using the last status
            await self._update(RouterStatus.from_json(await self.router.query("status")))

    async def refresh_preview_names(self) -> RouterStatus:
        """Record the names of previews from a new status, and return it. Raises `FunkerError`."""
        status = RouterStatus.from_json(await self.router.query("status"))
        if not status.has_catalogue:
            raise RouterUnavailable("the router has no list of functions yet")
        await self._update(status)
        async with self._update_lock:
            await self._record_previews()  # raises the error that `_update` suppressed
        return status

    async def schedules(self) -> list[dict[str, Any]]:
        await self._refresh()
        functions = self._functions
        return await self._store_thread.run(
            lambda store: describe_schedules(store, functions, time.time())
        )

    def missed(self, store: Store, now: float) -> list[Condition]:
        """Return a health report for each schedule that is late or blocked."""
        return [*missed_runs(store, self._functions, self._runner.stopped, now)]

    async def watch_router(self) -> None:
        """Track the functions' schedules and subscriptions, without starting any run."""
        async for status in self.router.statuses():
            await self._update(status)

    async def _update(self, status: RouterStatus) -> None:
        if not status.has_catalogue:
            return
        async with self._update_lock:  # an older status must not overwrite a newer one
            names = status.changed
            if names is None:
                self.environments = Environments(map(Environment.from_json, status.environments))
                names = [*(self._functions | status.functions)]
            changes: dict[str, Triggers | None] = {}
            for name in names:
                function = status.functions.get(name) or FunctionStatus()
                self._runner.update_function(name, function)
                if (function.http or {}).get(POLICIES):
                    self.restricted.add(name)
                else:
                    self.restricted.discard(name)
                triggers = None if function.triggers is None else _triggers(name, function.triggers)
                if triggers != self._functions.get(name):
                    changes[name] = triggers
            if changes:
                await self._change_triggers(changes)
            await self._record_images(status)
            if changes or status.changed is None:
                with contextlib.suppress(FunkerError):  # each claim of a name tries again
                    await self._record_previews()
        self._has_functions.set()

    async def _record_images(self, status: RouterStatus) -> None:
        digests = {name: each.digest for name, each in status.functions.items() if each.digest}
        deployed = {name: (own, digests.get(canary_of(name), "")) for name, own in digests.items()}

        def record(store: Store) -> None:
            with store.transaction():
                for name, (digest, canary) in sorted(changed):
                    images.record(store, name, digest, time.time(), canary=canary)

        if changed := deployed.items() - self._recorded_images.items():
            with contextlib.suppress(FunkerError):  # a later status has the images, too
                await self._store_thread.run(record)
                self._recorded_images = deployed

    async def _record_previews(self) -> None:
        current = {name: self.environments.preview_project(name) for name in self._functions}
        projects = {name: project for name, project in current.items() if project is not None}
        others = [*current.keys() - projects.keys()]
        if current != self._recorded_previews:
            await self._store_thread.run(
                lambda store: preview_names.record(store, projects, others, time.time())
            )
            self._recorded_previews = current

    async def _change_triggers(self, changes: Mapping[str, Triggers | None]) -> None:
        """Replace the triggers of these functions. None means that a function was removed."""
        unscheduled = [
            key
            for name, triggers in changes.items()
            if self._functions.get(name, Triggers()).schedule
            and not (triggers and triggers.schedule)
            for key in (metadata_key(name), skipped_key(name), manual_run_key(name))
        ]
        # Forget the last run, so that a schedule that is added back has no missed runs.
        with contextlib.suppress(FunkerError):
            await self._store_thread.run(
                lambda store: store.add([], 0, dict.fromkeys(unscheduled, ""))
            )
        # A new dictionary, because the store's thread may be reading the old one.
        functions = {**self._functions, **changes}
        self._functions = {name: each for name, each in functions.items() if each is not None}
        self._runner.without_overlap = frozenset(
            name for name, each in self._functions.items() if each.schedule and not each.overlap
        )
        self._changed.set()


def _triggers(name: str, fields: Mapping[str, Any]) -> Triggers:
    try:
        return Triggers(**fields)
    except SpecError as error:  # written by another release
        log.warning("%s: %s", name, error)
        return Triggers()
