"""Callbacks: jobs that deliver the outcome of another job."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from funker.gateway.request.forwarded import ClientAddresses, trusted_proxies
from funker.jobs.queue import retries
from funker.jobs.queue.callback_allowlist import AllowedHosts
from funker.jobs.queue.callbacks import check, create, with_full_name
from funker.jobs.queue.store import Job, NewJob, Store
from funker.protocol.key_permissions import ANONYMOUS_OWNER
from funker.protocol.messages import Error, Result
from funker.spec.parse.values import SpecError


@pytest.mark.parametrize(
    "text",
    [
        "ftp://a/b", "http://", "http://a:b@c/", "http://a:99999/", "http://a b/", "https:///a",
        "http://a\r\nb", f"http://{'a' * 70}/", "://", "http://[::1", "http://ä", "a" * 256,
    ],
)  # fmt: skip
def test_an_invalid_callback_is_refused_on_submission(text: str) -> None:
    with pytest.raises(SpecError, match="callback"):
        check(text, AllowedHosts(), caller=ANONYMOUS_OWNER)


def test_a_callback_url_receives_the_same_response_as_an_http_client(tmp_path: Path) -> None:
    store = Store(f"sqlite:///{tmp_path}/jobs.db")
    ids = store.add([NewJob("add", callback="https://a/b", caller="shop")], 1.0)
    (job,) = store.begin(ids, 2.0, {})

    def callback_for(outcome: Result | Error) -> tuple[NewJob, dict[str, str]]:
        (callback,) = create(job, retries.after_call(job, outcome, 5.0), 5.0)
        return callback, dict(json.loads(callback.http)["headers"])

    callback, headers = callback_for(Result(id=job.id, content_type="text/plain", body=b"3"))
    assert (callback.body, callback.content_type, callback.caller) == (b"3", "text/plain", "shop")
    assert headers == {
        "X-Call-Id": job.id, "X-Function-Name": "add", "X-Function-Status": "200",
        "X-Duration-Seconds": "3.000000",
    }  # fmt: skip
    passed = [["set-cookie", "a=1"], ["set-cookie", "b=2"], ["x-a", "ö"], ["x-call-id", "mine"]]
    dropped = [["content-length", "1"], ["X-Callback-Url", "other"], ["x-parent-call-id", "1"]]
    http = {"status": 201, "headers": [*dropped, *passed, ["x-b", "b" * 20_000]]}
    callback, headers = callback_for(Result(id=job.id, http=http, body=b"3"))
    assert json.loads(callback.http)["headers"][4:] == passed[:3], "all headers that fit"
    assert (headers["X-Function-Status"], headers["X-Call-Id"]) == ("201", job.id)
    callback, headers = callback_for(Error(code="function_timeout", message="too long"))
    assert headers["X-Function-Status"] == "504"
    assert json.loads(callback.body)["error"] == "function_timeout"
    assert isinstance(job, Job)
    store.close()


@pytest.mark.parametrize(
    ("callback", "expected"),
    [
        ("http://funker-gateway:8080/function/done", "http://funker-gateway:8080/function/DONE"),
        (
            "http://funker-gateway:8080/async-function/done/x?done",
            "http://funker-gateway:8080/async-function/DONE/x?done",
        ),
        ("https://example.com/function/done", "https://example.com/function/done"),
        ("done", "done"),
        ("", ""),
    ],
)
def test_a_gateway_url_gets_the_function_s_full_name(callback: str, expected: str) -> None:
    assert with_full_name(callback, str.upper) == expected


@pytest.mark.parametrize("trusted", ["", "10.0.0.0/8"])
@pytest.mark.parametrize(
    ("url", "is_known"),
    [
        ("http://funker-gateway:8080/function/done", False),
        ("http://FUNKER-GATEWAY:8080//%66unction/done", False),
        # An environment's suffix can make a URL longer than the limit.
        (f"http://funker-gateway:8080/function/done-staging?{'x' * 2040}", False),
        ("https://example.com/done", True),
    ],
    ids=["gateway", "other spelling", "long", "other host"],
)
def test_a_callback_cannot_use_the_job_service_s_address_at_the_gateway(
    tmp_path, trusted, url, is_known
):
    store = Store(f"sqlite:///{tmp_path}/jobs.db")
    (job,) = store.begin(store.add([NewJob("add", callback=url)], 1.0), 2.0, {})
    store.close()
    (callback,) = create(job, retries.after_call(job, Result(id=job.id, body=b"3"), 5.0), 5.0)
    headers = json.loads(callback.http)["headers"]
    sent = [(name.lower().encode(), value.encode()) for name, value in headers]
    gateway = ClientAddresses(trusted_proxies(trusted), b"")
    assert (not gateway.forwarding("10.213.0.9", sent).client().problem) == is_known
