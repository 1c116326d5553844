"""Reading the reply to an instant query."""

import pytest

from funker.reconciler.adopted.prometheus import Prometheus, read_reply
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


def test_a_missing_or_unreachable_prometheus_is_named():
    assert "funker up --prometheus" in Prometheus("").evaluate("up").problem
    assert "can't reach" in Prometheus(f"http://127.0.0.1:{free_port()}").evaluate("up").problem
