"""When the reconciler restarts a function whose replicas are all unhealthy."""

from __future__ import annotations

import queue
import threading

from funker.backends.errors import DeployFailed
from funker.reconciler.unhealthy import MAX_CONCURRENT_RESTARTS, UnhealthyRestarts
from funker.util.backoff import INITIAL_DELAY_S


class FakeBackend:
    """Its preflights fail once the test lets them finish."""

    def __init__(self):
        self.begun = queue.SimpleQueue()
        self.may_finish = threading.Event()

    def restart(self, name, *, only_if):
        self.begun.put((name, only_if))
        assert self.may_finish.wait(30)
        raise DeployFailed("the database is down")

    def finish(self):
        """Let the running restarts fail, and return their functions."""
        self.may_finish.set()
        for thread in threading.enumerate():
            if thread.name == "funker-restart":
                thread.join()
        self.may_finish.clear()
        return [self.begun.get()[0] for _ in range(self.begun.qsize())]


def test_a_function_has_one_restart_at_a_time_and_backs_off_after_it():
    backend = FakeBackend()
    restarts = UnhealthyRestarts(backend)
    restarts.observe(["shop"], 0)
    restarts.observe(["shop"], 100)
    assert backend.finish() == ["shop"]
    restarts.observe(["shop"], 120)
    restarts.observe([], 121)
    restarts.observe(["shop"], 119 + INITIAL_DELAY_S)
    assert backend.finish() == []
    restarts.observe(["shop"], 120 + INITIAL_DELAY_S)
    assert backend.finish() == ["shop"]


def test_a_recovery_during_the_preflight_cancels_the_restart():
    backend = FakeBackend()
    restarts = UnhealthyRestarts(backend)
    restarts.observe(["shop"], 0)
    _, is_needed = backend.begun.get(timeout=30)
    assert is_needed()
    restarts.observe([], 1)
    assert not is_needed()
    backend.finish()


def test_few_restarts_run_at_once_and_every_function_gets_its_turn():
    backend = FakeBackend()
    restarts = UnhealthyRestarts(backend)
    names = [f"app{number}" for number in range(2 * MAX_CONCURRENT_RESTARTS)]
    restarts.observe(names, 0)
    first = backend.finish()
    assert len(first) == MAX_CONCURRENT_RESTARTS
    restarts.observe(names, 1000)
    assert sorted(first + backend.finish()) == names
