"""Asynchronous requests over HTTP: results to fetch, and callbacks to URLs."""

from __future__ import annotations

import http.client
import json
import queue
import threading
import uuid
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

import pytest

from funker.deploy.keys import create_key
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

ORDER = """
    import funker, time

    def handle(request, n=0, sleep=0):
        time.sleep(sleep)
        if n < 0:
            raise ValueError("no such order")
        headers = {"Location": f"/orders/{n}"}
        return funker.Response([request.method, request.path, n], status=201, headers=headers)
"""


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self):
        return json.loads(self.body)


class Callback(NamedTuple):
    """A callback, as the URL's server receives it."""

    path: str
    headers: Any
    body: bytes


@pytest.fixture
def callback_server() -> Iterator[tuple[str, queue.Queue[Callback]]]:
    """A server for callbacks, which fails the first one: the URL and the requests."""
    callbacks: queue.Queue[Callback] = queue.Queue()
    statuses = iter([503])

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            callbacks.put(Callback(self.path, self.headers, body))
            self.send_response(next(statuses, 204))
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever).start()
    yield f"http://127.0.0.1:{server.server_port}", callbacks
    server.shutdown()
    server.server_close()


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    with TemporaryMachine() as machine:
        yield machine


@pytest.fixture(scope="module")
def send_request(machine: Machine) -> Callable[..., Response]:
    """send_request("POST", "/async-function/order", {"n": 1}, Authorization="Bearer …")"""
    port = free_port()
    machine.backend.up({"FUNKER_HTTP": str(port)})
    for name, public in (("order", True), ("secret", False)):
        machine.deploy(ORDER, name, public=public, isolation="process", preload=True, slots=4)

    def send_request(method: str, path: str, body=None, **headers: str) -> Response:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_TIMEOUT_S)
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        sent = None if body is None else json.dumps(body)
        connection.request(method, path, sent, {"Content-Type": "application/json", **named})
        response = connection.getresponse()
        received = Response(response.status, response.headers, response.read())
        connection.close()
        return received

    until(lambda: send_request("GET", "/function/order").status == 201, "the public function")
    return send_request


def test_an_async_request_gets_202_and_its_result_can_be_fetched(
    send_request: Callable[..., Response],
) -> None:
    status, headers, body = send_request("POST", "/async-function/order.openfaas-fn/new", {"n": 7})
    assert (status, body) == (202, b"")
    path = headers["location"]
    assert path == f"/async-function/{headers['x-call-id']}"
    status, headers, body = send_request("GET", f"{path}/result?wait=1m")
    assert (status, headers["location"], json.loads(body)) == (
        201, "/orders/7", ["POST", "/new", 7]
    )  # fmt: skip
    assert send_request("GET", path).json()["state"] == headers["x-job-state"] == "done"

    path = send_request("POST", "/async-function/order", {"n": -1}).headers["location"]
    failed = send_request("GET", f"{path}/result?wait=60")
    assert (failed.status, failed.json()["error"]) == (500, "function_error")

    slow = send_request("POST", "/async-function/order", {"sleep": 60}, X_Call_Id="mine")
    assert slow.headers["x-call-id"] == "mine"
    path = slow.headers["location"]
    pending = send_request("GET", f"{path}/result")
    assert (pending.status, pending.headers["x-job-state"]) == (202, pending.json()["state"])
    assert send_request("DELETE", path).json()["state"] == "cancelled"
    assert send_request("GET", f"{path}/result").status == 499


def test_an_idempotency_key_creates_one_job_and_refuses_other_input(
    send_request: Callable[..., Response],
) -> None:
    once = {"Idempotency_Key": "order-7"}
    first = send_request("POST", "/async-function/order", {"n": 7}, **once).headers["x-call-id"]
    assert (
        send_request("POST", "/async-function/order", {"n": 7}, **once).headers["x-call-id"]
        == first
    )
    other = send_request("POST", "/async-function/order", {"n": 8}, **once)
    assert (other.status, other.json()["error"]) == (422, "key_reused")
    assert first not in str(other.json())  # or a client could guess keys and read results


def test_a_guessed_key_does_not_find_an_anonymous_job(
    send_request: Callable[..., Response],
) -> None:
    path = send_request("POST", "/async-function/order", {"n": 17}, Idempotency_Key="order-17")
    assert send_request("GET", f"{path.headers['location']}/result?wait=60").status == 201
    for method, end in (("GET", ""), ("GET", "/result"), ("GET", "/result?wait=1"), ("DELETE", "")):
        guess = send_request(method, f"/async-function/order-17{end}")
        assert (guess.status, guess.json()["error"]) == (404, "job_not_found")


def test_a_get_of_a_function_says_that_submitting_needs_post(
    send_request: Callable[..., Response],
) -> None:
    response = send_request("GET", "/async-function/order")
    assert response.status == 404
    assert response.json()["hint"].endswith(". To submit a job, use POST.")


def test_a_token_finds_its_job_by_key_whatever_anonymous_clients_submit(
    machine: Machine, send_request: Callable[..., Response]
) -> None:
    token = create_key(machine.backend, "admin", call=["funker.fleet"], serve=[]).token
    admin, key = {"Authorization": f"Bearer {token}"}, {"Idempotency_Key": "order-18"}
    anonymous = send_request("POST", "/async-function/order", {}, **key).headers["x-call-id"]
    assert send_request("GET", "/async-function/order-18", **admin).json()["id"] == anonymous
    own = send_request("POST", "/async-function/order", {}, **key, **admin).headers["x-call-id"]
    assert send_request("GET", "/async-function/order-18", **admin).json()["id"] == own != anonymous


@pytest.mark.parametrize(
    ("end", "headers"),
    [
        ("", {"X_Forwarded_For": "192.0.2.7"}),
        ("", {"X_Api_Key": "of-eve"}),
        ("", {"Cookie": "user=eve"}),
        ("?user=eve", {}),
    ],
)
def test_another_client_gets_the_id_only_for_a_random_key(
    send_request: Callable[..., Response], end: str, headers: dict[str, str]
) -> None:
    for key, gets_the_id in ((f"order {end} {[*headers]}", False), (str(uuid.uuid4()), True)):
        first = send_request("POST", "/async-function/order", {"n": 1}, Idempotency_Key=key)
        other = send_request(
            "POST", f"/async-function/order{end}", {"n": 1}, Idempotency_Key=key, **headers
        )
        assert other.status == 202
        assert other.headers["location"] == (first.headers["location"] if gets_the_id else None)
        assert (first.headers["x-call-id"] in str(other.headers)) == gets_the_id


def test_another_client_cannot_block_an_idempotency_key(
    send_request: Callable[..., Response],
) -> None:
    key = {"Idempotency_Key": "order-19"}
    stranger = send_request(
        "POST", "/async-function/order", {"n": 0}, X_Forwarded_For="192.0.2.7", **key
    )
    first, retry = (
        send_request("POST", "/async-function/order", {"n": 19}, **key) for _ in range(2)
    )
    path = first.headers["location"]
    assert retry.headers["location"] == path != stranger.headers["location"]
    assert send_request("GET", f"{path}/result?wait=60").json()[2] == 19
    assert send_request("GET", path).json()["idempotency_key"] == "order-19"


def test_async_requests_need_the_same_permissions_as_calls(
    machine: Machine, send_request: Callable[..., Response]
) -> None:
    assert send_request("POST", "/async-function/secret", {}).status == 401
    assert send_request("POST", "/async-function/odrer", {}).json() == {
        "error": "function_not_found", "message": "no function 'odrer'",
        "hint": "did you mean 'order'?",
    }  # fmt: skip
    assert send_request("POST", "/async-function/order", {}, X_Callback_Url="odrer").status == 404
    token = create_key(machine.backend, "shop", call=["secret"], serve=[]).token
    shop = {"Authorization": f"Bearer {token}"}
    for name in ("secret", "order"):  # the key doesn't allow `order`, which is public
        path = send_request("POST", f"/async-function/{name}", {"n": 1}, **shop).headers["location"]
        assert send_request("GET", f"{path}/result?wait=60", **shop).status == 201
        assert send_request("GET", path).json()["error"] == "job_not_found"
        assert send_request("DELETE", path).status == 404
    public = send_request("POST", "/async-function/order", {}).headers["location"]
    assert send_request("GET", public, **shop).status == 404
    # The platform's functions stay closed to clients, in asynchronous requests, too.
    assert send_request("POST", "/function/funker.jobs", {"do": "ls"}, **shop).status == 403
    assert send_request("POST", "/async-function/funker.jobs", {"do": "ls"}).status == 401
    assert send_request("POST", "/function/funker.callback", {}, **shop).status == 403


def test_a_callback_url_needs_a_token_and_is_retried_until_it_succeeds(
    machine: Machine,
    send_request: Callable[..., Response],
    callback_server: tuple[str, queue.Queue[Callback]],
) -> None:
    url, callbacks = callback_server
    refused = send_request("POST", "/async-function/order", {}, X_Callback_Url=f"{url}/done")
    assert (refused.status, "requires a token" in refused.json()["message"]) == (400, True)
    token = create_key(machine.backend, "web", call=["order"], serve=[]).token
    headers = {"X_Callback_Url": f"{url}/done?a=b", "X_Call_Id": "mine"}
    send_request(
        "POST", "/async-function/order", {"n": 7}, Authorization=f"Bearer {token}", **headers
    )
    first, second = callbacks.get(timeout=WAIT_TIMEOUT_S), callbacks.get(timeout=WAIT_TIMEOUT_S)
    assert first[0] == second[0] == "/done?a=b"
    assert json.loads(second.body) == ["POST", "/", 7]
    received_headers = {name: second.headers[f"X-{name}"] for name in ("Call-Id", "Function-Name")}
    assert received_headers == {"Call-Id": "mine", "Function-Name": "order"}
    assert second.headers["X-Function-Status"] == "201"
    assert float(second.headers["X-Duration-Seconds"]) > 0
