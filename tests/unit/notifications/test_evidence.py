"""Each kind of problem quotes its own evidence, and not that of another problem."""

import inspect
import json
import re
from dataclasses import replace
from typing import get_args

import pytest

from funker.backends.swarm.install.job_store import diagnosis
from funker.notifications.problems import MAX_TEXT_CHARS, Status, observe
from funker.protocol.conditions import Condition, ControllerKind, causes
from funker.protocol.status import (
    CrashLoop,
    FunctionStatus,
    RecentCalls,
    RouterStatus,
)
from funker.reconciler.planner import Planner
from funker.telemetry import disk_space, function_conditions
from funker.telemetry.latency_regression import Latency
from tests.conditions import failure
from tests.unit.backends.swarm.fake_swarm import NODES

#: One caller has passed a bad argument. No message may take that for its cause.
TYPO = RecentCalls(calls=900, errors=1, error="ValueError: a typo", good=1)
WORKING = FunctionStatus(wanted=1, running=1, version=2, recent=TYPO)
LATEST = {"count": 1, "last_at": 5.0, "latest": {"id": "4f" * 16, "error": "OSError: no login"}}


def controller(*reports, functions=(), **fields):
    functions = {"pay": WORKING, **dict(functions)}
    fields = {"uptime_s": 999, "gateway_age_s": 1, **fields}
    return Status(RouterStatus(functions=functions, conditions=[*reports], **fields))


def pay(*reports, **fields):
    return controller(*reports, functions={"pay": replace(WORKING, **fields)})


def jobs(**counts):
    return controller()._replace(failed_jobs={"failed": {}, "unauthorized": {}, **counts})


#: The function, the kind, the status that has only this problem, and what the message must have.
CASES = [
    ("", "engine", controller()._replace(engine_error="EACCES"), "can't reach the engine: EACCES"),
    ("", "router", Status(None, router_error="no reply"), "isn't responding: no reply"),
    ("", "reconciler", controller(snapshot_age_s=99), "the reconciler isn't responding"),
    ("", "gateway", controller(gateway_age_s=99), "the gateway isn't responding"),
    ("", "jobs", controller(jobs_age_s=99), "the job service isn't responding"),
    ("", "jobs", controller(failure("jobs", "bad URL"), jobs_age_s=99), "bad URL: repair it"),
    ("", "disk", controller(disk_space.JOB_STORE_FULL), "the disk of the job store"),
    ("", "disk", controller(disk_space.REGISTRY_FULL), "the disk of the registry"),
    *(
        ("", kind, controller(failure(kind, "the reason")), "the reason: repair it")
        for kind in (
            "store",
            "backup",
            "paused",
            "node",
            "registry",
            "pull",
            "address",
            "certificates",
        )
    ),
    ("", "unauthorized", jobs(unauthorized={"pay": LATEST}), f"Job {'4f' * 16}: OSError"),
    ("pay", "start", pay(failing="ImportError: stripe"), "Can't start: ImportError: stripe"),
    ("pay", "start", pay(running=0, conditions=causes("missing", "no node")), "start: no node"),
    ("pay", "start", pay(failure("image", "it is gone", "pay"), running=0), "start: it is gone"),
    ("pay", "start", pay(unready="refused", waiting_s=99), "its task isn't ready: refused"),
    ("pay", "crash", pay(crash_loop=CrashLoop(how="exited with status 3")), "exited with status 3"),
    ("pay", "unhealthy", pay(unhealthy=1, health_problem="/up hangs"), "Unhealthy: /up hangs"),
    ("pay", "circle", pay(circle=("pay", "tax")), "pay and tax wait for each other"),
    (
        "pay",
        "errors",
        pay(recent=RecentCalls(calls=200, errors=50, error="KeyError: 'card'")),
        "25 % fail: KeyError: 'card'",
    ),
    *(
        ("pay", kind, pay(failure(kind, "the reason", "pay")), "pay: the reason")
        for kind in ("schedule", "due", "unpushed")
    ),
    ("pay", "jobs", jobs(failed={"pay": LATEST}), f"1 failed job. Job {'4f' * 16}: OSError: no"),
    ("pay", "jobs", jobs(failed={"pay": LATEST | {"count": 3}}), "3 failed jobs. The latest is 4f"),
    ("pay", "jobs", jobs(failed={"pay": {"count": 1, "last_at": 5.0}}), "1 failed job"),
    (
        "pay",
        "rollback",
        pay(rolled_back="Rolled back from 3 to 2", rollback_id="3"),
        "Rolled back from 3 to 2",
    ),
]


@pytest.mark.parametrize(("function", "kind", "status", "evidence"), CASES)
def test_a_message_quotes_the_evidence_of_its_own_problem(function, kind, status, evidence):
    (problem,) = observe(status).problems
    assert problem.key[:2] == (function, kind)
    assert problem.message.startswith(f"{function}: " if function else "")
    assert evidence in problem.message
    assert "typo" not in problem.message


def test_the_table_has_each_kind_of_condition_that_is_reported():
    of_functions = re.findall(
        r'Condition\(\s*"bad",\s*"(\w+)"', inspect.getsource(function_conditions)
    )
    of_controller = {*get_args(ControllerKind)} - {"last_backup"}
    assert "crash" in of_functions
    kinds = {(bool(function), kind) for function, kind, _, _ in CASES}
    assert {(True, kind) for kind in of_functions} <= kinds
    assert {(False, kind) for kind in of_controller} <= kinds


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("tax: KeyError: 'rate'", "pay: Every call fails because of tax"),
        ("KeyError: 'rate'", "pay: Every call fails because of tax"),
        ("SyntaxError: line 3", "pay: Every call fails: SyntaxError: line 3"),
        ("KeyError: 'tax_id'", "pay: Every call fails: KeyError: 'tax_id'"),
    ],
)
def test_a_callee_is_the_cause_only_if_the_error_comes_from_it(error, expected):
    functions = {
        name: replace(WORKING, recent=RecentCalls(calls=50, errors=50, error=text))
        for name, text in (("pay", error), ("tax", "KeyError: 'rate'"))
    }
    latencies = {"pay": Latency(spent={"tax": 10})}
    conditions = function_conditions.diagnose_functions(functions, latencies)
    status = controller(functions=functions)._replace(conditions=conditions)
    assert observe(status).problems[0].message == expected


def test_a_long_reason_doesn_t_truncate_the_remedy():
    hint = f"`docker node rm {'node-' * 30}`"
    (problem,) = observe(controller(failure("node", "x" * 200)._replace(hint=hint))).problems
    assert problem.message.endswith(hint)
    (problem,) = observe(controller(failure("store", "x" * 999))).problems
    assert len(problem.message) == MAX_TEXT_CHARS
    assert problem.message.endswith("…: repair it")


def test_failed_jobs_that_weren_t_counted_aren_t_resolved():
    (problem,) = observe(jobs(failed={"pay": LATEST})).problems
    assert observe(jobs()).covers(problem)
    assert not observe(jobs(is_partial=True)).covers(problem)


def test_a_job_service_on_a_lost_node_gets_the_advice_of_ls_and_not_that_of_a_log():
    lost = {**NODES[1], "Status": {"State": "down"}, "Spec": {"Labels": {"funker.jobs": "here"}}}
    planner = Planner()
    jobs = {"TaskTemplate": {"Placement": {"Constraints": ["node.labels.funker.jobs==here"]}}}
    planner.jobs_problem = error = diagnosis.diagnose({"Spec": jobs}, [], [lost], now=0)
    reports = map(Condition.from_json, json.loads(planner.snapshot(0.0, 0.0))["conditions"])
    (problem,) = observe(controller(*reports, jobs_age_s=99)).problems
    assert problem.message == f"{error.message}: {error.hint}"
    assert "`funker up --new-jobs`" in problem.message
