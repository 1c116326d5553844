"""The working-day fault test: classifying errors, and deciding which ones a fault explains."""

from __future__ import annotations

import dataclasses
import errno
import http.client
import importlib
import json
import pkgutil
import urllib.error

import pytest
from websockets import Headers, InvalidStatus, Response

from funker.gateway.response.from_outcome import hint_for
from funker.mcp.tool_calls import tool_result
from funker.protocol.messages import Error
from funker.router.core.functions.catalogue import _OVERDUE_HINT
from tests.faults.harness import AGENT, GATEWAY, JOBS, ROUTER
from tests.faults.ledger import Started
from tests.journeys.day import report, symptoms, users
from tests.journeys.day.growth import SLACK, trends
from tests.journeys.day.judge import (
    BAD_VERSION,
    COSTS,
    judge,
    judge_controller_log,
    judge_jobs,
    judge_listings,
)
from tests.journeys.day.ledger import Call, Fault, Job, Listing, Operation, Usage
from tests.journeys.day.symptoms import CALLEE_LOST, DISCONNECTED, REPLICA_LOST, TIMEOUT, WRONG
from tests.journeys.day.user import User

DEADLOCK_MESSAGE = "a and b wait for each other: deadlock, all replicas are held by waiting calls"
NODE_LOSS = Fault("node", "node2", 1000.0, 1030.0)


def test_each_user_has_a_name_of_its_own() -> None:
    for module in pkgutil.iter_modules(users.__path__):
        importlib.import_module(f"{users.__name__}.{module.name}")
    with pytest.raises(TypeError, match="both have a user called buyer"):
        type("Buyer", (User,), {})


# Symptoms


@pytest.mark.parametrize(
    ("error", "symptom"),
    [
        (AssertionError("a failing release serves"), WRONG),
        (KeyError("id"), WRONG),
        (FileNotFoundError(errno.ENOENT, "no source"), WRONG),
        (ConnectionResetError(), DISCONNECTED),
        (http.client.IncompleteRead(b""), DISCONNECTED),
        (OSError(errno.EHOSTUNREACH, "No route to host"), DISCONNECTED),
        (urllib.error.URLError(ConnectionRefusedError()), DISCONNECTED),
        (TimeoutError(), TIMEOUT),
        (symptoms.Failure("queue_full", "", 0.0), "queue_full"),
        (
            InvalidStatus(
                Response(503, "", Headers(), b'{"error": "router_unavailable", "message": ""}')
            ),
            symptoms.NO_ROUTER,
        ),
        (InvalidStatus(Response(200, "", Headers())), WRONG),
    ],
)
def test_the_symptom_of_an_exception(error, symptom) -> None:
    assert symptoms.of_exception(error) == symptom


def refusal(code, message=""):
    return json.dumps({"error": code, "message": message})


@pytest.mark.parametrize(
    ("status", "body", "symptom"),
    [
        (200, refusal("replica_lost"), WRONG),
        (502, refusal("replica_lost"), REPLICA_LOST),
        (502, f"<p>{hint_for(Error(code='replica_lost', message=''), 'shop')}</p>", REPLICA_LOST),
        (500, refusal("function_error", "KeyError: 'soup'"), "function_error"),
        (500, refusal("function_error", "ReplicaLost: the replica is gone"), CALLEE_LOST),
        (503, refusal("router_unavailable", "the gateway is shutting down"), DISCONNECTED),
        (503, refusal("router_unavailable", "no router answers"), "router_unavailable"),
        (500, refusal("function_error", f"QueueFull: {DEADLOCK_MESSAGE}"), symptoms.DEADLOCK),
        (503, refusal("queue_full", "1000 calls wait"), "queue_full"),
        (503, '{"jsonrpc": "2.0", "error": {"message": "no router at x"}}', symptoms.NO_ROUTER),
        (404, refusal("function_not_found", "no function 'shop'"), "function_not_found"),
        (404, refusal("function_not_found", _OVERDUE_HINT), symptoms.NOT_YET_KNOWN),
        (502, "Bad Gateway", "HTTP 502"),
        (500, "[]", "HTTP 500"),
    ],
)
def test_the_symptom_of_an_unexpected_response(status, body, symptom) -> None:
    assert symptoms.of_response(status, body) == symptom


@pytest.mark.parametrize(
    ("exit_code", "output", "symptom"),
    [
        (0, "", WRONG),
        (125, "warning: slow\nerror: replica_lost: the replica is gone", REPLICA_LOST),
        (125, "error: router_unavailable: no answer", "router_unavailable"),
        (125, "error: the swarm has no leader", symptoms.UNAVAILABLE),
        (1, "error: till: can't be loaded", "exit 1"),
        (1, "error: till runs, but doesn't reply to pings after 15s", symptoms.UNVERIFIED),
    ],
)
def test_the_symptom_of_an_unexpected_exit_code(exit_code, output, symptom) -> None:
    assert symptoms.of_command(exit_code, output) == symptom


@pytest.mark.parametrize(
    ("code", "message", "symptom"),
    [
        ("replica_lost", "the replica is gone", REPLICA_LOST),
        ("function_error", "KeyError: 'replica'", "tool error"),
    ],
)
def test_the_symptom_of_a_failed_tool(code, message, symptom) -> None:
    result = json.dumps(tool_result(Error(code=code, message=message)))
    assert symptoms.of_tool_error(result) == symptom


# Promises


def runs(*keys, node=""):
    return [Started(key=key, run=str(number), at=3.0, node=node) for number, key in enumerate(keys)]


def kinds(violations):
    return [violation.kind for violation in violations]


def failed(symptom, at, ended, **fields):
    return Operation("ann", "key", at, ended=ended, error="failed", symptom=symptom, **fields)


def test_each_promise_has_to_be_kept_once() -> None:
    operations = [
        Operation("ann", "kept", 1.0, ended=2.0),
        Operation("ann", "lost", 1.0, ended=2.0),
        Operation("ann", "twice", 1.0, ended=2.0),
        Operation("ann", "retried", 1.0, ended=2.0, idempotent=True),
        Operation("ann", "not accepted", 1.0, ended=2.0, optional=True),
    ]
    violations = judge(
        operations, runs("kept", "twice", "twice", "retried", "retried", "stray-1"), []
    )
    assert [(violation.user, violation.kind) for violation in violations] == [
        ("ann", "lost"),
        ("ann", "doubled"),
        ("stray", "doubled"),
    ]


@pytest.mark.parametrize("kind", [*COSTS, BAD_VERSION])
def test_no_trouble_excuses_a_wrong_result_or_a_second_run(kind) -> None:
    faults = [Fault(kind, "node2", 1000.0, 1030.0)]
    violations = judge([failed(WRONG, 999.0, 1001.0)], runs("key", "key", node="node2"), faults)
    assert kinds(violations) == ["doubled", "wrong"]


@pytest.mark.parametrize(
    ("kind", "symptom", "at", "ended", "is_excused"),
    [
        ("gateway", DISCONNECTED, 900.0, 1000.1, True),
        ("gateway", DISCONNECTED, 1009.0, 1009.1, True),
        ("gateway", DISCONNECTED, 1011.0, 1011.1, False),
        ("gateway", DISCONNECTED, 900.0, 999.0, False),
        ("gateway", TIMEOUT, 999.0, 1089.0, False),
        ("gateway", REPLICA_LOST, 999.0, 1001.0, False),
        ("gateway", symptoms.UNAVAILABLE, 999.0, 1001.0, False),
        ("agent", symptoms.UNAVAILABLE, 999.0, 1001.0, True),
        ("router", DISCONNECTED, 999.0, 1001.0, False),
        ("router", "router_unavailable", 999.0, 1001.0, False),
        ("drain", DISCONNECTED, 1044.0, 1044.1, True),
        ("drain", REPLICA_LOST, 999.0, 1001.0, False),
        ("drain", symptoms.NO_ROUTER, 1004.0, 1012.0, True),
        ("node", symptoms.NO_ROUTER, 1004.0, 1012.0, False),
        ("node", symptoms.UNAVAILABLE, 1001.0, 1021.0, True),
        ("node", symptoms.UNAVAILABLE, 1066.0, 1067.0, True),
        ("node", symptoms.UNAVAILABLE, 1091.0, 1092.0, False),
        ("node", DISCONNECTED, 1099.0, 1099.1, True),
        ("node", REPLICA_LOST, 999.0, 1020.0, True),
        ("node", REPLICA_LOST, 1040.0, 1050.0, False),
        ("node", CALLEE_LOST, 999.0, 1020.0, True),
        ("node", TIMEOUT, 999.0, 1089.0, True),
        ("node", TIMEOUT, 1040.0, 1130.0, False),
        ("node", symptoms.DEADLOCK, 1020.0, 1040.0, True),
        ("node", symptoms.DEADLOCK, 1101.0, 1121.0, False),
        ("drain", symptoms.DEADLOCK, 1001.0, 1021.0, False),
        ("node", "queue_full", 1020.0, 1040.0, False),
        ("node", "function_error", 999.0, 1001.0, False),
        ("node", "deadline_exceeded", 999.0, 1060.0, False),
        (BAD_VERSION, DISCONNECTED, 999.0, 1001.0, False),
    ],
)
def test_a_fault_excuses_only_its_own_symptoms_at_its_own_time(
    kind, symptom, at, ended, is_excused
) -> None:
    violations = judge([failed(symptom, at, ended)], [], [Fault(kind, "node2", 1000.0, 1030.0)])
    assert kinds(violations) == ([] if is_excused else ["failed"])


@pytest.mark.parametrize(("at", "expected"), [(1099.0, []), (1101.0, ["failed"])])
def test_a_change_of_the_gateways_is_an_excuse_until_the_command_ends(at, expected) -> None:
    change = Fault("gateways", "", 1000.0, 1100.0)
    assert kinds(judge([failed(DISCONNECTED, at, at + 0.1)], [], [change])) == expected


def test_a_traceback_in_the_controllers_log_is_a_fault() -> None:
    assert kinds(judge_controller_log(["started"], 1.0)) == []
    assert kinds(judge_controller_log(["Traceback (most recent call last):"], 1.0)) == ["failed"]


def test_a_fault_during_an_earlier_request_of_the_promise_is_no_excuse() -> None:
    operation = failed(DISCONNECTED, 990.0, 1060.0, since=1059.0)
    assert kinds(judge([operation], [], [Fault("gateway", "", 1000.0)])) == ["failed"]


@pytest.mark.parametrize(("node", "expected"), [("node2", []), ("node3", ["failed"])])
def test_a_lost_node_excuses_only_calls_that_ran_there(node, expected) -> None:
    operation = failed(REPLICA_LOST, 999.0, 1020.0)
    assert kinds(judge([operation], runs("key", node=node), [NODE_LOSS])) == expected


# Jobs


def lost_job(id="a", **fields):
    return Job(id, "packer", "lost", started=999.0, ended=1020.0, **fields)


@pytest.mark.parametrize(
    ("ran", "jobs", "expected"),
    [
        (1, [lost_job("b")], []),
        (0, [lost_job("a"), lost_job("b")], []),
        (0, [lost_job("b")], ["lost"]),
        (1, [lost_job("other", input='{"key": "event"}')], ["lost"]),
        (1, [Job("b", "packer", "done")], ["lost"]),
        (1, [Job("b", "packer", "waiting")], ["lost"]),
    ],
)
def test_each_job_of_an_event_runs_or_is_listed_as_lost(ran, jobs, expected) -> None:
    event = Operation("ann", "event", 999.0, runs=2, jobs=["a", "b"], ended=999.5)
    assert kinds(judge([event], runs(*["event"] * ran), [NODE_LOSS], jobs)) == expected


@pytest.mark.parametrize(
    ("fields", "job", "expected"),
    [
        ({}, lost_job(input='{"key": "letter.1"}'), []),
        ({}, lost_job(input='{"key": "letter.12"}'), ["lost"]),
        ({"due": 960.0}, lost_job(source="schedule:tick@960"), []),
        ({"due": 960.0}, lost_job(source="schedule:tick@1020"), ["lost"]),
        ({"runs": 2, "jobs": ["a"]}, lost_job(has_callback=True), []),
        ({"jobs": ["a"]}, lost_job("b", source="callback:a:1"), []),
    ],
)
def test_a_lost_job_accounts_only_for_its_own_promise(fields, job, expected) -> None:
    operation = Operation("ann", "letter.1", 999.0, ended=999.5, **fields)
    assert kinds(judge([operation], [], [NODE_LOSS], [job])) == expected


def test_a_job_may_only_fail_by_being_lost_with_a_node() -> None:
    jobs = [
        lost_job("with the node"),
        Job("later", "packer", "lost", started=1200.0, ended=1220.0),
        Job("dead", "packer", "dead", started=999.0, ended=1020.0),
        Job("done", "packer", "done", started=1.0, ended=2.0),
    ]
    assert [violation.message.split()[2] for violation in judge_jobs(jobs, [NODE_LOSS])] == [
        "later",
        "dead",
    ]


# `funker ls`

BAD_MENU = Fault(BAD_VERSION, "menu", 100.0, 300.0)
FAILED_CALLS = [Call("menu", at, failed=True) for at in (101.0, 102.0, 103.0)]


def listing(began, *problems, controller=(), seconds=1.0):
    menu = {
        "name": "menu",
        "troubles": [{"level": level, "kind": kind, "says": kind} for level, kind in problems],
        "controller": [{"says": message} for message in controller],
    }
    return Listing(began, began + seconds, [menu])


def complaints(*listings, faults=(), calls=(), operations=(), jobs=()):
    records = {"faults": faults, "calls": calls, "operations": operations, "jobs": jobs}
    return [
        violation.message
        for violation in judge_listings(listings, users={"menu": {"ann"}}, **records)
    ]


@pytest.mark.parametrize(
    ("seen", "calls", "is_fault"),
    [
        (listing(170.0), FAILED_CALLS, True),
        (listing(170.0, ("note", "asleep")), FAILED_CALLS, True),
        (listing(170.0, ("note", "errors")), FAILED_CALLS, False),
        (listing(170.0, ("bad", "errors")), FAILED_CALLS, False),
        (listing(170.0), FAILED_CALLS[:2], False),
        (listing(170.0), [Call("menu", 101.0, failed=False)] * 3, False),
        (listing(150.0, seconds=30.0), FAILED_CALLS, False),  # it may have asked at once
        (listing(290.0, seconds=30.0), FAILED_CALLS, False),  # or only after the rollback
    ],
)
def test_ls_has_to_report_the_failures_in_the_ledger(seen, calls, is_fault) -> None:
    expected = ["menu: calls fail, but it doesn't say so"] if is_fault else []
    assert complaints(seen, faults=[BAD_MENU], calls=calls) == expected


def test_ls_may_stop_reporting_once_the_repair_has_begun() -> None:
    repaired = Fault(BAD_VERSION, "menu", 100.0, 300.0, repair_began=290.0)
    assert complaints(listing(295.0), faults=[repaired], calls=FAILED_CALLS) == []
    assert complaints(listing(280.0), faults=[repaired], calls=FAILED_CALLS) != []


def test_ls_may_report_a_silent_controller_only_after_a_fault() -> None:
    seen = listing(170.0, controller=["no router"])
    assert complaints(seen, faults=[BAD_MENU], calls=FAILED_CALLS) == [
        "controller: nothing is wrong, but it says: no router"
    ]
    faults = [BAD_MENU, Fault("jobs", "", 165.0)]
    assert complaints(seen, faults=faults, calls=FAILED_CALLS) == []


@pytest.mark.parametrize(
    ("at", "kind", "records", "is_fault"),
    [
        (350.0, "errors", {"faults": [BAD_MENU]}, False),
        (370.0, "errors", {"faults": [BAD_MENU]}, True),
        (1050.0, "errors", {"faults": [NODE_LOSS]}, True),
        (1300.0, "errors", {"operations": [failed(REPLICA_LOST, 999.0, 1020.0)]}, False),
        (1500.0, "errors", {"operations": [failed(REPLICA_LOST, 999.0, 1020.0)]}, True),
        (1500.0, "circle", {"operations": [failed(symptoms.DEADLOCK, 999.0, 1020.0)]}, False),
        (1700.0, "circle", {"operations": [failed(symptoms.DEADLOCK, 999.0, 1020.0)]}, True),
        (1500.0, "circle", {"operations": [failed(REPLICA_LOST, 999.0, 1020.0)]}, True),
        (1050.0, "start", {"faults": [NODE_LOSS]}, False),
        (1200.0, "start", {"faults": [NODE_LOSS]}, True),
        (1050.0, "jobs", {"faults": [NODE_LOSS], "jobs": [lost_job()]}, True),
        (9000.0, "jobs", {"jobs": [Job("a", "menu", "lost", ended=1020.0)]}, False),
    ],
)
def test_an_alarm_of_ls_needs_a_cause_in_the_ledger(at, kind, records, is_fault) -> None:
    expected = [f"menu: nothing is wrong, but it says: {kind}"] if is_fault else []
    assert complaints(listing(at, ("bad", kind)), **records) == expected


def test_a_lasting_false_alarm_is_one_fault() -> None:
    alarm = ("bad", "errors")
    seen = [listing(10.0, alarm), listing(20.0, alarm), listing(30.0), listing(40.0, alarm)]
    assert len(complaints(*seen)) == 2


# Leaks


def life(module, resource, amount, replicas=lambda _: 0, pid=lambda _: 1, functions=lambda _: 0):
    """Return a sample for every 10 s of 20 minutes. The functions get the seconds."""
    nothing = dict.fromkeys(SLACK, 0.0)
    return [
        Usage(at, module, pid(at), replicas(at), {**nothing, resource: amount(at)}, functions(at))
        for at in range(0, 1200, 10)
    ]


def as_standby(samples, *, until):
    return [dataclasses.replace(each, is_standby=each.at < until) for each in samples]


def rising(at):
    return at // 60


@pytest.mark.parametrize(
    ("samples", "is_leak"),
    [
        pytest.param(life(ROUTER, "descriptors", rising), True, id="one a minute"),
        pytest.param(life(ROUTER, "descriptors", rising, rising), False, id="one a replica"),
        pytest.param(life(AGENT, "descriptors", lambda at: 3 * rising(at), rising), False),
        pytest.param(life(AGENT, "descriptors", lambda at: 4 * rising(at), rising), True),
        pytest.param(
            life(ROUTER, "descriptors", lambda _: 50, lambda at: 20 - rising(at)),
            True,
            id="kept after the replicas have left",
        ),
        pytest.param(
            as_standby(
                life(ROUTER, "descriptors", lambda _: 14, lambda at: 60 - rising(at)), until=1200
            ),
            False,
            id="a standby router has no replicas",
        ),
        pytest.param(
            as_standby(life(ROUTER, "rss", lambda at: min(max(at - 600, 0), 300) / 30), until=600),
            False,
            id="a standby router takes over, and warms up",
        ),
        pytest.param(
            as_standby(life(ROUTER, "rss", rising), until=300),
            True,
            id="a router leaks after it has taken over",
        ),
        pytest.param(life(AGENT, "descriptors", rising, functions=rising), False),
        pytest.param(life(ROUTER, "descriptors", rising, functions=rising), True),
        pytest.param(life("dockerd", "descriptors", lambda at: 10 * rising(at), rising), False),
        pytest.param(life("dockerd", "descriptors", lambda at: 10 * rising(at)), True),
        pytest.param(
            life(ROUTER, "descriptors", lambda at: at % 300 / 10, pid=lambda at: at // 300),
            True,
            id="freed by each restart",
        ),
        pytest.param(life(GATEWAY, "descriptors", lambda at: 30 + at // 140), False),
        pytest.param(life(GATEWAY, "descriptors", lambda at: 30 + at // 30), True),
        pytest.param(life(JOBS, "rss", rising), True, id="a megabyte a minute"),
        pytest.param(life(JOBS, "rss", lambda at: min(at, 400) / 20), False, id="a cache fills"),
        pytest.param(life(JOBS, "rss", lambda at: 9 * (at > 900)), False, id="a single step"),
        pytest.param(
            life(ROUTER, "descriptors", lambda at: rising(at) * bool(at % 30)),
            False,
            id="more requests, which all end",
        ),
    ],
)
def test_a_leak_is_steady_growth_that_replicas_do_not_explain(samples, is_leak) -> None:
    assert any(trend.is_leak for trend in trends(samples)) == is_leak


def test_the_report_names_processes_that_ended_before_a_memory_leak_could_show() -> None:
    killed = life(JOBS, "rss", rising, pid=lambda at: at // 300)
    assert report.unmeasured([*killed, *life(ROUTER, "rss", rising)]).endswith(f": {JOBS}")
