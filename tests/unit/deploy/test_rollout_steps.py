"""What a promotion or an automatic rollback does if it fails, or if a user changes the function."""

import random
import time
from contextvars import Context
from dataclasses import replace
from types import SimpleNamespace

import pytest

from funker.backends.errors import (
    Busy,
    DeployFailed,
    EngineUnavailable,
    Overtaken,
    Preempted,
    Unverified,
)
from funker.deploy.rollout_steps import advance, restore_stack, run_step
from funker.names.canaries import canary_of
from funker.reconciler.commands import RunStep
from funker.reconciler.rollout.executor import RolloutExecutor
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.canary import as_canary
from funker.spec.rollout import RolloutRecord, canary_id, version_id
from funker.spec.versions import DeployInfo, find_rolled_back
from tests.simulation.rollout_world import Backend, DeployClock, Faults

NOW = time.time()
CANARY = canary_of("add")
ANN = DeployInfo(by="ann@laptop", message="faster")


def version(image, name="add", **settings):
    return FunctionSpec(name=name, image=f"sha256:{image}", **settings)


def images(backend):
    return {name: spec.image.removeprefix("sha256:") for name, spec in backend.specs.items()}


def raising(error):
    def fail(*_, **__):
        raise error

    return fail


@pytest.fixture
def backend(monkeypatch):
    backend = Backend(Faults(random.Random(0)))
    DeployClock(backend).install(monkeypatch)
    backend.deploy(version("old"))
    return backend


def decide_promotion(backend, **settings):
    backend.deploy(as_canary(version("new", **settings), 0.5, ANN))
    id = canary_id(backend.specs[CANARY].labels)
    record = RolloutRecord(
        function="add", kind="canary", id=id, phase="watching", started=NOW, previous=1
    )
    return record.decide("promoting", "0 of 100 calls failed", NOW)


def decide_rollback(backend, **settings):
    backend.deploy(version("new", **settings))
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


def test_a_rollback_that_does_not_start_is_not_retried(backend, monkeypatch):
    error = DeployFailed("no database")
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


def test_a_step_runs_only_for_the_stored_revision_of_its_record(backend):
    record, step = decide_rollback(backend), raising(AssertionError("the step has run"))
    assert advance(backend, record, step) is None
    stored = backend.save_rollout(record)
    assert advance(backend, record, step) == stored


def test_a_promoted_version_keeps_its_author_and_says_why_it_was_promoted(backend):
    assert finish(backend, decide_promotion(backend)).outcome == "promoted"
    assert images(backend) == {"add": "new"}
    about = replace(ANN, message="faster; promoted: 0 of 100 calls failed")
    assert backend.versions("add")[0].about == about


@pytest.mark.parametrize(("image", "outcome"), [("fix", "withdrawn"), ("new", "promoted")])
def test_a_promotion_replaces_no_version_that_was_deployed_after_the_decision(
    backend, image, outcome
):
    record = decide_promotion(backend)
    backend.deploy(version(image))
    assert (finish(backend, record).outcome, images(backend)) == (outcome, {"add": image})


def test_a_promotion_that_a_user_has_cancelled_is_not_retried(backend, monkeypatch):
    record = decide_promotion(backend)
    monkeypatch.setattr(backend, "deploy", raising(Preempted("a rollback has cancelled it")))
    assert (finish(backend, record).outcome, images(backend)) == ("withdrawn", {"add": "old"})


@pytest.mark.parametrize("decide", [decide_promotion, decide_rollback])
def test_no_step_runs_while_a_command_changes_the_function(backend, decide):
    step, executor = RunStep(backend.save_rollout(decide(backend))), RolloutExecutor(backend, None)
    before = images(backend)
    with backend.operations.lock("deploy", "add"), pytest.raises(Busy, match="the deploy by"):
        Context().run(executor.execute, step)
    assert images(backend) == before
    executor.execute(step)
    assert images(backend) != before


def test_a_canary_whose_address_was_taken_meanwhile_is_aborted(backend):
    record = decide_promotion(backend, http_host="shop.example")
    backend.deploy(version("shop", "shop", http_host="shop.example"))
    assert finish(backend, record).outcome == "aborted"
    assert images(backend) == {"add": "old", "shop": "shop"}


@pytest.mark.parametrize(
    ("decided_by", "about"),
    [
        ("", replace(ANN, message="faster; canary aborted: too slow")),
        ("bob@desk", DeployInfo(by="bob@desk", message="too slow")),
    ],
)
def test_an_aborted_version_is_stored_with_the_reason(backend, decided_by, about):
    record = decide_promotion(backend).decide("aborting", "too slow", NOW)
    finish(backend, replace(record, decided_by=decided_by))
    assert [each.about for each in backend.versions("add")[:2]] == [about, about]


def test_an_abort_does_not_mark_the_running_version_as_rolled_back(backend):
    record = decide_promotion(backend).decide("aborting", "too slow", NOW)
    backend.deploy(version("new"))
    assert (finish(backend, record).outcome, len(backend.versions("add"))) == ("aborted", 2)


def test_an_abort_does_not_reopen_what_the_canary_has_closed(backend):
    backend.deploy(version("old", public=True))
    record = decide_promotion(backend).decide("aborting", "too slow", NOW)
    reason = finish(backend, record).reason
    assert reason == "too slow; the narrower access stays, without `--public`"
    assert (images(backend), backend.access("add").public) == ({"add": "old"}, False)
    backend.deploy(version("old", public=True))
    assert backend.access("add").public


def test_a_rollback_does_not_reopen_what_the_crashing_version_has_closed(backend):
    backend.deploy(version("open", public=True))
    record = decide_rollback(backend)
    ended = finish(backend, record)
    assert (images(backend), backend.specs["add"].public) == ({"add": "open"}, False)
    assert (ended.outcome, ended.id) == ("rolled_back", version_id(backend.specs["add"].labels))
    assert ended.reason == "the narrower access stays, without `--public`; crash loop"


def test_a_rollback_does_not_reopen_what_a_killed_deploy_has_closed(backend):
    backend.deploy(version("open", public=True))
    record = replace(decide_rollback(backend, public=True), access=backend.access("add"))
    assert record.access.public
    backend.set_upcoming_access("add", Access.of(version("closed")))
    ended = finish(backend, record)
    assert (images(backend), backend.deployed()["add"].public) == ({"add": "open"}, False)
    assert ended.reason == "the narrower access stays, without `--public`; crash loop"


def test_a_rollback_keeps_the_current_password(backend):
    backend.deploy(version("good", env={"DB_PASSWORD": "revoked"}))
    reason = finish(backend, decide_rollback(backend, env={"DB_PASSWORD": "valid"})).reason
    assert (images(backend), backend.specs["add"].env) == (
        {"add": "good"},
        {"DB_PASSWORD": "valid"},
    )
    assert reason == "the current value of DB_PASSWORD stays; crash loop"


def test_a_repeated_rollback_verifies_the_version_that_it_has_written(backend, monkeypatch):
    error = DeployFailed("no database")
    record = decide_rollback(backend)
    ended = finish(backend, record)
    assert (finish(backend, record), len(backend.versions("add"))) == (ended, 3)
    monkeypatch.setattr(backend, "deploy", raising(error))
    assert finish(backend, record).outcome == "failed"


def test_a_rollback_does_not_take_an_address_that_another_function_has_now(backend):
    backend.deploy(version("hosted", http_host="shop.example"))
    record = decide_rollback(backend)
    backend.deploy(version("shop", "shop", http_host="shop.example"))
    assert (finish(backend, record).outcome, images(backend)["add"]) == ("failed", "new")


def test_the_rollback_of_a_stack_replaces_only_the_judged_version():
    def restore_version(name, version, *, replacing):
        return [] if (name, version, replacing) == ("shop_add", "old", "new") else None

    fleet = SimpleNamespace(restore_version=restore_version)
    assert restore_stack(fleet, STACK_ROLLBACK, NOW).outcome == "rolled_back"
