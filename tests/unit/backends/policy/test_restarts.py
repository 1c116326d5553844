"""Restarts after a secret or key change: what a failure rolls back, and in which order."""

import pytest

from funker.backends.errors import DeployFailed, Removed, Unverified
from funker.backends.policy import restarts


class FakeRestart:
    def __init__(self, name, events, *, is_verified=True, error=None):
        self.name, self.is_verified = name, is_verified
        self._events, self._error = events, error

    def write(self):
        self._events.append(f"write {self.name}")

    def wait(self):
        if self._error:
            raise self._error

    def restore(self):
        self._events.append(f"put back {self.name}")
        return True


@pytest.mark.parametrize(
    ("is_verified", "error"),
    [(True, None), (False, None), (True, Unverified("b", "no relay")), (False, Removed("b"))],
)
def test_a_change_stays_after_a_preflight_or_after_its_replicas_have_loaded(is_verified, error):
    events = []
    both = [
        FakeRestart("a", events),
        FakeRestart("b", events, is_verified=is_verified, error=error),
    ]
    restarts.apply_all(both, undo=lambda: events.append("undo"))
    assert events == ["write a", "write b"]


@pytest.mark.parametrize(
    ("is_verified", "error"),
    [
        (False, Unverified("b", "no relay")),
        (True, DeployFailed("b crashes")),
        (True, KeyboardInterrupt()),
    ],
)
def test_a_failure_restores_the_old_value_and_then_reverts_the_functions_in_reverse_order(
    is_verified, error
):
    events = []
    both = [
        FakeRestart("a", events),
        FakeRestart("b", events, is_verified=is_verified, error=error),
    ]
    with pytest.raises(type(error)):
        restarts.apply_all(both, undo=lambda: events.append("undo"))
    assert events == ["write a", "write b", "undo", "put back b", "put back a"]


@pytest.mark.parametrize(
    ("polls", "timeout_s", "outdated"),
    [
        ([{"a": False}, {}], 30, ()),
        ([{"a": False, "b": True}, {"b": True}], 30, ("b",)),
        ([{"b": False, "a": True}], -1, ("a", "b")),
    ],
)
def test_a_forced_change_waits_for_the_old_value_to_go_or_names_who_has_it(
    monkeypatch, polls, timeout_s, outdated
):
    monkeypatch.setattr(restarts, "_OLD_VALUE_TIMEOUT_S", timeout_s)
    users = iter([restarts.OldValueUser(*item) for item in poll.items()] for poll in polls)
    assert restarts.wait_for_old_value(lambda: next(users)) == outdated
