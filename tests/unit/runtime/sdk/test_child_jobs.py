"""The options of child jobs and steps in both languages, and batches of children."""

from __future__ import annotations

import inspect
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import funker
import funker.testing
import funker_runtime
from funker.client import jobs_api
from funker.jobs.api.job_requests import OPTION_NAMES, Submit
from funker.jobs.api.step_requests import _StepOptions
from funker.jobs.queue.children import result_sizes

#: The fields of a submission that aren't its function or input, or only for `funker jobs run`.
OPTIONS = Submit.model_fields.keys() - {"function", "value", "body", "content_type", "manual_run"}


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
        for name in (field, OPTION_NAMES.get(field, field))
        for spelling in (name, camel_case(name))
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
