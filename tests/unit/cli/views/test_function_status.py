"""The STATUS column and the warnings of `ls`, from the router's status."""

from __future__ import annotations

import dataclasses
import re

import pytest

from funker.cli.views.function_status import query_status
from funker.images import runtime
from funker.protocol.conditions import causes
from funker.protocol.errors import RouterUnavailable
from funker.protocol.status import ReplicaStatus
from funker.spec import ScalePolicy
from tests.deployed import deployed
from tests.unit.adoption.policy_cases import each_policy
from tests.unit.backends.test_traefik_labels import DIRECT
from tests.unit.cli.fake_backend import BACKEND_LINE
from tests.unit.spec.policies.test_allowed_ips import adopted

ADD = deployed(wanted=3, running=3)


def test_an_unreachable_controller_is_a_warning(run_cli, set_status):
    set_status(RouterUnavailable("no router answers"))
    code, out, err = run_cli("ls")
    assert code == 0
    assert err.startswith(
        f"{BACKEND_LINE}warning: the controller isn't responding: no router answers: "
    )
    assert out.splitlines()[0].split() == ["NAME", "REPLICAS", "STATUS", "IMAGE", "AGE"]


@pytest.mark.parametrize(
    ("status_fields", "warning"),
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
def test_an_unresponsive_reconciler_or_gateway_gets_a_warning(
    run_cli, set_status, status_fields, warning
):
    set_status({}, **status_fields)
    _, _, err = run_cli("ls")
    assert warning in err
    assert ("warning" in err) == bool(warning)


@each_policy
@pytest.mark.parametrize(
    ("router", "report_age_s", "running", "silent_component"),
    [
        ({}, 19.0, 1, ""),
        ({}, 21.0, 1, "reconciler"),
        ({}, 21.0, 0, ""),
        (RouterUnavailable("no router answers"), None, 1, "router"),
    ],
)
def test_an_outage_names_its_effect_on_a_service_with_a_policy(
    run_cli,
    set_status,
    fake_backend,
    labels,
    fails_closed,
    router,
    report_age_s,
    running,
    silent_component,
):
    wiki = adopted(DIRECT | labels | {"funker.http.host": None})
    fake_backend.adopted = lambda: [dataclasses.replace(wiki, running=running)]
    set_status(router, snapshot_age_s=report_age_s)
    _, out, err = run_cli("ls")
    names = " and ".join(labels)
    effect = f"bypassing {names} now"
    if fails_closed:
        effect = f"failing now, or bypassing {names} if Traefik lacks Funker's routes"
    expected = [f"{effect}: the {silent_component} isn't responding"] if silent_component else []
    assert re.findall("wiki: .*requests may be (.*)", err) == expected
    assert ("adopted: unknown: the router" in out) == (silent_component == "router")


ASLEEP = deployed(ADD, wanted=0, running=0, scale=ScalePolicy(min=0))
PINNED = deployed(ADD, pinned=True, needs_router=True)
DIRECTLY = {"routed": False, "replicas": []}


@pytest.mark.parametrize(
    ("function", "status", "expected"),
    [
        (ADD, None, "ok"),
        (deployed(ADD, running=0), None, "Starting"),
        (deployed(ADD, wanted=0, running=0), None, "Stopped. Calls wait until it is scaled up"),
        (ASLEEP, None, "Asleep. The next call wakes it"),
        (PINNED, None, "unreachable: no router; pinned at 3"),
        (PINNED, {}, "pinned at 3"),
        (PINNED, {"replicas": [{"version": "old"}]}, "outdated; pinned at 3"),
        (ADD, DIRECTLY, "called directly"),
        (deployed(ADD, needs_router=True), DIRECTLY, "can't join the router"),
        (ADD, DIRECTLY | {"replicas": [{}]}, "ok"),
        (deployed(ADD, conditions=causes("advisory", "a label")), {}, "Warning: a label"),
    ],
)
def test_the_status_column_combines_several_states(
    fake_backend, set_status, function, status, expected
):
    set_status(RouterUnavailable("no reply") if status is None else {"add": status})
    (state,) = query_status(fake_backend, [function]).functions
    assert state.status_text() == expected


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
def test_a_runtime_is_outdated_if_any_replica_has_an_old_version_or_protocol(
    monkeypatch, replicas, outdated
):
    monkeypatch.setattr(runtime, "current_version", lambda *_: "new")
    statuses = [ReplicaStatus.from_json(replica) for replica in replicas]
    assert runtime.is_outdated(statuses) is outdated
