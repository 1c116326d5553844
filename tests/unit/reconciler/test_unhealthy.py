"""When the reconciler restarts a function whose replicas are all unhealthy."""

from __future__ import annotations

from funker.backends.controllers import FleetSnapshot
from funker.backends.errors import DeployFailed
from funker.reconciler.unhealthy import MAX_CONCURRENT_RESTARTS, UnhealthyRestarts
from funker.util.backoff import INITIAL_DELAY_S


class FakeBackend:
    """Its preflights fail."""

    def restart(self, name, *, only_if):
        self.restarted, self.is_needed = name, only_if
        raise DeployFailed("the database is down")


def actions_of(restarts, unhealthy, now):
    return [*restarts.reconcile(FleetSnapshot(now, unhealthy=unhealthy))]


def finish(backend, actions):
    """Let the restarts fail, and return their functions."""
    return [action.run() or backend.restarted for action in actions]


def test_a_function_has_one_restart_at_a_time_and_backs_off_after_it():
    backend = FakeBackend()
    restarts = UnhealthyRestarts(backend)
    (first,) = actions_of(restarts, ["shop"], 0)
    (same,) = actions_of(restarts, ["shop"], 100)
    assert first.name == same.name
    assert finish(backend, [first]) == ["shop"]
    for unhealthy, now in ((["shop"], 120), ([], 121), (["shop"], 119 + INITIAL_DELAY_S)):
        assert actions_of(restarts, unhealthy, now) == []
    assert finish(backend, actions_of(restarts, ["shop"], 120 + INITIAL_DELAY_S)) == ["shop"]


def test_a_recovery_during_the_preflight_cancels_the_restart():
    backend = FakeBackend()
    restarts = UnhealthyRestarts(backend)
    finish(backend, actions_of(restarts, ["shop"], 0))
    assert backend.is_needed()
    actions_of(restarts, [], 1)
    assert not backend.is_needed()


def test_few_restarts_run_at_once_and_every_function_gets_its_turn():
    backend = FakeBackend()
    restarts = UnhealthyRestarts(backend)
    names = [f"app{number}" for number in range(2 * MAX_CONCURRENT_RESTARTS)]
    actions_of(restarts, names, 0)
    first = finish(backend, actions_of(restarts, names, 1))
    assert len(first) == MAX_CONCURRENT_RESTARTS
    assert sorted(first + finish(backend, actions_of(restarts, names, 1000))) == names
