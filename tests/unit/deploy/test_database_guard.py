"""Which deploys may stop a replica that has a database, and which of its databases count."""

import contextlib

import pytest

from funker.backends.errors import BackendError, EngineUnavailable
from funker.backends.models import DeployedFunction
from funker.deploy.database_guard import (
    database_warnings,
    must_keep_databases,
    require_no_silent_replicas,
    require_saved,
    stops_replicas,
)
from funker.protocol.status import ReplicaStatus
from funker.spec import FunctionSpec
from funker.spec.environments import TEMPORARY_LABEL
from funker.spec.unsaved_databases import unsaved_databases

APP = FunctionSpec(
    name="app", image="sha256:1", isolation="none", public=True, secrets=["db"], replicas=2
)


@pytest.mark.parametrize(
    ("change", "stops", "is_held_up"),
    [
        ({"image": "sha256:2"}, True, True),
        ({"env": {"A": "1"}}, True, True),
        ({"mounts": ["source=a,target=/data"]}, True, True),
        ({"limit_memory": "64m"}, True, True),
        ({"secrets": ["db", "mail"]}, True, True),
        ({"replicas": 1}, True, True),
        ({"scale": {"min": 0, "max": 1}}, True, True),
        ({"public": False, "image": "sha256:2"}, True, True),
        ({"secrets": []}, True, False),
        ({"secrets": ["new-db"]}, True, False),
        ({"public": False}, False, False),
        ({"allow_ips": ["10.0.0.0/8"]}, False, False),
        ({"may_call": ["add"]}, False, False),
        ({"replicas": 3}, False, False),
        ({"scale": {"min": 0}}, False, False),
        ({"labels": {"a": "b"}}, False, False),
    ],
)
def test_only_a_deploy_that_stops_replicas_without_urgency_is_held_up(change, stops, is_held_up):
    wanted = APP.changed(**change)
    assert (stops_replicas(APP, wanted), must_keep_databases(APP, wanted)) == (stops, is_held_up)


@pytest.mark.parametrize(
    ("field", "items"),
    [
        ("secrets", ["db", "mail"]),
        ("configs", ["a", "b"]),
        ("mounts", ["source=a,target=/a", "source=b,target=/b"]),
        ("constraints", ["node.labels.a==1", "node.labels.b==1"]),
        ("cap_add", ["NET_RAW", "SYS_NICE"]),
        ("networks", ["a", "b"]),
    ],
)
def test_another_order_of_a_list_stops_no_replica(field, items):
    assert not stops_replicas(APP.changed(**{field: items}), APP.changed(**{field: items[::-1]}))


class WithoutRouter:
    def __init__(self, function):
        self._function = function

    def controller(self):
        raise EngineUnavailable("no router")

    def find(self, _):
        return self._function


@pytest.mark.parametrize(
    ("settings", "state", "is_refused"),
    [
        ({}, {}, True),
        ({"labels": {"funker.disposable": "/app/a.db"}}, {}, True),
        ({"labels": {"funker.disposable": "/"}}, {}, False),
        ({"labels": {TEMPORARY_LABEL: "1"}}, {}, False),
        ({"read_only": True}, {}, False),
        ({"isolation": "container"}, {}, False),
        ({}, {"running": 0}, False),
        ({}, {"needs_router": False}, False),
    ],
)
def test_without_a_router_replicas_that_may_have_a_database_are_not_stopped(
    settings, state, is_refused
):
    spec = APP.changed(**{"read_only": False} | settings)
    state = {"wanted": 1, "running": 1, "needs_router": True} | state
    backend = WithoutRouter(DeployedFunction(spec=spec, **state))
    with pytest.raises(BackendError, match="no router") if is_refused else contextlib.nullcontext():
        require_saved(backend, spec, "a restart")
    assert database_warnings(backend, [spec]) == {}


def test_closing_a_web_app_replaces_its_replicas_but_only_opening_is_held_up():
    opened = APP.changed(port=8000)
    closed = opened.changed(public=False)
    assert stops_replicas(opened, closed)
    assert (must_keep_databases(opened, closed), must_keep_databases(closed, opened)) == (
        False,
        True,
    )


@pytest.mark.parametrize(
    ("replica", "disposable", "paths"),
    [
        ({"databases": ["a.db"]}, "", ["/app/a.db"]),
        ({"databases": ["a.db"], "host_directory": "/tmp/copy"}, "", ["/app/a.db"]),
        ({"databases": ["a.db", "/var/b.db"], "directory": "/srv"}, "", ["/srv/a.db", "/var/b.db"]),
        ({"databases": ["a.db", "b.db"]}, "/app/a.db", ["/app/b.db"]),
        ({"databases": ["cache/a.db"]}, "/app/cache", []),
        ({"databases": ["a.db"]}, "/", []),
        ({"databases": ["/var/cache/a.db"]}, "", []),
        ({"databases": ["a.db"], "leaving": True}, "", []),
    ],
)
def test_a_database_counts_unless_it_is_disposable(replica, disposable, paths):
    spec = APP.changed(labels={"funker.disposable": disposable})
    found = unsaved_databases(spec, [ReplicaStatus(**replica)])
    assert [database.path for database in found] == paths


@pytest.mark.parametrize(
    ("settings", "running", "is_refused"),
    [
        ({}, 1, True),
        ({"isolation": "process"}, 1, True),
        ({"isolation": "container"}, 1, False),
        ({"read_only": True}, 1, False),
        ({"labels": {"funker.disposable": "/"}}, 1, False),
        ({}, 0, False),
    ],
)
def test_replicas_that_cannot_report_databases_may_have_one(settings, running, is_refused):
    spec = APP.changed(**{"read_only": False} | settings)
    function = DeployedFunction(spec=spec, wanted=1, running=running)
    with pytest.raises(BackendError, match="too old") if is_refused else contextlib.nullcontext():
        require_no_silent_replicas(function)
