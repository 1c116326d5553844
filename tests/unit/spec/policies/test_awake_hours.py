"""Parsing awake hours, and which moments they contain."""

from datetime import datetime

import pytest

from funker.spec import SpecError
from funker.spec.policies.awake_hours import is_within, parse_awake_hours

BERLIN = "TZ=Europe/Berlin"


# 2026-01-05 is a Monday. Berlin's clocks skip 02:00 to 03:00 on 03-29, and repeat it on 10-25.
@pytest.mark.parametrize(
    ("hours", "inside", "outside"),
    [
        ("08:00-18:00", ["01-05 08:00", "01-11 17:59:59"], ["01-05 07:59:59", "01-05 18:00"]),
        ("Mon-Fri 8:00-18:00", ["01-05 08:00", "01-09 12:00"], ["01-10 12:00", "01-11 12:00"]),
        ("saturday, SUN", ["01-10 00:00", "01-11 23:59:59"], ["01-09 23:59", "01-12 00:00"]),
        ("Fri-Mon", ["01-09 00:00", "01-12 23:59"], ["01-13 00:00", "01-08 23:59"]),
        ("Fri 22:00-02:00", ["01-09 22:00", "01-10 01:59"], ["01-09 01:00", "01-10 22:00"]),
        ("Sun 22:00 - 02:00", ["01-11 23:00", "01-12 01:59"], ["01-12 02:00"]),
        ("Mon 22:00-00:00", ["01-05 23:59"], ["01-06 00:00"]),
        ("Mon 00:00-24:00", ["01-05 00:00", "01-05 23:59"], ["01-06 00:00"]),
        ("08:00-12:00,13:00-17:00", ["01-05 11:00", "01-05 13:00"], ["01-05 12:30"]),
        (f"{BERLIN} 08:00-09:00", ["01-05 07:00", "07-06 06:00"], ["01-05 08:00", "07-06 07:00"]),
        (f"Mon; CRON_{BERLIN} Wed; Fri", ["01-06 23:00", "01-08 23:00"], ["01-04 23:00"]),
        (f"{BERLIN} 02:30-04:00", ["03-29 01:00", "03-29 01:59"], ["03-29 00:59", "03-29 02:00"]),
        (f"{BERLIN} 02:00-02:30", ["10-25 00:15", "10-25 01:15"], ["10-25 00:45", "03-29 01:00"]),
        (f"{BERLIN} Sat 22:00-06:00", ["10-24 20:00", "10-25 04:59"], ["10-25 05:00"]),
        ("", [], ["01-05 12:00"]),
    ],
)
def test_hours_contain_these_utc_times(hours, inside, outside):
    def contains(time):
        moment = datetime.fromisoformat(f"2026-{time}Z").timestamp()
        return is_within(parse_awake_hours(hours), moment)

    assert [*filter(contains, inside + outside)] == inside


@pytest.mark.parametrize(
    ("hours", "problem"),
    [
        ("8-18", '"8-18" isn\'t a range of times'),
        ("08:00", "isn't a range of times"),
        ("08:00-24:01", "isn't a range of times"),
        ("24:00-02:00", "isn't a range of times"),
        ("08:60-10:00", "isn't a range of times"),
        ("08:00-09:00,", "isn't a range of times"),
        ("08:00-08:00", "ends when it begins"),
        ("Mo-Fr 08:00-18:00", '"Mo-Fr" isn\'t a weekday'),
        ("Mon-Wed-Fri", "isn't a weekday"),
        ("Mon Tue", '"Tue" isn\'t a range of times'),
        ("08:00-18:00 Europe/Berlin", 'has "Europe/Berlin" after its times'),
        ("TZ=Europe/Bonn Mon", 'there is no time zone "Europe/Bonn"'),
        ("TZ=../../etc/hostname Mon", "there is no time zone"),
        (BERLIN, "doesn't have days or times after"),
        (";", "has neither days nor times"),
        ("Mon;" * 200, "more than 512 characters"),
    ],
)
def test_invalid_hours_get_an_error_with_an_example(hours, problem):
    with pytest.raises(SpecError) as raised:
        parse_awake_hours(hours)
    assert raised.value.field == "awake-hours"
    assert problem in raised.value.problem
    assert raised.value.hint.startswith("Write")
