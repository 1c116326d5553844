"""The judge on the ledgers of fault campaigns, in which callers and functions record each call."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults import kinds
from tests.faults.judge import judge
from tests.faults.judge.excuses import LOST_CALL_REPORTED_S
from tests.faults.judge.operations import check_schedule
from tests.faults.judge.verdict import Rules
from tests.faults.ledger import Fault, Ledger, Operation, Outcome, Run, RunEnd

KILLED = Fault(
    kind=kinds.REPLICA, function="once", began=1.2, ended=1.3, replica="once.1.x", slots=1
)


class LedgerBuilder:
    """By default, a call of `once` begins at 1 s, and its run ends at 2 s."""

    def __init__(self):
        self.ledger = Ledger()

    def call(self, key="a", **fields):
        fields = {"function": "once", "expected": f"result of {key}", "at": 1.0, **fields}
        self.ledger.operations.append(Operation(key=key, **fields))
        return self

    def run(self, key="a", id="r1", *, end=2.0):
        self.ledger.runs.append(Run(key=key, id=id, at=1.1))
        if end is not None:
            self.ledger.run_ends.append(RunEnd(key=key, id=id, at=end))
        return self

    def result(self, key="a", **fields):
        fields = {"value": f"result of {key}", "at": 2.1, **fields}
        self.ledger.outcomes.append(Outcome(key=key, **fields))
        return self

    def error(self, code, key="a", **fields):
        return self.result(key, code=code, value=None, **fields)

    def successes(self, count):
        """Add calls that succeed."""
        for number in range(count):
            self.call(f"ok-{number}").run(f"ok-{number}").result(f"ok-{number}")
        return self

    def verdict(self, *faults, **rules):
        return judge(replace(self.ledger, faults=[*faults]), Rules(**rules))

    def violations(self, *faults, **rules):
        return [violation.message for violation in self.verdict(*faults, **rules).violations]


def test_calls_that_ran_once_and_returned_their_results_are_accepted() -> None:
    verdict = LedgerBuilder().successes(3).verdict()
    assert (verdict.violations, verdict.calls, verdict.outcomes) == ([], 3, {"ok": 3})


def test_a_ledger_without_calls_is_rejected() -> None:
    assert LedgerBuilder().violations() == ["no data to check errors"]


def test_a_call_without_an_outcome_is_lost() -> None:
    assert LedgerBuilder().successes(200).call().run().violations() == [
        "a of once: 0 outcomes, not one"
    ]


def test_a_call_with_two_outcomes_is_rejected() -> None:
    builder = LedgerBuilder().call().run().result().result()
    assert builder.violations() == ["a of once: 2 outcomes, not one"]


def test_a_call_may_run_twice_only_if_it_is_idempotent() -> None:
    builder = LedgerBuilder().call().run(end=None).run(id="r2").result()
    (violation,) = builder.violations()
    assert violation.startswith("a of once: ran 2 times, not 1: after 0.10 s by ")
    again = LedgerBuilder().call(idempotent=True).run(end=None).run(id="r2").result()
    verdict = again.verdict()
    assert (verdict.violations, verdict.repeated) == ([], 1)


@pytest.mark.parametrize("value", [None, "", "result of b"])
def test_a_wrong_result_is_rejected(value: object) -> None:
    assert "wrong result" in LedgerBuilder().call().run().result(value=value).violations()[0]


@pytest.mark.parametrize("end", [None, 2.2])
def test_a_result_needs_a_run_that_finished_before_it(end: float | None) -> None:
    assert "from no finished run" in LedgerBuilder().call().run(end=end).result().violations()[0]


@pytest.mark.parametrize("missing", ["call", "run"])
def test_a_run_without_its_call_or_its_start_is_rejected(missing: str) -> None:
    if missing == "call":
        assert LedgerBuilder().successes(1).run().violations() == ["a: nobody requested this"]
    else:
        builder = LedgerBuilder().call().result()
        builder.ledger.run_ends.append(RunEnd(key="a", id="r1", at=2.0))
        assert "without having started" in builder.violations()[0]


def test_two_calls_with_the_same_key_are_rejected() -> None:
    builder = LedgerBuilder().call().call().run().result()
    assert any("same key" in violation for violation in builder.violations())


def test_a_call_with_a_retry_safe_error_must_not_have_run() -> None:
    lost = LedgerBuilder().successes(100).call().error("replica_lost", retry_safe=True)
    assert lost.violations(KILLED) == []
    assert lost.run(end=None).violations(KILLED) == [
        "a of once: replica_lost reports that it didn't start, but it did"
    ]


def test_a_killed_replica_excuses_replica_lost() -> None:
    builder = (
        LedgerBuilder()
        .successes(100)
        .call()
        .run(end=None)
        .error("replica_lost", replica="once.1.x")
    )
    verdict = builder.verdict(KILLED)
    assert verdict.violations == []
    assert verdict.outcomes == {"ok": 100, "replica_lost": 1}


@pytest.mark.parametrize(
    ("code", "more", "fault"),
    [
        ("replica_lost", {}, {"kind": "router"}),
        ("function_crashed", {}, {}),
        ("replica_lost", {"replica": "once.2.y"}, {}),
        ("replica_lost", {}, {"function": "again"}),
        ("replica_lost", {}, {"began": 2.2, "ended": 2.3}),
        ("replica_lost", {}, {"began": 0.8, "ended": 0.9}),
        ("replica_lost", {"at": 1.3 + LOST_CALL_REPORTED_S + 0.1}, {}),
    ],
    ids=["kind", "code", "replica", "function", "too early", "over before", "too late"],
)
def test_a_killed_replica_excuses_no_other_error(code, more, fault) -> None:
    builder = LedgerBuilder().successes(100).call().run(end=None).error(code, **more)
    (violation,) = builder.violations(replace(KILLED, **fault))
    assert violation.startswith(f"{code}, no fault allows it")


def test_a_killed_replica_excuses_no_error_of_an_idempotent_call() -> None:
    builder = (
        LedgerBuilder().successes(100).call(idempotent=True).run(end=None).error("replica_lost")
    )
    assert "replica_lost, no fault allows it" in builder.violations(KILLED)[0]


def test_an_idempotent_call_may_fail_shortly_after_a_router_outage() -> None:
    builder = (
        LedgerBuilder().successes(100).call(idempotent=True).run(end=None).error("replica_lost")
    )
    outage = Fault(kind=kinds.ROUTER_OUTAGE, began=-9, ended=-5)
    assert builder.violations(KILLED, outage) == []
    long_ago = Fault(kind=kinds.ROUTER_OUTAGE, began=-90, ended=-50)
    assert len(builder.violations(KILLED, long_ago)) == 1
    assert len(builder.violations(outage)) == 1


def test_one_fault_explains_one_error() -> None:
    builder = LedgerBuilder().successes(200)
    for key in ("a", "b"):
        builder.call(key).run(key, end=None).error("replica_lost", key)
    assert len(builder.violations(KILLED)) == 1
    other = replace(KILLED, replica="once.2.y")
    assert builder.violations(KILLED, other) == []


def test_a_fault_explains_one_error_for_each_slot() -> None:
    builder = LedgerBuilder().successes(300)
    for key in ("a", "b", "c"):
        builder.call(key).run(key, end=None).error("replica_lost", key)
    two = replace(KILLED, slots=2)
    assert len(builder.violations(two)) == 1


def test_a_killed_worker_does_not_excuse_init_failed() -> None:
    killed = replace(KILLED, kind=kinds.WORKER)
    fields = {"replica": "once.1.x", "retry_safe": True}
    assert (
        len(LedgerBuilder().successes(100).call().error("init_failed", **fields).violations(killed))
        == 1
    )


def test_an_outcome_long_after_the_last_fault_is_rejected_if_the_rules_set_a_timeout() -> None:
    late = LedgerBuilder().successes(1).call().run(end=12.0).result(at=12.1)
    assert late.violations(KILLED) == []
    (violation,) = late.violations(KILLED, outcome_timeout_s=10)
    assert violation == "a of once: ok only 10.8 s after the last fault"
    for fault in (replace(KILLED, began=5, ended=6), replace(KILLED, began=1, ended=13)):
        assert late.violations(KILLED, fault, outcome_timeout_s=10) == []


def test_a_killed_replica_also_excuses_the_loss_of_its_undelivered_results() -> None:
    builder = LedgerBuilder().successes(500)
    for key in ("a", "b", "c"):
        builder.call(key).error("replica_lost", key, at=9.0)
        builder.ledger.runs.append(Run(key=key, id=key, at=1.0, replica="once.1.x"))
    builder.ledger.run_ends.extend(RunEnd(key=key, id=key, at=1.1) for key in ("a", "b"))
    assert builder.violations(KILLED) == []
    del builder.ledger.run_ends[-1]
    assert len(builder.violations(KILLED)) == 1


PARTITION = Fault(kind=kinds.PARTITION, node="node2", began=1.2, ended=14.0, slots=1)


def lost_in_partition(**more) -> LedgerBuilder:
    """Return a ledger with a call that started on node 2 and was reported as lost."""
    builder = LedgerBuilder().successes(200).call()
    builder.ledger.runs.append(Run(key="a", id="r1", at=1.1, node="node2"))
    return builder.error("replica_lost", at=11.5, **more)


def test_a_long_partition_excuses_the_loss_of_the_calls_on_its_node() -> None:
    assert lost_in_partition().violations(PARTITION) == []


@pytest.mark.parametrize(
    "cut",
    [
        {"node": "node3"},
        {"ended": 5.0},
        {"began": 12.0, "ended": 24.0},
        {"began": -1.5},
        {"slots": 0},
    ],
    ids=["another node", "short", "later", "before the call", "no slots there"],
)
def test_other_partitions_cost_no_call(cut) -> None:
    assert len(lost_in_partition().violations(replace(PARTITION, **cut))) == 1


def test_an_error_that_names_its_replica_is_matched_to_a_fault_first() -> None:
    builder = LedgerBuilder().successes(200).call("a").run("a", end=None).error("replica_lost", "a")
    named = {"replica": "once.1.x", "at": 3.0}
    builder.call("b").run("b", end=None).error("replica_lost", "b", **named)
    other = replace(KILLED, replica="once.2.y")
    assert builder.violations(KILLED, other) == []


def test_less_than_99_percent_of_successful_calls_are_rejected() -> None:
    builder = LedgerBuilder().successes(50).call().run(end=None).error("replica_lost")
    assert builder.violations(KILLED) == ["only 50 of 51 operations succeeded"]


@pytest.mark.parametrize(
    ("error", "fields", "is_excused"),
    [
        ("NoController", {"kind": kinds.ROUTER}, False),
        ("NoController", {"kind": kinds.AGENT_OUTAGE}, True),
        ("NoController", {"kind": kinds.ENGINE}, False),
        ("can't be loaded", {"kind": kinds.WORKER, "function": "once"}, True),
        ("can't be loaded", {"kind": kinds.WORKER, "function": "again"}, False),
        ("doesn't reply to pings", {"kind": kinds.PARTITION, "ended": 15}, True),
        ("doesn't reply to pings", {"kind": kinds.PARTITION}, False),
        ("NoController", {"kind": kinds.PARTITION, "ended": 15}, False),
    ],
)
def test_a_deploy_may_fail_only_with_the_agent_its_replica_or_a_node(error, fields, is_excused):
    deploy = Fault(kind=kinds.REDEPLOY, function="once", began=1, ended=4, error=error)
    fault = Fault(**{"began": 2, "ended": 3, **fields})
    assert len(LedgerBuilder().successes(1).violations(deploy, fault)) == (0 if is_excused else 1)


def test_a_verdict_prints_as_a_table_with_the_violations_below() -> None:
    text = str(LedgerBuilder().successes(200).call().verdict(KILLED))
    assert "calls                         201\n  ok                          200\n" in text
    assert "  replica                       1\nviolations                      1\n" in text
    assert "a of once: 0 outcomes, not one" in text


def tick(at: int, state: str = "done"):
    return {"source": f"schedule:tick@{at}", "state": state}


def test_each_tick_has_one_job_and_one_run() -> None:
    run = Run(key="", id="r", at=1.0)
    jobs = [tick(10), tick(14), tick(12)]
    assert check_schedule(jobs, [run] * 3, 2) == []
    assert check_schedule(jobs, [run] * 4, 2) == ["4 runs of 3 ticks"]
    assert check_schedule([tick(10), tick(14)], [run] * 2, 2) == [
        "4 s between the jobs of 10 and 14"
    ]
    assert check_schedule([tick(10), tick(10)], [run] * 2, 2) == [
        "0 s between the jobs of 10 and 10"
    ]
    assert check_schedule([tick(10, "lost")], [run], 2) == ["schedule:tick@10 is lost"]
    assert check_schedule([], [], 2) == ["no tick had a job"]
