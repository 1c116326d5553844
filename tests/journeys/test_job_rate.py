"""A function with `--job-rate` works off a backlog."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.journeys.test_steps import call_jobs_api, result
from tests.waiting import until

#: Notes the time of each start. It fails the first one, which the function's policy then retries.
HANDLER = """
import os, time

def handle(seconds=0):
    is_first = not os.path.exists(os.environ["LEDGER"])
    with open(os.environ["LEDGER"], "a") as file:
        print(time.time(), file=file)
    time.sleep(seconds)
    assert not is_first
"""


def deploy(platform, name, ledger, *options):
    source = platform.write(HANDLER, name)
    platform.funker.ok(
        "deploy", "--reset", source, "--isolation", "none", "-e", f"LEDGER={ledger}", *options
    )


def submit(platform, name, count, **value):
    jobs = [{"function": name, "value": value}] * count
    return [job["id"] for job in call_jobs_api(platform, do="submit_many", jobs=jobs)]


def starts(ledger):
    return sorted(map(float, ledger.read_text().split())) if ledger.exists() else []


@pytest.mark.smoke
def test_jobs_and_their_retries_start_at_the_rate(local_platform, tmp_path):
    ledger = tmp_path / "ledger"
    options = ("--job-rate", "2/500ms", "--idempotent", "--retries", "3", "--retry-backoff", "1ms")
    deploy(local_platform, "mail", ledger, *options)
    for job in submit(local_platform, "mail", 5):
        result(local_platform, job)
    times = starts(ledger)
    assert len(times) > 5
    # A handler notes its time a moment after its replica has accepted the call.
    assert min(later - at for at, later in zip(times, times[2:], strict=False)) > 0.4


def test_a_running_job_does_not_hold_its_place_in_the_rate(local_platform, tmp_path):
    ledger = tmp_path / "ledger"
    deploy(local_platform, "long", ledger, "--job-rate", "1/200ms", "--slots", "4")
    jobs = submit(local_platform, "long", 3, seconds=3600)
    until(lambda: len(starts(ledger)) == 3)
    for job in jobs:
        call_jobs_api(local_platform, do="cancel", id=job)


def test_throttled_jobs_say_why_they_wait_and_start_no_replica(local_platform, tmp_path):
    def listed():
        return next(item for item in funker.ok("ls", "--json").json if item["name"] == "digest")

    funker, ledger = local_platform.funker, tmp_path / "ledger"
    ledger.touch()
    deploy(local_platform, "digest", ledger, "--job-rate", "1/h", "--min", "0", "--idle", "1s")
    *_, last = submit(local_platform, "digest", 200)
    until(lambda: "199 jobs wait for the job rate of 1/h" in funker.ok("ls").stdout)
    assert "waits for the job rate of 1/h" in funker.ok("jobs", "ls", "digest").stdout
    until(lambda: listed()["wanted"] == 0)
    assert listed()["waiting_jobs"].items() >= {"due": 0, "due_age_s": 0, "throttled": 199}.items()
    assert len(starts(ledger)) == 1

    funker.ok("deploy", local_platform.sources / "digest", "--job-rate", "")
    result(local_platform, last)


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("faster", ("--job-rate", "100/s")),
        ("unlimited", ("--job-rate", "")),
        ("unrestricted", ("--rate-limit", "")),
    ],
)
def test_the_limits_of_a_version_that_fails_to_load_never_apply(
    local_platform, tmp_path, name, options
):
    def limits():
        with local_platform.backend.controller() as controller:
            status = controller.query("status")["functions"][name]
        return status["policy"].get("job_rate"), status["http"].get("rate_limit")

    ledger = tmp_path / "ledger"
    ledger.touch()
    deploy(local_platform, name, ledger, "--job-rate", "1/h", "--rate-limit", "2/h")
    submit(local_platform, name, 20)
    until(lambda: starts(ledger))
    broken = local_platform.write("import time; time.sleep(1); import nope", name)

    seen = set()
    with ThreadPoolExecutor(1) as thread:
        failing = thread.submit(local_platform.funker, "deploy", broken, *options)
        until(lambda: seen.add(limits()) or failing.done())

    assert "nope" in failing.result().stderr
    assert (seen, len(starts(ledger))) == ({("1/h", "2/h")}, 1)
