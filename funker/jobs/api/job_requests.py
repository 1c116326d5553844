"""The `funker.jobs` requests that submit, list and manage jobs."""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Sequence
from hashlib import blake2b
from typing import Annotated, Any, ClassVar

from pydantic import (
    AwareDatetime,
    BeforeValidator,
    Field,
    ValidatorFunctionWrapHandler,
    model_validator,
)

from funker.jobs.api.context import (
    JobsContext,
    JobsRequest,
    SingleJobRequest,
    encode_field,
    in_batches,
)
from funker.jobs.queue import callbacks, groups, serialize, tree_retry
from funker.jobs.queue import owners as job_owners
from funker.jobs.queue import retries as job_retries
from funker.jobs.queue import search as job_search
from funker.jobs.queue.callback_allowlist import MAX_URL_LENGTH
from funker.jobs.queue.concurrency_keys import DEFAULT_CONCURRENCY_LIMIT, MAX_CONCURRENCY_LIMIT
from funker.jobs.queue.scheduling import schedule_runs
from funker.jobs.queue.store import FINAL, Job, NewJob, State, Store
from funker.protocol import attached
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import ANONYMOUS_OWNER, CALLBACK, CONTROL, FLEET, covers
from funker.protocol.messages import JSON, Call
from funker.service.builtin_request import Body
from funker.spec.attachments import Value
from funker.spec.parse.values import MAX_TTL_S, MAX_WAIT_S, SpecError, parse_duration

#: Maximum duration of a long poll for a job's result.
MAX_LONG_POLL_S = 60.0
#: Maximum number of jobs in one `SubmitMany`.
MAX_SUBMITTED = 1000
#: Maximum number of jobs in a group.
MAX_GROUP_SIZE = 1_000_000
#: Maximum number of dead jobs, and of lost jobs, that `Failures` reads.
MAX_FAILURES = 1000
#: Maximum time between a key's revocation and the `Dependents` request that follows it. Jobs
#: rejected as unauthorized within this window still count as dependents.
REVOCATION_WINDOW_S = 30.0
#: Maximum number of jobs that `Dependents` lists.
MAX_DEPENDENTS = 20


def _seconds(field: str, max_s: float = MAX_TTL_S) -> BeforeValidator:
    return BeforeValidator(
        lambda value: None if value is None else parse_duration(value, field=field, max_s=max_s)
    )


#: Fields of `Submit` that have a different name in the Python client and the CLI.
OPTION_NAMES = {"share": "concurrency_key", "at_once": "concurrency_limit"}


class _Membership(Value):
    #: The same for all members. With the owner and the function, it determines the group's ID.
    key: str = Field(min_length=1, max_length=255)
    index: int = Field(ge=0, lt=MAX_GROUP_SIZE)
    size: int = Field(ge=1, le=MAX_GROUP_SIZE)


class Submit(JobsRequest):
    """Submit a job. Returns its `id` once the job is durably stored.

    The input is a JSON `value`, or a `body` (base64) with its `content_type`. If an option is
    capped or ignored, the result also has a list of `warnings`.
    """

    do = "submit"
    function: str = Field(min_length=1, max_length=callbacks.MAX_FUNCTION_NAME_LENGTH)
    value: Any = Field(default_factory=dict)
    body: Body | None = None
    content_type: str = JSON
    #: The earliest start: either after `delay` seconds, or at the time `at`.
    delay: Annotated[float, _seconds("delay", MAX_WAIT_S)] = 0.0
    at: AwareDatetime | None = None
    priority: int = Field(default=0, ge=-1_000_000, le=1_000_000)
    #: Requests with the same key create only one job per caller and function.
    idempotency_key: str = Field(default="", max_length=255)
    #: A function or webhook URL that receives the job's outcome.
    callback: str = Field(default="", max_length=MAX_URL_LENGTH)
    retries: int | None = Field(default=None, ge=0, le=1_000_000)
    timeout: Annotated[float | None, _seconds("timeout")] = None
    #: Seconds from now after which the job expires.
    deadline: Annotated[float | None, _seconds("deadline")] = None
    idempotent: bool = False
    #: The concurrency key and limit: at most `at_once` of a function's jobs run per key.
    share: str = Field(default="", max_length=255)
    at_once: int | None = Field(default=None, ge=1, le=MAX_CONCURRENCY_LIMIT)
    #: The debounce key. Cancels the caller's jobs with the same key that wait for their start or
    #: a retry, and waits for those in progress.
    debounce: str = Field(default="", max_length=255)
    #: Whether the job is an additional run of the function's schedule, which waits for it.
    manual_run: bool = False
    #: The job's place in a group. The result then has the `group_id`.
    group: _Membership | None = None

    @model_validator(mode="wrap")
    @classmethod
    def _check_concurrency(cls, data: Any, handler: ValidatorFunctionWrapHandler) -> Any:
        """Report errors under the option's public name, with the JSON field in the hint."""
        try:
            request = handler(data)
        except SpecError as error:
            if error.field not in OPTION_NAMES:
                raise
            hint = f"In a JSON request, this is the field `{error.field}`."
            raise SpecError(OPTION_NAMES[error.field], error.problem, hint=hint) from None
        if request.at_once and not request.share:
            hint = "Set `--concurrency-key`, `concurrency_key` in Python, or `share` in JSON."
            raise SpecError("concurrency_limit", "requires a concurrency key", hint=hint)
        return request

    def _due_at(self, now: float) -> float:
        return now + self.delay if self.at is None else self.at.timestamp()

    def refusal(self, now: float) -> SpecError | None:
        """Return why the request can't become a new job, if its fields contradict each other."""
        if self.body is not None and "value" in self.model_fields_set:
            return SpecError("value", "there is also a body", hint="Set only one of them.")
        if self.group and self.group.index >= self.group.size:
            return SpecError("group", "the index must be less than the size")
        due_at = max(self._due_at(now), now)
        if self.deadline is not None and now + self.deadline <= due_at:
            due_in_s = math.ceil(round(due_at - now, 3))
            return SpecError(
                "deadline",
                f"the job would never run: it is due in {due_in_s} s, and its deadline is in "
                f"{self.deadline:g} s",
                hint=f"The deadline counts from the submission. Set one of more than {due_in_s} s, "
                "or leave it out.",
            )
        return None

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        if self.delay and self.at:
            raise SpecError("at", "there is also a delay", hint="Set only one of them.")
        now = time.time()
        content_type = self.content_type
        body = self.body
        if body is None:
            content_type, body = encode_field(self.value)
        job = NewJob(
            self.function,
            body,
            content_type,
            self._due_at(now),
            self.priority,
            idempotency_key=self.idempotency_key,
            caller=call.caller,
            callback=self.callback,
            retries=self.retries,
            timeout=self.timeout,
            idempotent=self.idempotent,
            expires_at=None if self.deadline is None else now + self.deadline,
            # Reusing the call's ID deduplicates the job if this call is retried.
            id=call.id,
            parent=call.parent or "",
            share=self.share,
            at_once=self.at_once or DEFAULT_CONCURRENCY_LIMIT,
            debounce=self.debounce,
            is_manual_run=self.manual_run,
        )
        if self.group:
            group_id = groups.id_of(await jobs.owner(call.caller), self.function, self.group.key)
            job = job._replace(
                group_id=group_id, group_index=self.group.index, group_size=self.group.size
            )
        await jobs.require_admission((self.function, self.callback))
        id = await jobs.submit(job, call.service, refusal=self.refusal(now))
        warnings = await jobs.warnings(job, id, now, call.service)
        if self.manual_run and self.function in jobs.runner.without_overlap:
            oldest = await jobs.store_thread.run(
                lambda store: schedule_runs.unfinished(store, self.function)
            )
            if oldest not in ("", id):
                warnings.append("an earlier run hasn't finished, and this one starts beside it")
        reply = {"id": id, "group_id": job.group_id} if job.group_id else {"id": id}
        return {**reply, "warnings": warnings} if warnings else reply


class SubmitMany(JobsRequest):
    """Submit several `jobs`, each with the fields of `Submit`. Returns their results, in order.

    All are validated first. If one can't be stored, the others may have been.
    """

    do = "submit_many"
    jobs: tuple[dict[str, Any], ...] = Field(max_length=MAX_SUBMITTED)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        requests = self.split(call)
        await jobs.require_admission(
            name for job, _ in requests for name in (job.function, job.callback)
        )
        # Concurrent queries share a commit.
        return await asyncio.gather(*(job.handle(jobs, own) for job, own in requests))

    def split(self, call: Call) -> list[tuple[Submit, Call]]:
        """Return each request with a call of its own, whose ID is the same in a retry."""
        return [
            (Submit(**fields), call.replace(id=_derived_id(call.id, number)))
            for number, fields in enumerate(self.jobs)
        ]


def _derived_id(call_id: str, number: int) -> str:
    return blake2b(f"{call_id}/{number}".encode(), digest_size=16).hexdigest()


class Ls(JobsRequest):
    """List the newest jobs, optionally only those that contain every word of `search`.

    Without `search` and `state`, a group is listed in place of its members.
    """

    do = "ls"
    function: str = ""
    state: State | None = None
    search: str = Field(default="", max_length=500)
    limit: int = Field(default=100, ge=1, le=1000)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        caller = await jobs.visible_owner(call.caller)
        state = self.state or ""
        matches = await jobs.store_thread.run(
            lambda store: job_search.find(
                store, self.search, function=self.function, state=state, caller=caller,
                limit=self.limit,
            )
        )  # fmt: skip
        shown = await jobs.admitting((job.function for job in matches), call.caller)
        firsts = [job for job in matches if job.group_id and not (state or self.search)]
        of_groups = await jobs.store_thread.run(
            lambda store: {job.id: groups.describe(store, job, time.time()) for job in firsts}
        )
        return [
            (of_groups.get(job.id) or jobs.describe(job)) | {"brief": serialize.input_preview(job)}
            for job in matches
            if job.function in shown
        ]


class Status(SingleJobRequest):
    """Return a job's status."""

    do = "status"

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        job = await jobs.find(self.id, call.caller)
        return jobs.describe(job)


class Inspect(SingleJobRequest):
    """Return a job's status, `input`, outcome, latest `calls`, and HTTP request if it has one."""

    do = "inspect"

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        job = await jobs.find(self.id, call.caller, with_input=True)
        job_input = serialize.content(job.body, job.content_type)
        http = {"http": json.loads(job.http)} if job.http else {}
        status = jobs.describe(job)
        calls = job_retries.last_calls(job)
        return {**status, "input": job_input, **http, **serialize.result(job), "calls": calls}


class Result(SingleJobRequest):
    """Return a job's result or error. Long-polls for up to `wait` seconds until it finishes."""

    do = "result"
    wait: float = Field(default=0.0, ge=0, le=MAX_LONG_POLL_S)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        job = await jobs.wait_until_finished(self.id, call.caller, self.wait)
        reply = {"id": job.id, "function": job.function, "state": job.state}
        if job.state == State.DONE and attached.should_reply(call, job.answer or b""):
            return attached.result(reply | {"content_type": job.answer_type}, job.answer or b"")
        reply |= serialize.result(job)
        if job.state not in FINAL and (status := jobs.describe(job))["says"]:
            reply |= {"says": status["says"], "is_blocked": status["is_blocked"]}
        return reply


async def _find_jobs(jobs: JobsContext, ids: Sequence[str], caller: str) -> list[Job]:
    """Look up jobs by ID or idempotency key, and drop their bodies and results."""
    return [(await jobs.find(id, caller))._replace(body=b"", answer=None) for id in ids]


def _functions_and_callbacks(store: Store, ids: Sequence[str]) -> list[str]:
    return [name for job in map(store.get, ids) if job for name in (job.function, job.callback)]


class _BulkRequest(JobsRequest):
    """Base class of bulk requests. Selects jobs by `ids`, `group`, or `function` and `state`."""

    #: The states of the members that `group` selects.
    member_states: ClassVar[frozenset[State]] = FINAL

    ids: tuple[str, ...] = ()
    group: str = ""
    function: str = ""
    state: State = State.DEAD

    async def _selected_ids(self, jobs: JobsContext, call: Call) -> list[str]:
        if self.ids:
            return [job.id for job in await _find_jobs(jobs, self.ids, call.caller)]
        if self.group:
            group, _ = await jobs.find_group(self.group, call.caller)
            return await jobs.store_thread.run(
                lambda store: groups.member_ids(store, group, self.member_states)
            )
        if not self.function:
            raise SpecError("ids", "no jobs specified", hint="Pass `ids` or `function`.")
        caller = await jobs.visible_owner(call.caller)
        return await jobs.store_thread.run(
            lambda store: store.ids(self.function, self.state, caller=caller)
        )


class Retry(_BulkRequest):
    """Run finished jobs again, with their trees. Returns a `jobs_admin_api.Retried`.

    If a job is listed in `ids` without `bulk`, and its key has been revoked, it is transferred to
    the caller.
    """

    do = "retry"
    member_states = FINAL - {State.DONE}
    #: Whether `ids` is a group whose jobs nobody has checked, like those of a `function`.
    bulk: bool = False
    #: Whether a child in `ids` or `group` runs again although its parent has handled its failure.
    force: bool = False

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        listed = await _find_jobs(jobs.without_admission(), self.ids, call.caller)
        # Taking over a whole group would run unreviewed jobs that a revoked key has submitted.
        named = [] if self.bulk else listed
        new_owner = await jobs.new_owner(call.caller)
        owners = {job.caller for job in named} - {call.caller, new_owner, ""}
        revoked = {owner for owner in owners if not await jobs.history.grants(owner)}
        orphans = {job.id for job in named if job.caller in revoked}
        selected_ids = [job.id for job in listed] or await self._selected_ids(jobs, call)
        retry = tree_retry.TreeRetry(
            jobs.runner.policies,
            named=[job.id for job in named],
            owner=await jobs.visible_owner(call.caller),
            is_forced=self.force,
            forced=selected_ids if self.force and self.group else (),
        )

        def restart(store: Store, ids: Sequence[str]) -> tuple[dict[str, str], int]:
            outcomes = retry.run(store, ids, time.time())
            taken = [id for id in orphans if outcomes.get(id) in tree_retry.RETRIED]
            return outcomes, job_owners.transfer(store, taken, new_owner)

        if jobs.admission is not None:
            names = await in_batches(jobs, selected_ids, _functions_and_callbacks)
            await jobs.require_admission(name for batch in names for name in batch)
        batches = await in_batches(jobs, selected_ids, restart)
        jobs.runner.wake()
        outcomes = {id: outcome for batch, _ in batches for id, outcome in batch.items()}
        counts = tree_retry.summary(outcomes, set(selected_ids))
        taken_over = sum(count for _, count in batches)
        return counts | {"taken_over": taken_over} if taken_over else counts


class Transfer(JobsRequest):
    """Transfer jobs to another key: those in `ids`, or all that belong to `from_key`.

    The jobs then run with the permissions of `to_key` (by default the caller's key), and only that
    key sees them. Requires access to all jobs. Returns the number of jobs `transferred`.
    """

    do = "transfer"
    ids: tuple[str, ...] = ()
    from_key: str = ""
    to_key: str = ""

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        if not await jobs.can_access_all(call.caller):
            hint = f"Use the command line, or a key with `--call funker.jobs,{FLEET}`."
            raise FunkerError(f"the key {call.caller} may not transfer jobs", hint=hint)
        ids = await self._selected_ids(jobs, call)
        key = self.to_key or call.caller
        await self._check_permissions(jobs, ids, await jobs.owner(key), call)
        owner = await jobs.new_owner(key)
        counts = await in_batches(
            jobs, ids, lambda store, batch: job_owners.transfer(store, batch, owner)
        )
        return {"transferred": sum(counts)}

    async def _selected_ids(self, jobs: JobsContext, call: Call) -> list[str]:
        if bool(self.ids) == bool(self.from_key):
            raise SpecError("ids", "specify either jobs or a key", hint="Pass `ids` or `from_key`.")
        listed = await _find_jobs(jobs, self.ids, call.caller)
        if ANONYMOUS_OWNER in (self.from_key, *(job.caller for job in listed)):
            raise SpecError("ids", "a job that was submitted without a token can't be transferred")
        return [job.id for job in listed] or await jobs.store_thread.run(
            lambda store: job_owners.ids_of(store, self.from_key)
        )

    async def _check_permissions(
        self, jobs: JobsContext, ids: list[str], owner: str, call: Call
    ) -> None:
        """Raise `SpecError` unless the new owner exists and may call the jobs' functions."""
        if owner == call.caller and owner in ("", CONTROL):
            return
        grants = () if owner.startswith(CONTROL) else await jobs.history.grants(owner)
        if not grants:
            hint = "`funker keys ls` lists all keys."
            raise SpecError("to_key", f"there is no key {owner} that may call functions", hint=hint)
        functions = set().union(*await in_batches(jobs, ids, job_owners.functions_to_call))
        if forbidden := sorted(name for name in functions - {CALLBACK} if not covers(grants, name)):
            raise SpecError(
                "to_key",
                f"the key {owner} may not call {', '.join(forbidden)}",
                hint="Choose another key. No job was transferred.",
            )


class Dependents(JobsRequest):
    """Return the `count` of jobs that can't finish without a key, and the oldest of these `jobs`.

    Includes jobs that have just failed because the key was revoked.
    """

    do = "dependents"
    key: str = Field(min_length=1)

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        is_own = self.key in (call.caller, await jobs.owner(call.caller))
        if not is_own and not await jobs.can_access_all(call.caller):
            raise FunkerError(f"the key {call.caller} may not see the jobs of {self.key}")

        def find(store: Store) -> tuple[int, list[Job]]:
            ids = job_owners.dependents(
                store, self.key, refused_since=time.time() - REVOCATION_WINDOW_S
            )
            return len(ids), [*filter(None, map(store.get, ids[:MAX_DEPENDENTS]))]

        count, oldest = await jobs.store_thread.run(find)
        shown = await jobs.admitting((job.function for job in oldest), call.caller)
        described = [serialize.describe(job) for job in oldest if job.function in shown]
        return {"count": count, "jobs": described}


class Rm(_BulkRequest):
    """Remove finished jobs."""

    do = "rm"

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        return {
            "removed": sum(
                await in_batches(jobs, await self._selected_ids(jobs, call), Store.remove)
            )
        }


class Publish(JobsRequest):
    """Publish events: submit a job to each subscribed function. Returns the job IDs.

    The events are in the CloudEvents JSON format. They are stored atomically.
    """

    do = "publish"
    events: tuple[dict[str, Any], ...] = Field(max_length=1000)
    #: The environment whose subscribers receive the events. Defaults to the caller's.
    environment: str = ""

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        denied = jobs.admission.denied if jobs.admission else None
        published = await jobs.triggers.publish(
            self.events,
            call,
            owner=await jobs.new_owner(call.caller),
            environment=self.environment,
            find_denied=denied,
        )
        if jobs.admission and not any(event["jobs"] for event in published):
            # Nothing is stored. If that is because all subscribers refuse, so does the gateway.
            refusing = {name: 0 for event in published for name in event.get("refused", ())}
            await jobs.admission.require(refusing)
        return published


class Schedules(JobsRequest):
    """List schedules, each with its last and next run and whether the caller may trigger it."""

    do = "schedules"
    function: str = ""

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        grants = await jobs.history.grants(call.caller)
        schedules = await jobs.triggers.schedules()
        shown = await jobs.admitting((schedule["function"] for schedule in schedules), call.caller)
        return [
            schedule
            | {"may_run": covers(grants, schedule["function"])}
            | {"says": jobs.runner.obstacles.get(schedule["function"], schedule["says"])}
            for schedule in schedules
            if schedule["function"] in shown and self.function in ("", schedule["function"])
        ]


class Count(JobsRequest):
    """Return the number of jobs in each state."""

    do = "count"
    function: str = ""

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        caller = await jobs.visible_owner(call.caller)
        return await jobs.store_thread.run(
            lambda store: store.count(function=self.function, caller=caller)
        )


class Failures(JobsRequest):
    """List the latest failed jobs, grouped by function and error.

    Each group has the `ids` of its jobs, and the time of the `latest` failure.
    """

    do = "failures"
    function: str = ""

    async def handle(self, jobs: JobsContext, call: Call) -> object:
        caller = await jobs.visible_owner(call.caller)
        failed_jobs = await jobs.store_thread.run(
            lambda store: [
                job
                for state in (State.DEAD, State.LOST)
                for job in store.ls(
                    function=self.function, state=state, caller=caller, limit=MAX_FAILURES
                )
            ]
        )
        shown = await jobs.admitting((job.function for job in failed_jobs), call.caller)
        return serialize.failures([job for job in failed_jobs if job.function in shown])
