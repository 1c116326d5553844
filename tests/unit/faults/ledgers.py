"""Builds ledgers for the tests of the judge."""

import math

from tests.faults import kinds
from tests.faults.judge import judge
from tests.faults.judge.verdict import Rules
from tests.faults.ledger import Fault, Ledger, Operation, Outcome, Run

#: Only the manual's guarantees apply.
LENIENT = Rules(min_success_share=0.0, required_checks=())


def fault(kind, began=1000.0, ended=1030.0, **fields):
    """Return a fault on node2, which has 4 slots, while 10 callers are active."""
    fields = {"node": "node2", "slots": 4, "callers": 10, **fields}
    return Fault(kind=kind, began=began, ended=ended, **fields)


def bad_version(function, began, ended=math.inf, **fields):
    return Fault(kind=kinds.BAD_VERSION, function=function, began=began, ended=ended, **fields)


def add_operation(
    ledger, key="", *, at=999.0, ended=None, code="ok", nodes=(), since=0.0, **fields
):
    """Add an operation of the user `ann`, its outcome, and a run on each of `nodes`."""
    key = key or f"ann-{len(ledger.operations)}"
    ledger.operations.append(Operation(key=key, at=at, user="ann", **fields))
    ledger.outcomes.append(Outcome(key=key, at=ended or at + 0.5, code=code, since=since))
    for node in nodes:
        ledger.runs.append(Run(key=key, id=str(len(ledger.runs)), at=at, node=node))
    return ledger


def with_errors(symptom, *faults, count=1, at=999.0, ended=1020.0, **fields):
    """Return a ledger with these faults, in which `count` operations have failed."""
    ledger = Ledger(faults=[*faults])
    for _ in range(count):
        add_operation(ledger, at=at, ended=ended, code=symptom, **fields)
    return ledger


def violation_kinds(ledger):
    return [violation.kind for violation in judge(ledger, LENIENT).violations]
