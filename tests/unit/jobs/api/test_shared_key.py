"""What a swarm's shared key sees of jobs, also of those that release 0.4.0 has stored."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing

import pytest

from funker.jobs.api.context import NoSuchJob
from funker.jobs.queue import callbacks, retries
from funker.jobs.queue.store import State, Store
from funker.protocol.key_permissions import CONTROL, DEFAULT_CALL_GRANTS, Key
from funker.router.core.functions.access import Access
from tests.job_stores import copy_of, open_current
from tests.releases import RELEASES, unpacked
from tests.unit.jobs.api.test_canary_jobs import JobService
from tests.unit.jobs.queue.test_store import begin_due
from tests.unit.router.core.functions.test_access import CONTROL_KEY

SHARED = ""
#: Stores jobs as the job service did for the command line, the shared key and a schedule.
ADD_JOBS = """
import json, os, sys
from funker.jobs.queue import store
assert store.__file__.startswith(os.getcwd())
jobs = {
    "keyed": store.NewJob("new", b"1", idempotency_key="once", callback="old"),
    "debounced": store.NewJob("new", debounce="index"),
    "scheduled": store.NewJob("new", source="schedule:new@60"),
}
print(json.dumps(dict(zip(jobs, store.Store(sys.argv[1]).add([*jobs.values()], 5.0)))))
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return unpacked(RELEASES["0.4.0"], tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module", params=["before the upgrade", "after a failed upgrade"])
def upgrade(request, release) -> Callable[[str], dict[str, str]]:
    """Lets the release add jobs to a new store, upgrades the store, and returns the jobs' IDs."""

    def upgrade(location: str) -> dict[str, str]:
        if request.param == "after a failed upgrade":
            Store(location).close()
        command = [sys.executable, "-c", ADD_JOBS, location]
        done = subprocess.run(command, cwd=release, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        Store(location).close()
        return json.loads(done.stdout)

    return upgrade


@pytest.fixture
def upgraded(upgrade, store_place) -> tuple[str, dict[str, str]]:
    return copy_of(upgrade, store_place)


@pytest.fixture
def old(upgraded) -> dict[str, str]:
    """The IDs of jobs that the release has stored."""
    return upgraded[1]


@pytest.fixture
def service(upgraded):
    with closing(open_current(upgraded[0])) as store:
        service = JobService(store)
        service.access = Access([CONTROL_KEY, Key(SHARED, "shared", DEFAULT_CALL_GRANTS)], "token")
        yield service


async def listed(service: JobService, caller: str, **fields) -> set[str]:
    return {job["id"] for job in await service.send(caller, "ls", **fields)}


async def test_the_shared_key_lists_only_the_jobs_that_are_known_to_be_its_own(service, old):
    own, other = await service.submit(SHARED), await service.submit(CONTROL)
    assert await listed(service, CONTROL) == {own, other, *old.values()}
    assert await listed(service, SHARED) == {own}
    assert (await service.send(SHARED, "count"))[State.WAITING] == 1
    assert await service.send(SHARED, "cancel_waiting", functions=["new"]) == {"cancelled": 1}


@pytest.mark.parametrize("caller", [SHARED, CONTROL])
async def test_an_earlier_job_is_found_and_not_submitted_again(service, old, caller):
    assert await service.submit(caller, value=1, idempotency_key="once") == old["keyed"]
    for id in (old["keyed"], "once"):
        assert (await service.send(caller, "status", id=id))["id"] == old["keyed"]
        assert (await service.send(caller, "answer", id=id, name="go", value=1))["value"] == 1
    assert await listed(service, CONTROL) == {*old.values()}


@pytest.mark.parametrize("caller", [SHARED, CONTROL])
async def test_an_earlier_job_is_replaced_by_one_with_its_debounce_key(service, old, caller):
    jobs = [old["debounced"], *[await service.submit(caller, debounce="index") for _ in range(2)]]
    assert [service.store.get(id).state for id in jobs] == ["cancelled", "cancelled", "waiting"]
    assert await listed(service, SHARED) == ({*jobs[1:]} if caller == SHARED else set())


async def test_new_jobs_of_the_command_line_and_the_shared_key_have_separate_keys(service):
    keys = {"idempotency_key": "new", "debounce": "new"}
    jobs = [await service.submit(caller, **keys) for caller in (SHARED, CONTROL)]
    assert [service.store.get(id).caller for id in jobs] == [SHARED, CONTROL]
    assert [service.store.get(id).state for id in jobs] == ["waiting", "waiting"]


async def test_the_callback_of_an_earlier_job_is_not_listed_either(service, old):
    job = service.store.get(old["keyed"])
    ended = job._replace(state=State.DONE, answer=b"2", answer_type="application/json")
    service.store.add(callbacks.create(job, ended, time.time()), time.time())
    assert len(await listed(service, CONTROL, function="old")) == 1
    assert await listed(service, SHARED) == set()


@pytest.mark.parametrize(
    ("do", "fields"),
    [("inspect", {}), ("status", {}), ("steps", {}), ("cancel", {}), ("answer", {"name": "go"})],
)
async def test_the_id_of_another_key_s_job_is_of_no_use(service, old, do, fields):
    for id in (old["scheduled"], await service.submit(CONTROL)):
        with pytest.raises(NoSuchJob):
            await service.send(SHARED, do, id=id, **fields)


async def test_a_handler_with_the_shared_key_records_the_steps_of_the_job_that_it_runs(service):
    id = await service.submit(CONTROL)
    (job,) = (job for job in begin_due(service.store, time.time()) if job.id == id)
    call = retries.call_id(job)
    await service.send(SHARED, "begin", call, id=id, name="charge", run="a")
    step = await service.send(SHARED, "answer", call, id=id, name="charge", value=1)
    assert step["state"] == "done"
