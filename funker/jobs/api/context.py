"""Dependencies, job submission, lookup and access control shared by all `funker.jobs` requests."""

from __future__ import annotations

import asyncio
import copy
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from email.parser import HeaderParser
from functools import partial
from typing import Any

from funker.client.call_encoding import encode_value
from funker.client.caller_settings import max_body
from funker.jobs.api import option_warnings
from funker.jobs.api.client_admission import ClientAdmission
from funker.jobs.api.owner_check import OwnerCheck
from funker.jobs.history.collector import CallHistory
from funker.jobs.queue import anonymous_keys, callbacks, groups, joint_jobs, serialize
from funker.jobs.queue.callback_allowlist import AllowedHosts
from funker.jobs.queue.runner import Runner
from funker.jobs.queue.scheduling import schedule_runs
from funker.jobs.queue.store import FINAL, MOVED, Job, NewJob, Store
from funker.jobs.queue.store_thread import StoreThread
from funker.jobs.triggers.dispatcher import TriggeredJobs
from funker.names.canaries import function_of_canary
from funker.protocol.errors import FunkerError, PayloadTooLarge
from funker.protocol.key_permissions import (
    ANONYMOUS_OWNER,
    CONTROL,
    FLEET,
    covers,
    is_reserved,
    signal_grant,
)
from funker.protocol.messages import Call
from funker.service.builtin_request import Request
from funker.spec.parse.values import SpecError

#: Jobs to change per query. Other queries can run between batches.
BATCH_SIZE = 1000


class NoSuchJob(FunkerError):
    """Raised when no job has this ID, or the job belongs to another caller."""

    exit_code = 2


class KeyReused(FunkerError):
    """Raised when an idempotency key is reused with a different input."""

    exit_code = 2


class JobsContext:
    """The dependencies and common operations of request handlers. Not thread-safe."""

    def __init__(
        self,
        store_thread: StoreThread,
        runner: Runner,
        triggers: TriggeredJobs,
        history: CallHistory,
        hosts: AllowedHosts,
    ) -> None:
        """`hosts` is the allowlist for callback URLs."""
        self.history = history
        self.store_thread = store_thread
        self.runner = runner
        self.triggers = triggers
        self._hosts = hosts
        self._owner_check = OwnerCheck(store_thread)
        #: Set by `for_call`, unless the caller isn't an HTTP client.
        self.admission: ClientAdmission | None = None

    def for_call(self, call: Call) -> JobsContext:
        """Return a context in which a call's HTTP client reaches only functions that admit it."""
        if call.http is None:
            return self
        context = copy.copy(self)
        context.admission = ClientAdmission(self.triggers.router, call.http)
        return context

    async def require_admission(self, functions: Iterable[str]) -> None:
        """Raise `AdmissionRequired` unless the client may run these functions and callbacks."""
        if self.admission is not None:
            names = (name for name in functions if name and "://" not in name)
            await self.admission.require(Counter(names))

    async def admitting(self, functions: Iterable[str], caller: str) -> set[str]:
        """Return the functions whose jobs and calls a list may show to the client."""
        names = set(functions)
        if self.admission is None or await self.can_access_all(caller):
            return names
        # The records of a canary outlive it, and then have only its function's policies.
        stable = filter(None, map(function_of_canary, names))
        denied = await self.admission.denied(dict.fromkeys([*names, *stable], 0))
        return {name for name in names - denied if function_of_canary(name) not in denied}

    def without_admission(self) -> JobsContext:
        context = copy.copy(self)
        context.admission = None
        return context

    async def submit(
        self, job: NewJob, service: str = "", *, refusal: SpecError | None = None
    ) -> str:
        """Store a job and return its ID, or the ID of the existing job that it duplicates.

        Returns "" if the existing job belongs to another anonymous client (see `anonymous_keys`).
        Short function names are resolved to full names, relative to the caller's `service`. Raises
        `SpecError`, `KeyReused`, `PayloadTooLarge`, or a store error. `refusal` is raised only if
        the job is new, because a repeated submission must find the stored job.
        """
        check_function(job.function)
        if len(job.body) > (limit := max_body()):
            raise PayloadTooLarge(
                f"the body has {len(job.body)} bytes, the limit is {limit}",
                hint="pass a reference to the data",
                function=job.function,
            )
        callbacks.check(job.callback, self._hosts, caller=job.caller)
        job = job._replace(
            function=job.function and await self.triggers.full_name(job.function, service),
            callback=await self._full_callback(job, service),
            caller=await self.new_owner(job.caller),
        )

        def add(job: NewJob, store: Store) -> tuple[str, list[str], list[Job]]:
            if job.debounce and (stored := store.locked(job.id)):
                # A repeated request must not withdraw its own job, or a later one.
                dispatched = store.dispatched_before(job)
                return job.id, [], [old for old in dispatched if old.created_at < stored.created_at]
            replaced = store.replaced_by(job)
            (id,) = store.add([anonymous_keys.with_scoped_key(store, job)], time.time())
            if id == job.id:
                if refusal:
                    raise refusal  # rolls the transaction back
                if job.is_manual_run:
                    store.set_metadata(schedule_runs.manual_run_key(job.function), id)
                return id, replaced, store.dispatched_before(job)
            existing = store.get(id)
            if existing and _input_of(existing) != _input_of(job):
                raise KeyReused(
                    f"the idempotency key {job.idempotency_key!r} was used for another input",
                    hint="Use a new key for a new input.",
                )
            may_learn_id = not existing or anonymous_keys.may_learn_id(existing, job)
            return id if may_learn_id else "", [], []

        id, replaced, dispatched = await self.runner.run_and_wake(
            lambda store: add(joint_jobs.with_owner(store, job), store)
        )
        for earlier in dispatched:  # only the router knows whether it has started
            self.runner.withdraw(earlier)
        for replaced_id in replaced:
            self.runner.notify_ended(replaced_id)
        return id

    async def warnings(self, job: NewJob, id: str, now: float, service: str = "") -> list[str]:
        """Return the warnings about the options of a job, for which `submit` has returned `id`."""
        timeout_s = None
        if job.timeout:
            await self.triggers.refresh_status()  # the function may have just been deployed
            function = await self.triggers.full_name(job.function, service)
            timeout_s = self.runner.timeouts.get(function)
        found = [*option_warnings.of_timeout(job, timeout_s)]
        if id not in ("", job.id) and (
            stored := await self.store_thread.run(lambda store: store.options(id))
        ):
            first, created_at = stored
            if job.callback and job.callback != first.callback:
                job = job._replace(callback=await self._full_callback(job, service))
            found += option_warnings.of_duplicate(job, now, first, created_at)
        return found

    async def _full_callback(self, job: NewJob, service: str) -> str:
        environments = self.triggers.environments
        callback = callbacks.with_full_name(
            job.callback, lambda name: environments.full_name(name, service, job.caller)
        )
        return callback and await self.triggers.full_name(callback, service)

    async def find(
        self,
        id: str,
        caller: str,
        *,
        or_function: str = "",
        to_signal: bool = False,
        with_input: bool = False,
    ) -> Job:
        """Look up a job by ID or idempotency key, among the jobs that the caller may see.

        Jobs of the function `or_function` are visible too, and with `to_signal`, so are those that
        the caller has a grant to signal. Idempotency keys can be guessed, so anonymous callers must
        use the ID, and an anonymous job never shadows another job with the same key. Raises
        `NoSuchJob`, or `SpecError` if the key matches several jobs. For `with_input`, see
        `Store.get`.
        """

        owner = await self.owner(caller)
        or_function = owner if or_function == caller else or_function

        async def visible(query: Callable[[Store], list[Job]]) -> list[Job]:
            candidates = await self.store_thread.run(query)
            owned = [
                job
                for job in candidates
                if job.caller in (caller, owner) or job.function == or_function
            ]
            if len(owned) == len(candidates) or await self.can_access_all(caller):
                return candidates
            grants = await self.history.grants(caller) if to_signal else ()
            return [
                job
                for job in candidates
                if job in owned or covers(grants, signal_grant(job.function))
            ]

        matches = await visible(
            lambda store: [job] if (job := store.get(id, with_input=with_input)) else []
        )
        if not matches and caller != ANONYMOUS_OWNER:
            matches = await visible(lambda store: store.with_key(id))
            matches = [job for job in matches if job.caller != ANONYMOUS_OWNER] or matches
        if not matches:
            message = f"there is no job {id}"
            if to_signal and not await self.can_access_all(caller):  # a traceback shows no hint
                message += (
                    f". For other keys' jobs, {caller or 'a key'} needs {signal_grant('FUNCTION')}"
                )
            raise NoSuchJob(message, hint="`funker jobs ls` lists them.")
        if len(matches) > 1:
            hint = f"Use an id: {', '.join(f'{job.id} ({job.function})' for job in matches[:3])}."
            raise SpecError("id", f"{len(matches)} jobs have the key {id}", hint=hint)
        if self.admission is not None:
            await self.admission.require({matches[0].function: 0})
        if matches[0].state.startswith(MOVED):
            raise NoSuchJob(
                f"the job {id} was moved to another job store",
                hint="`funker up --move-jobs` moves it to the store in use.",
            )
        return matches[0]

    async def find_group(self, id: str, caller: str) -> tuple[groups.Group, Job]:
        """Return a group and its first member, if the caller may see that. Raises `NoSuchJob`."""
        missing = NoSuchJob(f"there is no job {id}", hint="`funker jobs ls` lists them.")
        if not (member := await self.store_thread.run(partial(groups.first_member, id=id))):
            raise missing
        try:
            first = await self.find(member, caller)
        except NoSuchJob:
            raise missing from None  # the member's ID is no stranger's business
        owner = None if await self.can_access_all(caller) else first.caller
        return groups.Group(id, first.group_size, owner), first

    def describe(self, job: Job) -> dict[str, Any]:
        """Return a job's status, with the reason why it waits."""
        return serialize.describe(job, self.runner.obstacles, self.runner.throttles.exhausted())

    async def owner(self, caller: str) -> str:
        """Return the owner of the caller's jobs: the caller, or its function if it is a canary."""
        if not function_of_canary(caller):
            return caller
        return str(await self.triggers.router.query("job_owner", id=caller))

    async def new_owner(self, key: str) -> str:
        """Return the `owner` for jobs that a key is about to get. See `OwnerCheck`."""
        owner = await self.owner(key)
        await self._owner_check.run(self.triggers.router, key, owner)
        return owner

    async def visible_owner(self, caller: str) -> str | None:
        """Return the owner whose jobs the caller may list and modify. None for all owners."""
        return None if await self.can_access_all(caller) else await self.owner(caller)

    async def can_access_all(self, caller: str) -> bool:
        """Whether the caller's key may see and modify the jobs of all callers."""
        return caller == CONTROL or covers(await self.history.grants(caller), FLEET)

    async def wait_until_finished(self, id: str, caller: str, wait_s: float) -> Job:
        """Long-poll a job: return it once it has finished, or after `wait_s` seconds."""
        # Watch first, because the job may finish right after it is read.
        with self.runner.watch_completion(id) as finished:
            job = await self.find(id, caller)
            if job.state in FINAL or not wait_s:
                return job
            if job.id != id:  # found by its idempotency key
                return await self.wait_until_finished(job.id, caller, wait_s)
            await asyncio.wait([finished], timeout=wait_s)
        return await self.find(id, caller)


class JobsRequest(Request):
    """Base class of the requests to `funker.jobs`. The fields are the request's parameters."""

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        """Execute the request and return its result. Raises `FunkerError`."""
        raise NotImplementedError


async def in_batches[T](
    jobs: JobsContext, ids: Sequence[str], work: Callable[[Store, Sequence[str]], T]
) -> list[T]:
    """Run `work` on each batch of job IDs, and return the results."""

    def run_batch(start: int, store: Store) -> T:
        return work(store, ids[start : start + BATCH_SIZE])

    starts = range(0, len(ids), BATCH_SIZE)
    return [await jobs.store_thread.run(partial(run_batch, start)) for start in starts]


def encode_field(value: object) -> tuple[str, bytes]:
    """Return the content type and body for a request's field `value`. Raises `SpecError`."""
    try:
        return encode_value(value)
    except TypeError, RecursionError:
        problem = "it has a number that isn't finite, or is nested too deeply"
        raise SpecError("value", problem, hint="Send it as `body`, in base64.") from None


def check_function(name: str) -> None:
    """Raise `SpecError` if jobs may not call this function."""
    if is_reserved(name):
        raise SpecError("function", f"{name} can't be called by jobs", hint="Call it directly.")


class SingleJobRequest(JobsRequest):
    id: str


def _input_of(job: Job | NewJob) -> tuple[object, ...]:
    """Return what a repeated request has in common with the first. A form gets a new boundary."""
    boundary = HeaderParser().parsestr(f"content-type: {job.content_type}").get_boundary()
    parts = job.body.split(boundary.encode(errors="replace")) if boundary else [job.body]
    return job.group_size, *parts
