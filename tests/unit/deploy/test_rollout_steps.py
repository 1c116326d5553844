"""What a promotion or an automatic rollback does if it fails, or if a user changes the function."""

import random
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from funker.backends.errors import DeployFailed, EngineUnavailable, Overtaken, Unverified
from funker.deploy.rollout_steps import restore_stack, run_step
from funker.names.canaries import canary_of
from funker.spec import FunctionSpec
from funker.spec.canary import as_canary
from funker.spec.rollout import RolloutRecord, canary_id, version_id
from funker.spec.versions import find_rolled_back
from tests.simulation.rollout_world import Backend, Faults

NOW = time.time()
CANARY = canary_of("add")


def version(image):
    return FunctionSpec(name="add", image=f"sha256:{image}")


def images(backend):
    return {name: spec.image.removeprefix("sha256:") for name, spec in backend.specs.items()}


def raising(error):
    def fail(*_, **__):
        raise error

    return fail


@pytest.fixture
def backend():
    backend = Backend(Faults(random.Random(0)))
    backend.deploy(version("old"))
    return backend


def decide_promotion(backend):
    backend.deploy(as_canary(version("new"), 0.5))
    id = canary_id(backend.specs[CANARY].labels)
    record = RolloutRecord(
        function="add", kind="canary", id=id, phase="watching", started=NOW, previous=1
    )
    return record.decide("promoting", "0 of 100 calls failed", NOW)


def decide_rollback(backend):
    backend.deploy(version("new"))
    id = version_id(backend.specs["add"].labels)
    record = RolloutRecord(function="add", kind="deploy", id=id, phase="watching", started=NOW)
    return record.decide("rolling_back", "crash loop", NOW)


def finish(backend, record, now=NOW):
    while record.has_step:
        record = run_step(backend, record, now)
    return record


@pytest.mark.parametrize("error", [EngineUnavailable("no engine"), Unverified("add", "no relay")])
def test_a_promotion_is_retried_until_its_deadline_and_does_not_reject_the_version(
    backend, monkeypatch, error
):
    record = decide_promotion(backend)
    monkeypatch.setattr(backend, "deploy", raising(error))
    with pytest.raises(type(error)):
        run_step(backend, record, record.deadline - 1)
    ended = finish(backend, record, record.deadline)
    assert ended.summary == (
        f"The canary needs attention: it can't replace the current version: {error.message}"
    )
    assert images(backend) == {"add": "old"}
    assert find_rolled_back(backend.versions("add"), version("new")) is None


@pytest.mark.parametrize("phase", ["promoting", "aborting"])
def test_a_function_that_was_removed_does_not_come_back_through_its_canary(backend, phase):
    record = replace(decide_promotion(backend), phase=phase)
    backend.remove("add")
    assert finish(backend, record).outcome == "withdrawn"
    assert (images(backend), [*backend.versions("add")]) == ({}, [])


@pytest.mark.parametrize("phase", ["promoting", "aborting"])
def test_a_decision_does_not_apply_to_the_next_canary(backend, phase):
    record = replace(decide_promotion(backend), phase=phase)
    backend.deploy(as_canary(version("next"), 0.5))
    assert finish(backend, record).outcome == "withdrawn"
    assert images(backend) == {"add": "old", CANARY: "next"}
    assert len(backend.versions("add")) == 1


def test_a_rollback_is_retried_until_its_deadline(backend, monkeypatch):
    record = decide_rollback(backend)
    monkeypatch.setattr(backend, "roll_back", raising(EngineUnavailable("no engine")))
    with pytest.raises(EngineUnavailable):
        run_step(backend, record, record.deadline - 1)
    ended = run_step(backend, record, record.deadline)
    assert ended.outcome == "failed"
    assert ended.reason == "crash loop; it can't be rolled back: no engine"


@pytest.mark.parametrize("error", [DeployFailed("no database"), Overtaken("a deploy has started")])
def test_a_rollback_that_does_not_start_or_meets_a_deploy_is_not_retried(
    backend, monkeypatch, error
):
    record = decide_rollback(backend)
    monkeypatch.setattr(backend, "roll_back", raising(error))
    ended = run_step(backend, record, NOW)
    assert ended.outcome == "failed"
    assert ended.reason == f"crash loop; it can't be rolled back: {error.message}"


#: What a user does, and the images that run afterwards.
USER_CHANGES = [
    pytest.param(lambda backend: backend.deploy(version("fix")), {"add": "fix"}, id="deploy"),
    pytest.param(lambda backend: backend.remove("add"), {}, id="rm"),
]


@pytest.mark.parametrize(("change", "expected"), USER_CHANGES)
def test_a_user_s_change_before_a_rollback_withdraws_it(backend, change, expected):
    record = decide_rollback(backend)
    change(backend)
    assert run_step(backend, record, NOW).outcome == "withdrawn"
    assert images(backend) == expected


STACK_ROLLBACK = RolloutRecord(
    function="shop_add", kind="stack", id="new", fallback="old", phase="watching", started=NOW
).decide("rolling_back", "crash loop", NOW)


def test_the_rollback_of_a_stack_is_retried_until_its_deadline():
    fleet = SimpleNamespace(restore_version=raising(EngineUnavailable("no engine")))
    with pytest.raises(EngineUnavailable):
        restore_stack(fleet, STACK_ROLLBACK, STACK_ROLLBACK.deadline - 1)
    ended = restore_stack(fleet, STACK_ROLLBACK, STACK_ROLLBACK.deadline)
    assert ended.outcome == "failed"
    assert ended.reason == "crash loop; the rollback has failed: no engine"


def test_a_stack_whose_previous_version_is_unknown_needs_attention():
    fleet = SimpleNamespace(restore_version=lambda *_, **__: None)
    assert restore_stack(fleet, STACK_ROLLBACK, NOW).summary == (
        "The new version needs attention: crash loop; the previous version is no longer known"
    )


@pytest.mark.parametrize(("change", "expected"), USER_CHANGES)
def test_a_user_s_change_during_a_rollback_withdraws_it(backend, monkeypatch, change, expected):
    def overtaken(*arguments, roll_back=backend.roll_back, **options):
        roll_back(*arguments, **options)
        change(backend)
        raise Overtaken("add was changed before its new replicas were up")

    record = decide_rollback(backend)
    monkeypatch.setattr(backend, "roll_back", overtaken)
    assert run_step(backend, record, NOW).outcome == "withdrawn"
    assert images(backend) == expected
