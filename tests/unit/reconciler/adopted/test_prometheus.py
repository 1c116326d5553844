"""Reading the reply to an instant query."""

import pytest

from funker.reconciler.adopted.prometheus import MAX_AGE_S, Prometheus, read_reply
from tests.ports import free_port


def vector(*values):
    result = [{"metric": {}, "value": [1.0, value]} for value in values]
    return {"status": "success", "data": {"resultType": "vector", "result": result}}


def other(kind, result):
    return {"status": "success", "data": {"resultType": kind, "result": result}}


@pytest.mark.parametrize(
    ("reply", "value"), [(vector("2.5"), 2.5), (vector("0"), 0), (other("scalar", [1.0, "7"]), 7)]
)
def test_one_number_is_a_value(reply, value):
    assert read_reply(reply).value == value


@pytest.mark.parametrize(
    ("reply", "problem"),
    [
        (vector(), "no series"),
        (vector("1", "2"), "sum()"),
        (vector("NaN"), "NaN"),
        (vector("+Inf"), "infinite"),
        (vector("-1"), "negative"),
        (other("matrix", []), "matrix"),
        ({"status": "error", "error": "parse error"}, "parse error"),
    ],
)
def test_anything_else_is_no_value(reply, problem):
    reading = read_reply(reply)
    assert reading.value is None
    assert problem in reading.problem


@pytest.mark.parametrize(
    ("marks", "problem"),
    [
        ({"warnings": ["receive series from Addr: 10.0.0.7:10901: EOF"]}, "10.0.0.7:10901"),
        ({"warnings": ["PromQL info: not a counter", "remote_read: refused"]}, "remote_read"),
        ({"isPartial": True}, "storage nodes"),
    ],
)
def test_a_partial_reply_has_a_value_and_a_problem_until_it_is_stale(marks, problem):
    reading = read_reply({**vector("3"), **marks})
    assert reading.value == 3
    assert problem in reading.problem
    assert reading.as_of(MAX_AGE_S) == reading
    assert reading.as_of(MAX_AGE_S + 1).value is None


@pytest.mark.parametrize(
    "marks",
    [
        {},
        {"warnings": [], "isPartial": False},
        {"warnings": None},
        {"infos": ["PromQL info: metric might not be a counter"]},
        {"warnings": ["PromQL info: metric might not be a counter"]},
    ],
)
def test_a_complete_reply_has_no_problem(marks):
    assert read_reply({**vector("3"), **marks})[:2] == (3, "")


def test_a_missing_or_unreachable_prometheus_is_named():
    assert "funker up --prometheus" in Prometheus("").evaluate("up").problem
    assert "can't reach" in Prometheus(f"http://127.0.0.1:{free_port()}").evaluate("up").problem
