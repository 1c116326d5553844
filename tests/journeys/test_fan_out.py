"""`map` keeps its slots busy, and a workflow's short waits don't each cost a replay."""

from __future__ import annotations

from collections import Counter

import pytest

import funker
from tests.waiting import WAIT_TIMEOUT_S

#: The first input ends only after the last one has begun, which needs the other slots.
PART = """
import time

begun = []

def handle(run="", number=-1, last=0):
    begun.append((run, number))
    while number == 0 and (run, last) not in begun:
        time.sleep(0.01)
    return number if run else begun
"""
WHOLE = """
import funker

def handle(run, first_step):
    if first_step == "before":
        funker.step("first", int)
    inputs = [{"run": run, "number": number, "last": 9} for number in range(24)]
    results = []
    for result in funker.function("part").map(inputs, concurrency=3):
        results.append(result)
        if first_step != "never" and result % 8 == 0:
            funker.sleep(0.2)
    return results
"""
CHAINS = {
    "handler.py": """
import funker

runs = []

def handle(length):
    runs.append(length)
    for number in range(length):
        funker.start_child(f"child {number}", "part", run="child", number=1).result()
    return len(runs)
""",
    "handler.mjs": """
let runs = 0
export default async ({length}, {startChild}) => {
  runs += 1
  for (let number = 0; number < length; number += 1) {
    await (await startChild(`child ${number}`, 'part', {run: 'child', number: 1})).result()
  }
  return runs
}
""",
}
SHARED = ("--isolation", "none", "--replicas", "1")


@pytest.fixture(scope="module")
def platform(local_platform):
    local_platform.funker.ok("deploy", local_platform.write(PART, "part"), *SHARED, "--slots", "8")
    local_platform.funker.ok("deploy", local_platform.write(WHOLE, "whole"), *SHARED)
    return local_platform


@pytest.mark.parametrize(
    ("way", "first_step"),
    [("call", "never"), ("job", "never"), ("job", "before"), ("job", "within")],
)
def test_map_goes_on_behind_a_slow_call_and_makes_each_call_once(platform, way, first_step):
    arguments = {"run": f"{way} {first_step}", "first_step": first_step}
    if way == "call":
        results = funker.call("whole", **arguments)
    else:
        results = funker.submit("whole", **arguments).result(WAIT_TIMEOUT_S)
    assert results == [*range(24)]
    begun = Counter(number for run, number in funker.call("part") if run == arguments["run"])
    assert begun == Counter(range(24))


@pytest.mark.parametrize("file", CHAINS)
def test_a_workflow_with_many_short_waits_is_replayed_only_a_few_times(platform, tmp_path, file):
    name = f"chain-{file.partition('.')[2]}"
    (tmp_path / file).write_text(CHAINS[file])
    platform.funker.ok("deploy", tmp_path, name, *SHARED)
    assert funker.submit(name, length=150).result(WAIT_TIMEOUT_S) < 50
