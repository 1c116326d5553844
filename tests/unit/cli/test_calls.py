"""`funker calls`, and resolving function names through the router."""

from __future__ import annotations

import json

import pytest

from funker.cli import call_history
from funker.protocol.errors import FunctionNotFound
from funker.protocol.status import FunctionStatus, RouterStatus
from tests.unit.cli.fake_backend import OTHER_ID, call_record


def test_calls_lists_the_newest_first(run_cli, running_backend):
    run_cli("call", "add", "x=1", "y=2")
    run_cli("call", "echo", "-d", "x")
    run_cli("call", "add", "x=1")
    code, out, err = run_cli("calls")
    assert (code, err) == (0, "")
    header, *rows = (line.split() for line in out.splitlines())
    titles = "ID FUNCTION OUTCOME QUEUED START RUN CPU MEMORY SOURCE REPLICA AGE"
    assert header == titles.split()
    assert [row[1:3] for row in rows] == [
        ["add", "function_error"],
        ["echo", "ok"],
        ["add", "ok"],
    ]
    assert [len(row[0]) for row in rows] == [12, 12, 12]
    assert len(run_cli("calls", "-n", "2")[1].splitlines()) == 3
    assert run_cli("calls", "-n", "5000")[0] == 0
    assert [row.split()[1] for row in run_cli("calls", "echo")[1].splitlines()[1:]] == ["echo"]
    listed = json.loads(run_cli("calls", "add", "--json")[1])
    assert [(len(call["id"]), call["outcome"]) for call in listed] == [
        (32, "function_error"),
        (32, "ok"),
    ]
    assert run_cli("calls", "add", "-o", "name")[1].split() == [call["id"] for call in listed]
    assert run_cli("calls", "-o", "yaml")[1].startswith("- id: ")


def test_calls_shows_times_as_people_read_them(run_cli, set_status):
    used = {"cpu_us": 812_400, "memory": 31_457_280, "source": "schedule:4f0b"}
    records = [
        call_record(queue_ms=61_000, **used),
        {"id": OTHER_ID, "function": "add", "outcome": "queued"},
    ]
    set_status(records=records)
    _, one, other = run_cli("calls", "add")[1].splitlines()
    shown = "0123456789ab add ok 1m1s 3ms 1.5s 812ms 30.0MiB schedule add.1.task"
    assert one.split()[:10] == shown.split()
    assert other.split() == ["0123456789ab", "add", "queued", *"--------"]


def test_calls_can_be_sorted_by_how_long_they_took(run_cli, set_status):
    set_status(records=[call_record(run_ms=5), call_record(id=OTHER_ID, queue_ms=9000)])
    rows = run_cli("calls", "--sort", "duration", "-n", "1", "-o", "name")[1].split()
    assert rows == [OTHER_ID]


def test_a_message_with_a_lone_surrogate_is_shown(run_cli, set_status):
    set_status(records=[call_record(message="no file '\udc80'")])
    code, out, _ = run_cli("calls", "--json")
    assert (code, json.loads(out)[0]["message"]) == (0, "no file '\udc80'")


def test_control_characters_and_long_names_are_escaped_and_truncated_in_the_table(
    run_cli, set_status
):
    set_status(
        records=[call_record(function="\x1b[2J"), call_record(id=OTHER_ID, function="x" * 9000)]
    )
    _, one, other = run_cli("calls")[1].splitlines()
    assert one.split()[1] == "\\x1b[2J"
    assert other.split()[1] == "x" * 62 + "…"


def test_an_empty_call_list_prints_only_the_header(run_cli, running_backend):
    assert run_cli("calls")[1].split()[0] == "ID"
    assert run_cli("calls", "--json")[:2] == (0, "[]\n")


def test_calls_needs_a_controller_and_a_function_that_exists(run_cli, fake_backend):
    code, out, err = run_cli("calls")
    assert (code, out) == (125, "")
    error, hint = err.splitlines()
    assert error.startswith("error: ")
    assert hint == "hint: `funker up` brings one up."
    fake_backend.up({})
    for words in (["calls", "ad"], ["logs", "ad", "--call", "a"]):
        code, out, err = run_cli(*words)
        assert (code, out) == (127, "")
        assert err.splitlines()[1] == "hint: Did you mean add?"


@pytest.mark.parametrize(
    ("functions", "name", "full"),
    [
        ({"shop_add": {"names": ["shop_add", "add"]}}, "add", "shop_add"),
        ({"add": {}, "shop_add": {"names": ["add"]}}, "add", "add"),
        ({"add": {}}, "add", "add"),
    ],
)
def test_a_short_name_is_resolved_from_the_router_s_status(functions, name, full):
    assert call_history._full_name(RouterStatus.from_json({"functions": functions}), name) == full


def test_a_name_that_a_router_doesn_t_know_gets_a_suggestion():
    with pytest.raises(FunctionNotFound) as caught:
        call_history._full_name(RouterStatus(functions={"add": FunctionStatus()}), "ad")
    assert caught.value.hint == "Did you mean add?"
