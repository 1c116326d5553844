"""Jobs with a real router, real replicas and a real disk."""

from __future__ import annotations

import os
import signal
import threading
import time
from pathlib import Path

import pytest

import funker
from funker.jobs.queue.store import NewJob, Store
from funker.protocol.errors import CallError
from funker.spec import CallPolicy
from tests.integration.local.conftest import Machine, kill
from tests.waiting import WAIT_TIMEOUT_S, until

#: Records each run in its own file before the replica may be lost.
RECORD_RUN = """
import os, time
def handle(runs_dir, n=0, sleep=0.0, fail=False, **_):
    with open(os.path.join(runs_dir, str(n)), "a") as file:
        file.write("x")
    time.sleep(sleep)
    if fail:
        raise ValueError("on purpose")
    return n
"""


@pytest.fixture
def runs_dir(running_machine: Machine, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory for the runs of `note`. This process finds the controller."""
    running_machine.deploy(
        RECORD_RUN,
        "note",
        isolation="process",
        preload=True,
        slots=4,
        writable=(str(running_machine.sources),),
    )
    monkeypatch.setenv("FUNKER_STATE_DIR", str(running_machine.root))
    monkeypatch.setenv("FUNKER_ROUTER", running_machine.state.router_endpoint)
    runs_dir = running_machine.sources / "runs"
    runs_dir.mkdir()
    return runs_dir


def run_counts(runs_dir: Path) -> dict[str, int]:
    return {file.name: len(file.read_text()) for file in runs_dir.iterdir()}


def kill_job_service(machine: Machine) -> None:
    if pid := machine.status()["children"]["jobs"]:  # otherwise a restart is coming
        kill(pid)


def run_funker(machine: Machine, *words: str) -> str:
    return machine.funker.ok(*words).stdout.strip()


@pytest.mark.smoke
async def test_a_job_has_a_result_a_state_and_a_callback(runs_dir: Path) -> None:
    note = funker.function("note")
    job = note.later(callback="note").submit(runs_dir=str(runs_dir), n=7)
    assert job.result(WAIT_TIMEOUT_S) == await job == 7
    assert job.status()["state"] == "done"
    assert funker.Job(job.id).result() == 7
    failed = funker.submit("note", runs_dir=str(runs_dir), fail=True)
    with pytest.raises(funker.FunctionError, match="on purpose"):
        await failed
    assert failed.status()["state"] == "dead"


def test_the_job_rate_holds_across_a_crash_of_the_job_service(running_machine, runs_dir) -> None:
    calls = CallPolicy(job_rate="2/h")
    running_machine.deploy(RECORD_RUN, "digest", isolation="none", calls=calls)
    *first, last = (funker.submit("digest", runs_dir=str(runs_dir), n=n) for n in range(3))
    assert [job.result(WAIT_TIMEOUT_S) for job in first] == [0, 1]
    kill_job_service(running_machine)
    assert funker.submit("note", runs_dir=str(runs_dir), n=9).result(WAIT_TIMEOUT_S) == 9
    until(lambda: last.status()["says"] == "waits for the job rate of 2/h")
    assert run_counts(runs_dir).keys() == {"0", "1", "9"}
    last.cancel()


#: Does its work, and then returns what can't be sent.
UNSENDABLE = """
import os
import funker
def parts():
    yield 1
    yield 2j
RESULTS = {
    "object": object,
    "nan": lambda: float("nan"),
    "nested": lambda: {"image": object()},
    "chunk": parts,
    "status": lambda: funker.Response(status=1000),
    "header": lambda: funker.Response("", headers={"x": "a\\nb"}),
    "headers": lambda: funker.Response("", headers={"x": "a" * 40_000}),
    "large": lambda: b"x" * (16 * 1024 * 1024 + 1),
    "caller": lambda: funker.call("unsendable", runs_dir=os.environ["INNER"], kind="object"),
}
def handle(runs_dir, kind):
    with open(os.path.join(runs_dir, kind), "a") as file:
        file.write("x")
    return RESULTS[kind]()
"""


def test_a_job_whose_result_cannot_be_sent_is_not_retried(
    running_machine: Machine, runs_dir: Path
) -> None:
    inner = running_machine.sources / "inner"
    inner.mkdir()
    running_machine.deploy(
        UNSENDABLE,
        "unsendable",
        isolation="process",
        preload=True,
        slots=4,
        writable=(str(running_machine.sources),),
        env={"INNER": str(inner)},
        calls=CallPolicy(retries=2, backoff=0.01, idempotent=True),
    )
    kinds = "object", "nan", "nested", "chunk", "status", "header", "headers", "large", "caller"
    function = funker.function("unsendable").later(retries=3)
    jobs = [function.submit(runs_dir=str(runs_dir), kind=kind) for kind in kinds]
    for job in jobs:
        with pytest.raises((funker.FunctionError, funker.PayloadTooLarge)):
            job.result(WAIT_TIMEOUT_S)
    assert run_counts(runs_dir) == dict.fromkeys(kinds, 1)
    assert run_counts(inner) == {"object": 1}


#: Returns its input, and stores the callback of a job.
LARGE = """
def handle(data: bytes):
    return data
"""
CALLBACK = """
import os
def handle(id, state, size, **_):
    with open(os.environ["CALLBACK_FILE"], "w") as file:
        file.write(f"{id} {state} {size}")
"""


def test_a_job_may_be_as_large_as_a_call(running_machine: Machine, runs_dir: Path) -> None:
    running_machine.deploy(LARGE, "large", isolation="process", slots=1)
    running_machine.deploy(
        CALLBACK,
        "callback",
        isolation="process",
        env={"CALLBACK_FILE": str(runs_dir / "callback")},
        writable=(str(runs_dir),),
    )
    large = funker.function("large")
    payload = os.urandom(16 * 1024 * 1024)
    job = large.later(callback="callback").submit(payload)
    assert job.result(WAIT_TIMEOUT_S) == payload
    until(lambda: (runs_dir / "callback").exists(), "the callback")
    until(
        lambda: (runs_dir / "callback").read_text() == f"{job.id} done {len(payload)}",
        "its content",
    )
    with pytest.raises(funker.PayloadTooLarge, match="the limit is 16777216"):
        large.submit(payload + b"1")
    assert large.submit(b"1").result(WAIT_TIMEOUT_S) == b"1"


def test_commands_submit_list_cancel_and_retry_jobs(
    running_machine: Machine, runs_dir: Path
) -> None:
    to = f"runs_dir={runs_dir}"
    id = run_funker(running_machine, "submit", "note", to, "n=1", "--idempotency-key", "one")
    assert (
        run_funker(running_machine, "submit", "note", to, "n=1", "--idempotency-key", "one") == id
    )
    assert run_funker(running_machine, "jobs", "result", id) == "1"
    later = run_funker(running_machine, "submit", "note", to, "n=2", "--delay", "1h")
    assert "   in 59m" in run_funker(running_machine, "jobs", "ls", "--state", "waiting")
    assert run_funker(running_machine, "jobs", "rm", later) == "0"
    assert run_funker(running_machine, "jobs", "cancel", later[:12]) == "cancelled"
    running = run_funker(running_machine, "submit", "note", to, "n=3", "sleep=60")
    until(lambda: "3" in run_counts(runs_dir), "its run")
    assert run_funker(running_machine, "jobs", "cancel", running) == "cancelled"
    dead = run_funker(running_machine, "submit", "note", to, "n=4", "fail=true", "--retries", "1")
    until(
        lambda: run_funker(running_machine, "jobs", "ls", "--state", "dead", "-o", "name") == dead,
        "its end",
    )
    assert run_funker(running_machine, "jobs", "retry", "--function", "note") == "1"
    until(lambda: run_counts(runs_dir)["4"] == 4, "two more tries")
    assert run_funker(running_machine, "jobs", "rm", id[:12]) == "1"
    assert run_counts(runs_dir) == {"1": 1, "3": 1, "4": 4}


def test_all_failed_jobs_of_a_function_are_removed(running_machine: Machine) -> None:
    run_funker(running_machine, "jobs", "ls")  # returns when the store exists
    store = Store(str(running_machine.state.jobs))
    later = time.time() + 3600
    store.add([NewJob("missing", due_at=later) for _ in range(2500)], time.time())
    with store.transaction() as connection:
        connection.exec_driver_sql("UPDATE jobs SET state = 'dead', ended_at = created_at")
    assert run_funker(running_machine, "jobs", "rm", "--function", "missing") == "2500"
    assert store.count()["dead"] == 0
    store.close()


def test_invalid_commands_are_explained(running_machine: Machine, runs_dir: Path) -> None:
    for words, message in {
        ("submit", "note", "--at", "soon"): 'error: --at: "soon" isn\'t a time',
        (
            "submit",
            "note",
            "--at",
            "2100-01-01",
            "--delay",
            "1h",
        ): "error: --at: there is also a delay",
        ("submit", "note", "--delay", "1798000000000"): "delay: 1798000000000 is 56,975 years",
        ("submit", "note", "--timeout", "1798000000000"): "timeout: 1798000000000 is 56,975 years",
        ("submit", "note", "--callback", "notte"): "hint: Did you mean note?",
        ("submit", "note", "--callback", "ftp://a"): "error: --callback: 'ftp://a' can't be called",
        ("jobs", "result", "1d"): "error: there is no job 1d",
        ("jobs", "ls", "notte"): "hint: Did you mean note?",
        ("jobs", "ls", "--schedules", "notte"): "hint: Did you mean note?",
        ("jobs", "retry", "--function", "notte"): "hint: Did you mean note?",
        ("jobs", "rm"): "hint: Give ids, or `--function NAME`.",
    }.items():
        done = running_machine.funker(*words)
        assert done.code in (2, 127)
        assert message in done.stderr


def test_a_running_job_survives_a_kill_of_the_job_service(
    running_machine: Machine, runs_dir: Path
) -> None:
    job = funker.submit("note", runs_dir=str(runs_dir), n=1, sleep=12.0)
    until(lambda: run_counts(runs_dir), "its run")
    kill_job_service(running_machine)
    # Longer than callers may usually be silent.
    assert job.result(WAIT_TIMEOUT_S) == 1
    assert run_counts(runs_dir) == {"1": 1}


def test_a_function_s_job_has_the_function_s_permissions(
    running_machine: Machine, runs_dir: Path
) -> None:
    code = """
    import funker
    def handle(function, **given):
        return funker.submit(function, **given).id
    """
    running_machine.deploy(code, "shop", may_call=["add", "funker.jobs"])
    id = running_machine.call("shop", function="note", runs_dir=str(runs_dir))
    with pytest.raises(funker.Unauthorized, match="shop may not call note"):
        funker.Job(id).result(WAIT_TIMEOUT_S)
    assert run_counts(runs_dir) == {}
    with pytest.raises(funker.FunctionError, match="called by jobs"):
        funker.submit("funker.fleet", do="ls")


def test_a_job_waits_until_the_router_knows_its_submitter(
    running_machine: Machine, runs_dir: Path
) -> None:
    code = """
    import funker
    def handle(**given):
        return funker.function("note").later(delay=2).submit(**given).id
    """
    running_machine.deploy(code, "shop", may_call=["note", "funker.jobs"])
    job = funker.Job(running_machine.call("shop", runs_dir=str(runs_dir), n=1))
    children = running_machine.status()["children"]
    os.kill(children["reconciler"], signal.SIGSTOP)
    try:
        (running_machine.state.dispatch_log / "catalogue").unlink()  # as after a power cut
        kill(children["router"])
        until(lambda: job.status()["state"] == "running", "its call")
        assert run_counts(runs_dir) == {}
    finally:
        os.kill(children["reconciler"], signal.SIGCONT)
    assert job.result(WAIT_TIMEOUT_S) == 1


def test_each_acknowledged_job_ends_once_however_often_the_job_service_is_killed(
    running_machine: Machine, runs_dir: Path
) -> None:
    jobs: dict[int, funker.Job] = {}
    note = funker.function("note")

    def submit(first: int) -> None:
        for n in range(first, first + 20):
            while n not in jobs:
                try:
                    jobs[n] = note.later(idempotency_key=str(n)).submit(
                        runs_dir=str(runs_dir), n=n, sleep=0.02
                    )
                except CallError:
                    continue  # not acknowledged, but perhaps stored
                if len(jobs) % 16 == 0:
                    kill_job_service(running_machine)

    submitting = [threading.Thread(target=submit, args=(first,)) for first in (0, 20, 40, 60)]
    for thread in submitting:
        thread.start()
    for thread in submitting:
        thread.join(WAIT_TIMEOUT_S)
    assert len(jobs) == 80
    results = {n: job.result(WAIT_TIMEOUT_S) for n, job in jobs.items()}
    assert results == {n: n for n in range(80)}
    assert {job.status()["state"] for job in jobs.values()} == {"done"}
    assert all(count == 1 for count in run_counts(runs_dir).values()), run_counts(runs_dir)
