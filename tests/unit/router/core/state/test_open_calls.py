"""When a caller is attached, suspect or lost, and how long the router remembers an ended call."""

from __future__ import annotations

import pytest

from funker.router.core.state import open_calls
from funker.router.core.state.open_calls import Caller, EndedCalls, OpenCall
from tests.unit.router.core.harness import CALLER, a_call


@pytest.fixture
def caller():
    return Caller(CALLER, 100)


def test_a_caller_is_attached_for_a_time_from_the_pong_that_it_has_echoed(caller):
    for stamp, now in [(1, 100), (2, 101)]:
        caller.record_pong(stamp, now)
    assert (caller.record_echo(7), caller.is_attached(100)) == (False, False)
    assert (caller.record_echo(2), caller.record_echo(1)) == (True, True)
    assert [caller.is_attached(now) for now in (102.25, 102.5)] == [True, False]
    caller.mark_unreachable(101)
    assert not caller.is_attached(101)


def test_only_the_last_eight_pongs_can_be_echoed(caller):
    for stamp in range(1, 10):
        caller.record_pong(stamp, 100)
    assert [caller.record_echo(stamp) for stamp in (1, 2)] == [False, True]


def test_a_silent_caller_is_pinged_every_second_and_is_suspect_before_it_is_lost(caller):
    sweeps = [100 + quarter / 4 for quarter in range(1, 14)]
    assert [now for now in sweeps if caller.is_ping_due(now)] == [101, 102, 103]
    assert [caller.is_suspect(now) for now in (101.5, 101.75)] == [False, True]
    assert [caller.is_lost(now) for now in (108, 108.25)] == [False, True]


def test_a_disconnected_caller_is_suspect_at_once_and_has_a_short_time_to_return(caller):
    for now in (100, 101):
        caller.mark_unreachable(now)
    assert (caller.is_suspect(100), caller.is_ping_due(101)) == (True, False)
    assert [caller.is_lost(now) for now in (101.5, 101.75)] == [False, True]


@pytest.mark.parametrize(("keep_ms", "keep_s"), [(1, 0.001), (600_000, 600), (10**9, 3600)])
def test_a_job_keeps_its_silent_caller_from_being_lost(caller, keep_ms, keep_s):
    job = OpenCall(a_call(keep_ms=keep_ms), caller, 0, 100)
    for call in (job, OpenCall(a_call(), caller, 0, 100)):
        caller.add_call(call)
    assert (job.is_background, caller.is_away(108.25)) == (True, True)
    assert [caller.is_lost(108 + keep_s * share) for share in (0.9999, 1.0001)] == [False, True]


@pytest.mark.parametrize(
    ("fields", "may_have_started"), [({}, False), ({"resend": True}, True), ({"attempt": 2}, True)]
)
def test_a_resend_or_a_later_attempt_may_have_started(caller, fields, may_have_started):
    call = OpenCall(a_call(body=None, **fields), caller, 0, 100)
    assert (call.may_have_started, call.body_size) == (may_have_started, 0)


def test_the_latest_ended_calls_are_remembered_for_a_minute(monkeypatch):
    monkeypatch.setattr(open_calls, "MAX_ENDED_CALLS", 3)
    ended = EndedCalls()
    for now, id in enumerate("abcd"):
        ended.add(id, None, now)
    assert [id for id in "abcd" if id in ended] == [*"bcd"]
    ended.prune(62)
    assert [id for id in "abcd" if id in ended] == [*"cd"]
