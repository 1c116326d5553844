"""Which names a preview may take, given the jobs that remain under them."""

from __future__ import annotations

import asyncio
import json
import secrets
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from funker.jobs import retention
from funker.jobs.api import jobs_function, owner_check
from funker.jobs.api.context import JobsContext
from funker.jobs.db import preview_names
from funker.jobs.history.collector import CallHistory
from funker.jobs.history.records import CallHistoryStore, HistoryQuery, RouterProgress
from funker.jobs.queue import owners
from funker.jobs.queue.store import NewJob, State, Store, Transition
from funker.jobs.queue.store_thread import StoreThread
from funker.jobs.triggers import dispatcher
from funker.names.environments import Environment
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import FunkerError, RouterUnavailable, Unauthorized
from funker.protocol.key_permissions import CONTROL, FLEET, JOBS, Key, function_key
from funker.protocol.messages import Call
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.router import Router
from tests.job_stores import new_store

NAME = "send-mail"
SIBLING = "web-mail"
USER_KEY = Key(NAME, "user", call=("billing", JOBS), token="hash")
WAYS_TO_GET_A_JOB = ["submit", "publish", "transfer", "retry"]


class JobService:
    """The job service's store and requests, with a router whose functions the test sets."""

    def __init__(self, store: Store) -> None:
        self.store, self.thread = store, StoreThread(store)
        self._calls = CallHistoryStore(store)
        self._status = {"snapshot_age_s": 0.0}
        self._router = Router(epoch="epoch", now=0.0)
        #: Why the job service can't record the router's functions, if it can't.
        self.fault = ""

        async def query(what, function="", id="", **_):
            if what == "function":
                return {"function": function}
            if what == "job_owner":
                return self._router.access.job_owner(id)
            if what == "grants":
                return {NAME: ["billing", JOBS, FLEET], "revoked": []}.get(id, [JOBS])
            if self.fault == "failed query":
                raise RouterUnavailable("no response")
            if what == "record_reader":
                return self._router.record_reader(id)
            if what == "preview_project":
                return self._router.preview_project(id)
            return {"snapshot_age_s": None} if self.fault == "new router" else self._status

        self._query = query
        self.start()

    def start(self):
        router = SimpleNamespace(query=self._query, routers={})
        runner = SimpleNamespace(
            update_function=lambda *_: None, run_and_wake=self.thread.run, wake=lambda: None,
            policies={},
        )  # fmt: skip
        self._triggers = dispatcher.TriggeredJobs(self.thread, runner, router)
        history = CallHistory(self._calls, None, None, router)
        self._jobs = JobsContext(self.thread, runner, self._triggers, history, None)

    async def run(self, *names, project="", is_preview=True):
        """Replace all functions. Without a project, they are in production."""
        environments = environments_of(names, project, is_preview)
        self._status["functions"] = {
            name: {"triggers": {"subscribe": ["paid"]} if name in ("billing", SIBLING) else {}}
            for name in ("billing", *names)
        }
        self._status["environments"] = [each.to_json() for each in environments]
        await self._triggers.refresh_status()

    async def send(self, caller, do, **fields):
        body = json.dumps({"do": do, **fields}).encode()
        call = Call(id=secrets.token_hex(16), function=JOBS, caller=caller, body=body)
        return await jobs_function.handle(self._jobs, call)

    async def get_job(self, keys, how="submit", project="", is_preview=True):
        """Let the last of the router's `keys` get a job. The router's status doesn't change."""
        environments = environments_of([key.name for key in keys], project, is_preview)
        self._router.on(Catalogue({}, keys=keys, environments=environments), 0.0)
        caller = keys[-1].name if keys else NAME
        if how == "submit":
            await self.send(caller, "submit", function="billing")
        elif how == "publish":
            await self.send(caller, "publish", events=[{"type": "paid"}])
        else:
            ids = self.store.add([NewJob("billing", caller="revoked")], time.time())
            (job,) = self.store.begin(ids, time.time(), {})
            self.store.end(job, Transition(State.DEAD), time.time())
            await self.send(caller, how, ids=ids)

    def owned_jobs(self):
        return len(owners.ids_of(self.store, NAME))

    async def preview(self, project="shop"):
        await self.run(NAME, SIBLING, project=project)

    async def staging(self):
        await self.run(NAME, project="shop", is_preview=False)

    async def job(self, function=NAME, caller="billing", callback=""):
        self.store.add([NewJob(function, caller=caller, callback=callback)], time.time())

    async def call(self):
        record = CallRecord(secrets.token_hex(16), "billing", "ok", "1", time.time(), caller=NAME)
        self._calls.add([record], RouterProgress("epoch", time.time(), 0, 0, False))
        return record.id

    async def claim(self, project="shop", caller=CONTROL):
        reply = await self.send(caller, "claim_preview_name", name=NAME, project=project)
        return reply["is_free"]


def environments_of(names, project, is_preview):
    environment = Environment("a", "-mail", frozenset(), frozenset(names), project, is_preview)
    return [environment] if project else []


@pytest.fixture
def service(tmp_path, monkeypatch, request):
    place = tmp_path / "jobs.db"
    if getattr(request, "param", "") == "postgresql":
        place = request.getfixturevalue("postgres")
    monkeypatch.setattr(dispatcher, "STATUS_CACHE_TTL_S", 0)
    monkeypatch.setattr(owner_check, "CACHE_TTL_S", 0)
    with closing(new_store(place)) as store:
        yield JobService(store)


PREVIEW, REMOVAL, PRODUCTION = ("preview",), ("run",), ("run", NAME)
SUBMITS, GETS_JOB = ("job", "billing", NAME), ("job",)
OWN_KEY = function_key(NAME, "function", ("billing", JOBS))
CANARY_KEY = function_key(f"{NAME}--next", "canary", ("billing", JOBS))._replace(canary_of=NAME)
KEY_SUBMITS = ("get_job", [USER_KEY])
FREE = {
    "unused": [],
    "earlier preview": [PREVIEW, SUBMITS, GETS_JOB],
    "last calls of a preview": [
        *(PREVIEW, REMOVAL, GETS_JOB),
        ("get_job", [OWN_KEY], "submit", "shop"),
    ],
    "failed first deploy": [("claim",), ("get_job", [CANARY_KEY], "submit", "shop")],
    "function without jobs": [PRODUCTION, ("call",)],
}
TAKEN = {
    "key": [SUBMITS],
    "function with a job": [PRODUCTION, GETS_JOB],
    "callback of a waiting job": [("job", "orders", "billing", NAME)],
    "staging": [("staging",), GETS_JOB],
    "preview of another project": [("preview", "blog"), GETS_JOB],
    "key after a preview": [PREVIEW, REMOVAL, KEY_SUBMITS],
    "function after a preview": [PREVIEW, REMOVAL, PRODUCTION, GETS_JOB],
    "function in place of a preview": [PREVIEW, PRODUCTION, GETS_JOB],
    "key after a claim": [("claim",), KEY_SUBMITS],
    "key, then an older status": [PREVIEW, KEY_SUBMITS, ("run", "other"), PREVIEW],
    "key beside a preview": [PREVIEW, ("get_job", [OWN_KEY, USER_KEY], "submit", "shop")],
    "unlisted function": [PREVIEW, REMOVAL, ("get_job", [OWN_KEY])],
    "unlisted canary": [PREVIEW, REMOVAL, ("get_job", [CANARY_KEY])],
    "unlisted staging": [PREVIEW, REMOVAL, ("get_job", [OWN_KEY], "submit", "shop", False)],
    "unlisted preview of another project": [PREVIEW, ("get_job", [OWN_KEY], "submit", "blog")],
    "function after a claim": [("claim",), PRODUCTION, GETS_JOB],
    "refused claim": [GETS_JOB, ("claim",)],
}


@pytest.mark.parametrize("history", [*FREE, *TAKEN])
async def test_a_name_is_free_unless_others_have_left_jobs(service, history):
    for action, *arguments in (*(FREE | TAKEN)[history], REMOVAL):
        await getattr(service, action)(*arguments)
    assert await service.claim() == (history in FREE)


@pytest.mark.parametrize("is_preview", [False, True])
async def test_a_preview_reads_no_record_that_has_its_name(service, is_preview):
    id = await service.call()
    await service.get_job([OWN_KEY], "submit", "shop", is_preview)
    history, viewer = service._jobs.history, {"caller": NAME, "grants": ["billing"]}
    page = await history.find(HistoryQuery(), function="", **viewer)
    found = (page["calls"], await history.find_one(id, **viewer), await history.tree(id, **viewer))
    assert [bool(each) for each in found] == [not is_preview] * 3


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
        await service.job()
        with pytest.raises(FunkerError, match=r"no response|no list of functions|disk is full"):
            await service.claim()
    assert not await service.claim()


@pytest.mark.parametrize("how", WAYS_TO_GET_A_JOB)
@pytest.mark.parametrize("removal", ["unknown", "recorded", "failed write", "restart"])
@pytest.mark.parametrize("is_preview_s_key", [False, True])
async def test_only_the_preview_s_own_jobs_leave_its_name_free(
    service, monkeypatch, how, removal, is_preview_s_key
):
    await service.preview()
    if removal == "restart":
        service.start()
    if removal != "unknown":
        with monkeypatch.context() as patch:
            if removal == "failed write":
                patch.setattr(preview_names, "record", fail_to_write)
            await service.run()
    await service.get_job([OWN_KEY if is_preview_s_key else USER_KEY], how, "shop")
    assert service.owned_jobs() == 1
    await service.run()
    assert await service.claim() == is_preview_s_key


@pytest.mark.parametrize("how", WAYS_TO_GET_A_JOB)
@pytest.mark.parametrize("fault", ["failed query", "unknown key", "failed write"])
async def test_a_key_gets_no_job_while_it_may_pass_for_a_preview(service, monkeypatch, how, fault):
    await service.preview()
    service.fault = fault
    if fault == "failed write":
        monkeypatch.setattr(preview_names, "revoke", fail_to_write)
    with pytest.raises(FunkerError, match=r"no response|doesn't know the key|disk is full"):
        await service.get_job([] if fault == "unknown key" else [USER_KEY], how)
    assert service.owned_jobs() == 0


async def test_other_keys_submit_jobs_without_asking_the_router_about_previews(service):
    await service.run()
    service.fault = "failed query"
    await service.get_job([USER_KEY])
    assert service.owned_jobs() == 1


@pytest.mark.parametrize("service", ["sqlite", "postgresql"], indirect=True)
async def test_a_revoked_name_is_free_again_without_the_jobs_of_the_key(service):
    await service.preview()
    await service.get_job([USER_KEY])
    await service.run(NAME, project="shop")  # a status from before the key was created
    await service.run()
    assert not await service.claim()
    await service.send(CONTROL, "transfer", from_key=NAME)
    assert await service.claim()
    assert preview_names.project_of(service.store, NAME) == "shop"


async def test_submissions_share_a_lookup_and_keep_their_order(service, monkeypatch):
    lookups, finished = [], []
    monkeypatch.setattr(owner_check, "CACHE_TTL_S", 60)
    monkeypatch.setattr(preview_names, "project_of", lambda _, name: lookups.append(name))
    check = owner_check.OwnerCheck(service.thread)

    async def submit(number):
        await check.run(None, NAME, NAME)
        finished.append(number)

    tasks = []
    while len(finished) < 2:  # one per iteration of the event loop, until the lookup is done
        tasks.append(asyncio.create_task(submit(len(tasks))))
        await asyncio.sleep(0)
    await asyncio.gather(*tasks)
    assert (lookups, finished) == ([NAME], [*range(len(tasks))])


async def test_only_a_key_with_access_to_all_jobs_claims_a_name(service):
    with pytest.raises(Unauthorized):
        await service.claim(caller=SIBLING)


async def test_the_name_of_a_removed_preview_is_forgotten_after_its_jobs(service):
    await service.preview()
    await service.run(SIBLING, project="shop")
    for days, expected in ((91, [True, True]), (100, [False, True])):
        now = time.time() + days * 86_400
        await retention.sweep(service.thread, retention.Retention.read({}), now)
        rows = [preview_names.project_of(service.store, name) for name in (NAME, SIBLING)]
        assert [row is not None for row in rows] == expected
