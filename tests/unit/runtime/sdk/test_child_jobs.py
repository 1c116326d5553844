"""The options of child jobs and steps in both languages, and batches of children."""

from __future__ import annotations

import inspect
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from pydantic import BaseModel, Field

import funker
import funker.testing
import funker_runtime
from funker.client import jobs_api
from funker.jobs.api.job_requests import OPTION_NAMES, Submit
from funker.jobs.api.step_requests import _StepOptions
from funker.jobs.queue.children import result_sizes
from funker.util import json_values

#: The fields of a submission that aren't its function or input, or set by Funker's own code.
OPTIONS = Submit.model_fields.keys() - {"function", "value", "body", "content_type"}
OPTIONS -= {"manual_run", "group"}


def camel_case(name: str) -> str:
    return re.sub("_(.)", lambda match: match[1].upper(), name)


def test_python_has_each_option() -> None:
    parameters = {*inspect.signature(funker.function("part").later).parameters}
    parameters |= {*inspect.signature(funker.function).parameters}
    assert {OPTION_NAMES.get(option, option) for option in OPTIONS} <= parameters
    assert inspect.signature(jobs_api.submit).parameters.keys() >= OPTIONS
    assert {*funker.Step._fields} == {"name", "no_retry", *_StepOptions.model_fields}


@pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
def test_javascript_accepts_each_option_of_python() -> None:
    expected = {
        spelling: [field]
        for field in OPTIONS
        for name in [OPTION_NAMES.get(field, field)]
        for spelling in (field, name, camel_case(name))
    }
    module = Path(funker_runtime.__file__).parent / "node/child_options.mjs"
    program = f"""
        import {{submitFields}} from {json.dumps(module.as_uri())}
        const fieldsOf = (name) => Object.keys(submitFields({{[name]: 1}}))
        console.log(JSON.stringify({json.dumps([*expected])}.map(fieldsOf)))
    """
    output = subprocess.check_output(["node", "--input-type=module", "-e", program])
    assert dict(zip(expected, json.loads(output), strict=True)) == expected


def test_each_child_of_a_batch_gets_its_value_and_the_options() -> None:
    def handle():
        child_function = funker.function("part").later(priority=3)
        return funker.wait_all(funker.start_children("part", child_function, [{"x": 1}, {"x": 2}]))

    with funker.testing.functions(part=lambda x: 2 * x) as calls:
        assert funker.testing.job(handle).value == [2, 4]
    assert [job.options["priority"] for job in calls.sent.jobs] == [3, 3]


def test_each_replay_gets_the_results_of_a_group_in_the_order_of_their_ends() -> None:
    orders = []

    def handle():
        group = funker.function("part").submit_many(range(12))
        orders.append(order := [])
        for index, result in group.as_completed():
            order.append((index, result))
            if len(order) == 6:
                funker.sleep("1d")
        assert [*group.as_completed()] == order
        funker.sleep("1d")

    with funker.testing.functions(part=lambda x: 2 * x):
        funker.testing.job(handle)
    assert sorted(orders[-1]) == [(x, 2 * x) for x in range(12)]
    assert all(order == orders[-1][: len(order)] for order in orders)


def test_only_reading_an_omitted_result_stops_the_job(monkeypatch) -> None:
    monkeypatch.setattr(result_sizes, "MAX_CHILD_RESULT_BYTES", 1)

    def handle(reads):
        child = funker.start_child("part", "part")
        try:
            return child.result() if reads else funker.wait_any([child]) is child
        except Exception:  # noqa: BLE001 - it must not be catchable
            return []

    with funker.testing.functions(part=lambda: "large"):
        assert funker.testing.job(handle, reads=False).value is True
        with pytest.raises(funker.FunkerError, match="is done, but the results"):
            funker.testing.job(handle, reads=True)


class Part(BaseModel):
    x: int
    note: str = Field("", exclude=True)


STARTS = {
    "one": lambda function, part: [funker.start_child("part", function, part)],
    "batch": lambda function, part: funker.start_children("part", function, [part]),
}


@pytest.mark.parametrize("start", STARTS)
@pytest.mark.parametrize(
    ("function", "part", "message"),
    [
        ("part", Part(x=1, note="a"), "Part.note has `exclude=True`"),
        (funker.function("part", deadline=60).later(delay=60), Part(x=1), "would never run"),
    ],
)
def test_a_refused_child_fails_its_step(start, function, part, message) -> None:
    def handle():
        STARTS[start](function, part)

    with funker.testing.functions(part=lambda x: x) as calls:
        with pytest.raises(funker.FunkerError, match=message):
            funker.testing.job(handle)
        assert calls.sent.jobs == []


@pytest.mark.parametrize("start", STARTS)
def test_a_recorded_child_is_replayed_although_it_would_be_refused_now(start, monkeypatch) -> None:
    function = funker.function("part", deadline=60).later(delay=60)
    runs = []

    def handle():
        runs.append(None)
        children = STARTS[start](function, Part(x=1, note="a"))
        funker.step("upgrade", monkeypatch.undo)
        funker.sleep("1d")
        return funker.wait_all(children)

    monkeypatch.setattr(json_values, "lost_field", lambda _: "")
    monkeypatch.setattr(Submit, "refusal", lambda *_: None)
    with funker.testing.functions(part=lambda x: 2 * x) as calls:
        assert funker.testing.job(handle).value == [2]
    assert len(calls.sent.jobs) == 1 < len(runs)
