"""Each kind of condition appears in exactly the places that the manual's table lists for it."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple, get_args

import pytest

from funker import __version__
from funker.gateway.api.metrics import RouterCollector
from funker.images import runtime
from funker.jobs.dashboard.overview import Overview
from funker.notifications.problems import Status, observe
from funker.protocol.conditions import OBSTACLES, CauseKind, Condition, ControllerKind, FunctionKind
from funker.protocol.errors import RouterUnavailable
from funker.protocol.status import RouterStatus, WaitingJobs
from funker.telemetry.controller_conditions import diagnose_controller
from funker.telemetry.latency_regression import Latency
from tests.conditions import failure, reported
from tests.unit.cli.fake_backend import EmptyJobService

MANUAL = Path(__file__).parents[3] / "docs" / "guides" / "metrics.md"
PLACES = ("commands", "dashboard", "funker_condition", "funker_problem", "notifications")
ASLEEP = {"wanted": 0, "running": 0, "scaling": {"min": 0}}


class Case(NamedTuple):
    """What differs from a healthy installation with the function `add`."""

    function: Mapping[str, Any] = {}
    router: Mapping[str, Any] = {}
    #: What only the job service knows.
    latency: Latency = Latency()
    jobs: WaitingJobs | None = WaitingJobs()
    failed: int = 0
    awaiting: int = 0
    is_unused: bool = False


def report(kind: str, subject: str = "") -> Case:
    return Case(router={"conditions": [failure(kind, subject=subject).to_json()]})


def recent(**fields: int) -> Case:
    return Case({"recent": fields})


CONTROLLER_CASES = {
    "reconciler": Case(router={"snapshot_age_s": 99.0}),
    "gateway": Case(router={"gateway_age_s": 99.0}),
    "jobs": Case(router={"jobs_age_s": 99.0}),
    **{kind: report(kind) for kind in ("store", "paused", "node", "disk", "registry", "pull")},
    **{kind: report(kind) for kind in ("address", "certificates", "backup")},
}
FUNCTION_CASES = {
    "start": Case({"failing": "ImportError"}),
    "crash": Case({"crash_loop": {"how": "exited"}}),
    "circle": Case({"circle": ["add"]}),
    "unhealthy": Case({"free": 1, "unhealthy": 1, "health_problem": "/up hangs"}),
    "errors": recent(calls=50, errors=50),
    "refused": recent(calls=9, client_errors=9),
    "denied": recent(refused=9),
    "abandoned": recent(calls=50, abandoned=50),
    "steps": recent(calls=9, step_failures=9),
    **{kind: report(kind, "add") for kind in ("schedule", "due", "unpushed")},
    "blocked": Case(
        router={"conditions": [Condition("slow", "blocked", "X", "", "add").to_json()]}
    ),
    "waiting": Case({"queued": 9, "waiting_s": 9.0}),
    "backlog": Case({"queued": 9, "queued_jobs": 9, "waiting_s": 9.0}),
    "saturated": Case({"saturation": "each replica keeps a core busy"}),
    "unmeasured": Case({"scaling": {"cpu": 0.5}, "usage": {"unmeasured": {"node2": "no anchor"}}}),
    "rollback": Case({"rolled_back": "Rolled back", "rollback_id": "2"}),
    "warning": Case(reported(advisory="its grace is short")),
    "awake": Case({"sleeps": True, "scaling": {"awake_hours": "9-17"}}),
    "stopped": Case({"wanted": 0, "running": 0}),
    "asleep": Case(ASLEEP),
    "starting": Case({"running": 0}),
    "jobs": Case(failed=3),
    "answers": Case(awaiting=3),
    "held": Case(jobs=WaitingJobs(held=3, held_age_s=9.0)),
    "throttled": Case({"policy": {"job_rate": "1/s"}}, jobs=WaitingJobs(throttled=3)),
    "uncounted": Case(jobs=None),
    "slow": Case(latency=Latency(is_slower=True)),
    "recovering": Case(latency=Latency(is_slower=False, recovered_at=60.0, slow_version=2)),
    "quiet": Case(is_unused=True),
    "unknown": Case(router={"release": "0.1.0"}),
    "unrouted": Case({"routed": False}),
    "outdated": Case({"replicas": [{"version": "old"}]}),
    "database": Case({"replicas": [{"databases": ["shop.db"]}]}),
}
#: These need more than a router's status, and have tests of their own below or elsewhere.
OTHER_KINDS = {"router", "engine", "unauthorized", "last_backup", "unreachable", "incomplete"}


def documented(subject: str) -> dict[str, set[str]]:
    """Return the places of each kind, according to the manual."""
    rows = re.findall(rf"^\| {subject} \| (.*) \|$", MANUAL.read_text(), re.MULTILINE)
    places = {}
    for kinds, *cells in (row.split(" | ") for row in rows):
        shown = {place for place, cell in zip(PLACES, cells, strict=True) if cell == "yes"}
        places |= dict.fromkeys(re.findall(r"`(\w+)`", kinds), shown)
    return places


def status_of(case: Case) -> dict[str, Any]:
    functions = {"add": {"wanted": 1, "running": 1, **case.function}}
    healthy = {"release": __version__, "uptime_s": 99.0, "gateway_age_s": 1.0}
    return {**healthy, "functions": functions, **case.router}


async def dashboard_entry(case: Case) -> dict[str, Any]:
    """Return what the job service says of `add`, given a store with the case's findings."""

    async def query(*_: object, **__: object) -> dict[str, Any]:
        return status_of(case)

    async def run(read):
        return read(store)

    async def waiting_jobs():
        return None if case.jobs is None else {"add": replace(case.jobs)}

    store = SimpleNamespace(
        failed_by_function=lambda: {"add": case.failed}, awaiting=lambda: {"add": case.awaiting}
    )
    baselines = SimpleNamespace(
        latencies={"add": case.latency},
        rollups={},
        refresh=lambda *_, **__: None,
        last_calls=lambda *_: {"add": 1.0} if case.is_unused else {},
    )
    store_thread = SimpleNamespace(store=store, run=run)
    overview = Overview(store_thread, baselines, SimpleNamespace(query=query))
    overview.waiting_jobs = SimpleNamespace(read=waiting_jobs)
    return (await overview.read()).describe("add", lambda _: True)


def metric_kinds(status: RouterStatus, name: str, function: str) -> set[str]:
    (family,) = (each for each in RouterCollector(status, {}).collect() if each.name == name)
    return {each.labels["kind"] for each in family.samples if each.labels["function"] == function}


def test_the_table_and_the_cases_have_every_kind():
    assert documented("controller").keys() == {*get_args(ControllerKind)}
    assert documented("function").keys() == {*get_args(FunctionKind)}
    assert {*get_args(ControllerKind)} - OTHER_KINDS == CONTROLLER_CASES.keys()
    assert {*get_args(FunctionKind)} - OTHER_KINDS == FUNCTION_CASES.keys()


@pytest.mark.parametrize("kind", CONTROLLER_CASES)
def test_a_condition_of_the_controller_is_in_its_places(run_cli, set_status, kind):
    fields = status_of(CONTROLLER_CASES[kind])
    status = RouterStatus.from_json(fields)
    set_status(**fields)
    (condition,) = diagnose_controller(status)  # `/page/controller` responds with this list
    assert json.loads(run_cli("ls", "--json")[1])[0]["controller"] == [condition.to_json()]
    for command in (["ls"], ["inspect", "add"]):
        assert re.search(f"{condition.message}.*: {condition.hint}", run_cli(*command)[2])
    shown = {
        "commands": {condition.kind},
        "dashboard": {condition.kind},
        **{name: metric_kinds(status, name, "") for name in PLACES[2:4]},
        "notifications": {problem.key.kind for problem in observe(Status(status)).problems},
    }
    assert {place for place in PLACES if kind in shown[place]} == documented("controller")[kind]


@pytest.mark.parametrize("kind", FUNCTION_CASES)
async def test_a_condition_of_a_function_is_in_its_places(run_cli, set_status, monkeypatch, kind):
    case = FUNCTION_CASES[kind]
    status = RouterStatus.from_json(status_of(case))
    entry = await dashboard_entry(case)
    monkeypatch.setattr(runtime, "current_version", lambda *_: "new")
    monkeypatch.setattr(EmptyJobService, "summaries", lambda _: [entry])
    set_status(**status_of(case))

    troubles = json.loads(run_cli("ls", "--json")[1])[0]["troubles"]
    assert json.loads(run_cli("inspect", "add")[1])[0]["troubles"] == troubles
    (trouble,) = troubles
    assert trouble["subject"] == "add"
    row = run_cli("ls", "-o", "wide")[1].splitlines()[1]
    assert trouble["says"] in row
    assert bool(re.search(r" (since|until) \d\d:\d\d", row)) == bool(trouble["at"])

    conditions = {"add": [*map(Condition.from_json, entry["troubles"])]}
    assert [each.message for each in conditions["add"]] in ([], [trouble["says"]])
    failed = {"add": {"count": case.failed, "last_at": 1.0}} if case.failed else {}
    failed_jobs = {"failed": failed, "unauthorized": {}}
    problems = observe(Status(status, conditions=conditions, failed_jobs=failed_jobs)).problems
    shown = {
        "commands": {trouble["kind"]},
        "dashboard": {each.kind for each in conditions["add"]},
        **{name: metric_kinds(status, name, "add") for name in PLACES[2:4]},
        "notifications": {problem.key.kind for problem in problems},
    }
    assert {place for place in PLACES if kind in shown[place]} == documented("function")[kind]


@pytest.mark.parametrize(
    ("kind", "state", "expected"),
    [
        *((kind, {"running": 0}, "Can't start: X") for kind in ("missing", "exiting", "scaling")),
        *((kind, {}, "Warning: X") for kind in ("missing", "exiting", "scaling")),
        ("last_start", ASLEEP, "Can't start: X"),
        *((kind, ASLEEP, "Can't wake: X") for kind in OBSTACLES),
        *((kind, {}, "Warning: X") for kind in ("advisory", "unprotected")),
    ],
)
def test_a_cause_is_shown_as_a_failure_or_as_a_warning(run_cli, set_status, kind, state, expected):
    assert kind in get_args(CauseKind)
    set_status(**status_of(Case(state | reported(**{kind: "X"}))))
    _, out, err = run_cli("ls")
    assert out.splitlines()[1].endswith(f"   {expected}")
    assert "warning: add: X\n" in err
    (item,) = json.loads(run_cli("inspect", "add")[1])
    assert item["warnings"] == ["X"]
    assert item["live"]["problem"] == ("" if kind in OBSTACLES else "X")


def test_a_silent_router_is_a_condition_of_the_controller_and_of_its_functions(
    run_cli, set_status, fake_backend, monkeypatch
):
    keyed = replace(fake_backend.find("add"), needs_router=True)
    monkeypatch.setattr(fake_backend, "functions", lambda: [keyed])
    set_status(RouterUnavailable("no reply"))
    (item,) = json.loads(run_cli("ls", "--json")[1])
    assert [each["kind"] for each in item["controller"] + item["troubles"]] == [
        "router",
        "unreachable",
    ]
    problems = observe(Status(None, router_error="no reply", engine_error="EACCES")).problems
    assert [problem.key.kind for problem in problems] == ["engine", "router"]


def test_the_last_backup_is_only_a_note_and_a_metric(run_cli, set_status):
    last_backup = Condition("note", "last_backup", "Not included: data", age_s=120.0)
    fields = status_of(Case(router={"conditions": [last_backup.to_json()]}))
    set_status(**fields)
    assert re.search("last backup: 2.* ago. Not included: data", run_cli("ls")[2])
    status = RouterStatus.from_json(fields)
    assert (diagnose_controller(status), observe(Status(status)).problems) == ([], [])
    samples = {each.name: each.samples for each in RouterCollector(status, {}).collect()}
    assert [sample.value for sample in samples["funker_backup_age_seconds"]] == [120.0]
