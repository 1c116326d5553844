"""Orders wait for an approval while the key that has submitted them is replaced or removed."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.backend_cases import on_both_backends
from tests.command_line import FUNKER
from tests.journeys.conftest import Platform
from tests.journeys.test_steps import call_jobs_api, result, until_job
from tests.waiting import until

ORDER = """
import os, funker

def handle(request, **_):
    payment = funker.step("charge", lambda: os.urandom(8).hex())
    funker.wait_for("approved", within="14d")
    return payment
"""


@pytest.fixture(scope="module")
def shop(platform: Platform) -> Iterator[Platform]:
    platform.funker.ok("deploy", platform.write(ORDER, "order"), "--isolation", "process")
    notify = platform.write("def handle(state, **_): return state", "notify")
    platform.funker.ok("deploy", notify, "--isolation", "process")
    yield platform
    for key in platform.backend.keys():  # noqa: SIM118 - no dict
        if not key.name.startswith("funker"):
            platform.backend.remove_key(key.name)


def token_of(platform: Platform, name: str, *options: str) -> str:
    options = options or ("--call", "order,notify,funker.jobs")
    return platform.funker.ok("keys", "create", name, *options, "--json").json["token"]


def call_jobs_api_as(platform: Platform, token: str, **fields) -> tuple[int, Any]:
    body = json.dumps(fields)
    status, text = platform.request("/function/funker.jobs", body, "application/json", token=token)
    return status, json.loads(text)


def waiting_order(platform: Platform, token: str, **options) -> str:
    job = call_jobs_api_as(platform, token, do="submit", function="order", **options)[1]["id"]
    until_job(platform, job, awaits="approved")
    return job


def approve(platform: Platform, job: str) -> str:
    """Approve an order, and return the payment from before."""
    call_jobs_api(platform, do="answer", id=job, name="approved", value=True)
    return call_jobs_api(platform, do="steps", id=job)[0]["value"]


@on_both_backends
def test_waiting_jobs_continue_after_their_key_is_replaced(shop: Platform) -> None:
    old = token_of(shop, "till")
    job = waiting_order(shop, old, idempotency_key="order-17", callback="notify")
    between, new = (token_of(shop, "till", "--replace") for _ in range(2))
    assert [call_jobs_api_as(shop, token, do="ls")[0] for token in (old, between, new)] == [
        403,
        403,
        200,
    ]
    assert [key["name"] for key in shop.funker.ok("keys", "ls", "--json").json].count("till") == 1
    assert "already exists" in shop.funker("keys", "create", "till", "--call", "*").stderr

    again = call_jobs_api_as(shop, new, do="submit", function="order", idempotency_key="order-17")
    assert again == (200, {"id": job})
    assert approve(shop, job) == result(shop, job)
    (callback,) = until(
        lambda: call_jobs_api_as(shop, new, do="ls", function="notify")[1], "the callback"
    )
    assert result(shop, callback["id"]) == "done"

    assert shop.funker.ok("keys", "rm", "till").stderr == ""
    assert [call_jobs_api_as(shop, token, do="ls")[0] for token in (old, new)] == [403, 403]


def test_the_jobs_of_a_removed_key_are_listed_and_can_be_finished(shop: Platform) -> None:
    removed, successor = token_of(shop, "kiosk"), token_of(shop, "kiosk-2")
    retried, transferred = (waiting_order(shop, removed) for _ in range(2))
    warning = shop.funker.ok("keys", "rm", "kiosk").stderr
    assert "2 jobs depend on the key kiosk" in warning
    assert all(f"{job}  order  waits for approved" in warning for job in (retried, transferred))
    assert call_jobs_api_as(shop, removed, do="ls")[0] == 403

    payment = approve(shop, retried)
    assert until_job(shop, retried, state="dead")["error"].startswith("unauthorized")
    shop.funker.ok("jobs", "retry", "--function", "order")
    assert until_job(shop, retried, state="dead")["caller"] == "kiosk"
    # As the dashboard retries a group of failed jobs.
    assert call_jobs_api(shop, do="retry", ids=[retried], bulk=True) == {"retried": 1}
    assert until_job(shop, retried, state="dead")["caller"] == "kiosk"
    assert "your permissions" in shop.funker.ok("jobs", "retry", retried).stderr
    assert result(shop, retried) == payment

    assert "may not transfer" in str(
        call_jobs_api_as(shop, successor, do="transfer", from_key="kiosk")
    )
    assert "may not see" in str(call_jobs_api_as(shop, successor, do="dependents", key="kiosk"))
    refused = shop.funker("keys", "create", "notify", "--call", "notify")
    assert (refused.code != 0, "notify is also a function" in refused.stderr) == (True, True)
    token_of(shop, "mailer", "--call", "notify")
    for to, message in (("mailer", "may not call order"), ("nobody", "there is no key nobody")):
        assert message in shop.funker("jobs", "transfer", transferred, "--to", to).stderr
    assert shop.funker.ok("jobs", "transfer", "--from", "kiosk", "--to", "kiosk-2").stdout == "1\n"
    assert approve(shop, transferred) == result(shop, transferred)
    assert call_jobs_api_as(shop, successor, do="status", id=transferred)[1]["state"] == "done"


@pytest.mark.parametrize("stdout", ["full disk", "closed pipe"])
def test_the_old_key_stays_if_the_new_one_cannot_be_written(shop: Platform, stdout: str) -> None:
    old = token_of(shop, "till-2")
    if stdout == "full disk":
        writer = os.open("/dev/full", os.O_WRONLY)
    else:
        reader, writer = os.pipe()
        os.close(reader)
    command = [FUNKER, "--backend", shop.backend.name, "keys", "create", "till-2", "--replace"]
    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, text=True, check=False)
    os.close(writer)
    assert (done.returncode, "can't write the key" in done.stderr) == (125, True), done.stderr
    until(lambda: call_jobs_api_as(shop, old, do="ls")[0] == 200, "the old key")
    shop.funker.ok("keys", "rm", "till-2")
