"""When a stack's function is rolled back to its last good version."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from funker.backends.errors import EngineUnavailable
from funker.backends.models import DeployedFunction
from funker.deploy.rollout_steps import restore_stack
from funker.protocol.conditions import causes
from funker.protocol.status import CrashLoop, FunctionStatus
from funker.reconciler.rollout.judge import FIRST_LOAD_GRACE_S, STABLE_AFTER_S, Observation, judge
from funker.spec.access import Access
from funker.spec.function import FunctionSettings

SERVING = FunctionStatus(free=1)
LOOPING = FunctionStatus(crash_loop=CrashLoop(crashes=3, how="exited with status 1", uptime_s=6.0))


def failing(error):
    return FunctionStatus(failing=error)


def judged(record, version, now, status, *, updating=False, conditions=(), **settings):
    spec = FunctionSettings(name="shop_add", **settings)
    function = DeployedFunction(
        spec=spec,
        stack="shop",
        version=version,
        wanted=1,
        running=1,
        updating=updating,
        conditions=conditions,
    )
    seen = Observation(name="shop_add", function=function, status=status)
    return judge(record, seen, now, of_canary=False)


def rollback_target(record):
    return record.fallback if record.phase == "rolling_back" else ""


def with_stable_version(version, record=None, *, at=0.0):
    for now in (at, at + STABLE_AFTER_S):
        record = judged(record, version, now, SERVING)
    return record


def restored(record, now, withheld=()):
    return restore_stack(SimpleNamespace(restore_version=lambda *_, **__: withheld), record, now)


def test_a_new_version_that_cannot_be_loaded_is_rolled_back_once():
    record = judged(with_stable_version("one"), "two", 20, failing("ImportError: x"))
    assert rollback_target(record) == "one"
    record = restored(record, 21)
    summary = "Rolled back: its new version can't be loaded: ImportError: x"
    # The router learns of the old replicas a moment later.
    for now, status in ((22, failing("ImportError: x")), (23, SERVING), (60, LOOPING)):
        record = judged(record, "one", now, status)
        assert (record.phase, record.summary) == ("ended", summary)
    assert judged(record, "three", 64, SERVING).outcome != "rolled_back"


def test_a_version_that_waits_for_a_dependency_gets_time():
    record = with_stable_version("one")
    for now in (20, 21, 20 + FIRST_LOAD_GRACE_S - 1):
        record = judged(record, "two", now, failing("ConnectionError: db"))
        assert rollback_target(record) == ""
    record = judged(record, "two", 20 + FIRST_LOAD_GRACE_S, failing("ConnectionError: db"))
    assert rollback_target(record) == "one"


@pytest.mark.parametrize("updating", [False, True])
@pytest.mark.parametrize(("cause", "target"), [("exiting", "one"), ("missing", "")])
def test_a_version_whose_replicas_exit_before_they_are_ready_is_rolled_back(
    cause, target, updating
):
    record = with_stable_version("one")
    seen = {"status": FunctionStatus(), "updating": updating, "conditions": causes(cause, "why")}
    record = judged(record, "two", 20, **seen)
    assert rollback_target(record) == ""
    assert rollback_target(judged(record, "two", 20 + FIRST_LOAD_GRACE_S, **seen)) == target


def test_a_version_that_has_loaded_and_fails_later_is_not_rolled_back():
    record = with_stable_version("two", with_stable_version("one"), at=20)
    for now in (40, 100):
        record = judged(record, "two", now, failing("no database"))
        assert rollback_target(record) == ""


def test_a_version_that_repairs_a_failing_one_is_not_rolled_back():
    record = judged(with_stable_version("one"), "one", 20, failing("no database"))
    for now in (21, 100):
        record = judged(record, "two", now, failing("no database"))
        assert rollback_target(record) == ""


def test_without_a_good_version_there_is_no_rollback():
    record = judged(None, "one", 0, SERVING)
    assert rollback_target(judged(record, "two", 1, failing("ImportError: x"))) == ""


def test_successful_calls_mark_a_version_as_good_even_if_no_replica_is_seen():
    record = judged(None, "one", 0, FunctionStatus(calls=7))
    record = judged(record, "one", STABLE_AFTER_S, FunctionStatus(calls=8))
    assert rollback_target(judged(record, "two", 20, failing("ImportError: x"))) == "one"


@pytest.mark.parametrize(("now", "version"), [(40, "one"), (320, "")])
def test_a_crash_loop_is_rolled_back_only_in_the_watch_period(now, version):
    record = judged(
        with_stable_version("two", with_stable_version("one"), at=20), "two", now, LOOPING
    )
    assert rollback_target(record) == version


def test_the_outcome_names_the_access_that_the_rollback_has_left_out():
    record = judged(
        with_stable_version("two", with_stable_version("one"), at=20), "two", 40, LOOPING
    )
    assert restored(record, 41, Access(public=True).beyond(Access())).summary.startswith(
        "Rolled back: the narrower access stays, without `--public`; its new version is in a crash"
    )


def test_a_rollback_is_retried_until_its_deadline():
    def restore_version(*_, **__):
        raise EngineUnavailable("no engine")

    fleet = SimpleNamespace(restore_version=restore_version)
    record = judged(with_stable_version("one"), "two", 20, failing("ImportError: x"))
    with pytest.raises(EngineUnavailable):
        restore_stack(fleet, record, record.deadline - 1)
    assert restore_stack(fleet, record, record.deadline).outcome == "failed"


@pytest.mark.parametrize(
    ("status", "now", "updating", "last_good"),
    [
        (SERVING, 25, False, "two"),
        (FunctionStatus(busy=1), 25, False, "two"),
        (SERVING, 24.5, False, "one"),
        (SERVING, 25, True, "one"),
        (FunctionStatus(calls=3, errors=3), 25, False, "one"),
        (failing("no database"), 25, False, "one"),
        (replace(LOOPING, free=1), 400, False, "one"),
    ],
)
def test_a_version_is_good_once_its_own_replicas_have_served_after_five_seconds(
    status, now, updating, last_good
):
    record = judged(with_stable_version("one"), "two", 20, FunctionStatus())
    record = judged(record, "two", now, status, updating=updating)
    assert record.last_good == last_good
    assert record.phase == ("watching" if last_good == "two" else "updating")


@pytest.mark.parametrize(("status", "updating"), [(SERVING, True), (failing("no"), False)])
def test_calls_from_before_an_update_or_a_failure_do_not_make_a_version_good(status, updating):
    record = with_stable_version("one")
    for calls in (0, 5):
        record = judged(record, "two", 20, FunctionStatus(calls=calls))
    record = judged(record, "two", 21, status, updating=updating)
    assert judged(record, "two", 30, FunctionStatus(calls=9)).last_good == "one"


def test_a_good_version_that_crash_loops_is_no_fallback_any_more():
    record = judged(
        with_stable_version("two", with_stable_version("one"), at=20), "two", 400, LOOPING
    )
    assert (record.outcome, record.last_good) == ("kept", "one")


def test_a_version_is_kept_when_its_watch_period_ends():
    record = with_stable_version("two", with_stable_version("one"), at=20)
    assert [judged(record, "two", now, SERVING).outcome for now in (319, 320)] == ["", "kept"]


@pytest.mark.parametrize(
    ("options", "outcome"), [({"updating": True}, ""), ({"watch": "off"}, "kept")]
)
def test_a_crash_loop_during_an_update_or_without_a_watch_period_is_not_rolled_back(
    options, outcome
):
    record = judged(with_stable_version("one"), "two", 20, LOOPING, **options)
    assert (rollback_target(record), record.outcome) == ("", outcome)


def test_a_return_to_the_last_good_version_has_no_fallback():
    record = replace(judged(with_stable_version("one"), "two", 20, SERVING), revision=4)
    record = judged(record, "one", 21, SERVING, public=True)
    assert (record.kind, record.outcome, record.fallback) == ("stack", "kept", "")
    assert (record.revision, record.access.public) == (4, True)


def test_a_rollback_allows_no_more_than_the_latest_labels_of_the_new_version():
    record = judged(with_stable_version("one"), "two", 20, SERVING, public=True)
    assert judged(record, "two", 21, LOOPING).access == Access()


def test_a_restored_version_has_to_prove_itself_again():
    record = restored(judged(with_stable_version("one"), "two", 20, LOOPING), 30)
    assert (record.id, record.started, record.fallback, record.last_good) == ("one", 30, "", "")


def test_a_version_that_does_not_load_gets_thirty_seconds_unless_its_code_is_broken():
    record = judged(with_stable_version("one"), "two", 20, FunctionStatus())
    for error, now in [("OSError: x", 50), ("Error [ERR_MODULE_NOT_FOUND]: x", 21)]:
        assert rollback_target(judged(record, "two", now, failing(error))) == "one"
