"""A lost relay doesn't let a broken version pass its trial."""

from __future__ import annotations

import contextlib
from types import SimpleNamespace

import pytest

from funker.backends.errors import BackendError, DeployFailed
from funker.backends.swarm import replica_start, trial
from funker.rpc.errors import RouterUnavailable
from funker.rpc.messages import Pong
from tests.unit.swarm.pretend_swarm import PretendSwarm
from tests.unit.swarm.test_temporary_services import function

LOST = RouterUnavailable("the relay is gone")
LOADED = Pong(number=0, function="add", state="idle")
BROKEN = Pong(number=0, function="add", state="failed", message="no database")


@pytest.fixture
def swarm():
    with contextlib.closing(PretendSwarm()) as swarm:
        yield swarm
        assert not swarm.services


@pytest.fixture
def tried(swarm, monkeypatch):
    """Run a trial whose relays answer or fail like this, the last relay again and again."""

    def tried(*relays, then=("running", "")):
        left = [*relays]

        def open_relay(*_):
            outcome = left.pop(0) if len(left) > 1 else left[0]

            def ping(_):
                swarm.troubles["node-1"] = then
                if isinstance(outcome, Exception):
                    raise outcome
                return outcome

            return SimpleNamespace(ping=ping, close=lambda: None)

        monkeypatch.setattr(replica_start, "open_relay", open_relay)
        return trial.try_out(swarm.engine, function())

    return tried


@pytest.mark.parametrize("trouble", [LOST, BackendError("the swarm has no leader")])
def test_another_relay_finds_the_broken_handler(tried, trouble):
    with pytest.raises(DeployFailed, match="add can't load its handler: no database"):
        tried(trouble, BROKEN)


def test_another_relay_brings_the_pong_that_has_the_health_check(tried):
    assert tried(LOST, LOST, LOADED) == LOADED


def test_without_any_relay_a_crash_fails_the_trial(tried):
    with pytest.raises(DeployFailed, match=r"ends before it is ready: task: non-zero exit \(1\)"):
        tried(LOST, then=("failed", "task: non-zero exit (1)"))


@pytest.mark.parametrize("then", [("running", ""), ("failed", "network not found")])
def test_without_any_relay_a_version_passes_unless_it_has_crashed(tried, then):
    assert tried(LOST, then=then) is None
