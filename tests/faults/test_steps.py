"""No step of a job runs twice, whichever process is killed."""

from __future__ import annotations

import random
import re
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from funker.client.call_encoding import decode_result, encode_value
from funker.client.transport.base import invoke
from funker.images.source.reader import read_source
from tests.effort import by_tier
from tests.faults.ground import JOBS, PATIENCE, PROGRAM, ROUTER, Ground
from tests.faults.test_jobs import jobs_of, place  # noqa: F401 - a fixture

STEPS = 8
NUMBER, KILLS = by_tier((24, 8), release=(200, 60))
HANDLER = f"""
import time
import funker
from notes import begin

def work(key):
    begin(key)
    time.sleep(0.02)

def handle(key):
    for number in range({STEPS}):
        funker.step(str(number), work, f"{{key}} {{number}}")
        time.sleep(0.05)
        if number == 3:
            funker.sleep(0.5)
"""


def test_no_step_runs_twice_and_each_job_ends_or_names_its_step(
    place: Ground,  # noqa: F811
    seed: int,
    say: Callable[[str], None],
    tmp_path: Path,
) -> None:
    name, chance = f"steps-{seed}", random.Random(seed)
    (tmp_path / "handler.py").write_text(HANDLER)
    shutil.copy(PROGRAM / "handler.py", tmp_path / "notes.py")
    place.wipe()
    place.deploy(name, source=read_source(tmp_path, name=name), isolation="process", replicas=2)
    keys = {}
    with place.backend.transport() as transport:
        for number in range(NUMBER):
            job = {"function": name, "value": {"key": number}, "delay": number * KILLS / NUMBER}
            content_type, body = encode_value({"do": "submit", **job})
            keys[decode_result(invoke(transport, "funker.jobs", body, content_type))["id"]] = number
    for _ in range(KILLS):
        threading.Event().wait(2 * chance.random())
        if module := chance.choice([ROUTER, JOBS, "", ""]):
            place.kill_module(module)
        else:
            place.kill(lambda: place.front(name, chance.random()))
    give_up = time.monotonic() + 2 * PATIENCE
    while left := [job for job in jobs_of(place, name) if not job["ended_at"]]:
        assert time.monotonic() < give_up, left
        threading.Event().wait(0.2)
    jobs = jobs_of(place, name)
    place.backend.remove(name)

    ran = Counter(run.key for run in place.ledger().started)
    say(f"\n{ran.total()} steps, {KILLS} kills: {dict(Counter(job['state'] for job in jobs))}")
    assert max(ran.values()) == 1
    for job in jobs:
        done = sum(f"{keys[job['id']]} {number}" in ran for number in range(STEPS))
        if job["state"] == "done":
            assert done == STEPS
        elif named := re.search(r"the step '(\d)' may have run", job["error"]):
            assert done - int(named[1]) in (0, 1)
        else:  # before its first step, a job is like any other
            assert (job["state"], done) == ("lost", 0), job
