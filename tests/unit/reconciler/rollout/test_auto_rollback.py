"""When a function is rolled back to its last good version."""

from __future__ import annotations

from funker.protocol.status import CrashLoop
from funker.reconciler.rollout.auto_rollback import LOAD_GRACE_S, STABLE_AFTER_S, AutoRollback

REFUSED = "its new version can't be loaded, so the previous version is back: ImportError: x"
LOOP = CrashLoop(crashes=3, how="exited with status 1", uptime_s=6.0)


def proven(version: str, *, at: float = 0.0) -> AutoRollback:
    versions = AutoRollback()
    for moment in (at, at + STABLE_AFTER_S):
        assert versions.observe(version, moment, failing="", is_serving=True) == ""
    return versions


def test_a_new_version_that_cant_be_loaded_is_taken_back_once() -> None:
    versions = proven("one")
    assert versions.observe("two", 20, failing="ImportError: x", is_serving=False) == "one"
    assert versions.rollback_reason == REFUSED
    assert versions.observe("two", 21, failing="ImportError: x", is_serving=False) == ""
    # The router hears of the old replicas a moment later.
    assert versions.observe("one", 22, failing="ImportError: x", is_serving=False) == ""
    assert versions.observe("one", 23, failing="", is_serving=True) == ""
    assert versions.rollback_reason == REFUSED
    assert (
        versions.observe("three", 24, failing="", is_serving=True) == versions.rollback_reason == ""
    )


def test_a_version_that_waits_for_a_dependency_gets_time() -> None:
    versions = proven("one")
    for moment in (20, 21, 20 + LOAD_GRACE_S - 1):
        assert (
            versions.observe("two", moment, failing="ConnectionError: db", is_serving=False) == ""
        )
    assert (
        versions.observe("two", 20 + LOAD_GRACE_S, failing="ConnectionError: db", is_serving=False)
        == "one"
    )


def test_a_version_that_fails_later_stays() -> None:
    """The version could be loaded. Something that all versions need is away."""
    versions = proven("one")
    versions.observe("two", 20, failing="", is_serving=True)
    versions.observe("two", 20 + STABLE_AFTER_S, failing="", is_serving=True)
    assert versions.observe("two", 40, failing="no database", is_serving=False) == ""


def test_a_version_that_repairs_a_failing_one_isnt_rolled_back() -> None:
    versions = proven("one")
    versions.observe("one", 20, failing="no database", is_serving=False)
    assert versions.observe("two", 21, failing="no database", is_serving=False) == ""


def test_without_a_good_version_there_is_no_rollback() -> None:
    versions = AutoRollback()
    versions.observe("one", 0, failing="", is_serving=True)
    assert versions.observe("two", 1, failing="ImportError: x", is_serving=False) == ""


def crash_looping() -> AutoRollback:
    """Version two came at 20 s, and has served long enough to count as good."""
    versions = proven("one")
    for moment in (20, 20 + STABLE_AFTER_S):
        versions.observe("two", moment, failing="", is_serving=True)
    return versions


def test_a_crash_loop_in_the_watch_period_is_rolled_back_once() -> None:
    versions = crash_looping()
    assert versions.on_crash_loop(LOOP, 40, watch_s=300) == "one"
    assert "is in a crash loop, so the previous version is back" in versions.rollback_reason
    assert versions.on_crash_loop(LOOP, 41, watch_s=300) == ""
    versions.observe("one", 42, failing="", is_serving=True)
    assert versions.on_crash_loop(LOOP, 60, watch_s=300) == "", "a rollback stays"


def test_a_crash_loop_after_the_watch_period_stays() -> None:
    assert crash_looping().on_crash_loop(LOOP, 320, watch_s=300) == ""
