"""What a replica does about failed health checks, an eviction, and its drain timeout."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Bye, Error, Evict, Health, Ready
from funker_runtime.events import (
    ROUTER,
    Died,
    HealthChecked,
    Kill,
    PeerDisconnected,
    RouterConnected,
    Send,
    Terminate,
    WriteLog,
)
from tests.unit.runtime.test_router_heartbeat import SESSION, Life, a_call

PROBLEM = "/healthz returns status 500"


def web_replica(**settings):
    return Life(isolation="none", server_port=80, timeout=600.0, **settings)


def sent(actions, *kinds):
    messages = [action.message for action in actions if isinstance(action, Send)]
    return [message for message in messages if isinstance(message, kinds)]


def test_failures_are_reported_and_logged_once_and_a_new_router_hears_of_them():
    life = web_replica()
    assert life.sees(HealthChecked(0)) == []
    actions = [
        action for count in (1, 2, 3, 4) for action in life.sees(HealthChecked(count, PROBLEM))
    ]
    assert [health.failures for health in sent(actions, Health)] == [1, 2, 3, 4]
    (line,) = [action.text for action in actions if isinstance(action, WriteLog)]
    assert PROBLEM in line
    life.sees(PeerDisconnected(ROUTER))
    ready, health = sent(life.sees(RouterConnected()), Ready, Health)
    assert (type(ready), health) == (Ready, Health(failures=4, problem=PROBLEM))
    recovery = [WriteLog("the health check passes again"), Send(ROUTER, Health())]
    assert life.sees(HealthChecked(0)) == recovery


def test_only_the_router_evicts_and_only_this_session():
    life = web_replica()
    assert life.hears(Evict(session=SESSION), peer=b"caller") == []
    assert life.hears(Evict(session="0" * 32)) == []
    assert sent(life.hears(Evict(session=SESSION)), Bye)


@pytest.mark.parametrize(
    ("is_lease", "code"), [(False, "replica_lost"), (True, "function_timeout")]
)
def test_calls_are_stopped_at_the_drain_timeout(is_lease, code):
    life = web_replica(drain_timeout=120.0)
    life.hears(a_call(visit=is_lease))
    life.lives(30)
    life.sees(Terminate())
    assert Kill(0) not in life.lives(60)
    life.sees(Terminate())  # doesn't extend the time
    assert Kill(0) not in life.lives(59.9)
    actions = life.lives(0.2)
    assert Kill(0) in actions
    assert any("--drain-timeout" in getattr(action, "text", "") for action in actions)
    (error,) = sent(life.sees(Died("was stopped", "")), Error)
    assert (error.code, error.retry_safe) == (code, False)
