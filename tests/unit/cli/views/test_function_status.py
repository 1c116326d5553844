"""The STATUS column and the warnings of `ls`, from the router's status."""

from __future__ import annotations

import pytest

from funker.cli.views.function_status import LiveStatus, live_statuses
from funker.images import runtime
from funker.protocol.errors import RouterUnavailable
from funker.protocol.status import ReplicaStatus, RouterStatus
from funker.spec import ScalePolicy
from tests.deployed import deployed
from tests.unit.cli.fake_backend import BACKEND

ADD = deployed(wanted=3, running=3)


def test_a_controller_that_doesn_t_answer_is_a_warning(typed, tell):
    tell(RouterUnavailable("no router answers"))
    code, out, err = typed("ls")
    assert code == 0
    assert err.startswith(f"{BACKEND}warning: the controller isn't responding: no router answers: ")
    assert out.splitlines()[0].split() == ["NAME", "REPLICAS", "STATUS", "IMAGE", "AGE"]


@pytest.mark.parametrize(
    ("about", "words"),
    [
        ({"snapshot_age_s": 2.0}, ""),
        (
            {"snapshot_age_s": 61.4},
            "the reconciler isn't responding, so replicas neither start nor stop (for 1m1s)",
        ),
        ({"snapshot_age_s": None, "uptime_s": 40.0}, "the reconciler isn't responding"),
        ({"snapshot_age_s": None, "uptime_s": 1.0}, ""),
        ({}, ""),
        ({"gateway_age_s": 4.9}, ""),
        (
            {"gateway_age_s": 200.0},
            "the gateway isn't responding, so functions have no URLs (for 3m20s)",
        ),
    ],
)
def test_who_is_silent_is_told_of(typed, tell, about, words):
    tell({}, **about)
    _, _, err = typed("ls")
    assert words in err
    assert ("warning" in err) == bool(words)


def test_the_column_status_says_more_than_one_thing():
    def words(*functions, status=None):
        return [live.status_text() for live in live_statuses(functions, status)]

    assert words(ADD) == ["ok"]
    assert words(deployed(ADD, running=0)) == ["Starting"]
    assert words(deployed(ADD, wanted=0, running=0)) == [
        "Stopped. Calls wait until it is scaled up"
    ]
    asleep = deployed(ADD, wanted=0, running=0, scale=ScalePolicy(min=0))
    assert words(asleep) == ["Asleep. The next call wakes it"]
    pinned = deployed(ADD, pinned=True, needs_router=True)
    assert words(pinned) == ["unreachable: no router; pinned at 3"]
    assert words(pinned, status=RouterStatus()) == ["pinned at 3"]
    assert LiveStatus(pinned, outdated=True).status_text() == "pinned at 3; outdated"
    direct = RouterStatus.from_json({"functions": {"add": {"routed": False, "replicas": []}}})
    assert words(ADD, status=direct) == ["called directly"]
    direct.functions["add"].replicas = [ReplicaStatus()]
    assert words(ADD, status=direct) == ["ok"]


@pytest.mark.parametrize(
    ("replicas", "outdated"),
    [
        ([], False),
        ([{"version": "", "protocol": 1}], False),
        ([{"version": "new", "protocol": 1}], False),
        ([{"version": "new", "protocol": 2}], False),
        ([{"version": "", "protocol": 1}, {"version": "old", "protocol": 1}], True),
        ([{"version": "new", "protocol": 0}], True),
    ],
)
def test_replicas_tell_whether_their_runtime_is_outdated(monkeypatch, replicas, outdated):
    monkeypatch.setattr(runtime, "current_version", lambda *_: "new")
    known = [ReplicaStatus.from_json(each) for each in replicas]
    assert runtime.is_outdated(known) is outdated
