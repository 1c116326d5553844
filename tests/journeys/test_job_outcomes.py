"""What handlers, callers and operators learn about jobs, and what commands do to them."""

from __future__ import annotations

import os
import pty
from datetime import datetime

import pytest

from tests.journeys.test_steps import call_jobs_api, result, submit, until_job
from tests.waiting import until

SHOP = """
import contextvars, os
from concurrent.futures import ThreadPoolExecutor
import funker

if os.path.exists(os.environ.get("OUTAGE", "")):
    raise ConnectionError("the database is down")

def keys():
    with ThreadPoolExecutor() as pool:
        right = pool.submit(contextvars.copy_context().run, funker.idempotency_key).result()
        return [right, type(pool.submit(funker.idempotency_key).exception()).__name__]

def handle(do=""):
    if do == "keys":
        return funker.step("charge", keys)
    if do == "sort":
        try:
            funker.step("sort", int, "created_at zq7marker81x")
        except funker.StepFailed as error:
            raise funker.CallerError(error.message)
    if do == "wait":
        return funker.wait_for("approved", within="1d")
"""
#: The third attempt of a scheduled run returns its time. A manual run sleeps.
REPORTS = {
    "py": """
import funker

def handle():
    job = funker.job_info()
    assert job.attempt == 3 or job.scheduled_at is None
    return job.scheduled_at.isoformat() if job.scheduled_at else funker.sleep("1d")
""",
    "mjs": """
export default async (_, {request: {job}, sleep}) => {
  if (!job.scheduledAt) return sleep('1d')
  if (job.attempt !== 3) throw new Error('again')
  return job.scheduledAt.toISOString()
}
""",
}


def deploy(platform, name, code, *options, suffix="py"):
    (source := platform.sources / name).mkdir()
    (source / f"handler.{suffix}").write_text(code)
    platform.funker.ok("deploy", "--reset", source, *options)


def test_jobs_wait_for_a_handler_that_fails_to_load_and_say_why(local_platform, tmp_path):
    outage, funker = tmp_path / "outage", local_platform.funker
    deploy(local_platform, "unloadable", SHOP, "-e", f"OUTAGE={outage}", "--replicas", "1")
    outage.touch()
    result(local_platform, submit(local_platform, "unloadable"))  # uses up the loaded replica
    job = submit(local_platform, "unloadable")
    cause = "ConnectionError: the database is down"
    until_job(local_platform, job, says=f"can't run: unloadable can't start: {cause}")
    assert cause in funker("jobs", "result", job, "--timeout", "0").stderr
    assert cause in funker.ok("ls", "--json").stdout
    outage.unlink()
    result(local_platform, job)


def test_a_handler_gets_right_keys_and_only_credentials_are_masked(local_platform):
    variables = ("-e", "SORT_KEY=created_at", "-e", "PAY_KEY=zq7marker81x")
    deploy(local_platform, "sorter", SHOP, "--isolation", "process", *variables)
    job = submit(local_platform, "sorter", "keys")
    assert result(local_platform, job) == [f"{job}:charge", "FunkerError"]
    refused = until_job(local_platform, submit(local_platform, "sorter", "sort"), state="dead")
    assert "'created_at (hidden)'" in refused["error"]


def test_commands_change_only_the_job_that_was_meant(local_platform):
    funker = local_platform.funker
    deploy(local_platform, "meant", SHOP, "--isolation", "none")
    job = submit(local_platform, "meant", "wait")
    submit(local_platform, "meant")
    while not job[:3].isdecimal():
        job = submit(local_platform, "meant", "wait")
    for command, *words in (("signal", "approved"), ("cancel",), ("retry",)):
        refused = funker("jobs", command, job[:3], *words)
        assert (refused.code, "at least 8 characters" in refused.stderr) == (2, True), refused
    assert f"the job {job} of meant" in funker.ok("jobs", "signal", job[:8], "approved").stderr
    result(local_platform, job)

    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"n\n")
    with funker.started("jobs", "retry", job, stdin=terminal, stderr=terminal) as asked:
        assert asked.wait() == 2
    assert b"although it is done? [y/N]" in os.read(keyboard, 4096)
    os.close(keyboard)
    os.close(terminal)
    refused = funker("jobs", "retry", job)
    assert (refused.code, "although it is done" in refused.stderr) == (2, True)
    assert funker.ok("jobs", "retry", job, "--yes").stdout == "1\n"
    assert "These are the newest 1 of" in funker.ok("jobs", "ls", "meant", "-n", "1").stderr


@pytest.mark.parametrize("language", REPORTS)
def test_a_run_knows_its_attempt_and_time_and_a_manual_one_blocks_the_next(
    local_platform, language
):
    name, funker = f"report-{language}", local_platform.funker
    options = ("--isolation", "none", "--schedule", "@every 1s", "--idempotent", "--retries", "2")
    deploy(local_platform, name, REPORTS[language], *options, suffix=language)
    run, *_ = until(lambda: call_jobs_api(local_platform, do="ls", function=name, state="done"))
    scheduled_at = datetime.fromisoformat(result(local_platform, run["id"]))
    assert run["source"] == f"schedule:{name}@{scheduled_at.timestamp():.0f}"
    manual = funker.ok("jobs", "run", name).stdout.strip()
    if language == "py":  # the status takes up to 15 s
        until(lambda: f"blocked by the run {manual[:12]}" in funker.ok("ls", "--json").stdout)
    funker.ok("rm", "-y", name)
