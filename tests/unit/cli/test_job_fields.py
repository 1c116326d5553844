"""Signals and concurrency keys, whose fields in a request have other names than their options."""

from __future__ import annotations

import json

import pytest

import funker
from funker.cli.commands.jobs import group, steps
from funker.client import jobs as jobs_client
from funker.testing import functions

JOB = "a" * 32


@pytest.fixture
def requests(monkeypatch):
    """The requests that the command line and the Python client send to `funker.jobs`."""
    sent = []

    def record_request(*arguments):
        sent.append(json.loads(json.dumps(arguments[-1])))
        if sent[-1]["do"] == "status":
            return {
                "id": sent.pop()["id"],
                "function": "order",
                "awaits": "approved",
                "state": "waiting",
            }
        return {"id": JOB, "is_new": len(sent) == 1, "kind": "wait", "job_state": "waiting"}

    monkeypatch.setattr(group, "send_request", record_request)
    monkeypatch.setattr(steps, "send_request", record_request)
    monkeypatch.setattr(group, "full_name_of", lambda _ctx, name, _router: name)
    monkeypatch.setattr(jobs_client, "send_jobs_request", record_request)
    return sent


def test_the_command_sends_a_signal(run_cli, requests):
    code, stdout, stderr = run_cli("jobs", "signal", JOB, "approved", "true")
    assert (code, stdout) == (0, "")
    assert stderr.startswith("Sent approved to")
    content = {"body": "dHJ1ZQ==", "content_type": "application/json"}
    assert requests == [{"do": "answer", "id": JOB, "name": "approved", **content}]


def test_a_second_signal_fails(run_cli, requests):
    run_cli("jobs", "signal", JOB, "approved", "true")
    code, _, stderr = run_cli("jobs", "signal", JOB, "approved", "false")
    assert (code, "approved has already finished" in stderr) == (2, True)


def test_the_method_sends_a_signal(requests):
    assert funker.Job(JOB).signal("approved", 1) is True
    content = {"body": "MQ==", "content_type": "application/json"}
    assert requests == [{"do": "answer", "id": JOB, "name": "approved", **content}]


def test_a_signal_is_recorded_and_only_the_first_counts():
    with functions() as calls:
        assert funker.Job(JOB).signal("approved", 1) is True
        assert funker.Job(JOB).signal("approved", 2) is False
    assert calls.sent.signals == [(JOB, "approved", 1), (JOB, "approved", 2)]


def test_concurrency_flags_set_the_fields(run_cli, requests):
    flags = ("--concurrency-key", "acme", "--concurrency-limit", "3")
    assert run_cli("submit", "add", *flags) == (0, f"{JOB}\n", "")
    (request,) = requests
    assert (request["share"], request["at_once"]) == ("acme", 3)
    assert not [name for name in request if "concurrency" in name]


def test_concurrency_keywords_set_the_fields(requests):
    funker.function("add").later(concurrency_key=17, concurrency_limit=3).submit()
    (request,) = requests
    assert (request["share"], request["at_once"]) == ("17", 3)
    assert not [name for name in request if "concurrency" in name]


def test_tests_see_concurrency_options_under_their_public_names():
    with functions() as calls:
        funker.function("add").later(concurrency_key=17, concurrency_limit=3).submit()
    assert calls.sent.jobs[0].options == {"concurrency_key": "17", "concurrency_limit": 3}


@pytest.mark.parametrize(
    ("key", "limit", "message", "json_field"),
    [
        (None, 2, "concurrency_limit: requires a concurrency key", "share"),
        ("acme", 10**7, "concurrency_limit: .* 1000000, got 1", "at_once"),
        ("acme", 0, "concurrency_limit: .* 1, got 0", "at_once"),
        ("a" * 256, None, "concurrency_key: .* 255 characters", "share"),
    ],
)
def test_errors_use_the_public_name_and_hint_at_the_json_field(key, limit, message, json_field):
    with functions(), pytest.raises(funker.FunctionError, match=message) as raised:
        funker.function("add").later(concurrency_key=key, concurrency_limit=limit).submit()
    assert f"`{json_field}`" in raised.value.hint
