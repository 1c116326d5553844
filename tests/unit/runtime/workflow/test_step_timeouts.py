"""Whether a step begins in a new call because of its own timeout, in both languages."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

import funker_runtime
from funker_runtime.workflow.step_timeouts import need_new_call

#: The steps' timeouts; the call's timeout, its rest and a new call's gain in seconds; the decision.
CASES = [
    (["25s"], 30, 18, 12, True),
    ([25], 30, 18, 12, True),
    ([24.5], 30, 18, 12, True),
    ([" 25 "], 30, 18, 12, True),
    (["25000ms"], 30, 18, 12, True),
    (["1m30s"], 120, 80, 40, True),
    ([".5h"], 3600, 1799, 1700, True),
    (["9d"], 30, 18, 12, True),
    ([None, "1s", "25s"], 30, 18, 12, True),
    (["17.5s"], 30, 18, 12, True),  # no time would remain to store the outcome
    (["1.5s"], 2, 1.2, 0.8, True),
    (["16s"], 30, 18, 12, False),
    (["900ms", "900us"], 30, 18, 12, False),
    ([None], 30, 0.5, 0.1, False),
    (["soon"], 30, 18, 12, False),
    (["30s"], 30, 29.8, 0.1, False),  # quick steps share a call
    (["25s"], 30, 18, -1, False),  # no step has begun, so a new call would be no different
]


@pytest.mark.parametrize(("timeouts", "call_timeout_s", "left_s", "gain_s", "expected"), CASES)
def test_a_step_gets_a_new_call_if_its_timeout_does_not_fit_and_that_call_has_more_time(
    timeouts, call_timeout_s, left_s, gain_s, expected
):
    times = {"call_timeout_s": call_timeout_s, "left_s": left_s, "gain_s": gain_s}
    assert need_new_call(timeouts, **times) is expected


@pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
def test_javascript_decides_the_same():
    module = Path(funker_runtime.__file__).parent / "node/step_timeouts.mjs"
    program = f"""
        import {{needNewCall}} from {json.dumps(module.as_uri())}
        const decide = ([timeouts, call, left, gain]) => needNewCall(
          timeouts, {{callTimeoutMs: 1000 * call, leftMs: 1000 * left, gainMs: 1000 * gain}})
        console.log(JSON.stringify({json.dumps(CASES)}.map(decide)))
    """
    output = subprocess.check_output(["node", "--input-type=module", "-e", program])
    assert json.loads(output) == [case[-1] for case in CASES]
