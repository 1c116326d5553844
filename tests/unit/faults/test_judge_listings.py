"""`funker ls` has to report the failures in the ledger, and no others."""

from dataclasses import replace

import pytest

from tests.faults import kinds, symptoms
from tests.faults.judge import listings
from tests.faults.ledger import CallResult, FunctionUser, Job, Ledger, Listing
from tests.unit.faults.ledgers import bad_version, fault, with_errors

BAD_MENU = bad_version("menu", 100.0, 300.0)
FAILED_CALLS = [CallResult("menu", at, failed=True) for at in (101.0, 102.0, 103.0)]
NODE_LOSS = fault(kinds.NODE_LOSS)


def listing(began, *problems, controller=(), seconds=1.0):
    menu = {
        "name": "menu",
        "troubles": [{"level": level, "kind": kind, "says": kind} for level, kind in problems],
        "controller": [{"says": message} for message in controller],
    }
    return Listing(began, began + seconds, [menu])


def complaints(ledger, *outputs):
    ledger = replace(ledger, listings=[*outputs], function_users=[FunctionUser("menu", "ann")])
    return [violation.message for violation in listings.check(ledger)]


@pytest.mark.parametrize(
    ("output", "calls", "is_violation"),
    [
        (listing(170.0), FAILED_CALLS, True),
        (listing(170.0, ("note", "asleep")), FAILED_CALLS, True),
        (listing(170.0, ("note", "errors")), FAILED_CALLS, False),
        (listing(170.0, ("bad", "errors")), FAILED_CALLS, False),
        (listing(170.0), FAILED_CALLS[:2], False),
        (listing(170.0), [CallResult("menu", 101.0, failed=False)] * 3, False),
        (listing(150.0, seconds=30.0), FAILED_CALLS, False),  # it may have asked at once
        (listing(290.0, seconds=30.0), FAILED_CALLS, False),  # or only after the rollback
    ],
)
def test_ls_has_to_report_the_failures_in_the_ledger(output, calls, is_violation):
    expected = ["menu: calls fail, but it doesn't say so"] if is_violation else []
    assert complaints(Ledger(faults=[BAD_MENU], call_results=calls), output) == expected


def test_ls_may_stop_reporting_once_the_repair_has_begun():
    ledger = Ledger(faults=[replace(BAD_MENU, repair_began=290.0)], call_results=FAILED_CALLS)
    assert complaints(ledger, listing(295.0)) == []
    assert complaints(ledger, listing(280.0)) != []


@pytest.mark.parametrize(
    ("kind", "is_excused"),
    [(kinds.NODE_LOSS, True), (kinds.AGENT, True), (kinds.JOBS, False), (kinds.BAD_VERSION, False)],
)
def test_ls_may_warn_about_the_controller_only_after_more_than_a_restart(kind, is_excused):
    expected = [] if is_excused else ["controller: nothing is wrong, but it says: no router"]
    output = listing(1005.0, controller=["no router"])
    assert complaints(Ledger(faults=[fault(kind)]), output) == expected


@pytest.mark.parametrize(
    ("at", "kind", "ledger", "is_violation"),
    [
        (350.0, "errors", Ledger(faults=[BAD_MENU]), False),
        (370.0, "errors", Ledger(faults=[BAD_MENU]), True),
        (1050.0, "errors", Ledger(faults=[NODE_LOSS]), True),
        (1300.0, "errors", with_errors(symptoms.REPLICA_LOST), False),
        (1500.0, "errors", with_errors(symptoms.REPLICA_LOST), True),
        (1500.0, "circle", with_errors(symptoms.DEADLOCK), False),
        (1700.0, "circle", with_errors(symptoms.DEADLOCK), True),
        (1500.0, "circle", with_errors(symptoms.REPLICA_LOST), True),
        (1050.0, "start", Ledger(faults=[NODE_LOSS]), False),
        (1200.0, "start", Ledger(faults=[NODE_LOSS]), True),
        (
            1050.0,
            "jobs",
            Ledger(faults=[NODE_LOSS], jobs=[Job("a", "other", "lost", ended=1020)]),
            True,
        ),
        (9000.0, "jobs", Ledger(jobs=[Job("a", "menu", "lost", ended=1020.0)]), False),
    ],
)
def test_an_alarm_of_ls_needs_a_cause_in_the_ledger(at, kind, ledger, is_violation):
    expected = [f"menu: nothing is wrong, but it says: {kind}"] if is_violation else []
    assert complaints(ledger, listing(at, ("bad", kind))) == expected


def test_a_lasting_false_alarm_is_one_violation():
    alarm = ("bad", "errors")
    outputs = [listing(10.0, alarm), listing(20.0, alarm), listing(30.0), listing(40.0, alarm)]
    assert len(complaints(Ledger(), *outputs)) == 2
