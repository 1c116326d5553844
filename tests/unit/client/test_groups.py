"""`submit_many` and the errors of `map`, with the functions of `funker.testing`."""

import pytest

import funker
import funker.testing

invert = funker.function("invert")


def test_failures_are_raised_or_returned_in_their_place() -> None:
    with funker.testing.functions(invert=lambda x: 1 / x):
        group = invert.submit_many([1, 0, 2])
        for results in (
            group.results(errors="return"),
            [*invert.map([1, 0, 2], errors="return", concurrency=1)],
        ):
            assert results[::2] == [1, 0.5]
            assert isinstance(results[1], funker.FunctionError)
        with pytest.raises(funker.FunctionError, match="ZeroDivisionError"):
            group.results()
        assert [index for index, _ in group.as_completed(errors="return")] == [0, 1, 2]
        assert (group.progress()["dead"], group.retry(), group.progress()["waiting"]) == (1, 1, 1)
        with pytest.raises(ValueError, match="errors='ignore'"):
            group.results(errors="ignore")


def test_a_group_without_inputs_has_no_results() -> None:
    group = invert.submit_many([])
    assert (group.results(), [*group.as_completed()], group.progress()["size"]) == ([], [], 0)


def test_a_value_that_cannot_be_sent_submits_nothing() -> None:
    with funker.testing.functions() as calls, pytest.raises(TypeError):
        invert.submit_many([*range(1000), object()])
    assert calls.sent.jobs == []


def test_a_workflow_submits_each_of_its_groups_once() -> None:
    def handle() -> list[float]:
        return invert.submit_many(invert.submit_many([2, 4]).results()).results()

    with funker.testing.functions(invert=lambda x: 1 / x) as calls:
        assert funker.testing.job(handle).value == [2, 4]
    assert len(calls) == 4
