"""How a working day is judged."""

from __future__ import annotations

import importlib
import pkgutil

import pytest

from tests.faults.ledger import Started
from tests.journeys.day import users
from tests.journeys.day.judge import judge, judge_said
from tests.journeys.day.ledger import Fault, Promise, Said, Trouble
from tests.journeys.day.user import User


def test_each_user_has_a_name_of_its_own() -> None:
    for module in pkgutil.iter_modules(users.__path__):
        importlib.import_module(f"{users.__name__}.{module.name}")
    with pytest.raises(TypeError, match="both have a user called buyer"):
        type("Buyer", (User,), {})


def test_each_promise_has_to_be_kept_once() -> None:
    promises = [
        Promise("ann", "kept", 1.0, ended=2.0),
        Promise("ann", "lost", 1.0, ended=2.0),
        Promise("ann", "twice", 1.0, ended=2.0),
        Promise("ann", "retried", 1.0, ended=2.0, idempotent=True),
        Promise("bob", "cut", 1.0, runs=None, ended=50.0, error="closed"),
        Promise("bob", "excused", 61.0, runs=None, ended=70.0, error="closed"),
    ]
    keys = ("kept", "twice", "twice", "retried", "retried", "stray-1")
    runs = [Started(key=key, run=str(number), at=3.0) for number, key in enumerate(keys)]
    faults = judge(promises, runs, [Trouble("gateway", "", 60.0), Trouble("router", "", 40.0)])
    assert [(fault.user, fault.kind) for fault in faults] == [
        ("ann", "lost"),
        ("ann", "doubled"),
        ("bob", "cut off"),
        ("stray", "doubled"),
    ]


def test_funker_ls_has_to_tell_the_truth() -> None:
    fine, bad = ("", ""), ("bad", "Every call fails")
    ails = Trouble("ails", "menu", 100.0, 200.0)
    said = [
        Said(at, {"menu": menu, "till": till, "films": bad})
        for at, menu, till in (
            (110.0, fine, fine),
            (165.0, fine, fine),
            (170.0, bad, bad),
            (250.0, bad, fine),
            (270.0, bad, fine),
        )
    ]
    broken = [Fault(90.0, "ann", "cut off", "closed")]
    faults = judge_said(said, [ails], broken, {"films": "ann", "till": "bob"})
    assert [(fault.at, fault.says.partition(":")[0]) for fault in faults] == [
        (165.0, "menu"),
        (170.0, "till"),
        (270.0, "menu"),
    ]
