"""When a stack's function is rolled back to its last good version."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from funker.backends.errors import EngineUnavailable
from funker.backends.models import DeployedFunction
from funker.deploy.rollout_steps import restore_stack
from funker.protocol.status import CrashLoop, FunctionStatus
from funker.reconciler.rollout.judge import FIRST_LOAD_GRACE_S, STABLE_AFTER_S, Observation, judge
from funker.spec.access import Access
from funker.spec.function import FunctionSettings

SERVING = FunctionStatus(free=1)
LOOPING = FunctionStatus(crash_loop=CrashLoop(crashes=3, how="exited with status 1", uptime_s=6.0))


def failing(error):
    return FunctionStatus(failing=error)


def judged(record, version, now, status):
    spec = FunctionSettings(name="shop_add")
    function = DeployedFunction(spec=spec, stack="shop", version=version, wanted=1, running=1)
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
    summary = (
        "Rolled back: its new version can't be loaded, so the previous version is back: "
        "ImportError: x"
    )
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
