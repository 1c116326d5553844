"""Schedules in the syntax of Amazon EventBridge."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.backup.scheduled import settings as backup_settings
from funker.spec import SpecError, Triggers
from funker.spec.policies.schedule import Schedule, join_schedules, schedule_warnings


def utc(text):
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp())


# A schedule, a start, and the next runs, read from a calendar. 2027-01-01 is a Friday.
RUNS = [
    # The examples of the EventBridge user guide.
    ("cron(0 10 * * ? *)", "2027-01-01T10:00", "2027-01-02T10:00 2027-01-03T10:00"),
    ("cron(15 12 * * ? *)", "2027-01-01", "2027-01-01T12:15 2027-01-02T12:15"),
    ("cron(0 18 ? * MON-FRI *)", "2027-01-01", "2027-01-01T18:00 2027-01-04T18:00"),
    ("cron(0 8 1 * ? *)", "2027-01-02", "2027-02-01T08:00 2027-03-01T08:00"),
    ("cron(0/15 * * * ? *)", "2027-01-01T23:31", "2027-01-01T23:45 2027-01-02T00:00"),
    ("cron(0/10 * ? * MON-FRI *)", "2027-01-01T23:45", "2027-01-01T23:50 2027-01-04T00:00"),
    ("cron(0/5 8-17 ? * MON-FRI *)", "2027-01-01T17:50", "2027-01-01T17:55 2027-01-04T08:00"),
    ("cron(0/30 20-2 ? * MON-FRI *)", "2027-01-01T02:00", "2027-01-01T02:30 2027-01-01T20:00"),
    ("cron(0/30 20-2 ? * MON-FRI *)", "2027-01-01T23:00", "2027-01-01T23:30 2027-01-04T00:00"),
    ("cron(5,35 14 * * ? *)", "2027-01-01", "2027-01-01T14:05 2027-01-01T14:35 2027-01-02T14:05"),
    ("cron(15 10 ? * 6L 2019-2022)", "2018-06-01", "2019-01-25T10:15 2019-02-22T10:15"),
    ("cron(1/10 * * * ? *)", "2027-01-01T00:45", "2027-01-01T00:51 2027-01-01T01:01"),
    ("cron(0 0 ? * 3#2 *)", "2027-01-01", "2027-01-12 2027-02-09 2027-03-09"),
    ("cron(0 0 3W * ? *)", "2027-01-01", "2027-01-04 2027-02-03 2027-03-03 2027-04-02"),
    ("cron(0 0 1 JAN,FEB,MAR ? *)", "2027-01-01", "2027-02-01 2027-03-01 2028-01-01"),
    ("rate(1 minute)", "2027-01-01", "2027-01-01T00:01 2027-01-01T00:02"),
    ("rate(5 minutes)", "2027-01-01", "2027-01-01T00:05 2027-01-01T00:10"),
    ("rate(1 hour)", "2027-01-01", "2027-01-01T01:00 2027-01-01T02:00"),
    ("rate(1 day)", "2027-01-01", "2027-01-02 2027-01-03"),
    # Days of the week count from Sunday.
    ("cron(0 0 ? * 1 *)", "2027-01-01", "2027-01-03 2027-01-10"),
    ("cron(0 0 ? * 7 *)", "2027-01-01", "2027-01-02 2027-01-09"),
    ("cron(0 0 ? * L *)", "2027-01-01", "2027-01-02 2027-01-09"),
    ("cron(0 0 ? * 2-6 *)", "2026-12-31", "2027-01-01 2027-01-04"),
    ("cron(0 0 ? * FRI-MON *)", "2027-01-01", "2027-01-02 2027-01-03 2027-01-04 2027-01-08"),
    ("cron(0 0 ? * MON#5 *)", "2027-01-01", "2027-03-29 2027-05-31"),
    # The ends of months. 2027-05-01 is a Saturday, and 2027-01-31 and 2027-02-28 are Sundays.
    ("cron(0 0 L * ? *)", "2028-01-01", "2028-01-31 2028-02-29"),
    ("cron(0 0 L-2 * ? *)", "2027-01-01", "2027-01-29 2027-02-26"),
    ("cron(0 0 LW * ? *)", "2027-01-01", "2027-01-29 2027-02-26 2027-03-31"),
    ("cron(0 0 1W * ? *)", "2027-04-02", "2027-05-03 2027-06-01"),
    ("cron(0 0 31W * ? *)", "2027-01-01", "2027-01-29 2027-03-31 2027-05-31"),
    # Steps and years.
    ("cron(0 22-4/3 * * ? *)", "2027-01-01", "2027-01-01T01:00 2027-01-01T04:00 2027-01-01T22:00"),
    ("cron(0 0 */10 * ? *)", "2027-01-15", "2027-01-21 2027-01-31 2027-02-01"),
    ("cron(0 0 1 NOV-FEB ? *)", "2027-01-01", "2027-02-01 2027-11-01"),
    ("cron(0 0 1 1 ? 2030,2199)", "2027-01-01", "2030-01-01 2199-01-01"),
    ("cron(0 0 1 1 ? 2026/4)", "2027-01-01", "2030-01-01 2034-01-01"),
    ("cron(0 0 29 2 ? 2027-2040/3)", "2027-01-01", "2036-02-29"),
    # With the rest of the syntax.
    ("CRON ( 0 0 ? jan sun * )", "2027-01-25", "2027-01-31 2028-01-02"),
    ("TZ=Asia/Tokyo cron(0 8 ? * MON *)", "2027-01-01", "2027-01-03T23:00 2027-01-10T23:00"),
    ("TZ=Asia/Tokyo at(2030-01-31T08:00:00)", "2027-01-01", "2030-01-30T23:00"),
    ("cron(0 8 * * ? *); 0 9 * * *", "2027-01-01", "2027-01-01T08:00 2027-01-01T09:00"),
    (
        join_schedules(["TZ=Asia/Tokyo cron(0 12 * * ? *)", "cron(0 12 * * ? *)"]),
        "2027-01-01",
        "2027-01-01T03:00 2027-01-01T12:00",
    ),
]


@pytest.mark.parametrize(("text", "start", "runs"), RUNS)
def test_runs_are_found_forwards_and_backwards(text, start, runs):
    schedule, ticks = Schedule(text), [utc(run) for run in runs.split()]
    assert schedule.upcoming(utc(start), len(ticks)) == ticks
    assert [schedule.latest(tick) for tick in ticks] == ticks
    for earlier, later in pairwise(ticks):
        assert schedule.latest(later - 0.5) == earlier
    assert (schedule.latest(ticks[0] - 1) or 0) <= utc(start)
    assert schedule_warnings(text) == []


@given(
    forms=st.sampled_from(
        [
            ("cron(30 2 * * ? *)", "30 2 * * *"),
            ("cron(0/30 * ? * 1 *)", "*/30 * * * 0"),
            ("cron(0 0/1 * * ? *)", "0 * * * *"),
            ("cron(0 0 ? * SUN *)", "0 0 * * 0"),
        ]
    ),
    # A zone, and a clock change there. Santiago's are at midnight.
    change=st.sampled_from(
        [
            ("Europe/Berlin", "2026-03-29T01:00"),
            ("Europe/Berlin", "2026-10-25T01:00"),
            ("America/Santiago", "2026-04-05T03:00"),
            ("America/Santiago", "2026-09-06T04:00"),
        ]
    ),
    offset=st.integers(-20_000, 20_000),
)
def test_clock_changes_have_the_same_effect_as_in_unix_cron(forms, change, offset):
    zone, moment = change[0], utc(change[1]) + offset
    aws, unix = (Schedule(f"CRON_TZ={zone} {form}") for form in forms)
    assert aws.upcoming(moment, 3) == unix.upcoming(moment, 3)
    assert aws.latest(moment) == unix.latest(moment)


@pytest.mark.parametrize("text", ["cron(15 10 ? * 6L 2019-2022)", "at(2022-12-30T10:15:00)"])
def test_a_schedule_that_has_ended_stays_valid(text):
    schedule = Schedule(Triggers(schedule=text).schedule)
    assert schedule.upcoming(utc("2022-12-01"), 3) == [utc("2022-12-30T10:15")]
    assert schedule.after(utc("2027-01-01")) is None
    assert schedule.latest(utc("2199-01-01")) == utc("2022-12-30T10:15")


def test_backups_need_a_schedule_that_never_ends():
    backup_settings.parse({"FUNKER_BACKUP_SCHEDULE": "cron(0 3 ? 2 2#5 *)"})
    with pytest.raises(SpecError, match="backups would stop"):
        backup_settings.parse({"FUNKER_BACKUP_SCHEDULE": "cron(0 3 * * ? 2027-2040)"})


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("cron(0 12 * * *)", "six fields"),
        ("cron()", "six fields"),
        ("cron(0 12 * * * *)", "exactly one of"),
        ("cron(0 12 ? * ? *)", "exactly one of"),
        ("cron(0 12 1 * MON *)", "exactly one of"),
        ("cron(60 12 * * ? *)", "bad minute"),
        ("cron(0/0 12 * * ? *)", "bad minute"),
        ("cron(0 ? * * ? *)", "bad hour"),
        ("cron(0 12 32W * ? *)", "bad day-of-month"),
        ("cron(0 12 1, * ? *)", "bad day-of-month"),
        ("cron(0 12 * 0 ? *)", "bad month"),
        ("cron(0 12 ? * 0 *)", "bad day-of-week .*1-7 or SUN-SAT"),
        ("cron(0 12 ? * 3#6 *)", "bad day-of-week"),
        ("cron(0 12 ? * 3#1,6#3 *)", "list"),
        ("cron(0 12 * * ? 2200)", "bad year"),
        ("cron(0 12 * * ? 2031-2030)", "ends before"),
        ("cron(0 12 30 2 ? *)", "never runs"),
        ("cron(0 12 * * ? *", "doesn't end with"),
        ("rate(0 minutes)", "positive whole number"),
        ("rate(1.5 hours)", "positive whole number"),
        ("rate(30 seconds)", "minutes, hours or days"),
        ("at(2030-02-30T08:00:00)", "isn't a time"),
        ("at(9999-12-31T23:59:59)", "isn't a time"),
    ],
)
def test_an_invalid_expression_is_refused(text, message):
    with pytest.raises(SpecError, match=message):
        Schedule(text)


@pytest.mark.parametrize(
    ("text", "suggestion"),
    [
        ("0 10 ? * MON-FRI *", "cron(0 10 ? * MON-FRI *)"),
        ("0 8 1 * ? 2030", "cron(0 8 1 * ? 2030)"),
        ("0 8 15W * ?", "cron(0 8 15W * ? *)"),
        ("0 0 12 * * ? *", "cron(0 12 * * ? *)"),
    ],
)
def test_the_error_for_bare_aws_fields_suggests_their_cron_form(text, suggestion):
    with pytest.raises(SpecError) as caught:
        Schedule(text)
    assert caught.value.hint == f"If it is from AWS, write `{suggestion}`."
    Schedule(suggestion)


@pytest.mark.parametrize(
    ("text", "phrases"),
    [
        ("0 12 * * ? *", ["seconds first", "every month", "minute 12", "`cron(0 12 * * ? *)`"]),
        ("0/15 * * * ? *", ["second", "`cron(0/15 * * * ? *)`"]),
        ("@daily; TZ=CET 0 10 ? * 2 *", ["every hour", "February", "`cron(0 10 ? * 2 *)`"]),
        ("0 ? * * *", ["every hour", "write `0 * * * *`"]),
    ],
)
def test_a_question_mark_outside_the_day_fields_gets_a_warning(text, phrases):
    (warning,) = schedule_warnings(text)
    assert [phrase for phrase in phrases if phrase not in warning] == []
    start = utc("2027-01-01")
    assert Schedule(text).upcoming(start, 3) == Schedule(text.replace("?", "*")).upcoming(start, 3)


@pytest.mark.parametrize("text", ["", "often?", "0 12 ? * 1", "0 12 * * ?", "0 0 12 ? * ?"])
def test_other_schedules_get_no_warning(text):
    assert schedule_warnings(text) == []
