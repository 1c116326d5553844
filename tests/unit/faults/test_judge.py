"""The judge accepts the ledger of a correct soak test, and rejects it after any one mistake."""

import dataclasses
import json
from dataclasses import replace

import pytest

from tests.faults import kinds, symptoms
from tests.faults import ledger as ledger_files
from tests.faults.harness import GATEWAY, JOBS
from tests.faults.judge import judge, leaks
from tests.faults.judge.notifications import OUTAGE_FUNCTION
from tests.faults.ledger import CallResult, Job, Ledger, Listing, Notification, Usage
from tests.journeys.day import evidence
from tests.journeys.day.__main__ import main
from tests.journeys.day.plan import FAULT_INTERVAL_S, FAULTS, PROCESSES, make_plan
from tests.unit.faults.ledgers import add_operation, bad_version, fault

PLAN = make_plan("swarm", seed=1)
NODE_LOST_AT = PLAN.calm_s + 2 * FAULT_INTERVAL_S["swarm"]
OUTAGE = bad_version(OUTAGE_FUNCTION, 10.0, 140.0)
PROBLEM = Notification(90.0, f"Problem: {OUTAGE_FUNCTION}: Every call fails: KeyError")
RESOLVED = Notification(450.0, f"Resolved: {OUTAGE_FUNCTION}: Every call fails: KeyError")


def correct_ledger(plan=PLAN):
    """Return the ledger of a run that begins at 0, and in which nothing goes wrong."""
    times = range(0, int(plan.seconds) + 1, 10)
    ledger = Ledger(faults=[OUTAGE], notifications=[PROBLEM, RESOLVED], controller_log=["started"])
    for number, kind in enumerate(FAULTS[plan.backend]):
        began = plan.calm_s + number * FAULT_INTERVAL_S[plan.backend]
        duration_s = 30 if plan.backend == "swarm" else 1  # a node's downtime, or a kill
        ledger.faults.append(fault(kind, began, began + duration_s))
    for at in times:
        is_failing = OUTAGE.began < at < OUTAGE.ended
        add_operation(ledger, at=at, nodes=["node1"], jobs=[f"job-{at}"])
        ledger.jobs.append(Job(f"job-{at}", "letter", "done"))
        ledger.call_results.append(CallResult(OUTAGE_FUNCTION, at, failed=is_failing))
        conditions = [{"level": "bad", "kind": "errors", "says": "fails"}] if is_failing else []
        function = {"name": OUTAGE_FUNCTION, "controller": [], "troubles": conditions}
        ledger.listings.append(Listing(at, at + 1, [function]))
        for module in PROCESSES[plan.backend]:
            if at < plan.calm_s:  # any fault may end the process
                ledger.usage.append(Usage(at, module, 1, 0, dict.fromkeys(leaks.SLACK, 50.0)))
    return ledger


def leak(module, resource, per_minute):
    def change(ledger):
        for sample in ledger.usage:
            if sample.module == module:
                sample.held[resource] += per_minute * sample.at / 60

    return change


def errors(symptom, count=1, *, at=NODE_LOST_AT):
    def change(ledger):
        for _ in range(count):
            add_operation(ledger, at=at, ended=at + 15, code=symptom)

    return change


def add(records, record):
    return lambda ledger: getattr(ledger, records).append(record)


def drop(records, condition=lambda _: True):
    def change(ledger):
        getattr(ledger, records)[:] = [
            one for one in getattr(ledger, records) if not condition(one)
        ]

    return change


def hide_failures(ledger):
    for listing in ledger.listings:
        listing.functions[0]["troubles"] = []


def raise_false_alarm(ledger):
    ledger.listings[40].functions[0]["troubles"] = [{"level": "bad", "kind": "start", "says": "x"}]


def lose_job(ledger):
    add_operation(ledger, at=NODE_LOST_AT, jobs=["lost"])
    ledger.jobs.append(Job("lost", "letter", "lost", started=NODE_LOST_AT, ended=NODE_LOST_AT + 15))


def end_at(seconds):
    def change(ledger):
        drop("listings", lambda listing: listing.began > seconds)(ledger)
        drop("notifications", lambda notification: notification.at > seconds)(ledger)

    return change


ACCEPTED = {
    "no error": lambda _: None,
    "a lost call for each slot of a lost node": errors(symptoms.REPLICA_LOST, 4),
    "broken connections after a lost node": errors(symptoms.DISCONNECTED, 30),
    "a job that is listed as lost with its node": lose_job,
    "a second run of an idempotent job": lambda ledger: add_operation(
        ledger, idempotent=True, nodes=["node1", "node2"]
    ),
    "growth within the slack": leak(GATEWAY, "rss", 0.5),
}
#: Each mistake, and a part of the violation's message.
REJECTED = {
    "a leak of 100 MB a minute": (leak(GATEWAY, "rss", 100), "rss of funker.gateway grew"),
    "a leak of 2 MB a minute": (leak(JOBS, "rss", 2), "rss of funker.jobs grew"),
    "a leak of a descriptor a minute": (leak(JOBS, "descriptors", 1), "descriptors of funker.jobs"),
    "an outage without a notification": (drop("notifications"), "an outage has no message"),
    "an outage without a resolution": (drop("notifications", RESOLVED.__eq__), "has no resolution"),
    "a repeated notification": (add("notifications", replace(RESOLVED, at=800.0)), "is repeated"),
    "a lost call more than there are slots": (errors(symptoms.REPLICA_LOST, 5), "error budget"),
    "10,000 lost calls": (errors(symptoms.REPLICA_LOST, 10_000), "error budget"),
    "10,000 broken connections": (errors(symptoms.DISCONNECTED, 10_000), "error budget"),
    "an error in the calm period": (errors(symptoms.REPLICA_LOST, at=100.0), "no fault allows it"),
    "an error that the manual doesn't name": (errors("queue_full"), "no fault allows it"),
    "a wrong result": (errors(symptoms.WRONG), "wrong result"),
    "a second run": (lambda ledger: ledger.runs.append(ledger.runs[0]), "ran 2 times, not 1"),
    "a job that never ran": (lambda ledger: ledger.runs.pop(), "ran 0 times, not 1"),
    "a job that is lost without a fault": (
        add("jobs", Job("a", "letter", "lost", started=100.0, ended=115.0)),
        "the job a of letter is lost",
    ),
    "an operation without an outcome": (lambda ledger: ledger.outcomes.pop(), "0 outcomes"),
    "failing calls that ls hides": (hide_failures, "calls fail, but it doesn't say so"),
    "a false alarm of ls": (raise_false_alarm, "nothing is wrong, but it says"),
    "a traceback": (add("controller_log", "Traceback (most recent call last):"), "1 tracebacks"),
}
#: Each gap in the data, and what the verdict reports as missing.
INCOMPLETE = {
    "five minutes of samples": (drop("usage", lambda one: one.at > 300), "leaks of funker.router"),
    "an unmeasured process": (
        drop("usage", lambda one: one.module == JOBS),
        "leaks of funker.jobs",
    ),
    "an end before the message is due": (end_at(85), "the notification of an outage"),
    "an end before the resolution is due": (end_at(400), "the resolution of an outage"),
    "no listings": (drop("listings"), "false alarms in `funker ls`"),
    "no failing calls": (drop("call_results"), "failing calls in `funker ls`"),
    "no jobs": (drop("jobs"), "missing work"),
    "no logs": (drop("controller_log"), "tracebacks"),
    "no drain": (drop("faults", lambda one: one.kind == kinds.DRAIN), "'drain' occurred 0 of 1"),
    "only one lost node": (lambda ledger: ledger.faults.pop(), "'node loss' occurred 1 of 2"),
    "a node that is lost at the very end": (
        lambda ledger: setattr(ledger.faults[-1], "began", PLAN.seconds - 5),
        "'node loss' occurred 1 of 2",
    ),
}


def verdict_after(change, **rules):
    ledger = correct_ledger()
    change(ledger)
    return judge(ledger, replace(PLAN.rules(began=0.0), **rules))


@pytest.mark.parametrize("backend", FAULTS)
def test_the_default_plan_gives_each_check_data_and_has_time_for_each_fault(backend):
    plan = make_plan(backend, seed=1)
    verdict = judge(correct_ledger(plan), plan.rules(began=0.0))
    assert (plan.is_complete, verdict.violations, verdict.missing) == (True, [], [])


@pytest.mark.parametrize("name", ACCEPTED)
def test_the_judge_accepts(name):
    assert verdict_after(ACCEPTED[name]).violations == []


@pytest.mark.parametrize("name", REJECTED)
def test_the_judge_rejects(name):
    change, expected = REJECTED[name]
    violations = verdict_after(change, may_lack_data=True).violations
    assert any(expected in violation.message for violation in violations), violations


@pytest.mark.parametrize("name", INCOMPLETE)
def test_missing_data_fails_a_complete_run_and_is_only_reported_in_a_partial_one(name):
    change, expected = INCOMPLETE[name]
    complete, partial = verdict_after(change), verdict_after(change, may_lack_data=True)
    assert any(expected in violation.message for violation in complete.violations)
    assert any(expected in text for text in partial.missing)
    assert partial.violations == []


@pytest.mark.parametrize(
    ("change", "may_lack_data", "exit_code", "last_line"),
    [
        (lose_job, False, 0, "PASSED"),
        (errors(symptoms.REPLICA_LOST, 6), False, 1, "FAILED: 2 violations"),
        (drop("usage"), False, 1, "FAILED: 0 violations, 6 checks"),
        (drop("usage"), True, 0, "INCOMPLETE"),
    ],
)
def test_saved_evidence_is_judged_again_with_the_option_judge(
    change, may_lack_data, exit_code, last_line, tmp_path, capsys
):
    ledger, rules = correct_ledger(), replace(PLAN.rules(began=0.0), may_lack_data=may_lack_data)
    change(ledger)
    ledger_files.write(ledger, tmp_path)
    (tmp_path / evidence.RULES).write_text(json.dumps(dataclasses.asdict(rules)))
    (tmp_path / evidence.LOGS).mkdir()
    (tmp_path / evidence.LOGS / "funker_router.1.log").write_text("started\n")

    assert main(["--judge", str(tmp_path)]) == exit_code
    assert capsys.readouterr().out.splitlines()[-1].startswith(last_line)
