"""Deploys, scaling and removals, with and without load. No call is lost."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any

import pytest

from funker.backends.errors import DeployFailed, NoPolicy
from funker.protocol import errors
from funker.protocol.call_record import CallRecord
from funker.spec import CallPolicy, ScalePolicy
from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.contract.conftest import ISOLATIONS
from tests.waiting import until

Background = Callable[..., Future[Any]]


@contextmanager
def load(function, background: Background, callers: int = 3) -> Iterator[list[Any]]:
    """Call the function all the time during the block. Yields the versions that responded."""
    versions: list[Any] = []
    stop = threading.Event()

    def call() -> None:
        while not stop.wait(0.05):
            versions.append(function(act="variables", names=["VERSION"])["VERSION"])

    futures = [background(call) for _ in range(callers)]
    try:
        yield versions
    finally:
        stop.set()
    for future in futures:
        future.result(timeout=60)


def until_more(versions: list[Any], count: int) -> None:
    seen = len(versions)
    until(lambda: len(versions) >= seen + count, f"{count} more results")


def test_a_deploy_reports_created_unchanged_or_updated(platform) -> None:
    name = platform.name()
    deployment = platform.deploy(name)
    assert (deployment.name, deployment.outcome, deployment.replicas) == (name, "created", 1)
    assert platform.deploy(name).outcome == "unchanged"
    labelled = platform.deploy(name, labels={"team": "blue"})
    assert (labelled.outcome, labelled.restarted) == ("updated", False)
    changed = platform.deploy(name, env={"A": "1"}, labels={"team": "blue"})
    assert (changed.outcome, changed.restarted) == ("updated", True)


@on_backends(["function"], [local("container"), swarm("container")], indirect=["function"])
def test_a_function_can_be_listed_inspected_and_found_by_name(platform, function) -> None:
    (listed,) = [item for item in platform.backend.functions() if item.name == function.name]
    assert (listed.wanted, listed.stack) == (3, "")
    assert listed.image.startswith((function.name, f"funker/{function.name}"))
    assert listed.created <= listed.updated <= time.time() + 5
    assert platform.backend.find(function.name).name == function.name
    details = platform.backend.inspect(function.name)
    assert {"name", "stack", "image", "replicas", "settings", "tasks", "warnings", "advice"} <= set(
        details
    )
    assert details["replicas"]["wanted"] == 3


def test_replicas_write_to_one_log(platform) -> None:
    function = platform.deploy_new()
    for word in ("first", "second", "third"):
        function(mark=word)

    deadline = time.monotonic() + 60
    while True:  # a log line may arrive later than the result
        lines = list(platform.backend.logs(function.name, tail=2))
        texts = [line.text for line in lines]
        if texts == ["second", "third"] or time.monotonic() > deadline:
            break
        time.sleep(0.01)
    assert texts == ["second", "third"]
    assert all(line.stream == "stdout" for line in lines)
    assert all(line.replica.startswith(f"{function.name}.") for line in lines)


def test_the_controller_records_a_call_with_its_output(platform, function) -> None:
    with pytest.raises(errors.FunctionError) as caught:
        function(act="raise", mark="told")

    record = CallRecord.from_json(platform.controller.query("call", id=caught.value.id))
    assert (record.function, record.outcome) == (function.name, "function_error")
    assert record.output == "told\n"
    assert record.replica == caught.value.replica


def test_concurrent_calls_queue_for_a_single_replica(platform, background: Background) -> None:
    function = platform.deploy_new()
    calls = [background(function, number=number) for number in range(5)]
    assert [call.result(timeout=60)["number"] for call in calls] == list(range(5))


@on_both_backends
def test_scaling_up_and_down_under_load_loses_no_call(platform, background: Background) -> None:
    function = platform.deploy_new(replicas=2)
    with load(function, background) as versions:
        for replicas in (3, 1):
            platform.backend.scale(function.name, replicas)
            assert platform.backend.find(function.name).wanted == replicas
            until_more(versions, 3)


@on_both_backends
def test_a_manual_scale_pins_the_replica_count_until_an_unpin_or_a_deploy(
    platform,
) -> None:
    limits = {"ulimits": {"fsize": 1 << 30}}
    function = platform.deploy_new(**limits)
    name = function.name
    variables = function(act="variables", names=["FUNKER_ULIMITS"])
    assert variables == {"FUNKER_ULIMITS": "fsize=1073741824"}
    with pytest.raises(NoPolicy, match="fixed number"):
        platform.backend.unpin(name)

    scale = ScalePolicy(min=2, max=4, idle="90s", headroom=0.5)
    calls = CallPolicy(retries=2, backoff="1s", idempotent=True, max_inflight=8)
    deployment = platform.deploy(name, scale=scale, calls=calls, **limits)
    assert (deployment.outcome, deployment.restarted, deployment.replicas) == ("updated", False, 2)
    assert _scaling(platform, name) == (scale, False, 2)
    assert platform.backend.find(name).spec.calls == calls
    details = platform.backend.inspect(name)
    assert details["scale"] == {"min": 2, "max": 4, "idle": 90.0, "headroom": 0.5, "cpu": ""}
    assert (details["calls"]["retries"], details["isolation"]) == (2, "container")

    platform.backend.scale(name, 1)
    assert _scaling(platform, name) == (scale, True, 1)
    platform.backend.unpin(name)
    assert _scaling(platform, name)[:2] == (scale, False)
    platform.backend.scale(name, 1)
    deployment = platform.deploy(name, scale=scale, **limits)
    assert (deployment.outcome, deployment.restarted, deployment.replicas) == ("updated", False, 2)
    assert "is autoscaled again" in deployment.warnings[-1]
    assert _scaling(platform, name)[:2] == (scale, False)


def _scaling(platform, name: str) -> tuple[Any, bool, int]:
    function = platform.backend.find(name)
    return function.spec.scale, function.pinned, function.wanted


def test_a_call_waits_at_zero_replicas_and_runs_after_a_scale_up(
    platform, background: Background
) -> None:
    function = platform.deploy_new()
    platform.backend.scale(function.name, 0)
    function.until(running=0, free=0)
    waiting = background(function, number=7)
    function.until(queued=1)
    platform.backend.scale(function.name, 1)
    assert waiting.result(timeout=60) == {"number": 7}


@on_both_backends
def test_a_deploy_under_load_loses_no_call_and_none_gets_the_old_version_afterwards(
    platform, background: Background
) -> None:
    function = platform.deploy_new(replicas=2, env={"VERSION": "1"})
    with load(function, background, callers=2) as versions:
        until_more(versions, 2)
        platform.deploy(function.name, replicas=2, env={"VERSION": "2"})
        until_more(versions, 4)
    assert set(versions) == {"1", "2"}
    assert function(act="variables", names=["VERSION"]) == {"VERSION": "2"}


def test_a_broken_deploy_under_load_loses_no_call_and_the_old_version_still_serves(
    platform, background: Background
) -> None:
    function = platform.deploy_new(replicas=2, env={"VERSION": "1"})
    with load(function, background) as versions:
        until_more(versions, 2)
        with pytest.raises(DeployFailed, match="a_library_that_is_missing") as failed:
            platform.deploy(
                function.name, replicas=2, handler="broken:handle", env={"VERSION": "2"}
            )
        until_more(versions, 4)
    assert 'broken.py", line 3' in failed.value.traceback
    assert failed.value.hint == (
        f"The version of {function.name} that was deployed before stays in place."
    )
    assert set(versions) == {"1"}
    assert platform.backend.find(function.name).warnings == ()


@on_both_backends
def test_a_running_call_finishes_during_a_redeploy(platform, background: Background) -> None:
    function = platform.deploy_new(env={"VERSION": "1"})
    call = background(function, act="sleep", seconds=5)
    function.until(busy=1)
    platform.deploy(function.name, env={"VERSION": "2"})
    assert call.result(timeout=60) == {"seconds": 5}
    assert function(act="variables", names=["VERSION"]) == {"VERSION": "2"}


def test_a_running_call_finishes_when_its_function_is_removed(
    platform, background: Background
) -> None:
    function = platform.deploy_new()
    call = background(function, act="sleep", seconds=5)
    function.until(busy=1)
    platform.backend.remove(function.name)
    assert call.result(timeout=60) == {"seconds": 5}
    with pytest.raises(errors.FunctionNotFound):
        platform.backend.find(function.name)
    with pytest.raises(errors.FunctionNotFound):
        function(deadline=5)


def test_a_removed_function_s_name_is_free_again(platform) -> None:
    function = platform.deploy_new(env={"VERSION": "1"})
    platform.backend.remove(function.name)
    assert platform.deploy(function.name, env={"VERSION": "2"}).outcome == "created"
    assert function(act="variables", names=["VERSION"]) == {"VERSION": "2"}


def test_settings_of_a_deploy_reach_the_handler(platform) -> None:
    function = platform.deploy_new(handler="handler:other")
    assert function(1) == {"other": 1}
    settings = {"COLOUR": "blue", "EMPTY": "", "WORDS": "two words = ü"}
    platform.deploy(function.name, handler="handler:handle", env=settings)
    assert function(act="variables", names=[*settings, "NOBODY_SET_THIS"]) == {
        **settings,
        "NOBODY_SET_THIS": None,
    }


@on_backends(
    ("function", "isolation"),
    [*(local("container", isolation) for isolation in ISOLATIONS), swarm("container", "container")],
    indirect=["function"],
)
def test_a_function_calls_another(platform, function, isolation: str) -> None:
    caller = platform.deploy_new(isolation=isolation)
    arguments = {"act": "answer", "value": 7}
    assert caller(act="call", name=function.name, arguments=arguments) == 7


def test_callers_get_the_import_error_until_a_deploy_fixes_it(platform) -> None:
    name = platform.name()
    function = platform.function(name)
    with pytest.raises(DeployFailed, match="a_library_that_is_missing") as failed:
        platform.deploy(name, handler="broken:handle")
    assert 'broken.py", line 3' in failed.value.traceback
    assert "It stays deployed and keeps retrying" in failed.value.hint

    with pytest.raises(errors.InitFailed, match="a_library_that_is_missing") as caught:
        function(deadline=20)
    assert 'broken.py", line 3' in caught.value.traceback
    assert caught.value.retry_safe

    assert platform.deploy(name, handler="handler:handle").outcome == "updated"
    function.assert_serves()


def test_callers_get_an_init_error_if_the_handler_is_killed_on_every_import(platform) -> None:
    name = platform.name()
    with pytest.raises(DeployFailed, match="killed by SIGKILL") as failed:
        platform.deploy(name, handler="hungry:handle")
    assert "loading the world" in failed.value.traceback

    with pytest.raises(errors.InitFailed, match="killed by SIGKILL") as caught:
        platform.function(name)(deadline=30)
    assert caught.value.retry_safe
