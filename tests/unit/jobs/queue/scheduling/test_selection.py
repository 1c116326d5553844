"""Which due jobs start."""

from types import SimpleNamespace

import pytest

from funker.jobs.queue.scheduling.selection import (
    MAX_IN_FLIGHT_BYTES,
    MAX_OVERTAKING,
    RESERVED_BYTES,
    SMALL_INPUT_BYTES,
    Selection,
)
from funker.jobs.queue.store import DueJob
from funker.telemetry.job_backlog import JobCapacity

MIB = 1 << 20


def running(function="add", priority=0, size=1):
    return SimpleNamespace(function=function, priority=priority, body=range(size))


def due(function, count, size=1, priority=0):
    return {function: [DueJob(f"{function}{n}", function, size, priority) for n in range(count)]}


def test_each_function_fills_only_its_own_capacity():
    capacities = {"add": JobCapacity(2, 1), "mail": JobCapacity(1), "cold": JobCapacity()}
    selection = Selection(capacities, [running(), *[running("busy")] * 5000])
    heads = due("add", 9) | due("mail", 9) | due("cold", 9) | due("unknown", 9)
    assert sorted(selection.choose(heads)) == ["add0", "add1", "mail0"]
    assert selection.choose(heads) == selection.choose(heads)


@pytest.mark.parametrize(
    ("capacity", "in_flight", "priority", "is_sent"),
    [
        (JobCapacity(1), [0], 5, False),  # no call is queued, so the job is next anyway
        (JobCapacity(0), [], 5, False),
        (JobCapacity(1, 2), [0, 0, 0], 5, True),
        (JobCapacity(1, 2), [0, 0, 0], 0, False),
        (JobCapacity(0, 1), [-1], 0, True),
        (JobCapacity(0), [0], 5, True),  # the replica has left
        (JobCapacity(1), [0, 7], 5, False),
        (JobCapacity(1), [0] * (1 + MAX_OVERTAKING), 5, False),
    ],
)
def test_a_higher_priority_passes_the_calls_at_the_router(capacity, in_flight, priority, is_sent):
    selection = Selection(
        {"add": capacity}, [running(priority=sent_priority) for sent_priority in in_flight]
    )
    assert selection.choose(due("add", 1, priority=priority)) == ["add0"] * is_sent


def test_large_inputs_of_one_function_leave_memory_for_the_others():
    capacities = dict.fromkeys(("add", "mail", "ping"), JobCapacity(100))
    assert len(Selection(capacities, []).choose(due("add", 100, 16 * MIB))) == 8
    selection = Selection(capacities, [running(size=RESERVED_BYTES)])
    heads = due("add", 1, MIB) | due("mail", 2, 16 * MIB) | due("ping", 2, SMALL_INPUT_BYTES)
    assert sorted(selection.choose(heads)) == ["mail0", "ping0", "ping1"]


def test_memory_is_bounded_however_many_functions_have_large_inputs():
    names = [f"f{number}-" for number in range(100)]
    heads = {name: due(name, 9, 16 * MIB)[name] for name in names}
    chosen = Selection(dict.fromkeys(names, JobCapacity(9)), []).choose(heads)
    assert len(chosen) * 16 * MIB == MAX_IN_FLIGHT_BYTES


def test_an_input_above_the_limit_runs_alone():
    heads = due("add", 2, MAX_IN_FLIGHT_BYTES + 1)
    assert Selection({"add": JobCapacity(9)}, []).choose(heads) == ["add0"]
    assert Selection({"add": JobCapacity(9)}, [running("mail", size=MIB)]).choose(heads) == []


@pytest.mark.parametrize(("slots", "candidates"), [(1, 1), (3, 3), (1000, 257)])
def test_one_more_job_is_read_than_may_start(slots, candidates):
    assert Selection({"add": JobCapacity(slots)}, [running()]).candidates("add") == candidates


@pytest.mark.parametrize(("in_flight", "first"), [([], "old0"), ([running("old")], "new0")])
def test_the_function_with_the_fewest_jobs_in_flight_comes_first_and_then_the_oldest(
    in_flight, first
):
    heads = {
        name: [DueJob(f"{name}0", name, 1, 0, due_at=at)] for name, at in (("new", 20), ("old", 10))
    }
    assert Selection(dict.fromkeys(heads, JobCapacity(5)), in_flight).choose(heads)[0] == first
