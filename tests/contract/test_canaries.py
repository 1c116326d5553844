"""Canary releases: a new version gets some of the calls, then all or none."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

import pytest

from funker.backends.errors import Overtaken
from funker.names.canaries import canary_of
from funker.protocol.errors import FunctionError
from funker.spec.canary import as_canary
from funker.spec.versions import DeployInfo
from tests.backend_cases import local, on_backends, swarm
from tests.waiting import until


@on_backends(
    ("is_good", "isolation"),
    [
        local(False, "process"),
        local(True, "process", marks=[pytest.mark.promise("canary")]),
        local(True, "none"),
        local(False, "container"),
        swarm(False, "process"),
        swarm(True, "process", marks=[pytest.mark.promise("canary")]),
    ],
)
def test_a_canary_gets_some_calls_and_is_then_promoted_or_aborted(
    platform, background: Callable[..., Future[Any]], is_good: bool, isolation: str
) -> None:
    function = platform.deploy_new(isolation=isolation, env={"FILE": "/proc/version"}, replicas=2)
    backend, name = platform.backend, function.name
    spec = backend.deployed()[name].changed(
        env={"FILE": "/proc/uptime" if is_good else "/nothing"}, labels={"team": "blue"}
    )
    outcomes: Counter[str] = Counter()
    stop = threading.Event()

    def call() -> None:
        while not stop.wait(0.02):
            try:
                content = function(act="read", variable="FILE", path="")
            except FunctionError:
                outcomes["failed"] += 1
            else:
                outcomes["old" if "version" in content else "new"] += 1

    callers = [background(call) for _ in range(4)]
    try:
        with suppress(Overtaken):  # a bad version may be aborted before all its replicas are up
            backend.deploy(as_canary(spec, 0.2, DeployInfo(by="ann", message="try this")))
        until(lambda: len(backend.versions(name)) > 1, "a decision")
        during_canary = outcomes.copy()
        with backend.controller() as controller:
            until(lambda: canary_of(name) not in controller.query("status")["functions"], "its end")
    finally:
        stop.set()
    for caller in callers:
        caller.result(timeout=60)
    newest = backend.versions(name)[0]
    assert during_canary["old"], "the stable version didn't serve during the canary"
    if is_good:
        assert outcomes["failed"] == 0
        assert newest.about.message.startswith("try this; promoted: 0 of ")
        assert backend.deployed()[name].labels == {"team": "blue"}
        assert function(act="variables", names=["FILE"]) == {"FILE": "/proc/uptime"}
    else:
        assert 3 <= outcomes["failed"] <= 0.5 * outcomes["old"]
        assert "canary aborted" in newest.about.message
        assert newest.gives_up == newest.number - 1
        assert function(act="variables", names=["FILE"]) == {"FILE": "/proc/version"}


def test_removing_a_function_also_removes_its_canary(platform) -> None:
    name, backend = platform.name(), platform.backend
    platform.deploy(name, isolation="process")
    backend.deploy(as_canary(backend.deployed()[name].changed(timeout=9), 0.5))
    until(lambda: backend.rollouts(name), "the canary's record")
    backend.remove(name)
    until(lambda: canary_of(name) not in backend.deployed(), "the canary's removal")
    until(lambda: not backend.rollouts(name), "the removal of its record")
    assert name not in backend.deployed()
