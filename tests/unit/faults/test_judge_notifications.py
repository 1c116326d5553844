"""The soak test's check of notifications finds each kind of mistake."""

from __future__ import annotations

import pytest

from funker.notifications.alerts import Change, ChangeKind
from funker.notifications.messages import compose
from funker.protocol.conditions import Condition
from tests.faults import kinds
from tests.faults.judge import notifications
from tests.faults.ledger import Fault, Ledger, Listing, Notification
from tests.unit.faults.ledgers import bad_version

BEGAN = "Problem: pay: Every call fails: KeyError (since 2030-01-01 00:16 UTC)"
ENDED = "Resolved: pay: Every call fails: KeyError"
KILL = Fault(kind=kinds.RECONCILER, began=1076)


def violations(
    messages: dict[int, str], *, ended: int = 1200, calm_until: int = 600, faults: tuple = ()
) -> list[str]:
    """Judge a run in which `funker ls` shows that `pay` fails from 1000 s until `ended`."""
    failing = [{"level": "bad", "kind": "errors"}]
    listings = [
        Listing(
            at,
            at + 1,
            [{"name": "pay", "controller": [], "troubles": failing if 1000 <= at < ended else []}],
        )
        for at in range(0, 2400, 10)
    ]
    received = [Notification(*message) for message in messages.items()]
    ledger = Ledger(listings=listings, notifications=received, faults=[*faults])
    return [violation.message for violation in notifications.check(ledger, calm_until)]


@pytest.mark.parametrize(
    ("messages", "options", "expected"),
    [
        ({1075: BEGAN, 1510: ENDED}, {}, ""),
        ({}, {"ended": 1100}, ""),
        ({1300: BEGAN.replace("Problem", "Began and ended")}, {}, ""),
        ({700: "Began and ended: tax: Can't start: x"}, {"ended": 0}, "showed no problem"),
        ({}, {}, "has no message"),
        ({1075: BEGAN}, {}, "has no resolution"),
        ({1075: BEGAN, 1375: BEGAN, 1675: ENDED}, {}, "repeated"),
        ({1075: BEGAN, 1090: BEGAN, 1510: ENDED}, {"faults": (KILL,)}, ""),
        ({1075: BEGAN, 1510: ENDED, 1810: ENDED}, {}, "repeated"),
        ({1075: BEGAN, 1375: ENDED}, {"ended": 1500}, "resolved during its outage"),
        ({700: "Problem: tax: Can't start: x"}, {"ended": 0}, "showed no problem"),
        ({700: "Problem: the gateway isn't responding"}, {"ended": 0}, "showed no problem"),
        ({1075: BEGAN, 1510: ENDED}, {"calm_until": 2000}, "calm period"),
        (
            {1075: BEGAN, 1510: ENDED},
            {"calm_until": 2000, "faults": (bad_version("pay", 1000, 1200),)},
            "",
        ),
    ],
)
def test_a_missing_repeated_or_unfounded_notification_is_a_violation(
    messages: dict[int, str], options: dict, expected: str
) -> None:
    found = violations(messages, **options)
    assert [expected in message for message in found] == ([True] if expected else [])


@pytest.mark.parametrize(
    "changes",
    [
        {1075: (ChangeKind.BEGAN, None), 1510: (ChangeKind.ENDED, 1200.0)},
        {1300: (ChangeKind.MISSED, 1200.0)},
    ],
)
def test_the_judge_understands_the_messages_that_the_controller_composes(changes):
    problem = Condition("bad", "errors", "pay: Every call fails: KeyError", subject="pay")
    messages = {
        at: compose([Change(kind, problem, 1000.0, ended_at)]).body
        for at, (kind, ended_at) in changes.items()
    }
    assert violations(messages) == []
