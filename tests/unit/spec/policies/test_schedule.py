"""Parsing schedules, and finding the times of runs."""

from __future__ import annotations

from datetime import datetime
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.spec import SpecError
from funker.spec.policies.schedule import Schedule, join_schedules

BERLIN = ZoneInfo("Europe/Berlin")
SCHEDULES = st.sampled_from(
    [
        "*/5 * * * *",
        "30 * * * * *",
        "@daily",
        "@every 90s",
        "0 0 29 2 *",
        "CRON_TZ=Europe/Berlin 30 2 * * *",
        "CRON_TZ=Europe/Berlin */30 * * * *",
        "TZ=America/New_York 0 8 * * 1-5; 0 20 * * *; @every 7h",
    ]
)
#: Times around the two clock changes of 2026, and any other times.
MOMENTS = (
    st.integers(1_774_740_000, 1_774_760_000)
    | st.integers(1_792_880_000, 1_792_900_000)
    | st.floats(1e9, 3e9)
)


def berlin(text: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=BERLIN).timestamp()


@given(text=SCHEDULES, moment=MOMENTS)
def test_no_tick_lies_between_the_latest_and_the_next(text: str, moment: float) -> None:
    schedule = Schedule(text)
    latest, following = schedule.latest(moment), schedule.after(moment)
    assert latest is not None
    assert following is not None
    assert latest <= moment < following
    assert schedule.after(latest) == following
    assert schedule.latest(following) == following
    assert schedule.latest(following - 1) == latest


@given(text=SCHEDULES, moment=MOMENTS)
def test_ticks_are_the_same_wherever_one_begins_to_count(text: str, moment: float) -> None:
    schedule = Schedule(text)
    ticks = [schedule.after(moment)]
    for _ in range(5):
        assert ticks[-1] is not None
        ticks.append(schedule.after(ticks[-1]))
    for before, tick in pairwise(ticks):
        assert before is not None
        assert tick is not None
        assert schedule.after((before + tick) / 2) == tick


def test_a_daily_run_happens_once_on_the_nights_when_clocks_change() -> None:
    schedule = Schedule("CRON_TZ=Europe/Berlin 30 2 * * *")
    # The short night has no 02:30, and the long night has two.
    assert schedule.after(berlin("2026-03-29T00:00")) == berlin("2026-03-29T03:00")
    assert schedule.after(berlin("2026-03-29T03:00")) == berlin("2026-03-30T02:30")
    assert schedule.after(berlin("2026-10-25T00:00")) == berlin("2026-10-25T02:30")
    assert schedule.after(berlin("2026-10-25T02:30")) == berlin("2026-10-26T02:30")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "empty"),
        ("* * *", "fields"),
        ("61 * * * *", "minute"),
        ("@every", "duration"),
        ("@every 500ms", "whole number"),
        ("@often", "fields"),
        ("CRON_TZ=Mars/Olympus @daily", "Mars/Olympus"),
        ("CRON_TZ=../../etc/passwd @daily", "time zone"),
        ("0 0 31 2 *", "schedule"),
    ],
)
def test_an_invalid_schedule_is_refused(text: str, message: str) -> None:
    with pytest.raises(SpecError, match=message) as caught:
        Schedule(text)
    assert caught.value.field == "schedule"


@pytest.mark.parametrize(
    ("texts", "joined"),
    [
        (["0 8 * * *", "0 20 * * *"], "0 8 * * *; 0 20 * * *"),
        (["TZ=Asia/Tokyo @daily", "@weekly"], "TZ=Asia/Tokyo @daily; CRON_TZ=UTC @weekly"),
        (["TZ=Asia/Tokyo @daily", "TZ=CET @daily"], "TZ=Asia/Tokyo @daily; TZ=CET @daily"),
        (["@daily", ""], ""),
    ],
)
def test_joined_schedules_keep_their_own_time_zones(texts: list[str], joined: str) -> None:
    assert join_schedules(texts) == joined
