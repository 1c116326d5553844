"""When `funker wake` may return, and what it says until then."""

import pytest

from funker.cli.wake_progress import pending
from funker.protocol.conditions import causes
from funker.protocol.status import FunctionStatus

RUNNING = {"wanted": 1, "running": 1, "routed": True, "scaling": {"held_until": 1e9}}
READY = RUNNING | {"free": 1}
WEB = {"adopted": {"kind": "web", "needs": []}, "http": {"port": 80}}
COMPANION = {"adopted": {"kind": "companion"}}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (READY, None),
        (RUNNING | {"busy": 1}, None),
        (READY | {"scaling": None}, None),
        (READY | {"scaling": {"pinned": True}}, None),
        (RUNNING | {"routed": False, "scaling": {"min": 0}}, None),
        (READY | {"scaling": {"min": 0}}, ("unconfirmed", "hasn't confirmed")),
        (READY | {"wanted": None}, ("unconfirmed", "hasn't confirmed")),
        (RUNNING, ("starting", "it is starting")),
        (READY | {"wanted": 0}, ("starting", "it has no replicas")),
        (RUNNING | {"busy": 1, "draining": 1}, ("starting", "it is starting")),
        (READY | {"unhealthy": 1, "health_problem": "status 500"}, ("starting", "status 500")),
        (RUNNING | {"failing": "ImportError"}, ("failing", "ImportError")),
        (
            RUNNING | {"running": 0, "conditions": causes("missing", "no node")},
            ("failing", "no node"),
        ),
        (READY | WEB, None),
        (RUNNING | WEB | {"unready": "connection refused"}, ("starting", "connection refused")),
        (RUNNING | COMPANION, None),
        (RUNNING | COMPANION | {"wanted": 2}, ("starting", "it is starting")),
        (RUNNING | {"adopted": {"kind": "worker"}, "wanted": 2}, None),
        (READY | WEB | {"adopted": {"needs": ["db"]}}, ("starting", "it needs db: it is starting")),
    ],
)
def test_a_service_is_ready_only_if_it_is_held_and_serves(fields, expected):
    database = FunctionStatus(**RUNNING | COMPANION | {"running": 0})
    result = pending("app", {"app": FunctionStatus(**fields), "db": database})
    if expected is None:
        assert result is None
    else:
        assert (result.kind, expected[1] in result.reason) == (expected[0], True)


def test_a_service_that_the_router_does_not_know_is_unconfirmed():
    assert pending("app", {}).kind == "unconfirmed"
