"""An error needs a fault that allows its symptom at its time, within the fault's error budget."""

import pytest

from tests.faults import kinds, symptoms
from tests.faults.judge import excuses, judge
from tests.faults.kinds import AGENT, BAD_VERSION, DRAIN, GATEWAY, GATEWAY_COUNT, NODE_LOSS, ROUTER
from tests.faults.ledger import Job, Ledger
from tests.faults.symptoms import CALLEE_LOST, DISCONNECTED, REPLICA_LOST, TIMEOUT, WRONG
from tests.unit.faults.ledgers import LENIENT, add_operation, fault, violation_kinds, with_errors

ALL_ROLES = [kinds.HAD_ROUTER, kinds.HAD_ONLY_ROUTER, kinds.WAS_LEADER]
KINDS_WITH_EXCUSES = sorted({kind for excuse in excuses.ERRORS for kind in excuse.faults})


@pytest.mark.parametrize("kind", [*KINDS_WITH_EXCUSES, ROUTER, BAD_VERSION])
def test_no_fault_excuses_a_wrong_result_or_a_second_run(kind):
    ledger = with_errors(WRONG, fault(kind, roles=ALL_ROLES), nodes=["node2", "node2"])
    assert violation_kinds(ledger) == ["duplicate", "wrong"]


@pytest.mark.parametrize(
    ("kind", "symptom", "at", "ended", "is_excused"),
    [
        (GATEWAY, DISCONNECTED, 900.0, 1000.1, True),
        (GATEWAY, DISCONNECTED, 1009.0, 1009.1, True),
        (GATEWAY, DISCONNECTED, 1011.0, 1011.1, False),
        (GATEWAY, DISCONNECTED, 900.0, 999.0, False),
        (GATEWAY, TIMEOUT, 999.0, 1089.0, False),
        (GATEWAY, REPLICA_LOST, 999.0, 1001.0, False),
        (GATEWAY, symptoms.UNAVAILABLE, 999.0, 1001.0, False),
        (AGENT, symptoms.UNAVAILABLE, 999.0, 1001.0, True),
        (ROUTER, DISCONNECTED, 999.0, 1001.0, False),
        (ROUTER, "router_unavailable", 999.0, 1001.0, False),
        (DRAIN, DISCONNECTED, 1044.0, 1044.1, True),
        (DRAIN, REPLICA_LOST, 999.0, 1001.0, False),
        (DRAIN, symptoms.NO_ROUTER, 1004.0, 1012.0, True),
        (NODE_LOSS, symptoms.NO_ROUTER, 1004.0, 1012.0, False),
        (NODE_LOSS, symptoms.UNAVAILABLE, 1001.0, 1021.0, True),
        (NODE_LOSS, symptoms.UNAVAILABLE, 1066.0, 1067.0, True),
        (NODE_LOSS, symptoms.UNAVAILABLE, 1091.0, 1092.0, False),
        (NODE_LOSS, DISCONNECTED, 1099.0, 1099.1, True),
        (NODE_LOSS, REPLICA_LOST, 999.0, 1020.0, True),
        (NODE_LOSS, REPLICA_LOST, 1040.0, 1050.0, False),
        (NODE_LOSS, CALLEE_LOST, 999.0, 1020.0, True),
        (NODE_LOSS, TIMEOUT, 999.0, 1089.0, True),
        (NODE_LOSS, TIMEOUT, 1040.0, 1130.0, False),
        (NODE_LOSS, symptoms.DEADLOCK, 1020.0, 1040.0, True),
        (NODE_LOSS, symptoms.DEADLOCK, 1101.0, 1121.0, False),
        (DRAIN, symptoms.DEADLOCK, 1001.0, 1021.0, False),
        (NODE_LOSS, "queue_full", 1020.0, 1040.0, False),
        (NODE_LOSS, "function_error", 999.0, 1001.0, False),
        (NODE_LOSS, "deadline_exceeded", 999.0, 1060.0, False),
        (BAD_VERSION, DISCONNECTED, 999.0, 1001.0, False),
        (NODE_LOSS, REPLICA_LOST, 999.0, 1101.0, False),
        (NODE_LOSS, symptoms.USER_CRASHED, 999.0, 1001.0, False),
    ],
)
def test_a_fault_excuses_only_its_own_symptoms_at_its_own_time(
    kind, symptom, at, ended, is_excused
):
    ledger = with_errors(symptom, fault(kind, roles=ALL_ROLES), at=at, ended=ended)
    assert violation_kinds(ledger) == ([] if is_excused else ["failed"])


@pytest.mark.parametrize(
    ("kind", "symptom", "role"),
    [
        (NODE_LOSS, symptoms.UNAVAILABLE, kinds.WAS_LEADER),
        (DRAIN, symptoms.UNAVAILABLE, kinds.HAD_ONLY_ROUTER),
        (DRAIN, symptoms.NO_ROUTER, kinds.HAD_ONLY_ROUTER),
    ],
)
def test_some_errors_are_excused_only_if_the_node_had_a_certain_role(kind, symptom, role):
    other_roles = [other for other in ALL_ROLES if other != role]
    assert violation_kinds(with_errors(symptom, fault(kind, roles=[role]))) == []
    assert violation_kinds(with_errors(symptom, fault(kind, roles=other_roles))) == ["failed"]


@pytest.mark.parametrize(("at", "expected"), [(1099.0, []), (1101.0, ["failed"])])
def test_a_change_of_the_gateways_is_an_excuse_until_the_command_ends(at, expected):
    ledger = with_errors(DISCONNECTED, fault(GATEWAY_COUNT, ended=1100.0), at=at, ended=at + 0.1)
    assert violation_kinds(ledger) == expected


def test_a_fault_during_an_earlier_request_of_the_operation_is_no_excuse():
    ledger = with_errors(DISCONNECTED, fault(GATEWAY), at=990.0, ended=1060.0, since=1059.0)
    assert violation_kinds(ledger) == ["failed"]


@pytest.mark.parametrize(("node", "expected"), [("node2", []), ("node3", ["failed"])])
def test_a_lost_node_excuses_only_calls_that_ran_there(node, expected):
    assert violation_kinds(with_errors(REPLICA_LOST, fault(NODE_LOSS), nodes=[node])) == expected


@pytest.mark.parametrize(
    ("symptom", "injected", "budget"),
    [
        pytest.param(REPLICA_LOST, fault(NODE_LOSS), 4, id="one for each slot"),
        pytest.param(REPLICA_LOST, fault(NODE_LOSS, sent_ahead=3), 7, id="and those sent ahead"),
        pytest.param(REPLICA_LOST, fault(kinds.REPLICA, sent_ahead=3), 7, id="to a killed replica"),
        pytest.param(
            symptoms.FUNCTION_CRASHED,
            fault(kinds.WORKER, sent_ahead=3),
            4,
            id="but not to a killed worker",
        ),
        pytest.param(CALLEE_LOST, fault(NODE_LOSS), 4, id="nested calls, too"),
        pytest.param(
            REPLICA_LOST,
            fault(NODE_LOSS, slots_by_function={"pay": 1, "shop": 3}),
            1,
            id="only the slots of the call's function",
        ),
        pytest.param(
            REPLICA_LOST,
            fault(NODE_LOSS, slots_by_function={"shop": 4}),
            0,
            id="none if the function wasn't there",
        ),
        pytest.param(
            REPLICA_LOST,
            fault(NODE_LOSS, roles=[kinds.HAD_ROUTER], slots_by_function={}),
            10,
            id="one for each caller if the router was there",
        ),
        pytest.param(DISCONNECTED, fault(NODE_LOSS), 10 + 100, id="callers, and one a second"),
        pytest.param(DISCONNECTED, fault(GATEWAY), 10 + 10, id="a gateway is back sooner"),
    ],
)
def test_a_fault_excuses_no_more_errors_than_its_budget(symptom, injected, budget):
    ledger = with_errors(symptom, injected, count=budget + 2, function="pay")

    verdict = judge(ledger, LENIENT)

    assert verdict.excused.total() == budget
    assert ["over the error budget" in each.message for each in verdict.violations] == [True] * 2


def lost_job(id="a", **fields):
    return Job(id, "packer", "lost", started=999.0, ended=1020.0, **fields)


def test_lost_jobs_and_lost_calls_share_the_budget_of_a_node():
    ledger = with_errors(REPLICA_LOST, fault(NODE_LOSS), count=3)
    ledger.jobs.append(lost_job("a"))
    assert violation_kinds(ledger) == []
    ledger.jobs.append(lost_job("b"))
    assert violation_kinds(ledger) == ["failed"]


def test_a_job_may_only_fail_by_being_lost_with_a_node():
    jobs = [
        lost_job("with the node"),
        Job("later", "packer", "lost", started=1200.0, ended=1220.0),
        Job("dead", "packer", "dead", started=999.0, ended=1020.0),
        Job("done", "packer", "done", started=1.0, ended=2.0),
    ]
    verdict = judge(Ledger(jobs=jobs, faults=[fault(NODE_LOSS)]), LENIENT)
    failed = [each.message.partition("the job ")[2].split()[0] for each in verdict.violations]
    assert failed == ["dead", "later"]


@pytest.mark.parametrize(
    ("run_count", "fields", "expected"),
    [
        (1, {}, []),
        (0, {}, ["lost"]),
        (2, {}, ["duplicate"]),
        (2, {"idempotent": True}, []),
        (0, {"optional": True}, []),
        (1, {"runs": 0}, ["duplicate"]),
    ],
)
def test_accepted_work_runs_exactly_once(run_count, fields, expected):
    ledger = add_operation(Ledger(), nodes=["node1"] * run_count, **fields)
    assert violation_kinds(ledger) == expected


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
def test_each_job_of_an_event_runs_or_is_listed_as_lost(ran, jobs, expected):
    ledger = Ledger(jobs=jobs, faults=[fault(NODE_LOSS)])
    add_operation(ledger, "event", runs=2, jobs=["a", "b"], nodes=["node1"] * ran)
    assert violation_kinds(ledger) == expected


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
def test_a_lost_job_accounts_only_for_its_own_operation(fields, job, expected):
    ledger = add_operation(Ledger(jobs=[job], faults=[fault(NODE_LOSS)]), "letter.1", **fields)
    assert violation_kinds(ledger) == expected
