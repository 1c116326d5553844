"""A job whose handler hasn't begun hasn't failed, however its `after_fork` hook ends."""

from __future__ import annotations

import pytest

import funker
from tests.waiting import until

SAVE = """
import os, sys, time, funker

@funker.after_fork
def connect():
    if os.path.exists(os.environ["OUTAGE"]):
        exec(open(os.environ["OUTAGE"]).read())

def handle(fails=False):
    return 1 / 0 if fails else "saved"
"""
FAILURES = {
    "raise ConnectionRefusedError('the database is restarting')": "the database is restarting",
    "raise funker.CallerError('no such tenant', status=404)": "no such tenant",
    "os._exit(3)": "exited with status 3",
    "time.sleep(60)": "longer than its timeout",
}


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_a_job_waits_while_a_hook_raises_exits_or_hangs(local_platform, tmp_path, isolation):
    outage = tmp_path / "outage"
    options = ("--isolation", isolation, "--timeout", "2", "-e", f"OUTAGE={outage}")
    local_platform.funker.ok("deploy", local_platform.write(SAVE, isolation), *options)
    jobs = []
    for code, text in FAILURES.items():
        outage.write_text(code)
        with pytest.raises(funker.InitFailed, match=f"an `after_fork` hook has failed: .*{text}"):
            funker.call(isolation)
        jobs.append(funker.submit(isolation))
        until(lambda: jobs[-1].status()["error"].startswith("init_failed"), "the first attempt")
    outage.unlink()
    assert [job.result(90) for job in jobs] == ["saved"] * len(FAILURES)
    with pytest.raises(funker.FunctionError, match="ZeroDivisionError"):
        funker.submit(isolation, fails=True).result(90)
