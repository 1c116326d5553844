"""Versions, rollbacks, and simultaneous changes of a function."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager
from contextvars import Context
from typing import Any

import pytest

from funker.backends import propagation
from funker.backends.errors import DeployFailed, Overtaken, Preempted, Removed
from funker.deploy.deployer import Deployer
from funker.progress_log import progress_handler
from funker.protocol.errors import FunctionNotFound
from funker.spec.versions import DeployInfo, is_same, rollback_target
from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.contract.conftest import ISOLATIONS
from tests.contract.test_changes import load, until_more
from tests.deploying import deploy_spec, plan_for
from tests.waiting import until

DEPLOY_INFO = DeployInfo(by="ann@laptop", message="a test", commit="9f3c2a1")
SETTINGS: dict[str, Any] = {
    "env": {"VERSION": "1", "BRACES": "{{ x }}"},
    "timeout": 20,
    "isolation": "process",
    "preload": True,
    "slots": 2,
    "labels": {"team": "blue"},
    "calls": {"retries": 1},
}


@on_both_backends
def test_the_deployed_spec_can_be_read_back(platform) -> None:
    name = platform.name()
    platform.deploy(name, **SETTINGS)
    spec = platform.backend.deployed()[name]
    assert {field: getattr(spec, field) for field in ("env", "timeout", "slots", "labels")} == {
        field: SETTINGS[field] for field in ("env", "timeout", "slots", "labels")
    }
    assert platform.backend.deploy(spec).outcome == "unchanged"
    before, after = platform.backend.preview(spec.changed(timeout=21))
    assert (before, after) == (spec, spec.changed(timeout=21))
    assert platform.backend.deployed()[name] == spec, "a preview changes nothing"
    assert platform.backend.preview(spec.changed(name="nobody"))[0] is None


@on_both_backends
def test_a_deploy_fails_if_the_function_changed_since_it_was_read(platform) -> None:
    name = platform.name()
    platform.deploy(name)
    deployer = Deployer(platform.backend)
    seen = deployer.before[name]
    platform.backend.deploy(seen.changed(timeout=7))
    with pytest.raises(Overtaken, match="changed by another command"):
        deploy_spec(deployer, seen.changed(timeout=9))
    assert platform.backend.deployed()[name].timeout == 7


@on_both_backends
def test_a_removal_during_a_deploy_is_an_error(platform) -> None:
    """The function is removed while its replicas start, like a canary that fails at once."""
    name = platform.name()
    platform.deploy(name)
    spec = platform.backend.deployed()[name].changed(name=platform.name())
    removed: list[str] = []

    def remove(line: str) -> None:
        if not removed and "replica" in line:
            removed.append(line)
            Context().run(platform.backend.remove, spec.name, wait=False)

    with progress_handler(remove), pytest.raises(Overtaken):
        platform.backend.deploy(spec)
    assert spec.name not in platform.backend.deployed()


@on_both_backends
def test_an_overtaken_command_does_not_report_what_it_has_written(platform, monkeypatch) -> None:
    name, backend = platform.name(), platform.backend
    platform.deploy(name, isolation="none", scale={"min": 1, "max": 3})
    spec, first = backend.deployed()[name], backend.versions(name)[0]

    def during_the_last_wait(command: Callable[[], object]) -> None:
        def wait_for_version(*_, **__) -> list[str]:
            monkeypatch.undo()
            Context().run(command)  # without the deploy's operation record
            return []

        monkeypatch.setattr(propagation, "wait_for_version", wait_for_version)

    commands = {
        "scaling to zero": lambda: backend.scale(name, 0, wait=False),
        "rollback": lambda: backend.roll_back(first, about=DEPLOY_INFO),
        "removal": lambda: backend.remove(name, wait=False),
    }
    for kind, command in commands.items():
        during_the_last_wait(command)
        with pytest.raises(Preempted, match=f"the {kind} by .* has cancelled this deploy"):
            backend.deploy(spec.changed(labels={"a": kind}))


@on_both_backends
def test_no_pending_change_brings_back_a_removed_function(platform) -> None:
    name, backend = platform.name(), platform.backend
    platform.deploy(name)
    seen, version = backend.deployed()[name], backend.versions(name)[0]
    other = seen.changed(timeout=9)

    deployer = Deployer(backend)
    plan = plan_for(deployer, other)

    def remove(line: str) -> None:
        if "cancelling" not in line and name in backend.deployed():
            Context().run(backend.remove, name, wait=False)

    with progress_handler(remove), pytest.raises(Overtaken):
        deployer.apply(plan)
    assert name not in backend.deployed()
    with pytest.raises(Removed):
        deployer.apply(plan)
    with pytest.raises(Removed):
        backend.roll_back(version, about=DEPLOY_INFO)
    with pytest.raises(FunctionNotFound):
        backend.scale(name, 2)
    assert name not in backend.deployed()


@on_both_backends
def test_versions_are_stored_until_the_function_is_removed(platform) -> None:
    name = platform.name()
    platform.deploy(name)
    spec = platform.backend.deployed()[name]
    assert platform.backend.deploy(spec, about=DEPLOY_INFO).outcome == "unchanged"
    platform.backend.deploy(spec.changed(labels={"a": "b"}), about=DEPLOY_INFO)
    newest, first = platform.backend.versions(name)
    assert (newest.number, newest.about, first.number) == (2, DEPLOY_INFO, 1)
    assert is_same(newest.spec, spec.changed(labels={"a": "b"}))
    platform.backend.remove(name)
    platform.deploy(name)
    assert [version.number for version in platform.backend.versions(name)] == [1]


class Killed(BaseException):
    """Ends a command at once, as SIGKILL does."""


def killed_after_first_change(platform, name: str) -> AbstractContextManager[None]:
    """Kill the command once the command has changed the function."""
    before = platform.backend.deployed()[name]

    def kill(_: str) -> None:
        if platform.backend.deployed()[name] != before:
            raise Killed

    return progress_handler(kill)


def until_version(function, version: str) -> None:
    """Wait until the function responds with this version."""
    until(lambda: function(act="variables", names=["VERSION"])["VERSION"] == version)


@on_both_backends
def test_a_version_is_recorded_although_its_deploy_was_killed(platform) -> None:
    function, backend = platform.deploy_new(env={"VERSION": "1"}), platform.backend
    spec = backend.deployed()[function.name]
    second = spec.changed(env={"VERSION": "2"})
    with killed_after_first_change(platform, function.name), pytest.raises(Killed):
        backend.deploy(second, about=DEPLOY_INFO)
    until_version(function, "2")
    newest, first = backend.versions(function.name)
    assert (newest.number, newest.about, first.number) == (2, DEPLOY_INFO, 1)
    assert is_same(newest.spec, second)
    backend.deploy(spec.changed(env={"VERSION": "3"}))
    versions = backend.versions(function.name)
    assert [version.number for version in versions] == [3, 2, 1]
    assert (versions[1].about, versions[1].at) == (DEPLOY_INFO, newest.at)

    target = rollback_target(function.name, versions)
    with killed_after_first_change(platform, function.name), pytest.raises(Killed):
        backend.roll_back(target, about=DEPLOY_INFO)
    until_version(function, "2")
    versions = backend.versions(function.name)
    assert (versions[0].number, versions[0].repeats, versions[0].gives_up) == (4, 2, 3)
    assert rollback_target(function.name, versions).number == 1


@on_both_backends
def test_no_rollback_chooses_a_version_that_never_worked(platform) -> None:
    name, backend = platform.name(), platform.backend
    with pytest.raises(DeployFailed):
        platform.deploy(name, handler="broken:handle")
    platform.deploy(name)
    assert [version.number for version in backend.versions(name)] == [2]


@on_backends(["isolation"], [*map(local, ISOLATIONS), swarm("process")])
def test_after_a_rollback_no_call_starts_on_the_rolled_back_version(
    platform, background: Callable[..., Future[Any]], isolation: str
) -> None:
    function = platform.deploy_new(env={"VERSION": "1"}, replicas=2, isolation=isolation)
    platform.deploy(function.name, env={"VERSION": "2"}, replicas=2, isolation=isolation)
    backend, is_rolled_back = platform.backend, threading.Event()

    def call_after_rollback() -> None:
        """Start calls after the rollback."""
        is_rolled_back.wait()
        for _ in range(5):
            assert function(act="variables", names=["VERSION"]) == {"VERSION": "1"}

    future = background(call_after_rollback)
    with load(function, background) as versions:
        until_more(versions, 3)
        assert set(versions) == {"2"}
        target = rollback_target(function.name, backend.versions(function.name))
        done = backend.roll_back(target, about=DEPLOY_INFO)
        is_rolled_back.set()
        until_more(versions, 3)
    future.result(timeout=60)
    assert (done.outcome, target.number) == ("updated", 1)
    assert versions[-1] == "1", "the last call ran on the abandoned version"
    newest, abandoned, first = backend.versions(function.name)
    assert (newest.repeats, newest.gives_up) == (first.number, abandoned.number)
