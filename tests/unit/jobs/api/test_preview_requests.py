"""Which names a preview may take, given the jobs and calls that remain under them."""

from __future__ import annotations

import json
import secrets
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from funker.jobs import retention
from funker.jobs.api import jobs_function
from funker.jobs.api.context import JobsContext
from funker.jobs.db import preview_names
from funker.jobs.history.collector import CallHistory
from funker.jobs.history.records import CallHistoryStore, RouterProgress
from funker.jobs.queue.store import NewJob, Store
from funker.jobs.queue.store_thread import StoreThread
from funker.jobs.triggers import dispatcher
from funker.names.environments import Environment
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import FunkerError, RouterUnavailable, Unauthorized
from funker.protocol.key_permissions import CALLBACK, CONTROL, JOBS
from funker.protocol.messages import Call

NAME = "send-mail"
SIBLING = "web-mail"


class JobService:
    """The job service's store and requests, with a router whose functions the test sets."""

    def __init__(self, store: Store) -> None:
        self.store, self.thread = store, StoreThread(store)
        self._calls = CallHistoryStore(store)
        self._status = {"snapshot_age_s": 0.0}
        self._calls_in_router: list[CallRecord] = []
        #: Why the job service can't record the router's functions, if it can't.
        self.fault = ""

        async def query(what, function="", **_):
            if what == "calls":
                return [r.to_json() for r in self._calls_in_router if r.function == function]
            if what == "function":
                return {"function": function}
            if what != "status":
                return [JOBS]
            if self.fault == "failed query":
                raise RouterUnavailable("no response")
            return {"snapshot_age_s": None} if self.fault == "new router" else self._status

        router = SimpleNamespace(query=query)
        runner = SimpleNamespace(update_function=lambda *_: None, run_and_wake=self.thread.run)
        self._triggers = dispatcher.TriggeredJobs(self.thread, runner, router)
        history = CallHistory(self._calls, None, None, router)
        self._jobs = JobsContext(self.thread, runner, self._triggers, history, None)

    async def run(self, *names, project="", is_preview=True):
        """Replace all functions. Without a project, they are in production."""
        environment = Environment("a", "-mail", frozenset(), frozenset(names), project, is_preview)
        self._status["functions"] = {name: {"triggers": {}} for name in names}
        self._status["environments"] = [environment.to_json()] if project else []
        await self._triggers.refresh_status()

    async def submit_before_the_status(self, how):
        """As a key with the name of a function whose removal the job service hasn't seen yet."""
        self._status["functions"] = {"billing": {"triggers": {"subscribe": ["paid"]}}}
        self._status["environments"] = []
        if how == "event":
            call = Call(id=secrets.token_hex(16), function=JOBS, caller=NAME)
            await self._triggers.publish([{"type": "paid"}], call)
        else:
            await self._jobs.submit(NewJob("billing", caller=NAME))

    async def preview(self, project="shop"):
        await self.run(NAME, SIBLING, project=project)

    async def staging(self):
        await self.run(NAME, project="shop", is_preview=False)

    async def job(self, function=NAME, caller="billing", callback=""):
        self.store.add([NewJob(function, caller=caller, callback=callback)], time.time())

    async def call(self, replica="1"):
        record = CallRecord(secrets.token_hex(16), NAME, "ok", replica, time.time())
        self._calls.add([record], RouterProgress("epoch", 0, 0, 0, False))

    async def recent_call(self, replica="1"):
        """Add a call whose record the job service hasn't fetched yet."""
        record = CallRecord(secrets.token_hex(16), NAME, "ok", replica, time.time())
        self._calls_in_router.append(record)

    async def claim(self, project="shop", caller=CONTROL):
        body = json.dumps({"do": "claim_preview_name", "name": NAME, "project": project}).encode()
        call = Call(id=secrets.token_hex(16), function=JOBS, caller=caller, body=body)
        return (await jobs_function.handle(self._jobs, call))["is_free"]


@pytest.fixture
def service(tmp_path, monkeypatch, request):
    location = str(tmp_path / "jobs.db")
    if getattr(request, "param", "") == "postgresql":
        location = request.getfixturevalue("postgres").schema()
    monkeypatch.setattr(dispatcher, "STATUS_CACHE_TTL_S", 0)
    monkeypatch.setattr(dispatcher, "MAX_STATUS_DELAY_S", 0)  # this router responds at once
    with closing(Store(location)) as store:
        yield JobService(store)


PREVIEW, REMOVAL, PRODUCTION = ("preview",), ("run",), ("run", NAME)
SUBMITS, GETS_JOB, SERVES = ("job", "billing", NAME), ("job",), ("call",)
FREE = {
    "unused": [],
    "refused calls": [("call", ""), ("call", None)],
    "recent refused calls": [("recent_call", ""), ("recent_call", None)],
    "earlier preview": [PREVIEW, SUBMITS, GETS_JOB, SERVES, ("recent_call",)],
    "last calls of a preview": [
        *(PREVIEW, REMOVAL, SERVES, GETS_JOB),
        *(("job", SIBLING, NAME), ("job", CALLBACK, NAME)),
    ],
    "failed first deploy": [("claim",), SERVES, ("job", NAME, NAME)],
    "function without records": [PRODUCTION],
}
TAKEN = {
    "key": [SUBMITS],
    "recent call": [("recent_call",)],
    "function with a job": [PRODUCTION, GETS_JOB],
    "function with a call": [PRODUCTION, SERVES],
    "function with a recent call": [PRODUCTION, ("recent_call",)],
    "callback of a waiting job": [("job", "orders", "billing", NAME)],
    "staging": [("staging",), GETS_JOB],
    "preview of another project": [("preview", "blog"), GETS_JOB],
    "key after a preview": [PREVIEW, REMOVAL, SUBMITS],
    "function after a preview": [PREVIEW, REMOVAL, PRODUCTION, GETS_JOB],
    "function in place of a preview": [PREVIEW, PRODUCTION, SERVES],
    "key after a claim": [("claim",), SUBMITS],
    "function after a claim": [("claim",), PRODUCTION, GETS_JOB],
    "refused claim": [GETS_JOB, ("claim",)],
}


@pytest.mark.parametrize("history", [*FREE, *TAKEN])
async def test_a_name_is_free_unless_others_have_left_records(service, history):
    for action, *arguments in (*(FREE | TAKEN)[history], REMOVAL):
        await getattr(service, action)(*arguments)
    assert await service.claim() == (history in FREE)


@pytest.mark.parametrize("service", ["sqlite", "postgresql"], indirect=True)
async def test_a_preview_may_submit_a_job_to_a_function_that_it_adds_later(service):
    await service.run(SIBLING, project="shop")
    await service.job(NAME, SIBLING)
    assert not await service.claim("blog")
    assert await service.claim()
    assert await service.claim()  # now as the name's owner


def fail_to_write(*_):
    raise FunkerError("the disk is full")


@pytest.mark.parametrize("fault", ["failed query", "new router", "failed write"])
async def test_a_claim_fails_while_the_last_owner_of_the_name_is_unknown(
    service, monkeypatch, fault
):
    await service.preview()
    with monkeypatch.context() as patch:
        patch.setattr(service, "fault", fault)
        if fault == "failed write":
            patch.setattr(preview_names, "record", fail_to_write)
        await service.run(NAME)
        await service.call()
        with pytest.raises(FunkerError, match=r"no response|no list of functions|disk is full"):
            await service.claim()
    assert not await service.claim()


@pytest.mark.parametrize("fault", ["slow store", "failed write"])
async def test_a_job_of_a_new_key_counts_even_if_the_removal_is_recorded_late(
    service, monkeypatch, fault
):
    add = Store.add

    def submit_job_first(store, *arguments):
        add(store, [NewJob("billing", caller=NAME)], time.time())
        return add(store, *arguments)

    await service.preview()
    with monkeypatch.context() as patch:
        if fault == "slow store":
            patch.setattr(Store, "add", submit_job_first)
        else:
            patch.setattr(preview_names, "record", fail_to_write)
        await service.run()
    if fault == "failed write":
        await service.job("billing", NAME)
    assert not await service.claim()


@pytest.mark.parametrize("how", ["job", "event"])
@pytest.mark.parametrize("is_restarted", [False, True])
async def test_a_job_of_a_new_key_counts_even_if_it_arrives_before_the_status(
    service, how, is_restarted
):
    await service.preview()
    if is_restarted:
        service = JobService(service.store)
    await service.submit_before_the_status(how)
    assert not await service.claim()


async def test_only_a_key_with_access_to_all_jobs_claims_a_name(service):
    with pytest.raises(Unauthorized):
        await service.claim(caller=SIBLING)


async def test_the_name_of_a_removed_preview_is_forgotten_after_its_jobs(service):
    await service.preview()
    await service.run(SIBLING, project="shop")
    for days, expected in ((91, [True, True]), (100, [False, True])):
        now = time.time() + days * 86_400
        await retention.sweep(service.thread, retention.Retention.read({}), now)
        rows = [preview_names.removal_time(service.store, name, "shop") for name in (NAME, SIBLING)]
        assert [row is not None for row in rows] == expected
